//! `tidegate run`.

use std::process::ExitCode;
use std::sync::Arc;

use clap::Args;
use tidegate_driver::{Reload, logging};
use tidegate_files::rights;
use tidegate_settings::certificates::{link_findings, server_config};
use tidegate_settings::{Loaded, Settings, SettingsError, memory_parts, memory_sum};

use crate::{EXIT_FAILURE, SettingsArgs, lookup};

/// Invalid lines of the password file that are logged one by one.
const WRONG_LINES_SHOWN: usize = 5;

/// How to run.
#[derive(Clone, Debug, Args)]
pub struct RunArgs {
    #[command(flatten)]
    pub(crate) settings: SettingsArgs,
    /// Waits until another gateway releases the store.
    #[arg(long)]
    standby: bool,
}

/// Loads the settings, starts the log and serves. Later failures go to the log, in its format.
pub fn run(args: &RunArgs) -> anyhow::Result<ExitCode> {
    let (args, standby) = (&args.settings, args.standby);
    let loaded = args.load()?;
    let mut wrong = Vec::new();
    let access = loaded.settings.read_access_at_start(&mut wrong)?;
    some_listener_works(&loaded.settings)?;
    let variable = |name: &str| std::env::var(name).ok();
    let level = variable(logging::LEVEL_VARIABLE).filter(|level| !level.trim().is_empty());
    let journal = variable("JOURNAL_STREAM");
    let log = logging::start(&loaded.settings.log, level.as_deref(), journal.as_deref())?;
    announce(&loaded, access.rules.memory_part());
    for error in wrong.iter().take(WRONG_LINES_SHOWN) {
        tracing::error!("one user cannot log in: {error}; then run: tidegate reload");
    }
    if wrong.len() > WRONG_LINES_SHOWN {
        tracing::error!("{} users cannot log in; tidegate check shows the first invalid line", wrong.len());
    }
    loaded.settings.access.empty_files(&access).iter().for_each(|warning| tracing::warn!("{warning}"));
    loaded.settings.access.exposed_files().iter().for_each(|warning| tracing::warn!("{warning}"));
    loaded.settings.acl_slips(&access).iter().for_each(|warning| tracing::warn!("{warning}"));
    if args.config.is_none() && lookup::is_installed() {
        tracing::warn!("{}", lookup::no_config());
    }
    let again = args.clone();
    let reload = Reload { load: Arc::new(move || again.load()), log: log.level_switch() };
    let folder = loaded.settings.data_dir.clone();
    if let Some(what) = rights::cannot_write(&folder) {
        tracing::error!("stopped: {what}");
        return Ok(ExitCode::from(EXIT_FAILURE));
    }
    if let Err(error) = tidegate_driver::run(loaded.settings, access, reload, standby) {
        tracing::error!("stopped: {error:#}");
        return Ok(ExitCode::from(EXIT_FAILURE));
    }
    Ok(ExitCode::SUCCESS)
}

/// A listener with unusable certificates does not stop the others. Fails if there are no others.
fn some_listener_works(settings: &Settings) -> Result<(), SettingsError> {
    let mut first = None;
    for listener in &settings.listeners {
        match listener.tls.as_ref().map(server_config) {
            Some(Err(what)) => first = first.or(Some(format!("listener {}: {what}", listener.url))),
            None | Some(Ok(_)) => return Ok(()),
        }
    }
    first.map_or(Ok(()), |what| Err(SettingsError::whole(what)))
}

fn announce(loaded: &Loaded, access_part: Option<(String, u64)>) {
    let files: Vec<_> = loaded.files.iter().map(|file| file.display().to_string()).collect();
    let mut parts =
        memory_parts(&loaded.settings.limits, &loaded.settings.bridges, &loaded.settings.listeners);
    parts.extend(access_part);
    tracing::info!(
        version = env!("CARGO_PKG_VERSION"),
        config = if files.is_empty() { "built-in defaults".to_owned() } else { files.join(", ") },
        data_dir = %loaded.settings.data_dir.display(),
        "starting"
    );
    for (part, bytes) in &parts {
        tracing::debug!(part, bytes, "memory bound");
    }
    tracing::info!(
        mib = memory_sum(&parts) >> 20,
        machine_mib = loaded.memory_bytes.map(|bytes| bytes >> 20),
        "maximum memory that the limits allow; `tidegate check` lists the parts"
    );
    loaded.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    for link in &loaded.settings.bridges {
        let findings = link.tls.as_ref().map(link_findings).unwrap_or_default();
        findings.into_iter().for_each(|found| match found {
            Ok(doubt) => tracing::warn!("bridge \"{}\": {doubt}", link.name),
            Err(fault) => {
                tracing::warn!("bridge \"{}\" stays offline until this is fixed: {fault}", link.name)
            }
        });
    }
}
