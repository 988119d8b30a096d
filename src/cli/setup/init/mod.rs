//! `tidegate init`: five questions, and a configuration that works.
//!
//! All files are written to a temporary folder and loaded there as the broker would load them. Only then are
//! they moved into place, so a missing answer, a mistake or a full disk changes nothing.

mod prompt;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::{fs, io};

use anyhow::{Context, anyhow, bail};
use clap::Args;
use tidegate_access::users::check_name;
use tidegate_bridge::config::address::Address;
use tidegate_model::refusals::text::word;
use tidegate_settings::{Environment, Loaded, Overrides, Transport, load};
use toml_edit::{DocumentMut, Value};

use super::{passwd, service};
use crate::import::command::{Disk, set_aside, write_one};
use crate::import::{self, CONFIG_NAME, OutFile, Target};
use crate::{EXIT_INCOMPLETE, SettingsArgs, say};
use prompt::Prompt;

/// Where the service looks for its configuration.
const SYSTEM_FOLDER: &str = "/etc/tidegate";
/// What the package puts there.
const OF_PACKAGE: &str = include_str!("../../../../cross/debian/tidegate.toml");
/// Users and passwords of devices.
const PASSWORDS: &str = "passwords";
/// The password at the central broker.
const SECRET: &str = "datacenter.password";
/// Now and after each start of the machine. The service may run already, with another configuration.
const START_SERVICE: &str =
    "  sudo systemctl enable tidegate\n  sudo systemctl restart tidegate\n  sudo tidegate status\n";
/// It has the ports that the service is to have.
const STOP_MOSQUITTO: &str = "  sudo systemctl disable --now mosquitto\n";
/// The keys of the page for operators, for browsers on this machine.
const WEB_UI: &str = "http = \"127.0.0.1:9883\"\n";
/// Schemes of listeners that need a certificate.
const WITH_TLS: [&str; 3] = ["mqtts://", "wss://", "stomps://"];

/// The answers, for scripts.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
A question that no flag answers is asked; an empty answer takes what stands in brackets. Passwords are never flags: they are asked for, or \
read as lines of standard input, first the one of the devices, then the one at the central broker.

Exit codes: 0 written and checked, 1 failure, 2 a wrong answer, 3 something of the Mosquitto configuration was not carried over. Unless it is \
0 or 3, nothing was written.")]
pub struct InitArgs {
    /// Folder of the new tidegate.toml. Default: /etc/tidegate for root, else this one.
    #[arg(long, value_name = "DIR")]
    output: Option<PathBuf>,
    /// What this gateway is called at the central broker; %h is its host name.
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Where devices connect, such as mqtt://0.0.0.0:1883.
    #[arg(long, value_name = "URL")]
    listen: Option<String>,
    /// User name of the devices.
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// The central broker, such as mqtts://broker.example.com; "none": there is none yet.
    #[arg(long, value_name = "URL")]
    upstream: Option<String>,
    /// User name at the central broker; "none": it asks for none.
    #[arg(long, value_name = "NAME")]
    upstream_user: Option<String>,
    /// Asks nothing: what no flag says is as it stands in brackets, and the devices get a new password.
    #[arg(long, short)]
    yes: bool,
    /// Starts with what this mosquitto.conf says, and asks for what it does not say.
    #[arg(long, value_name = "FILE")]
    from_mosquitto: Option<PathBuf>,
    /// Takes the place of files that are there, which are kept as NAME.old1 and so on.
    #[arg(long)]
    force: bool,
}

#[derive(Debug, Default)]
struct Answers {
    name: String,
    /// Listener, user, password.
    devices: Option<(String, String, String)>,
    /// URL, user, password.
    bridge: Option<(String, Option<(String, String)>)>,
    /// The devices' password was generated, so it must be printed.
    made: bool,
}

/// Prompts, writes, checks, and prints the next steps.
pub fn init(args: &InitArgs) -> anyhow::Result<ExitCode> {
    let folder = args.output.clone().unwrap_or_else(|| {
        if rustix::process::geteuid().is_root() { SYSTEM_FOLDER.into() } else { PathBuf::from(".") }
    });
    let imported = match &args.from_mosquitto {
        Some(file) => Some(import::import(file, &Disk, Target::Folder)?),
        None => None,
    };
    let (config, mut files) =
        imported.as_ref().map_or_else(Default::default, |i| (i.config.clone(), i.files.clone()));
    let known: DocumentMut = config.parse().context("the imported configuration")?;
    // Checked before the prompts, so that they are not answered in vain.
    refuse_existing(
        &folder,
        files.iter().map(|file| &*file.name).chain([CONFIG_NAME, PASSWORDS, SECRET]),
        args.force,
    )?;
    let answers = ask_all(args, known.get("listener").is_none(), known.get("bridge").is_none())?;
    let config = match imported {
        Some(_) => with_web_ui(&config),
        None => config,
    };
    files.push(OutFile { name: CONFIG_NAME.into(), content: config + &text(&answers, imported.is_none()) });
    if let Some((_, user, password)) = &answers.devices {
        files.push(OutFile { name: PASSWORDS.into(), content: passwd::new_file(user, password)? });
    }
    if let Some((_, Some((_, password)))) = &answers.bridge {
        files.push(OutFile { name: SECRET.into(), content: format!("{password}\n") });
    }
    let warnings = write(&folder, &files)?;
    let report = imported.map(|imported| imported.report);
    report.iter().for_each(|report| eprint!("{report}"));
    warnings.iter().for_each(|warning| eprintln!("tidegate: warning: {warning}"));
    let is_service =
        folder == Path::new(SYSTEM_FOLDER) && service::Unit::installed(&service::root()).is_some();
    let start = match (is_service, args.from_mosquitto.is_some()) {
        (true, true) => STOP_MOSQUITTO.to_owned() + START_SERVICE,
        (true, false) => START_SERVICE.to_owned(),
        (false, _) => by_hand(&folder),
    };
    say(&next(&folder, &files, &answers, &start))?;
    let is_complete = report.is_none_or(|report| report.is_complete());
    Ok(if is_complete { ExitCode::SUCCESS } else { ExitCode::from(EXIT_INCOMPLETE) })
}

/// Without `force`, fails on an existing file that has settings. The package's own file does not count.
fn refuse_existing<'a>(
    folder: &Path,
    names: impl Iterator<Item = &'a str>,
    force: bool,
) -> anyhow::Result<()> {
    let says = |path: &Path| match fs::read_to_string(path) {
        Ok(text) if text == OF_PACKAGE => false,
        Ok(text) => text.lines().any(|line| !line.trim().is_empty() && !line.trim_start().starts_with('#')),
        Err(error) => error.kind() != io::ErrorKind::NotFound,
    };
    match names.map(|name| folder.join(name)).find(|path| says(path)) {
        Some(path) if !force => {
            bail!(
                "{} is there already; choose another folder with --output, or replace it with --force (it is kept)",
                path.display()
            )
        }
        _ => Ok(()),
    }
}

fn ask_all(args: &InitArgs, devices: bool, bridge: bool) -> anyhow::Result<Answers> {
    let ask = Prompt { yes: args.yes };
    let mut answers = Answers::default();
    if bridge {
        let host = Environment::of_this_process().host_name.unwrap_or_default();
        // A name that other machines have too is none.
        let own = if check_gateway_name("%h").is_ok() { host.as_str() } else { "" };
        let given =
            ask.text("1. Name of this gateway", "--name", args.name.as_deref(), own, &check_gateway_name)?;
        answers.name = if given == host { "%h".to_owned() } else { given };
    }
    if devices {
        let (given, usual) = (args.listen.as_deref(), "mqtt://0.0.0.0:1883");
        let url = ask.text("2. Devices connect to", "--listen", given, usual, &check_listener_url)?;
        let user = ask.text("3. Their user name", "--user", args.user.as_deref(), "device", &|name| {
            Ok(check_name(name)?)
        })?;
        let password = ask.password("   Their password (empty: make one)", true)?;
        answers.made = password.is_empty();
        let password = if answers.made { passwd::new_password()? } else { password };
        answers.devices = Some((url, user, password));
    }
    if bridge {
        let is_none = |text: &str| text.eq_ignore_ascii_case("none");
        let url = |text: &str| {
            if is_none(text) { Ok(()) } else { Ok(Address::parse(text).map(drop)?) }
        };
        let url = ask.text(
            "4. Central broker, as mqtts://HOST",
            "--upstream",
            args.upstream.as_deref(),
            "none",
            &url,
        )?;
        if !is_none(&url) {
            let good = |_: &str| Ok(());
            let user = ask.text(
                "5. User name there",
                "--upstream-user",
                args.upstream_user.as_deref(),
                "none",
                &good,
            )?;
            let login = match is_none(&user) {
                true => None,
                false => Some((user, ask.password("   Password there", false)?)),
            };
            answers.bridge = Some((url, login));
        }
    }
    Ok(answers)
}

/// The name is good for the login at the central broker, for topics there and for the page.
fn check_gateway_name(text: &str) -> anyhow::Result<()> {
    if text.contains(['+', '#']) || text.starts_with('$') {
        bail!("the name becomes a part of topics: write it without + and #, and without $ in front");
    }
    let keys = ["gateway_id", "client_id"].map(|key| format!("bridge.x.{key}={text}"));
    let page = format!("admin.name={text}");
    loads(&["bridge.x.url=mqtt://h", "bridge.x.out[0].filter=#", &keys[0], &keys[1], &page], None)
}

/// Devices can connect there, with a password.
fn check_listener_url(text: &str) -> anyhow::Result<()> {
    if WITH_TLS.iter().any(|scheme| text.to_ascii_lowercase().starts_with(scheme)) {
        bail!(
            "with TLS it needs a certificate, and nobody asks for one here: take mqtt:// now, and add the other one to the \
                    configuration afterwards"
        );
    }
    loads(&["access.password_file=p"], Some(text))
}

/// The broker takes these values.
fn loads(set: &[&str], listen: Option<&str>) -> anyhow::Result<()> {
    loaded(set, listen).map(drop)
}

fn loaded(set: &[&str], listen: Option<&str>) -> anyhow::Result<Loaded> {
    let overrides = Overrides {
        set: set.iter().map(|&one| one.to_owned()).collect(),
        listen: listen.into_iter().map(str::to_owned).collect(),
        ..Overrides::default()
    };
    let names = Environment { variables: Default::default(), ..Environment::of_this_process() };
    load(None, &names, &overrides).map_err(|error| anyhow!(error.what))
}

/// The configuration with its comments.
fn text(answers: &Answers, is_new: bool) -> String {
    let value = |text: &str| Value::from(text).to_string();
    let mut text = String::new();
    if is_new {
        text += "# The configuration of this gateway. docs/configuration.md explains all of it.\n\
                 # After a change: tidegate check --config FILE, then systemctl restart tidegate.\n\n\
                 [store]\n\
                 # A session that is offline or acknowledges nothing, and fills the disk, misses new messages, so that all others\n\
                 # go on. Each one is counted. With false, publishers are refused instead.\n\
                 stalled_sessions_give_way = true\n";
    }
    if let Some((url, ..)) = &answers.devices {
        text += &format!(
            "\n# Where devices connect. 0.0.0.0 stands for all addresses of this machine.\n[[listener]]\nurl = {}\n\n\
             # Who may connect. One more user: tidegate passwd FILE NAME, then tidegate reload.\n[access]\npassword_file = \"{PASSWORDS}\"\n",
            value(url)
        );
    }
    let own = (answers.name != "%h").then(|| value(&answers.name));
    if is_new {
        text += &with_web_ui("");
        if let (Some(name), None) = (&own, &answers.bridge) {
            text += &format!("name = {name}\n");
        }
    }
    let Some((url, login)) = &answers.bridge else {
        if is_new {
            let own = own.map_or_else(String::new, |name| format!("#gateway_id = {name}\n"));
            text += "\n# There is no central broker yet. Take the # away from these lines and write its address.\n\
                     #[[bridge]]\n#name = \"datacenter\"\n#url = \"mqtts://broker.example.com\"\n";
            text += &own;
            text += "#client_id = \"%g\"\n#[[bridge.out]]\n#filter = \"#\"\n#remote_prefix = \"%g/\"\n#keep_qos0 = true\n";
        }
        return text;
    };
    text += "\n# The link to the central broker. What cannot be sent waits on the disk.\n[[bridge]]\nname = \"datacenter\"\n";
    text += &format!("url = {}\n", value(url));
    if let Some(name) = own {
        text += &format!("gateway_id = {name}\n");
    }
    text += "# No other gateway may have this name there. %g is the gateway_id, or else the host name.\nclient_id = \"%g\"\n";
    if let Some((user, _)) = login {
        text += &format!("username = {}\npassword_file = \"{SECRET}\"\n", value(user));
    }
    text + "\n# What goes up: every topic, with the gateway's name in front.\n[[bridge.out]]\nfilter = \"#\"\nremote_prefix = \"%g/\"\n\
            # QoS 0 messages are kept through an outage too.\nkeep_qos0 = true\n"
}

/// The configuration with the page for operators.
fn with_web_ui(config: &str) -> String {
    match config.contains("\n[admin]\n") {
        true => config.replacen("\n[admin]\n", &format!("\n[admin]\n{WEB_UI}"), 1),
        false => format!(
            "{config}\n# The page for operators, for browsers on this machine: sudo tidegate open\n[admin]\n{WEB_UI}"
        ),
    }
}

/// Writes all files or none. Returns the warnings about the configuration.
fn write(folder: &Path, files: &[OutFile]) -> anyhow::Result<Vec<String>> {
    let is_new = !folder.exists();
    fs::create_dir_all(folder).with_context(|| format!("the folder {} cannot be made", folder.display()))?;
    if is_new {
        fs::File::open(folder).and_then(|opened| service::open_to_group(&opened))?;
    }
    let draft = folder.join(format!(".init-{}", std::process::id()));
    let written = draft_and_check(&draft, files).and_then(|warnings| {
        for file in files {
            let path = folder.join(&file.name);
            if let Some(kept) = set_aside(&path, &file.content)? {
                eprintln!("{} is kept as {}", path.display(), kept.display());
            }
            fs::rename(draft.join(&file.name), &path)
                .with_context(|| format!("{} cannot be written", path.display()))?;
        }
        Ok(warnings)
    });
    let _nothing_is_left = fs::remove_dir_all(&draft);
    written
}

fn draft_and_check(draft: &Path, files: &[OutFile]) -> anyhow::Result<Vec<String>> {
    fs::create_dir(draft)
        .with_context(|| format!("{} cannot be made; nothing was written", draft.display()))?;
    for file in files {
        write_one(&draft.join(&file.name), &file.content).context("the files cannot be written")?;
    }
    let args = SettingsArgs { config: Some(draft.join(CONFIG_NAME)), ..SettingsArgs::default() };
    let loaded = args.load()?;
    loaded.settings.read_access()?;
    Ok(loaded.warnings)
}

/// How to start it without a service.
fn by_hand(folder: &Path) -> String {
    let config = folder.join(CONFIG_NAME);
    let config = config.display();
    format!("  tidegate run --config {config}\n  tidegate status --config {config}   (in another terminal)\n")
}

/// What was written, and what to do now: `start` it, and send something.
fn next(folder: &Path, files: &[OutFile], answers: &Answers, start: &str) -> String {
    let names: Vec<&str> = files.iter().map(|file| &*file.name).collect();
    let mut text = format!("written and checked in {}: {}\n", folder.display(), names.join(", "));
    if let Some((_, user, password)) = answers.devices.as_ref().filter(|_| answers.made) {
        text +=
            &format!("the password of user {user} is {password}\n  (stored as a hash only: write it down)\n");
    }
    text += &format!("\nnext:\n{start}");
    let publish = answers.devices.as_ref().and_then(|(url, user, _)| try_it(url, user));
    text + &publish.unwrap_or_default()
}

/// A command that sends a message to this listener; `None`: `mosquitto_pub` does not reach it.
fn try_it(url: &str, user: &str) -> Option<String> {
    let settings = loaded(&["access.password_file=p"], Some(url)).ok()?.settings;
    let listener = settings.listeners.first().filter(|listener| listener.transport == Transport::Tcp)?;
    let address = listener.addr().filter(|_| !url.starts_with("stomp"))?;
    let host = match address.ip() {
        ip if ip.is_unspecified() || ip.is_loopback() => "localhost".to_owned(),
        ip => ip.to_string(),
    };
    let port = if address.port() == 1883 { String::new() } else { format!(" -p {}", address.port()) };
    let mut name = String::new();
    word(user, "USER", &mut name);
    Some(format!("  mosquitto_pub -h {host}{port} -u {name} -P PASSWORD -t test -m hello\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_service_is_to_start_now_and_with_the_machine() {
        let devices = Some(("mqtt://0.0.0.0:1883".into(), "pump".into(), "secret".into()));
        let answers = Answers { devices, ..Answers::default() };
        let said = next(Path::new("/etc/tidegate"), &[], &answers, START_SERVICE);
        let place = |command: &str| said.find(&format!("sudo systemctl {command} tidegate\n")).unwrap();
        assert!(place("enable") < place("restart"), "{said}");
    }

    #[test]
    fn the_first_message_goes_where_the_listener_is() {
        for (url, user, way) in [
            ("mqtt://0.0.0.0:1883", "pump", Some("-h localhost -u pump ")),
            ("mqtt://127.0.0.1:1999", "ann b", Some("-h localhost -p 1999 -u 'ann b' ")),
            ("mqtt://192.0.2.7", "pump", Some("-h 192.0.2.7 -u pump ")),
            ("ws://0.0.0.0:8083", "pump", None),
            ("stomp://0.0.0.0", "pump", None),
            ("mqtt+unix:///run/a.sock", "pump", None),
        ] {
            let said = try_it(url, user);
            assert!(
                said.is_some() == way.is_some() && said.iter().all(|said| said.contains(way.unwrap())),
                "{said:?}"
            );
        }
    }
}
