//! `tidegate store`: figures, a check, compaction, backup and restore, through the running broker or, when
//! none runs, on the file.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use tidegate_admin::client::{self, ClientError};
use tidegate_admin::routes::store::{
    Job, acknowledge_in, backup_in, compact_in, folder_of, stats_of, verification,
};
use tidegate_model::text::url::encode;
use tidegate_settings::Settings;
use tidegate_store::restore;
use tidegate_store::{Store, StoreError, StoreOptions, StoreTools, verify_file};

use crate::{EXIT_FAILURE, SettingsArgs, say};

/// How often a running job is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// What to do with the store of which broker.
#[derive(Clone, Debug, Args)]
pub struct StoreArgs {
    #[command(subcommand)]
    what: StoreCommand,
}

#[derive(Clone, Debug, Subcommand)]
enum StoreCommand {
    /// Prints all counters of the store; without a running broker those of a fresh opening.
    Stats(SettingsArgs),
    /// Reads everything and compares it with what is counted; fails when something does not fit. Changes
    /// nothing.
    Verify(SettingsArgs),
    /// Says that you have seen what damage has cost: status and health report it no more.
    Acknowledge(SettingsArgs),
    /// Gives free space inside the file back to the disk; deliveries from backlogs wait meanwhile.
    Compact(SettingsArgs),
    /// Gives up the messages in the file of a [[backlog]] that does not come back. The gateway must not run.
    Forget {
        /// The name of the [[backlog]].
        name: String,
        #[command(flatten)]
        settings: SettingsArgs,
    },
    /// Writes a consistent copy of the store, its backlog files and the passwords of the web UI to a new
    /// file.
    Backup {
        /// The new file.
        to: PathBuf,
        #[command(flatten)]
        settings: SettingsArgs,
    },
    /// Checks a backup and makes it the store. What it replaces is kept. The gateway must not run.
    Restore {
        /// A file that `store backup` has written.
        from: PathBuf,
        #[command(flatten)]
        settings: SettingsArgs,
    },
}

/// Does it and prints the result as JSON.
pub fn store(args: &StoreArgs) -> anyhow::Result<ExitCode> {
    let what = &args.what;
    let settings = what.settings().load()?.settings;
    let result = match online(&settings.admin.socket, what) {
        Err(error) if matches!(error.downcast_ref(), Some(ClientError::NotRunning(_))) => {
            offline(&settings, what)?
        }
        other => other?,
    };
    say(&format!("{}\n", serde_json::to_string_pretty(&result)?))?;
    let bad = result.get("problem_count").and_then(Value::as_u64).unwrap_or(0) > 0;
    Ok(if bad { ExitCode::from(EXIT_FAILURE) } else { ExitCode::SUCCESS })
}

impl StoreCommand {
    fn settings(&self) -> &SettingsArgs {
        match self {
            Self::Stats(settings) | Self::Verify(settings) | Self::Compact(settings) => settings,
            Self::Acknowledge(settings) | Self::Restore { settings, .. } => settings,
            Self::Backup { settings, .. } | Self::Forget { settings, .. } => settings,
        }
    }
}

fn online(socket: &Path, what: &StoreCommand) -> anyhow::Result<Value> {
    let path = match what {
        StoreCommand::Stats(_) => return Ok(serde_json::from_str(&client::get(socket, "/store/stats")?)?),
        StoreCommand::Verify(_) => "/store/verify".to_owned(),
        StoreCommand::Compact(_) => "/store/compact".to_owned(),
        StoreCommand::Acknowledge(_) => "/store/acknowledge".to_owned(),
        StoreCommand::Restore { .. } => {
            client::get(socket, "/store/stats")?;
            bail!("the gateway runs: stop it first (sudo systemctl stop tidegate). Nothing was replaced");
        }
        // A broker has another current folder.
        StoreCommand::Backup { to, .. } => {
            let to = std::path::absolute(to)?;
            let folder = folder_of(&to).map(|id| format!("&folder={id}")).unwrap_or_default();
            format!("/store/backup?to={}{folder}", encode(to.as_os_str().as_encoded_bytes()))
        }
        StoreCommand::Forget { name, .. } => {
            client::get(socket, "/store/stats")?;
            bail!(
                "the gateway runs, and its queues count these messages: stop it first (sudo systemctl stop tidegate), then `tidegate store forget {name}`, \
                 then start it again"
            );
        }
    };
    client::post(socket, &path)?;
    loop {
        // A gateway that has ended is being started again: its store must not be taken from it.
        let answer = client::get(socket, "/store/job").map_err(|error| {
            anyhow!("the gateway ended before this was done, look at its log: {}", error.sentence())
        })?;
        let job: Job = serde_json::from_str(&answer)?;
        match (job.running, job.result, job.error) {
            (true, ..) => std::thread::sleep(POLL_INTERVAL),
            (false, Some(result), _) => return Ok(result),
            (false, None, error) => bail!("{}: {}", job.name, error.unwrap_or_default()),
        }
    }
}

fn offline(settings: &Settings, what: &StoreCommand) -> anyhow::Result<Value> {
    let options = StoreOptions::new(settings.store_path.clone(), &settings.limits);
    let passwords = &settings.access.page_file;
    match what {
        StoreCommand::Verify(_) => {
            Ok(verification(&verify_file(&options).with_context(|| cannot_open(&options))?))
        }
        StoreCommand::Restore { from, .. } => restore_from(from, &options, passwords),
        StoreCommand::Stats(_) => with_store(options, |tools| Ok(stats_of(tools))),
        StoreCommand::Acknowledge(_) => with_store(options, acknowledge_in),
        StoreCommand::Compact(_) => with_store(options, compact_in),
        StoreCommand::Backup { to, .. } => {
            let to = std::path::absolute(to)?;
            with_store(options, |tools| backup_in(tools, &to, passwords))
        }
        StoreCommand::Forget { name, .. } => with_store(options, |tools| {
            tools.forget(name).map(|messages| json!({ "backlog": name, "messages_given_up": messages }))
        }),
    }
}

/// Opens the store as a gateway does. A loss that this finds stays in it, and the gateway reports it too.
fn with_store(
    options: StoreOptions,
    work: impl FnOnce(&StoreTools) -> Result<Value, StoreError>,
) -> anyhow::Result<Value> {
    let (store, _) =
        Store::open_existing(options.clone(), Arc::new(|| {})).with_context(|| cannot_open(&options))?;
    let tools = store.tools();
    let result = work(&tools);
    if let Some(loss) = tools.loss() {
        eprintln!("tidegate: warning: {loss} {}", loss.remedy());
    }
    store.close()?;
    Ok(result?)
}

fn cannot_open(options: &StoreOptions) -> String {
    format!("the store {} cannot be opened", options.path.display())
}

fn restore_from(from: &Path, options: &StoreOptions, passwords: &Path) -> anyhow::Result<Value> {
    let restored = restore(from, options, passwords)
        .map_err(|error| anyhow!("{} cannot be restored: {error}", from.display()))?;
    restored.warnings.iter().for_each(|warning| eprintln!("tidegate: warning: {warning}"));
    let shown = |path: &PathBuf| path.display().to_string();
    Ok(json!({
        "store": shown(&options.path),
        "queues": restored.queues,
        "messages": restored.messages,
        "messages_in": shown(&restored.messages_in),
        "passwords": restored.passwords,
        "kept": restored.kept.iter().map(shown).collect::<Vec<_>>(),
    }))
}
