//! `tidegate support`: diagnostics in one file, without payloads or secrets.
//!
//! | file | owns |
//! |---|---|
//! | `gather` | collects the parts from the gateway and the machine |
//! | `censor` | finds secrets and removes them |

pub(crate) mod censor;
mod gather;

use std::ffi::OsString;
use std::fmt::Write as _;
use std::fs::OpenOptions;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::Context;
use clap::Args;
use flate2::Compression;
use flate2::write::GzEncoder;
use tidegate_admin::report::table::bytes;
use tidegate_model::text::instant;

use crate::{SettingsArgs, say, text};
use censor::Censor;
use gather::BundleFile;

/// The size to which a text of the bundle is cut. JSON is never cut: the gateway bounds its lists.
const PART_BYTES_MAX: usize = 150 << 10;
const JOURNAL_BYTES_MAX: usize = 600 << 10;

/// The arguments of `tidegate support`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
The bundle has the status, configuration and recent logs, with client IDs, topics and addresses, but no payloads, passwords or keys. Nothing is uploaded.")]
pub struct SupportArgs {
    /// Output file, or - for standard output; default: tidegate-support-HOST-TIME.tar.gz.
    #[arg(value_name = "FILE")]
    file: Option<PathBuf>,
    /// Configuration file; default: that of the gateway.
    #[arg(long, short, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Data folder of the gateway.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// A --listen that the gateway was started with.
    #[arg(long, value_name = "URL")]
    listen: Vec<String>,
    /// A --set that the gateway was started with.
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Only prints the effective configuration, without secrets and with errors as comments.
    #[arg(long)]
    config_only: bool,
}

/// The file that stands for the standard output.
const OUTPUT: &str = "-";

impl SupportArgs {
    fn settings(&self) -> SettingsArgs {
        let Self { config, data_dir, listen, set, .. } = self.clone();
        SettingsArgs { config, data_dir, listen, set }.found_or_installed()
    }
}

/// Writes the bundle and lists its parts. It also works when no gateway runs.
pub fn support(args: &SupportArgs) -> anyhow::Result<ExitCode> {
    let settings = args.settings();
    let censor = censor(&settings);
    if args.config_only {
        say(&censor.clean(&gather::check(&settings)))?;
        return Ok(ExitCode::SUCCESS);
    }
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
    let file = args.file.clone().unwrap_or_else(|| name(now));
    let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
    let mut listing = String::new();
    for BundleFile { name, description, text } in gather::all(&settings) {
        let (clean, most) = match name {
            gather::JOURNAL => (censor.clean(&censor::without_unknown_users(&text)), JOURNAL_BYTES_MAX),
            _ if name.ends_with(".json") => (censor.clean_json(&text), usize::MAX),
            _ => (censor.clean(&text), PART_BYTES_MAX),
        };
        let shown = end_of(&clean, most);
        archive.append_data(
            &mut header(shown.len(), now),
            format!("tidegate-support/{name}"),
            shown.as_bytes(),
        )?;
        let _ = writeln!(listing, "  {name:<14} {:>10}  {description}", bytes(shown.len() as u64));
    }
    let packed = archive.into_inner()?.finish()?;
    if file.as_os_str() == OUTPUT {
        std::io::stdout().lock().write_all(&packed).context("the standard output cannot be written")?;
        return Ok(ExitCode::SUCCESS);
    }
    write(&file, &packed).with_context(|| format!("{} cannot be written", file.display()))?;
    crate::output::show(&format!(
        "{} ({}) holds:\n{listing}{}",
        file.display(),
        bytes(packed.len() as u64),
        text::wrapped("It contains client IDs, topics and addresses, but no payloads, passwords or keys.", 0)
    ))?;
    Ok(ExitCode::SUCCESS)
}

/// The tar header of a file of `bytes` that only its owner may read, written `at` seconds since 1970.
fn header(bytes: usize, at: u64) -> tar::Header {
    let mut header = tar::Header::new_ustar();
    header.set_size(bytes as u64);
    header.set_mode(0o600);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(at);
    header
}

/// A censor for the secrets in the configuration files, the environment and the `--set` flags.
fn censor(settings: &SettingsArgs) -> Censor {
    let typed = settings.set.iter().filter_map(|flag| flag.split_once('='));
    let typed = typed.map(|(key, value)| (key.to_owned(), value.to_owned()));
    // Treat bridge user names that are tokens as secrets: earlier lines of the journal may contain them.
    let bridges = settings.load().map(|loaded| loaded.settings.bridges).unwrap_or_default();
    let tokens = bridges.iter().filter_map(|bridge| {
        Some((format!("token of {}", bridge.name), tidegate_bridge::secret_username(bridge)?.to_owned()))
    });
    let variables = std::env::vars_os().filter_map(|(name, value)| utf8_variable(name, value));
    let named = variables.chain(typed).chain(tokens).collect();
    Censor::new(&files(settings.config.as_deref()), &named)
}

fn utf8_variable(name: OsString, value: OsString) -> Option<(String, String)> {
    Some((name.into_string().ok()?, value.into_string().ok()?))
}

/// The configuration file and all files in its `conf.d`, valid or not.
fn files(config: Option<&Path>) -> Vec<PathBuf> {
    let Some(config) = config else { return Vec::new() };
    let beside = config.parent().unwrap_or(Path::new("")).join("conf.d");
    let others = std::fs::read_dir(beside).into_iter().flatten().flatten().map(|entry| entry.path());
    std::iter::once(config.to_owned()).chain(others).collect()
}

fn name(now: u64) -> PathBuf {
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let host: String = host.chars().filter(|c| c.is_ascii_alphanumeric() || "-.".contains(*c)).collect();
    let time = instant(now * 1000).trim_end_matches(" UTC").replace(':', "").replace(' ', "-");
    format!("tidegate-support-{host}-{time}.tar.gz").into()
}

/// The last part of a text that is too long, from the start of a line on.
fn end_of(text: &str, most: usize) -> &str {
    let mut start = text.len().saturating_sub(most);
    if start == 0 {
        return text;
    }
    while !text.is_char_boundary(start) {
        start += 1;
    }
    text[start..].split_once('\n').map_or(&text[start..], |(_, rest)| rest)
}

/// Creates a file that only its owner can read. Fails if it exists.
fn write(file: &Path, content: &[u8]) -> std::io::Result<()> {
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(file)?;
    file.write_all(content)?;
    file.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_a_long_text_the_end_is_kept_from_a_whole_line_on() {
        let text = "äxyz\n".repeat(100);
        let end = end_of(&text, 101);
        assert!(end.len() == 96 && end.starts_with("äxyz\n") && text.ends_with(end), "{end}");
        assert_eq!(end_of("short", 5), "short");
    }
}
