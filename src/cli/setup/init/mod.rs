//! `tidegate init`: asks questions, writes a configuration, and sends a message through its bridge.
//!
//! All files are written to a draft folder and loaded there as the broker would load them. Only then are they
//! moved into place, so a missing reply, a mistake or a full disk changes nothing.
//!
//! | module | owns |
//! |---|---|
//! | `prompt` | one question, on a terminal or from a script |
//! | `questions` | which ones are asked, and the checks of their replies |
//! | `files` | the content of the files |
//! | `unpacker` | what the datacenter's side has in place of devices |
//! | `draft` | writing all files or none |
//! | `trial` | the test of the bridge, and the questions after a failure |
//! | `summary` | what is printed at the end |

mod draft;
mod files;
mod prompt;
mod questions;
mod summary;
mod trial;
mod unpacker;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context;
use clap::{ArgGroup, Args};
use toml_edit::DocumentMut;

use super::cert::pki;
use super::service;
use crate::import::command::DiskFiles;
use crate::import::{self, CONFIG_NAME, ImportTarget};
use crate::{EXIT_INCOMPLETE, say};
use draft::{DraftFolder, confirm_replacing, reject_existing_files};
use files::{InitFiles, PASSWORDS, SECRET};
use prompt::Prompter;
use summary::{InitSummary, StartMethod};
use trial::TrialOutcome;

/// Where the service looks for its configuration.
const SYSTEM_FOLDER: &str = "/etc/tidegate";
/// The flags that `-h` leaves out on a terminal, so that it fits one screen.
pub const RARE_FLAGS: [&str; 2] = ["tls_names", "renews"];

/// The arguments of `tidegate init`. Most of them answer a question in advance.
#[derive(Clone, Debug, Args)]
#[command(group = ArgGroup::new("packs").args(["metered", "budget"]).multiple(true))]
#[command(after_help = "\
Passwords can be lines of standard input: devices, then bridge. Exit codes:
0 written (receipt or not), 3 written but test or import failed, else no files.")]
pub struct InitArgs {
    /// Folder; default: /etc/tidegate for root, else `.`
    #[arg(long, value_name = "DIR")]
    output: Option<PathBuf>,
    /// Name of this gateway; %h is its host name.
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Listener for devices; mqtts:// also makes a CA.
    #[arg(long, value_name = "URL")]
    listen: Option<String>,
    /// Host names and IPs for the server certificate.
    #[arg(long, value_name = "A,B")]
    tls_names: Option<String>,
    /// A user for each device, and an ACL.
    #[arg(long, value_name = "A,B", conflicts_with = "user")]
    devices: Option<String>,
    /// One user for all devices.
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// The central broker, as mqtts://HOST, or "none".
    #[arg(long, value_name = "URL")]
    upstream: Option<String>,
    /// User name at the central broker, or "none".
    #[arg(long, value_name = "NAME")]
    upstream_user: Option<String>,
    /// The central broker's private CA (PEM file).
    #[arg(long, value_name = "FILE")]
    upstream_ca: Option<PathBuf>,
    /// Sends compressed packs, for an unpacker.
    #[arg(long)]
    metered: bool,
    /// Monthly data budget; implies --metered.
    #[arg(long, value_name = "MB")]
    budget: Option<String>,
    /// Day of the month the budget renews; default: 1.
    #[arg(long, value_name = "DAY", requires = "budget")]
    renews: Option<String>,
    /// Sets up an unpacker for --metered gateways.
    #[arg(long, conflicts_with_all = ["listen", "tls_names", "devices", "user", "packs", "from_mosquitto"])]
    unpacker: bool,
    /// Does not connect to the central broker.
    #[arg(long)]
    no_test: bool,
    /// Takes the defaults; generates device passwords.
    #[arg(long, short)]
    yes: bool,
    /// Imports this mosquitto.conf, asks for the rest.
    #[arg(long, value_name = "FILE")]
    from_mosquitto: Option<PathBuf>,
    /// Replaces files, users too; keeps NAME.old1.
    #[arg(long)]
    force: bool,
}

/// Asks, tests, writes, and prints the next steps.
pub fn init(args: &InitArgs) -> anyhow::Result<ExitCode> {
    let folder = args.output.clone().unwrap_or_else(|| {
        if rustix::process::geteuid().is_root() { SYSTEM_FOLDER.into() } else { PathBuf::from(".") }
    });
    let import =
        args.from_mosquitto.as_ref().map(|file| import::import(file, &DiskFiles, ImportTarget::Init));
    let import = import.transpose()?;
    let config = import.as_ref().map_or("", |import| &import.config);
    let known: DocumentMut = config.parse().context("the imported configuration")?;
    // Check for existing files before the questions, so that the user does not reply in vain.
    let imported = import.iter().flat_map(|import| &import.files).map(|file| &*file.name);
    reject_existing_files(&folder, imported.chain([CONFIG_NAME, PASSWORDS, SECRET]), args.force)?;
    let prompt = Prompter { yes: args.yes };
    let start = start(args, &folder);
    let mut replies = match args.unpacker {
        true => unpacker::ask(args, &prompt, &folder, start)?,
        false => questions::ask(args, &prompt, &known)?,
    };
    let files = InitFiles::new(import.as_ref(), &replies, &folder)?;
    reject_existing_files(&folder, files.changed_in(&folder), args.force)?;
    confirm_replacing(&folder, &files.with(&replies), &prompt)?;
    let outcome = match args.no_test {
        true => TrialOutcome::Skipped,
        false => trial::run(&folder, &files, &mut replies, &prompt)?,
    };
    let files = files.with(&replies);
    let loaded = DraftFolder::new(&folder, &files)?.install(&files)?;
    if let Some(import) = &import {
        crate::output::show_notice(&import.report.to_string());
    }
    for warning in &loaded.warnings {
        super::warn(warning);
    }
    let settings = &loaded.settings;
    let summary = InitSummary { folder: &folder, files: &files, replies: &replies, settings, start };
    say(&summary.text(&outcome))?;
    let is_complete = import.is_none_or(|import| import.report.is_complete());
    let has_failed = matches!(outcome, TrialOutcome::Failed { .. });
    Ok(if is_complete && !has_failed { ExitCode::SUCCESS } else { ExitCode::from(EXIT_INCOMPLETE) })
}

fn start(args: &InitArgs, folder: &Path) -> StartMethod {
    let is_service =
        folder == Path::new(SYSTEM_FOLDER) && service::SystemdUnit::installed(&service::root()).is_some();
    match (is_service, args.from_mosquitto.is_some()) {
        (true, true) => StartMethod::ServiceAfterMosquitto,
        (true, false) => StartMethod::Service,
        (false, _) => StartMethod::ByHand,
    }
}
