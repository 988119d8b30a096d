//! The questions of `tidegate init`, and the checks of their replies.
//!
//! Scripts pipe in name, listener, user, password, central broker, user and password, in this order. So all
//! other questions are asked only on a terminal. With `--devices`, each device's password is a line.

use std::path::Path;

use anyhow::{anyhow, bail};
use tidegate_access::password::NewPassword;
use tidegate_access::users::check_name;
use tidegate_bridge::config::address::Address;
use tidegate_bridge::config::budget::{BUDGET_BYTES, BudgetConfig};
use tidegate_bridge::config::kind::ProtocolKind;
use tidegate_bridge::io::diagnose::PresentedCertificate;
use tidegate_files::certificates::certificates;
use tidegate_model::text::units::Volume;
use tidegate_model::text::url::split_scheme;
use tidegate_settings::{Environment, FlagOverrides, load};
use toml_edit::DocumentMut;

use super::prompt::{Prompter, is_none, yes_or_no};
use super::unpacker::UnpackerEndpoints;
use super::{InitArgs, pki};
use crate::import::CONFIG_NAME;
use crate::setup::passwd;

/// Schemes of listeners that need a certificate, and the same without TLS.
const WITH_TLS: [(&str, &str); 3] = [("mqtts", "mqtt"), ("wss", "ws"), ("stomps", "stomp")];

#[derive(Debug, Default)]
pub struct InitReplies {
    /// The gateway's name, or `%h` for the host name.
    pub name: String,
    /// `None`: an imported configuration has listeners.
    pub devices: Option<DeviceSetup>,
    /// `None`: there is no central broker yet, or an imported configuration has a bridge.
    pub bridge: Option<BridgeSetup>,
    /// `None`: the files are those of a gateway.
    pub unpacker: Option<UnpackerEndpoints>,
}

/// Whose bridge the questions are about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BridgeOwner {
    Gateway,
    Unpacker,
}

#[derive(Debug, Default)]
pub struct DeviceSetup {
    pub url: String,
    /// The names in the server certificate; `None`: no TLS.
    pub tls_names: Option<Vec<String>>,
    /// Users and their passwords; at least one.
    pub logins: Vec<(String, NewPassword)>,
    /// Whether an ACL is written, which gives each device its own user's topics.
    pub has_acl: bool,
}

#[derive(Debug, Default)]
pub struct BridgeSetup {
    pub url: String,
    /// User name and password.
    pub login: Option<(String, String)>,
    /// The certificates to trust, in PEM form; `None`: the system's CAs.
    pub ca: Option<String>,
    pub is_metered: bool,
    pub budget: Option<BudgetConfig>,
}

impl InitReplies {
    pub fn role(&self) -> BridgeOwner {
        if self.unpacker.is_some() { BridgeOwner::Unpacker } else { BridgeOwner::Gateway }
    }
}

impl DeviceSetup {
    /// An empty password is replaced with a generated one.
    fn add_login(&mut self, user: &str, typed: String) -> anyhow::Result<()> {
        let password = if typed.is_empty() { passwd::new_password()? } else { NewPassword::typed(typed) };
        self.logins.push((user.to_owned(), password));
        Ok(())
    }

    /// The users and passwords of the logins whose passwords were generated, and so must be printed.
    pub fn generated(&self) -> Vec<(&str, &str)> {
        self.logins
            .iter()
            .filter_map(|(user, password)| Some((&**user, password.generated_text()?)))
            .collect()
    }
}

/// Asks for what the flags and the `known` configuration leave open.
pub fn ask(args: &InitArgs, prompt: &Prompter, known: &DocumentMut) -> anyhow::Result<InitReplies> {
    reject_flags_against_import(args, known)?;

    let mut replies = InitReplies::default();
    let needs_bridge = known.get("bridge").is_none();
    if needs_bridge {
        // Validate `--upstream` before the questions, so that the user does not reply in vain.
        if let Some(url) = &args.upstream {
            check_is_mqtt(url.trim()).map_err(|error| anyhow!("--upstream: {error}; nothing was written"))?;
        }
        let host = Environment::of_this_process().host_name.unwrap_or_default();
        // Offer the host name as the default only if it is valid, and not a common one such as an image's.
        let own = if check_gateway_name("%h").is_ok() { host.as_str() } else { "" };
        let given = prompt.own_text(
            "1. Name of this gateway",
            "--name",
            args.name.as_deref(),
            own,
            &check_gateway_name,
        )?;
        // Keep a typed name literally, so that it outlives a new host name: the central ACL may depend on it.
        replies.name = given.unwrap_or_else(|| "%h".to_owned());
    }
    if known.get("listener").is_none() {
        let listener = listener(args, prompt)?;
        replies.devices = Some(users(args, prompt, listener)?);
    }
    if needs_bridge {
        replies.bridge = bridge(args, prompt)?;
    }
    reject_unused_flags(args, &replies)?;
    Ok(replies)
}

/// The URL of the central broker. A gateway may reply "none".
pub(crate) fn central_broker(
    prompt: &Prompter,
    role: BridgeOwner,
    given: Option<&str>,
    default: &str,
) -> anyhow::Result<String> {
    let check = |text: &str| match role {
        BridgeOwner::Gateway if is_none(text) => Ok(()),
        BridgeOwner::Unpacker if is_none(text) || ProtocolKind::of(text) != ProtocolKind::Mqtt => {
            bail!("write the MQTT broker to which the gateways send their packs, as mqtts://HOST")
        }
        _ => {
            check_is_mqtt(text)?;
            Ok(Address::parse(text).map(drop)?)
        }
    };
    let question = match role {
        BridgeOwner::Gateway => "4. Central broker, as mqtts://HOST",
        BridgeOwner::Unpacker => "1. Central broker, as mqtts://HOST",
    };
    prompt.text(question, "--upstream", given, default, &check)
}

/// User name and password at the central broker. They are the last replies of a script.
pub fn login(
    prompt: &Prompter,
    role: BridgeOwner,
    given: Option<&str>,
    default: &str,
) -> anyhow::Result<Option<(String, String)>> {
    let question = match role {
        BridgeOwner::Gateway => "5. User name there",
        BridgeOwner::Unpacker => "2. User name there",
    };
    let user = prompt.text(question, "--upstream-user", given, default, &|_| Ok(()))?;
    if is_none(&user) {
        return Ok(None);
    }
    let password = prompt.password("   Password there", false)?;
    prompt.reject_input_after(&password)?;
    if password.is_empty() {
        eprintln!("   no password: the user name is taken for a token");
    }
    Ok(Some((user, password)))
}

/// The certificates of a file, and nothing else that it holds, in PEM form.
pub(crate) fn read_ca(file: &Path) -> anyhow::Result<String> {
    let pem = |der: &[u8]| match PresentedCertificate::parse(der) {
        Some(certificate) => Ok(certificate.pem),
        None => Err(anyhow!("CA file {}: a certificate in it is damaged", file.display())),
    };
    certificates("CA file", file)?.iter().map(|der| pem(der)).collect()
}

pub(crate) fn has_tls(url: &str) -> bool {
    Address::parse(url).is_ok_and(|address| address.tls)
}

fn listener(args: &InitArgs, prompt: &Prompter) -> anyhow::Result<DeviceSetup> {
    let offers_tls = args.listen.is_none() && prompt.is_interactive();
    let wants_tls = args.tls_names.is_some()
        || (offers_tls && prompt.confirm("2. TLS for devices, with a CA that is made here?", false)?);
    let question = if offers_tls { "   Devices connect to" } else { "2. Devices connect to" };
    let default = if wants_tls { "mqtts://0.0.0.0:8883" } else { "mqtt://0.0.0.0:1883" };
    let check = |url: &str| match without_tls(url) {
        None if wants_tls => bail!("this is no listener with TLS: write mqtts://"),
        plain => loads(&["access.password_file=p"], Some(plain.as_deref().unwrap_or(url))),
    };
    let url = prompt.text(question, "--listen", args.listen.as_deref(), default, &check)?;
    let tls_names = without_tls(&url).map(|_| tls_names(args, prompt)).transpose()?;
    Ok(DeviceSetup { url, tls_names, ..DeviceSetup::default() })
}

fn tls_names(args: &InitArgs, prompt: &Prompter) -> anyhow::Result<Vec<String>> {
    let default = default_tls_names(args).join(",");
    let given = args.tls_names.as_deref().or((!prompt.is_interactive()).then_some(&*default));
    let check = |text: &str| list(text).try_for_each(pki::check_name);
    let question = "   Host names and IP addresses under which they reach this gateway";
    Ok(list(&prompt.text(question, "--tls-names", given, &default, &check)?).map(str::to_owned).collect())
}

/// The names of this machine. With `--output` the files may be for another one, so the gateway's name comes
/// first, if it can be a host name. A name with a placeholder cannot.
fn default_tls_names(args: &InitArgs) -> Vec<String> {
    let mut names = Vec::new();
    if args.output.is_some()
        && let Some(name) = args.name.as_deref().map(str::trim)
        && pki::check_name(name).is_ok()
    {
        names = pki::with_mdns_name(name);
    }

    for own in pki::own_names() {
        if !names.contains(&own) {
            names.push(own);
        }
    }
    names
}

fn users(args: &InitArgs, prompt: &Prompter, mut devices: DeviceSetup) -> anyhow::Result<DeviceSetup> {
    let offers_acl = args.user.is_none() && prompt.is_interactive();
    if offers_acl || args.devices.is_some() {
        let question = "3. Names of the devices, for a user each and an ACL";
        let names = prompt.text(question, "--devices", args.devices.as_deref(), "none", &check_devices)?;
        if !is_none(&names) {
            let are_piped = prompt.has_piped_replies()?;
            for name in list(&names) {
                let password = if are_piped { prompt.piped_device_password(name)? } else { String::new() };
                devices.add_login(name, password)?;
            }
            devices.has_acl = true;
            return Ok(devices);
        }
    }
    let question = if offers_acl { "   One user name for all of them" } else { "3. Their user name" };
    let user = prompt.text(question, "--user", args.user.as_deref(), "device", &|it| Ok(check_name(it)?))?;
    let password = prompt.password("   Their password (empty: generate one)", true)?;
    devices.add_login(&user, password)?;
    Ok(devices)
}

fn bridge(args: &InitArgs, prompt: &Prompter) -> anyhow::Result<Option<BridgeSetup>> {
    let url = central_broker(prompt, BridgeOwner::Gateway, args.upstream.as_deref(), "none")?;
    if is_none(&url) {
        return Ok(None);
    }
    let ca = args.upstream_ca.as_deref().map(read_ca).transpose()?;
    let offers_packs = args.upstream.is_none() && prompt.is_interactive();
    let question = "   Is the uplink metered? Messages then leave in compressed packs";
    let is_given = args.metered || args.budget.is_some();
    let is_metered = is_given || (offers_packs && prompt.confirm(question, false)?);
    let budget = if is_metered { budget(args, prompt, offers_packs)? } else { None };
    let login = login(prompt, BridgeOwner::Gateway, args.upstream_user.as_deref(), "none")?;
    Ok(Some(BridgeSetup { url, login, ca, is_metered, budget }))
}

/// The data budget from `--budget` and `--renews`. With `may_ask`, a missing flag is asked for.
fn budget(args: &InitArgs, prompt: &Prompter, may_ask: bool) -> anyhow::Result<Option<BudgetConfig>> {
    let given = args.budget.as_deref().or((!may_ask).then_some("none"));
    let check = |text: &str| if is_none(text) { Ok(()) } else { budget_bytes(text).map(drop) };
    let amount = prompt.text("   MB a month that it may use", "--budget", given, "none", &check)?;
    if is_none(&amount) {
        return Ok(None);
    }
    let day = |text: &str| {
        let day = text.parse::<u8>().ok().filter(|day| (1..=31).contains(day));
        day.ok_or_else(|| anyhow!("write a day of the month, 1 to 31"))
    };
    let given = args.renews.as_deref().or((!may_ask).then_some("1"));
    let question = "   Day of the month on which the budget renews";
    let renews = prompt.text(question, "--renews", given, "1", &|text| day(text).map(drop))?;
    Ok(Some(BudgetConfig { bytes: budget_bytes(&amount)?, renews: day(&renews)? }))
}

/// A number without a unit is in MB.
fn budget_bytes(text: &str) -> anyhow::Result<u64> {
    let volume = text.parse::<Volume>().or_else(|_| format!("{text}MB").parse());
    let bytes = volume.ok().map(|Volume(bytes)| bytes).filter(|bytes| BUDGET_BYTES.contains(bytes));
    let [least, most] = [BUDGET_BYTES.start(), BUDGET_BYTES.end()].map(|bytes| Volume(*bytes));
    bytes.ok_or_else(|| anyhow!("write the MB a month, such as 20, 20MB or 1.5GB, from {least} to {most}"))
}

/// Rejects the flags for a listener or a bridge if the `imported` configuration has its own, which stay.
fn reject_flags_against_import(args: &InitArgs, imported: &DocumentMut) -> anyhow::Result<()> {
    let of_listener = [
        ("--listen", args.listen.is_some()),
        ("--tls-names", args.tls_names.is_some()),
        ("--devices", args.devices.is_some()),
        ("--user", args.user.is_some()),
    ];
    let of_bridge = [
        ("--name", args.name.is_some()),
        ("--upstream", args.upstream.is_some()),
        ("--upstream-user", args.upstream_user.is_some()),
        ("--upstream-ca", args.upstream_ca.is_some()),
        ("--metered", args.metered),
        ("--budget", args.budget.is_some()),
    ];

    for (section, flags) in [("listener", &of_listener[..]), ("bridge", &of_bridge[..])] {
        let given: Vec<&str> =
            flags.iter().filter(|(_, is_given)| *is_given).map(|(flag, _)| *flag).collect();
        if imported.contains_key(section) && !given.is_empty() {
            bail!(
                "{}: the imported {section}s stay as they are, so nothing was written. Leave that out, and edit \
                 {CONFIG_NAME} afterwards",
                given.join(", ")
            );
        }
    }
    Ok(())
}

/// A flag that had no effect is a mistake, since its user relies on it.
pub(super) fn reject_unused_flags(args: &InitArgs, replies: &InitReplies) -> anyhow::Result<()> {
    let bridge = replies.bridge.as_ref();
    let has_upstream_user = args.upstream_user.as_deref().is_some_and(|user| !is_none(user.trim()));
    let unused = [
        (args.metered && !bridge.is_some_and(|it| it.is_metered), "--metered needs an MQTT --upstream"),
        (
            args.upstream_ca.is_some() && !bridge.is_some_and(|it| has_tls(&it.url)),
            "--upstream-ca needs an --upstream with TLS, such as mqtts://HOST",
        ),
        (
            args.budget.is_some() && !bridge.is_some_and(|it| it.is_metered),
            "--budget needs an MQTT --upstream; for another bridge, write `budget` into its [[bridge]]",
        ),
        (
            args.renews.is_some() && bridge.is_none_or(|it| it.budget.is_none()),
            "--renews needs a --budget in MB",
        ),
        (has_upstream_user && bridge.is_none(), "--upstream-user needs an --upstream"),
        (
            args.name.is_some() && args.from_mosquitto.is_some() && bridge.is_none(),
            "--name needs an --upstream beside --from-mosquitto; for the web UI, set admin.name afterwards",
        ),
    ];
    match unused.into_iter().find(|(is_unused, _)| *is_unused) {
        Some((_, what)) => bail!("{what}; nothing was written"),
        None => Ok(()),
    }
}

/// The items of a list with commas or blanks between them.
fn list(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| c == ',' || c.is_whitespace()).filter(|item| !item.is_empty())
}

/// The listener `url` with the scheme's plain counterpart. `None` if its scheme has no TLS.
fn without_tls(url: &str) -> Option<String> {
    let (scheme, rest) = split_scheme(url)?;
    WITH_TLS.iter().find(|(secure, _)| *secure == scheme).map(|(_, plain)| format!("{plain}://{rest}"))
}

/// Other bridges need the name of a queue or the subjects of a stream, for which there is no question.
fn check_is_mqtt(url: &str) -> anyhow::Result<()> {
    match ProtocolKind::of(url) {
        ProtocolKind::Mqtt => Ok(()),
        ProtocolKind::Stomp => bail!(
            "init writes only MQTT bridges: answer none, and then add the recipe \"A queue of RabbitMQ or \
             ActiveMQ\" of docs/central-brokers.md"
        ),
        ProtocolKind::Nats => bail!(
            "init writes only MQTT bridges: answer none, and then add the recipe \"A stream of NATS\" of \
             docs/central-brokers.md"
        ),
    }
}

fn check_devices(text: &str) -> anyhow::Result<()> {
    let names: Vec<&str> = list(text).collect();
    if names.is_empty() {
        bail!("write names with commas between them, such as pump-1,pump-2");
    }
    for (index, name) in names.iter().enumerate() {
        if yes_or_no(name).is_some() {
            bail!("write the names of the devices, such as pump-1,pump-2, or none");
        }
        if name.contains(['/', '+', '#']) || name.starts_with('$') {
            bail!("\"{name}\" becomes a topic level: write it without /, + and #, and without $ in front");
        }
        check_name(name)?;
        if names[..index].contains(name) {
            bail!("\"{name}\" is listed twice");
        }
    }
    Ok(())
}

/// Checks that a gateway name is valid as a client ID, as a topic prefix and as the name in the web UI.
pub(super) fn check_gateway_name(text: &str) -> anyhow::Result<()> {
    if text.contains(['+', '#']) || text.starts_with('$') {
        bail!("the name becomes a part of topics: write it without + and #, and without $ in front");
    }
    let keys = ["gateway_id", "client_id"].map(|key| format!("bridge.x.{key}={text}"));
    let page = format!("admin.name={text}");
    loads(&["bridge.x.url=mqtt://h", "bridge.x.out[0].filter=#", &keys[0], &keys[1], &page], None)
}

/// Checks that the default settings load with these `--set` and `--listen` values.
fn loads(set: &[&str], listen: Option<&str>) -> anyhow::Result<()> {
    let overrides = FlagOverrides {
        set: set.iter().map(|&one| one.to_owned()).collect(),
        listen: listen.into_iter().map(str::to_owned).collect(),
        ..FlagOverrides::default()
    };
    let names = Environment { variables: Default::default(), ..Environment::of_this_process() };
    load(None, &names, &overrides).map(drop).map_err(|error| anyhow!(error.what))
}
