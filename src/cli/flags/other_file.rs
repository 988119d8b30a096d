//! `--config` of a gateway that runs on another file.
//!
//! A file without a data folder or socket leads to the default place, whichever gateway runs there. A trial
//! gateway that got its folder from `--data-dir` has such a file, and a purge with it would hit the real one.

use std::path::{Path, PathBuf};

use tidegate_settings::SettingsError;

use super::CommandEffect;
use crate::advice::path_word;
use crate::output::complain;
use crate::{SettingsArgs, lookup};

/// Warns if the file of `asked` leads to a gateway in the default place that runs on another file.
///
/// # Errors
/// In that case, for a command that deletes.
pub(super) fn check(asked: &SettingsArgs, effect: CommandEffect) -> Result<(), SettingsError> {
    // Check only a regular file: a pipe can be read only once, and the command itself needs to read it.
    let Some(named) = asked.config.as_ref().filter(|file| file.is_file()) else { return Ok(()) };
    let Some((folder, running)) = in_default_place(asked) else { return Ok(()) };
    if is_same_file(named, &running) {
        return Ok(());
    }

    let named = path_word(named, "FILE");
    let running = path_word(&running, "another file");
    let folder = path_word(&folder, "DIR");
    let finding =
        format!("--config {named} names no data folder, and the gateway in {folder} runs on {running}");
    if effect == CommandEffect::Deletes {
        return Err(SettingsError::whole(format!(
            "{finding}, so nothing was changed. Add --data-dir with the folder of the gateway that you mean"
        )));
    }
    complain(&format!("warning: {finding}. That gateway is asked; for another, add --data-dir"));
    Ok(())
}

/// Whether `asked` names a file, and the gateway was `started` with another one.
pub(crate) fn differs(asked: &SettingsArgs, started: &SettingsArgs) -> bool {
    matches!((&asked.config, &started.config), (Some(named), Some(running)) if !is_same_file(named, running))
}

/// The default data folder, and the file of the gateway that runs there. `None` if `asked` names a place or
/// does not load, or if no gateway there names a file.
fn in_default_place(asked: &SettingsArgs) -> Option<(PathBuf, PathBuf)> {
    if asked.data_dir.is_some() {
        return None;
    }
    let loaded = asked.load().ok()?;
    if loaded.is_set("store.data_dir") || loaded.is_set("admin.socket") {
        return None;
    }
    let running = lookup::started_with(&loaded.settings.admin.socket)?.config?;
    Some((loaded.settings.data_dir, running))
}

fn is_same_file(one: &Path, other: &Path) -> bool {
    let real = |file: &Path| file.canonicalize().unwrap_or_else(|_| file.to_owned());
    real(one) == real(other)
}
