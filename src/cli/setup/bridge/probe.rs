//! `tidegate bridge test`, and the same test for `tidegate init`: a line for each step.

use std::process::ExitCode;

use clap::Args;
use tidegate_bridge::advice::{PIN_COMMAND, REPLACE_OR_PIN, legacy_remedies};
use tidegate_bridge::config::LinkConfig;
use tidegate_bridge::io::diagnose::{
    BridgeProbe, PresentedCertificate, ProbeClientId, ProbeFailure, ProbeFailureKind, ProbeProgress,
    ProbeStep, incoming_pack_topic, remote_topic, test_topic,
};
use tidegate_model::status::LinkState;
use tidegate_model::text::{cause, name};
use tidegate_model::topic;
use tidegate_settings::{Settings, SettingsError};

use crate::remote::running_links;
use crate::text::wrapped;
use crate::{EXIT_FAILURE, SettingsArgs, say};

/// The column at which the result of a step begins.
const RESULT_COLUMN: usize = 20;
/// Characters of a fingerprint in one line: 16 bytes.
const FINGERPRINT_LINE_CHARS: usize = 48;

/// Which bridge to test, and how.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
It logs in as CLIENT_ID-test, so a running bridge stays connected.
Exit codes: 0 passed, 1 failed, 2 wrong configuration.")]
pub struct ProbeArgs {
    /// The bridge; default: all.
    name: Option<String>,
    /// Local topic of the test message. Without it, a bridge that packs sends an empty pack.
    #[arg(long, value_name = "TOPIC")]
    topic: Option<String>,
    /// Uses the bridge's client ID, unless it is connected.
    #[arg(long)]
    own_client_id: bool,
    #[command(flatten)]
    settings: SettingsArgs,
}

/// Tests every address of the chosen bridges.
pub fn probe_bridges(args: &ProbeArgs) -> anyhow::Result<ExitCode> {
    let settings = args.settings.found_trusted(true).load()?.settings;
    let client_id = if args.own_client_id { ProbeClientId::Own } else { ProbeClientId::Test };
    let links = chosen(&settings, args.name.as_deref())?;
    if args.own_client_id {
        reject_connected(&links, &settings)?;
    }
    let topics = links.iter().map(|link| topic_of(link, args.topic.as_deref(), &settings));
    let topics: Vec<_> = topics.collect::<Result<_, _>>()?;
    let mut tested = 0;
    let mut failed = 0;
    for (link, topic) in links.into_iter().zip(topics) {
        for index in 0..link.addresses.len() {
            tested += 1;
            if let Err(failure) = run(link, index, client_id, topic.clone(), &settings)? {
                failed += 1;
                say(&wrapped(&remedy(&failure, link, client_id), 2))?;
            }
        }
    }
    say(&match (failed, tested) {
        (0, _) => "OK: the test passed\n".to_owned(),
        (_, 1) => "NOT OK: the test failed\n".to_owned(),
        _ => format!("NOT OK: {failed} of {tested} addresses failed\n"),
    })?;
    Ok(ExitCode::from(if failed == 0 { 0 } else { EXIT_FAILURE }))
}

/// Tests one address and prints its steps. `topic` is the one at the central broker.
///
/// # Errors
/// The outer error: the test could not run.
pub fn run(
    link: &LinkConfig,
    index: usize,
    client_id: ProbeClientId,
    topic: Option<String>,
    settings: &Settings,
) -> anyhow::Result<Result<(), ProbeFailure>> {
    let sends = topic.is_some() || link.pack.is_some();
    let incoming_pack = incoming_pack_topic(link, &settings.limits.unpack);
    let diagnosis = BridgeProbe::new(link, index, client_id, topic).with_incoming_pack(incoming_pack);
    say(&wrapped(&format!("Testing bridge {}: {}", link.name, link.url(index).unwrap_or_default()), 0))?;
    let mut printed = Ok(());
    let mut print = |progress: ProbeProgress| {
        let text = match progress {
            ProbeProgress::Passed(step, result) => line("ok", label(step), &result),
            ProbeProgress::Warning(text) => line("note", "", &text),
        };
        if printed.is_ok() {
            printed = say(&text);
        }
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let result = runtime.block_on(diagnosis.run(&mut print));
    printed?;
    match &result {
        Ok(()) if sends => {}
        Ok(()) => {
            say(&line("skipped", label(ProbeStep::Publish), "the rules leave no test topic; give --topic"))?
        }
        Err(failure) => say(&failed(failure, &diagnosis))?,
    }
    Ok(result)
}

/// Advice for a failed test, which names the keys to check in the configuration.
pub(crate) fn remedy(failure: &ProbeFailure, link: &LinkConfig, client_id: ProbeClientId) -> String {
    let own = match client_id {
        ProbeClientId::Test => format!(
            " If the central broker allows only the client ID {}, test with --own-client-id.",
            name(&link.client_id)
        ),
        ProbeClientId::Own => String::new(),
    };
    match (&failure.fault, failure.step) {
        (ProbeFailureKind::Offline, _) => "The central broker was not reached. Check the uplink, and url.".to_owned(),
        (ProbeFailureKind::Untrusted(_), _) => {
            "Get the CA certificate from whoever runs the central broker, and set ca_file in the bridge."
                .to_owned()
        }
        (ProbeFailureKind::Unverifiable(_), _) => format!("{REPLACE_OR_PIN}:\n  {PIN_COMMAND}"),
        (ProbeFailureKind::Legacy(_, rejection), _) => legacy_remedies(*rejection),
        (ProbeFailureKind::NoUnpacker, ProbeStep::Receipt) => "The unpacker is not running, or an ACL forbids the pack topic or its receipt topic, or the unpacker's release sends no receipts. To set one up: tidegate init --unpacker".to_owned(),
        (ProbeFailureKind::NoUnpacker, _) => "Start the unpacker, and check that it may subscribe to the pack topic.".to_owned(),
        (ProbeFailureKind::Rejected, ProbeStep::Receipt) => "Run tidegate status at the unpacker.".to_owned(),
        (ProbeFailureKind::Rejected, ProbeStep::Subscribe) => {
            "Let the bridge's user read that topic in the ACL of the central broker.".to_owned()
        }
        (ProbeFailureKind::Rejected, ProbeStep::Publish | ProbeStep::Pack) => format!("Check the ACL of the central broker.{own}"),
        (ProbeFailureKind::Rejected, ProbeStep::Fleet) => {
            format!("Allow the fleet reports in the ACL of the central broker; see docs/fleet.md.{own}")
        }
        (ProbeFailureKind::Rejected, _) => format!("Check the bridge's username and password.{own}"),
        (ProbeFailureKind::NotAccepted, _) => "Remove the cause that the failed step names, and test again.".to_owned(),
        (ProbeFailureKind::Other, ProbeStep::Password) => "Check the source of the bridge's password.".to_owned(),
        (ProbeFailureKind::Other, _) => "Check the bridge's url and TLS keys, and the central broker's log.".to_owned(),
    }
}

/// Fails if the running gateway has one of `links` connected: a login with its client ID would disconnect it.
fn reject_connected(links: &[&LinkConfig], settings: &Settings) -> anyhow::Result<()> {
    let running = running_links(settings)?;
    let mut connected =
        running.iter().filter(|it| matches!(it.state, LinkState::Subscribing | LinkState::Up));
    let Some(link) = connected.find(|it| links.iter().any(|link| *link.name == *it.name)) else {
        return Ok(());
    };
    let what =
        format!("--own-client-id would disconnect bridge {}; stop the gateway first", name(&link.name));
    Err(SettingsError::whole(what).into())
}

fn chosen<'a>(settings: &'a Settings, wanted: Option<&str>) -> Result<Vec<&'a LinkConfig>, SettingsError> {
    let is_wanted = |link: &&LinkConfig| wanted.is_none_or(|it| it == link.bridge() || it == link.name);
    let links: Vec<_> = settings.bridges.iter().filter(is_wanted).collect();
    let mut names: Vec<&str> = settings.bridges.iter().map(LinkConfig::bridge).collect();
    names.dedup();
    match wanted {
        _ if names.is_empty() => Err(SettingsError::whole("there is no [[bridge]] in this configuration")),
        Some(wanted) if links.is_empty() => Err(SettingsError::whole(format!(
            "there is no bridge \"{}\"; the configuration has: {}",
            name(wanted),
            names.join(", ")
        ))),
        _ => Ok(links),
    }
}

/// The topic of the test message at the central broker.
fn topic_of(
    link: &LinkConfig,
    local: Option<&str>,
    settings: &Settings,
) -> Result<Option<String>, SettingsError> {
    let Some(local) = local else { return Ok(test_topic(link)) };
    let wrong = |what: String| SettingsError::whole(format!("--topic: \"{}\" {what}", name(local)));
    topic::check_name(local, &settings.limits).map_err(|error| wrong(error.to_string()))?;
    if let Some(filter) = link.exclusion_of(local) {
        let what = format!("matches \"{}\" in exclude of bridge {}", name(filter), link.bridge());
        return Err(wrong(format!("{what}; choose another topic")));
    }
    let remote = remote_topic(link, local);
    remote.map(Some).ok_or_else(|| wrong(format!("matches no out rule of bridge {}", link.bridge())))
}

fn failed(failure: &ProbeFailure, diagnosis: &BridgeProbe) -> String {
    let mut text = line("FAILED", label(failure.step), &failure.why);
    let later: Vec<&str> = diagnosis.steps_after(failure.step).into_iter().map(label).collect();
    if !later.is_empty() {
        text += &format!("  not tried: {}\n", later.join(", "));
    }
    if let ProbeFailureKind::Untrusted(certificate)
    | ProbeFailureKind::Unverifiable(certificate)
    | ProbeFailureKind::Legacy(certificate, _) = &failure.fault
    {
        text += &described(certificate);
    }
    text
}

fn described(certificate: &PresentedCertificate) -> String {
    let PresentedCertificate { subject, issuer, expires, fingerprint, is_leaf, .. } = certificate;
    let (first, second) = fingerprint.split_at(FINGERPRINT_LINE_CHARS);
    let title = if *is_leaf { "its own certificate" } else { "this CA certificate" };
    let fields: [(&str, &str); 5] =
        [("subject", subject), ("issuer", issuer), ("expires", expires), ("SHA-256", first), ("", second)];
    let lines: String = fields.into_iter().map(|(field, value)| line("", field, value)).collect();
    format!("  The central broker presents {title}:\n{lines}")
}

/// `  ok      TCP       connected to 192.0.2.7:8883`. A long result continues in its column.
fn line(verdict: &str, step: &str, result: &str) -> String {
    format!("  {verdict:<8}{step:<10}{}", wrapped(&cause(result), RESULT_COLUMN).trim_start_matches(' '))
}

fn label(step: ProbeStep) -> &'static str {
    match step {
        ProbeStep::Password => "password",
        ProbeStep::Dns => "DNS",
        ProbeStep::Tcp => "TCP",
        ProbeStep::Proxy => "proxy",
        ProbeStep::Tls => "TLS",
        ProbeStep::WebSocket => "WebSocket",
        ProbeStep::Login => "login",
        ProbeStep::Publish => "publish",
        ProbeStep::Pack => "pack",
        ProbeStep::Receipt => "receipt",
        ProbeStep::Fleet => "fleet",
        ProbeStep::Subscribe => "subscribe",
    }
}
