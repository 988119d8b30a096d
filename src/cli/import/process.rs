//! Options about the process: `user`, `pid_file` and `log_dest`. A gateway that runs from the mosquitto.conf
//! follows them. A converted configuration leaves them to the service manager.

use std::path::PathBuf;

use super::report::ImportReport;
use super::source::{OptionLine, ParsedConf};
use super::{ConfigDraft, ImportTarget, PathResolver, value};

const STANDARD_ERROR: &str = "logs go to standard error";
/// Paths of standard output and standard error, which containers often give in `log_dest file`.
const STANDARD_STREAMS: [&str; 4] = ["/dev/stdout", "/dev/stderr", "/proc/self/fd/1", "/proc/self/fd/2"];

/// The process settings of a mosquitto.conf, for a gateway that runs directly from that file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProcessOptions {
    pub user: Option<String>,
    pub pid_file: Option<PathBuf>,
    pub log_file: Option<PathBuf>,
    /// The database file of Mosquitto's SQLite plugin, if that file exists.
    pub sqlite_file: Option<PathBuf>,
    /// Whether `persistence_location` is Debian's default, /var/lib/mosquitto.
    pub has_debian_location: bool,
    /// Whether the mosquitto.conf opens no listener, so that only this machine can connect.
    pub is_local_only: bool,
    /// The value of `max_queued_messages`, if it is given.
    pub queued_messages_max: Option<u64>,
}

/// Imports `user`, `pid_file` and `log_dest`. The user and the files apply only to a gateway that runs
/// directly from the mosquitto.conf. Otherwise they are left to the service manager.
pub fn process(
    source: &ParsedConf,
    paths: &PathResolver<'_>,
    draft: &mut ConfigDraft,
    report: &mut ImportReport,
) {
    let runs_from_conf = draft.target == ImportTarget::Memory;
    if let Some(line) = source.general.get("user") {
        match line.value.split_whitespace().next() {
            _ if !runs_from_conf => report
                .differs(line.id, "the process keeps the user that starts it; set User= in the systemd unit"),
            Some(name) => {
                report.carried(line.id, "root changes to this user");
                draft.process.user = Some(name.to_owned());
            }
            None => report.lost(line.id, "has no value"),
        }
    }
    if let Some(line) = source.general.get("pid_file") {
        match runs_from_conf {
            true => draft.process.pid_file = file(&line.value, line, paths, report),
            false => report
                .same(line.id, "no such file is needed: a second broker on the same data does not start"),
        }
    }
    for line in source.general.all("log_dest") {
        log_destination(line, paths, draft, report);
    }
}

/// Imports one `log_dest` line. tidegate logs to standard error, and to a file only when it runs directly
/// from the mosquitto.conf ([`ImportTarget::Memory`]).
fn log_destination(
    line: &OptionLine,
    paths: &PathResolver<'_>,
    draft: &mut ConfigDraft,
    report: &mut ImportReport,
) {
    let (kind, rest) = line.value.split_once([' ', '\t']).unwrap_or((&line.value, ""));
    match kind {
        "stderr" | "stdout" => report.same(line.id, STANDARD_ERROR),
        "none" => {
            report.carried(line.id, "log.level = \"off\"");
            draft.log.set("level", "off", report.origin(line));
        }
        "syslog" => report.ignored(
            line.id,
            format!("{STANDARD_ERROR}; systemd takes them to the journal and from there to syslog"),
        ),
        "file" if STANDARD_STREAMS.contains(&rest.trim()) => report.same(line.id, STANDARD_ERROR),
        "file" if draft.target != ImportTarget::Memory => report.differs(
            line.id,
            format!(
                "{STANDARD_ERROR}: the journal has them under systemd; otherwise run tidegate with 2>>FILE"
            ),
        ),
        "file" if draft.process.log_file.is_some() => report.dropped(line.id, "there is only one log file"),
        "file" => draft.process.log_file = file(rest, line, paths, report),
        "topic" => report.dropped(line.id, format!("{STANDARD_ERROR}, not to $SYS/broker/log")),
        "dlt" | "android" => report.ignored(line.id, STANDARD_ERROR),
        other => report.dropped(line.id, format!("\"{}\" is not a log destination", value::shown(other))),
    }
}

fn file(
    text: &str,
    line: &OptionLine,
    paths: &PathResolver<'_>,
    report: &mut ImportReport,
) -> Option<PathBuf> {
    let name = value::string(text).map_err(|what| report.dropped(line.id, what)).ok()?;
    report.carried(line.id, "the gateway writes this file");
    Some(paths.resolve(name, line, report))
}
