//! `pid_file` and `log_dest file` of a mosquitto.conf. A file that cannot be written does not stop the
//! gateway.

use std::fs;
use std::path::Path;

use rustix::fs::Access;
use rustix::io::Errno;
use rustix::process::geteuid;
use tidegate_files::links::{self, LinkError};
use tidegate_files::rights;
use tidegate_settings::LoadedConfig;

/// Takes the files that this user cannot write out of the settings, with one warning for all.
pub(crate) fn leave_out_unwritable(loaded: &mut LoadedConfig) {
    let Some(conf) = &mut loaded.mosquitto_conf else { return };
    let files = [
        ("pid_file", &mut loaded.settings.admin.pid_file, ""),
        ("log_dest file", &mut conf.log_file, ", so the log is on standard error only"),
    ];
    let mut failures = Vec::new();
    for (option, file, consequence) in files {
        if let Some(path) = file
            && let Err(error) = check_writable(path)
        {
            failures.push(format!("{option} {}: {error}{consequence}", path.display()));
            *file = None;
        }
    }
    if !failures.is_empty() {
        let user = rights::user_name(geteuid().as_raw());
        loaded.warnings.push(format!("user {user} cannot write {}", failures.join("; nor ")));
    }
}

fn check_writable(path: &Path) -> Result<(), LinkError> {
    if geteuid().is_root() {
        links::resolve(path)?;
    }
    if path.is_dir() {
        return Err(Errno::ISDIR.into());
    }
    match (rustix::fs::access(path, Access::WRITE_OK), path.parent()) {
        (Err(Errno::NOENT), Some(folder)) => Ok(rustix::fs::access(folder, Access::WRITE_OK)?),
        (result, _) => Ok(result?),
    }
}

/// The folder of the PID file, if root has to create it. `/run` is empty after each boot, and it was
/// Mosquitto's service that created the folder there.
pub(crate) fn missing_run_folder(loaded: &LoadedConfig) -> Option<&Path> {
    let folder = loaded.settings.admin.pid_file.as_deref()?.parent()?;
    let is_below_run = matches!(folder.parent()?.to_str()?, "/run" | "/var/run");
    (is_below_run && !folder.exists()).then_some(folder)
}

/// For `check`, which creates nothing: root would create the folder of the PID file, so that file is no
/// cause for a warning.
pub(crate) fn assume_run_folder(loaded: &mut LoadedConfig) {
    if geteuid().is_root() && missing_run_folder(loaded).is_some() {
        loaded.settings.admin.pid_file = None;
    }
}

/// Removes the PID file, unless it is that of another gateway.
pub(crate) fn remove_pid_file(path: &Path) {
    let own = std::process::id().to_string();
    let has_own_size =
        path.symlink_metadata().is_ok_and(|file| file.is_file() && file.len() == own.len() as u64);
    if has_own_size && fs::read_to_string(path).is_ok_and(|text| text == own) {
        let _folder_may_be_roots = fs::remove_file(path);
    }
}
