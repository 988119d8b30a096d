//! `tidegate fleet`: the state of all gateways, read from the central broker.

use std::hash::{BuildHasher, RandomState};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, bail};
use clap::Args;
use serde_json::json;
use tidegate_admin::fleet::exporter::{self, SharedFleetSnapshot};
use tidegate_admin::fleet::listen::{ReportSubscriber, listen, now};
use tidegate_admin::fleet::metrics::FleetSnapshot;
use tidegate_admin::fleet::{FleetTable, alert, show};
use tidegate_admin::report::overview::alert::AlertCondition;
use tidegate_bridge::config::address::Address;
use tidegate_bridge::config::standbys::StandbyKind;
use tidegate_bridge::config::{self, LinkConfig, Secret, TlsConfig};
use tidegate_model::Message;
use tokio::time::{Instant, timeout};

use crate::{EXIT_USAGE, output, say};

/// Time limit for connecting and logging in.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(15);
/// Failed connection attempts for each central broker, after which the command gives up.
const FAILURES_MAX: u64 = 4;
/// After this long without a message, the central broker is assumed to have sent all retained reports.
const IDLE_TIMEOUT: Duration = Duration::from_millis(700);
/// Limit on collecting, in case reports never pause.
const GATHER_TIME_MAX: Duration = Duration::from_secs(60);
/// How often the connection state is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The arguments of `tidegate fleet`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Gateways with a [fleet] section publish their state to the central broker.
offline=T counts from when the gateway's next report was due (fleet.every).
Exit codes: 0 success, 1 failure, 2 an alert holds or --alert sees no gateway.")]
pub struct FleetArgs {
    /// Central broker; repeat it to name standbys.
    #[arg(long, value_name = "URL", required = true)]
    url: Vec<String>,
    /// User name at the central broker.
    #[arg(long, value_name = "NAME")]
    username: Option<String>,
    /// File with the password.
    #[arg(long, value_name = "FILE", requires = "username")]
    password_file: Option<PathBuf>,
    /// CA certificates (PEM); default: the system's.
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// Client certificate (PEM).
    #[arg(long, value_name = "FILE", requires = "key_file")]
    cert_file: Option<PathBuf>,
    /// Private key of the client certificate (PEM).
    #[arg(long, value_name = "FILE", requires = "cert_file")]
    key_file: Option<PathBuf>,
    /// Client ID; default: a random one.
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// The gateways' `fleet.topic`.
    #[arg(long, value_name = "TOPIC", default_value = "tidegate")]
    topic: String,
    /// Also lists healthy gateways.
    #[arg(long)]
    all: bool,
    /// Prints all reports as JSON.
    #[arg(long, conflicts_with_all = ["all", "alert"])]
    json: bool,
    /// Exits with 2 if this holds for any gateway: offline=15m, full=7d, waiting=100000, overdue=1; repeatable.
    #[arg(long, value_name = "WHAT=VALUE")]
    alert: Vec<AlertCondition>,
    /// Keeps running and serves Prometheus metrics.
    #[arg(long, value_name = "ADDRESS:PORT", conflicts_with_all = ["json", "alert", "all"])]
    metrics: Option<SocketAddr>,
}

pub fn fleet(args: &FleetArgs) -> anyhow::Result<ExitCode> {
    let config = config(args)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let done = runtime.block_on(async {
        match args.metrics {
            Some(address) => serve(config, args, address).await,
            None => once(config, args).await,
        }
    });
    // Shut the runtime down without waiting, since a DNS lookup may hang.
    runtime.shutdown_background();
    done
}

fn config(args: &FleetArgs) -> anyhow::Result<LinkConfig> {
    check_topic(&args.topic)?;
    let login = CentralBrokerLogin {
        urls: &args.url,
        username: args.username.as_ref(),
        password_file: args.password_file.as_ref(),
        ca_file: args.ca_file.as_ref(),
        certificate: args.cert_file.as_ref().zip(args.key_file.as_ref()),
        client_id: args.client_id.as_ref(),
    };
    login.config()
}

/// Checks that the value of `--topic` is not empty and has no wildcard.
pub(crate) fn check_topic(topic: &str) -> anyhow::Result<()> {
    if topic.is_empty() || topic.contains(['+', '#']) {
        bail!("--topic: expected the gateways' fleet.topic, found \"{topic}\"");
    }
    Ok(())
}

/// A central broker and the credentials for it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CentralBrokerLogin<'a> {
    /// The URLs of the central broker and its standbys.
    pub urls: &'a [String],
    pub username: Option<&'a String>,
    pub password_file: Option<&'a PathBuf>,
    pub ca_file: Option<&'a PathBuf>,
    /// Certificate file and key file.
    pub certificate: Option<(&'a PathBuf, &'a PathBuf)>,
    pub client_id: Option<&'a String>,
}

/// 16 random hexadecimal digits.
pub(crate) fn random_id() -> String {
    format!("{:016x}", RandomState::new().hash_one(std::process::id()))
}

impl CentralBrokerLogin<'_> {
    fn addresses(self) -> anyhow::Result<Vec<Address>> {
        self.urls.iter().map(|url| Address::parse(url).map_err(|what| anyhow::anyhow!("{what}"))).collect()
    }

    /// The configuration of a connection that leaves no session at the central broker.
    pub(crate) fn config(self) -> anyhow::Result<LinkConfig> {
        let tls = TlsConfig {
            ca_file: self.ca_file.cloned(),
            cert_file: self.certificate.map(|(cert_file, _)| cert_file.clone()),
            key_file: self.certificate.map(|(_, key_file)| key_file.clone()),
            server_name: None,
            ..TlsConfig::default()
        };
        let client_id = self.client_id.cloned().unwrap_or_else(|| format!("tidegate-fleet-{}", random_id()));
        let config = LinkConfig {
            name: "fleet".into(),
            addresses: self.addresses()?,
            // Treat the URLs as one cluster: each broker sends the retained reports, so a failover loses nothing.
            standbys: StandbyKind::Cluster,
            down_after_millis: 0,
            gateway_id: client_id.clone(),
            client_id,
            username: self.username.cloned(),
            password: None::<Secret>,
            password_file: self.password_file.cloned(),
            backoff_min_millis: 200,
            session_expiry_secs: 0,
            tls: (tls != TlsConfig::default()).then_some(tls),
            inbound: vec![config::Rule::default()],
            ..LinkConfig::default()
        };
        config::rules::check(&config).map_err(|mistake| anyhow::anyhow!(mistake.what))?;
        Ok(config)
    }
}

async fn once(config: LinkConfig, args: &FleetArgs) -> anyhow::Result<ExitCode> {
    let mut subscriber = listen(config, &args.topic);
    let gathered = gather(&mut subscriber, args.url.len() as u32).await;
    subscriber.close().await;
    let table = gathered?;
    let now = now();
    if !args.alert.is_empty() {
        let Some(line) = alert::line(&args.alert, &table, now) else { return Ok(ExitCode::SUCCESS) };
        output::show(&format!("{line}\n"))?;
        return Ok(ExitCode::from(EXIT_USAGE));
    }
    if args.json {
        say(&json(&table, now)?)?;
    } else {
        output::show(&show::render(&table, args.all, now))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Collects the gateways' retained reports from the first central broker that responds. `brokers` is the
/// number of addresses that may be tried.
async fn gather(subscriber: &mut ReportSubscriber, brokers: u32) -> anyhow::Result<FleetTable> {
    let mut table = FleetTable::default();
    let began = Instant::now();
    let mut quiet_since = began;
    loop {
        if let Ok(Some(message)) = timeout(POLL_INTERVAL, subscriber.receive()).await {
            receive(&mut table, &message);
            quiet_since = Instant::now();
        }
        let link = subscriber.status.snapshot();
        if link.connected_since.is_none() {
            quiet_since = Instant::now();
            // Scale the limits by the number of brokers: the first one is retried before each failover.
            if began.elapsed() > LOGIN_TIMEOUT * brokers
                || link.counters.failures >= FAILURES_MAX * u64::from(brokers)
            {
                let why = link.last_error.unwrap_or_else(|| "timed out".into());
                bail!("cannot connect to the central broker: {why}");
            }
        }
        if let Some(filter) = link.refused_filters.first() {
            bail!(
                "the central broker does not let this user read {filter}: allow it in the ACL there, or log in as another user"
            );
        }
        if quiet_since.elapsed() > IDLE_TIMEOUT || began.elapsed() > GATHER_TIME_MAX {
            return Ok(table);
        }
    }
}

fn receive(table: &mut FleetTable, message: &Message) {
    table.receive(message.topic(), message.payload(), now());
}

fn json(table: &FleetTable, now: u64) -> anyhow::Result<String> {
    let gateways = table.worst_first().into_iter().map(|(name, gateway)| {
        json!({
            "gateway": name,
            "state": gateway.state(),
            "since": gateway.since(),
            "away_at_least_s": gateway.offline_secs_at_least(now),
            "report": gateway.report,
        })
    });
    let gateways: Vec<_> = gateways.collect();
    let document = json!({ "api": 1, "now": now.saturating_mul(1000), "gateways": gateways });
    Ok(output::safe_json(&serde_json::to_string(&document).context("cannot encode the JSON output")?) + "\n")
}

/// Follows the gateways' reports and serves them as Prometheus metrics, until Ctrl-C.
async fn serve(config: LinkConfig, args: &FleetArgs, address: SocketAddr) -> anyhow::Result<ExitCode> {
    let listener = exporter::bind(address).await?;
    eprintln!("serving http://{address}/metrics; stop with Ctrl-C");
    let seen: SharedFleetSnapshot = Arc::new(Mutex::new(FleetSnapshot::default()));
    let mut subscriber = listen(config, &args.topic);
    let listens = async {
        let mut reported_error = None;
        loop {
            let message = timeout(Duration::from_secs(1), subscriber.receive()).await;
            let link = subscriber.status.snapshot();
            if link.last_error != reported_error {
                if let Some(why) = &link.last_error {
                    output::complain(&format!("the connection to the central broker failed: {why}"));
                }
                reported_error = link.last_error;
            }
            let mut seen = seen.lock().unwrap_or_else(PoisonError::into_inner);
            seen.is_connected = link.connected_since.is_some();
            if let Ok(Some(message)) = message {
                receive(&mut seen.table, &message);
            }
        }
    };
    tokio::select! {
        served = exporter::serve(listener, Arc::clone(&seen)) => served?,
        () = listens => {}
        stopped = tokio::signal::ctrl_c() => stopped?,
    }
    subscriber.close().await;
    Ok(ExitCode::SUCCESS)
}
