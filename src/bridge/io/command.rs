//! Runs `password_command`: no shell, no input, bounded in time and output.
//!
//! The command has a process group of its own. If it is cancelled or passes a bound, the whole group is
//! killed.

use std::io;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use tidegate_model::text::units::duration;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::{Child, Command};
use tokio::time::timeout;

use crate::upstream::publish_only::one_line;

/// The limit for standard output and for standard error: the longest password that MQTT carries.
const OUTPUT_BYTES_MAX: usize = 65_535;

/// The command gave no password. The message follows the program's name, and never contains its standard output.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    #[error("cannot be run: {0}")]
    Io(#[from] io::Error),
    #[error("did not end within {} and was killed: raise `connect_timeout` if it needs longer", duration(.0.as_millis() as u64))]
    Timeout(Duration),
    #[error("printed more than {OUTPUT_BYTES_MAX} bytes and was killed")]
    TooMuchOutput,
    /// The exit status, and the last line of standard error.
    #[error("failed ({0}): {1}")]
    Failed(ExitStatus, String),
    #[error("printed no password on its standard output")]
    Empty,
    #[error("must print only the password, as one line of text (for `az`, add --query sas -o tsv)")]
    NotOneLine,
}

/// Kills the process group unless the process has been waited for.
struct Group(Child);

impl Drop for Group {
    fn drop(&mut self) {
        // Kill the process group only while the child is unreaped, since until then its PID cannot be reused.
        if let Some(id) = self.0.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)) {
            let _already_gone = kill_process_group(id, Signal::KILL);
        }
    }
}

/// The line that the program prints, within `limit`.
///
/// # Errors
/// The program fails, exceeds its time or output limit, or does not print exactly one line.
pub async fn password(program: &str, arguments: &[String], limit: Duration) -> Result<String, CommandError> {
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut group = Group(command.env_remove("NOTIFY_SOCKET").process_group(0).spawn()?);
    let output = timeout(limit, output(&mut group.0)).await.map_err(|_| CommandError::Timeout(limit))??;
    let text = String::from_utf8(output).map_err(|_| CommandError::NotOneLine)?;
    match text.trim_end_matches(['\r', '\n']) {
        "" => Err(CommandError::Empty),
        line if line.contains(char::is_control) => Err(CommandError::NotOneLine),
        line => Ok(line.to_owned()),
    }
}

async fn output(child: &mut Child) -> Result<Vec<u8>, CommandError> {
    let (stdout, stderr) = tokio::try_join!(read(child.stdout.take()), read(child.stderr.take()))?;
    let status = child.wait().await?;
    if status.success() {
        return Ok(stdout);
    }
    let stderr = String::from_utf8_lossy(&stderr);
    let last = stderr.trim_end().lines().next_back().unwrap_or("nothing on its standard error");
    Err(CommandError::Failed(status, one_line(last)))
}

async fn read(pipe: Option<impl AsyncRead + Unpin>) -> Result<Vec<u8>, CommandError> {
    let mut bytes = Vec::new();
    if let Some(pipe) = pipe {
        pipe.take(OUTPUT_BYTES_MAX as u64 + 1).read_to_end(&mut bytes).await?;
    }
    if bytes.len() > OUTPUT_BYTES_MAX { Err(CommandError::TooMuchOutput) } else { Ok(bytes) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_secs(60);

    async fn script(text: &str, limit: Duration) -> Result<String, CommandError> {
        password("sh", &["-c".into(), text.into()], limit).await
    }

    #[tokio::test]
    async fn arguments_reach_the_program_without_a_shell() {
        assert_eq!(password("echo", &["$HOME; *".into()], LONG).await.unwrap(), "$HOME; *");
    }

    #[tokio::test]
    async fn each_failure_is_named_and_standard_output_is_never_shown() {
        for (text, part) in [
            (
                "echo hunter2; printf 'first\\nnot logged in\\n' >&2; exit 3",
                "failed (exit status: 3): not logged in",
            ),
            ("cat", "printed no password"),
            ("printf '{\\n\"sas\": \"hunter2\"\\n}'", "--query sas -o tsv"),
            ("yes hunter2", "more than 65535 bytes"),
            ("yes >&2", "more than 65535 bytes"),
        ] {
            let error = script(text, LONG).await.unwrap_err().to_string();
            assert!(error.contains(part) && !error.contains("hunter2"), "{text}: {error}");
        }
        assert!(matches!(password("/nowhere/token", &[], LONG).await, Err(CommandError::Io(_))));
        assert!(matches!(script("sleep 60", Duration::from_millis(50)).await, Err(CommandError::Timeout(_))));
    }

    #[tokio::test]
    async fn the_children_of_a_command_are_killed_with_it() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("pid");
        let text = format!("sleep 60 & echo $! > {}; yes", file.display());
        assert!(matches!(script(&text, LONG).await, Err(CommandError::TooMuchOutput)));
        let stat = format!("/proc/{}/stat", std::fs::read_to_string(file).unwrap().trim());
        let killed = async {
            while std::fs::read_to_string(&stat).is_ok_and(|stat| !stat.contains(") Z")) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        timeout(LONG / 2, killed).await.expect("the child has ended");
    }
}
