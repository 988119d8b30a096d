//! The command line.
//!
//! | module | owns |
//! |---|---|
//! | `run` | starts the gateway |
//! | `setup` | commands that write or check a configuration |
//! | `remote`, `top`, `support` | commands that query a running gateway through its admin interface |
//! | `import` | the conversion of a Mosquitto configuration |
//! | `demo` | the demo, with child processes of this program |
//! | `manual` | manual pages and completions for packages |
//!
//! Results go to standard output, errors and logs to standard error. Exit codes: [`EXIT_FAILURE`] when
//! something failed, [`EXIT_USAGE`] when the command line or the configuration is wrong and nothing was
//! attempted, [`EXIT_INCOMPLETE`] when a configuration was imported or reloaded only in part. This is the
//! only crate that uses `anyhow`.
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod demo;
mod failure;
mod import;
mod manual;
mod remote;
mod run;
mod setup;
mod suggestions;
mod support;
mod text;
mod top;

use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, CommandFactory, Parser, Subcommand};
use tidegate_files::mounts::MissingDisk;
use tidegate_settings::{Environment, Loaded, Overrides, SettingsError, load};

/// Something failed.
pub const EXIT_FAILURE: u8 = 1;
/// The command line or the configuration is wrong.
pub const EXIT_USAGE: u8 = 2;
/// A configuration was taken over, but not all of it.
pub const EXIT_INCOMPLETE: u8 = 3;

const EXAMPLES: &str = "\
Examples:
  tidegate demo                       see that nothing is lost, in a minute
  tidegate init                       write a configuration, and test its bridge
  tidegate run                        serve mqtt://localhost:1883 and stomp://localhost:61613
  tidegate run --config FILE
  tidegate check --config FILE        find mistakes before they matter
  tidegate import-mosquitto FILE      the equal configuration for a mosquitto.conf
  tidegate status                     queues, links and store of a running broker
  tidegate top                        the same every second: who sends, what waits
  tidegate open                       the same in a browser
  tidegate why pump-3                 why a device does not connect, and what waits for it
  tidegate fleet --url mqtts://BROKER all gateways that forward to a broker
  tidegate passwd FILE USER           set a password
  tidegate reload                     take up changed passwords, rules and certificates
  tidegate acl explain ann c1 write sensors/a

Every key of the configuration file can also be set by an environment variable (TIDEGATE__LIMITS__PACKET_MAX=2MiB) or \
by a flag (--set limits.packet_max=2MiB, --set bridge.datacenter.username=site-17). Flags win over variables, variables over files. \
TIDEGATE_LOG sets the log level: info, debug, or directives such as info,tidegate::bridge=debug.

Exit codes: 0 success, 1 failure, 2 wrong command line or configuration.";

/// A durable MQTT and STOMP broker for edge gateways: stores, spills and forwards to a datacenter broker.
#[derive(Debug, Parser)]
#[command(name = "tidegate", version, after_help = EXAMPLES, arg_required_else_help = true)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Runs the broker until SIGTERM or SIGINT.
    Run(run::RunArgs),
    /// Finds what is wrong with a configuration, its files and rights, and prints what it amounts to, without
    /// starting anything.
    Check(setup::check::CheckArgs),
    /// Writes a configuration and tests its bridge.
    Init(setup::init::InitArgs),
    /// Takes a Mosquitto configuration over and says line by line what became of it.
    ImportMosquitto(import::command::ImportArgs),
    /// Shows in a minute, on this machine alone, what the broker promises.
    Demo(demo::DemoArgs),
    /// Tests a bridge, or shows where a topic goes.
    Bridge(setup::bridge::BridgeArgs),
    /// Has a running broker read its configuration, passwords, rules and certificates again.
    Reload(SettingsArgs),
    /// Sets or deletes a password in a password file.
    Passwd(setup::passwd::PasswdArgs),
    /// Says what a client may do, and why.
    Acl(setup::acl::AclArgs),
    /// Shows queues, links and store of a running broker.
    Status(remote::status::StatusArgs),
    /// Shows every second who sends, what waits and who is rejected.
    Top(top::TopArgs),
    /// Shows messages as they pass.
    Watch(remote::watch::WatchArgs),
    /// Publishes a message, to see who gets it.
    Publish(remote::publish::PublishArgs),
    /// Lists and deletes the messages that the broker keeps for those who subscribe later.
    Retained(remote::retained::RetainedArgs),
    /// Prints the last lines of a running broker's log.
    Log(remote::log::LogArgs),
    /// Writes one file with all that somebody needs to help, without payloads, passwords or keys.
    Support(support::SupportArgs),
    /// Gives the address of the page for operators, with a key that lets you in.
    Open(remote::open::OpenArgs),
    /// Shows from the datacenter how all gateways are.
    Fleet(remote::fleet::FleetArgs),
    /// Says who was rejected lately, or all that is known of one device.
    Why(remote::why::WhyArgs),
    /// Lists the sessions of clients, disconnects devices, and ends sessions that they left behind.
    Session(remote::session::SessionArgs),
    /// Lists, inspects, empties and ends named queues of a running broker.
    Queue(remote::queue::QueueArgs),
    /// Lists and decides prepared transactions of a running broker.
    Txn(remote::queue::TxnArgs),
    /// Figures, check, compaction and backup of the store, with a running broker or without.
    Store(remote::store::StoreArgs),
}

/// Where the settings come from.
#[derive(Clone, Debug, Default, Args)]
struct SettingsArgs {
    /// Configuration file; files in conf.d beside it are read too. Without it the built-in defaults hold.
    #[arg(long, short, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Folder of the store and the admin socket.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Listener, such as mqtt://127.0.0.1:1883; replaces the configured ones; may be repeated.
    #[arg(long, value_name = "URL")]
    listen: Vec<String>,
    /// Sets one key, such as limits.packet_max=2MiB; may be repeated.
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
}

impl SettingsArgs {
    fn load(&self) -> Result<Loaded, SettingsError> {
        self.load_in(&Environment::of_this_process())
    }

    fn load_in(&self, environment: &Environment) -> Result<Loaded, SettingsError> {
        let overrides =
            Overrides { data_dir: self.data_dir.clone(), listen: self.listen.clone(), set: self.set.clone() };
        let mut loaded = load(self.config.as_deref(), environment, &overrides)?;
        loaded.settings.admin.support = self.for_support();
        let folder = &loaded.settings.data_dir;
        if let Some(place) = tidegate_store::volatile(folder) {
            let folder = folder.display();
            loaded.warnings.push(format!(
                "the store's folder {folder} lies in {place}: what was acknowledged is gone when the power fails; give store.data_dir a folder on a disk"
            ));
        }
        if let Some(disk) = MissingDisk::of(folder).filter(|disk| disk.is_used) {
            let (folder, point) = (folder.display(), disk.point.display());
            loaded.warnings.push(format!(
                "the store's folder {folder} is to lie on the disk for {point} (/etc/fstab), which is not mounted: when it is, it hides \
                 what is stored in the folder now"
            ));
        }
        Ok(loaded)
    }
}

/// What may be typed, for those who write manuals and completions from it.
#[must_use]
pub fn command() -> clap::Command {
    Cli::command()
}

/// Runs the command line of this process. Wrong usage ends the process here, with [`EXIT_USAGE`].
#[must_use]
pub fn main() -> ExitCode {
    if let Some(folder) = manual::requested() {
        return finish(manual::write(&folder).map(|()| ExitCode::SUCCESS).map_err(Into::into));
    }
    let cli = Cli::try_parse().unwrap_or_else(|error| {
        // What help and the version print goes to the standard output, and is no mistake.
        let _nobody_reads = error.print();
        if let Some(hint) = suggestions::hint(&error) {
            eprint!("{hint}");
        }
        std::process::exit(error.exit_code())
    });
    let done = match cli.command {
        Command::Run(args) => run::run(&args),
        Command::Check(args) => setup::check::check(&args),
        Command::Init(args) => setup::init::init(&args),
        Command::ImportMosquitto(args) => import::command::import(&args),
        Command::Demo(args) => demo::run(args),
        Command::Bridge(args) => setup::bridge::bridge(&args),
        Command::Reload(args) => remote::reload::reload(&args),
        Command::Passwd(args) => setup::passwd::passwd(&args),
        Command::Acl(args) => setup::acl::acl(&args),
        Command::Status(args) => remote::status::status(&args),
        Command::Top(args) => top::top(&args),
        Command::Watch(args) => remote::watch::watch(&args),
        Command::Publish(args) => remote::publish::publish(&args),
        Command::Retained(args) => remote::retained::retained(&args),
        Command::Log(args) => remote::log::log(&args),
        Command::Support(args) => support::support(&args),
        Command::Open(args) => remote::open::open(&args),
        Command::Fleet(args) => remote::fleet::fleet(&args),
        Command::Why(args) => remote::why::why(&args),
        Command::Session(args) => remote::session::session(&args),
        Command::Queue(args) => remote::queue::queue(&args),
        Command::Txn(args) => remote::queue::txn(&args),
        Command::Store(args) => remote::store::store(&args),
    };
    finish(done)
}

/// Prints the error of a command that has failed.
fn finish(result: anyhow::Result<ExitCode>) -> ExitCode {
    result.unwrap_or_else(|error| {
        eprintln!("tidegate: {}", failure::message(&error));
        if let Some(hint) = failure::hint(&error) {
            eprintln!("{hint}");
        }
        exit_code(&error)
    })
}

/// A wrong configuration has its own exit code.
fn exit_code(error: &anyhow::Error) -> ExitCode {
    let is_usage = error.is::<SettingsError>()
        || error.is::<tidegate_driver::logging::LogError>()
        || error.is::<import::ImportError>();
    ExitCode::from(if is_usage { EXIT_USAGE } else { EXIT_FAILURE })
}

/// Writes to standard output. A closed pipe (`tidegate check | head`) is not an error.
fn say(text: &str) -> anyhow::Result<()> {
    let mut out = io::stdout().lock();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error.into()),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        command().debug_assert();
    }

    #[test]
    fn flags_reach_the_settings() {
        let line = [
            "tidegate",
            "run",
            "--data-dir",
            "/tmp/x",
            "--listen",
            "mqtt://127.0.0.1:0",
            "--set",
            "log.level=debug",
        ];
        let Command::Run(args) = Cli::try_parse_from(line).unwrap().command else { panic!("not run") };
        let settings = args.settings.load().unwrap().settings;
        assert_eq!(settings.store_path, PathBuf::from("/tmp/x/tidegate.db"));
        assert_eq!(settings.listeners[0].addr().unwrap().port(), 0);
        assert_eq!(settings.log.level, "debug");
    }

    #[test]
    fn a_wrong_configuration_has_the_exit_code_of_wrong_usage() {
        let args = SettingsArgs { set: vec!["limits.nonsense=1".into()], ..SettingsArgs::default() };
        assert_eq!(exit_code(&args.load().unwrap_err().into()), ExitCode::from(EXIT_USAGE));
        assert_eq!(exit_code(&anyhow::anyhow!("disk on fire")), ExitCode::from(EXIT_FAILURE));
    }
}
