//! `[[backlog]]`: files on other disks for large backlogs, and the queues that use them.

use std::path::Path;

use tidegate_model::BrokerConfig;
use tidegate_model::limits::{BACKLOGS_MAX, BacklogFile};

use super::KeyCheck;
use crate::keys::nearest;
use crate::place::SettingsError;
use crate::raw::{DISK_BYTES_MAX, RawBacklog, RawQueueRule};

/// The smallest `disk_max` of a backlog file, which must have room for one checkpoint.
const DISK_BYTES_MIN: u64 = 64 << 20;
const NAME_BYTES_MAX: usize = 64;

/// Checks all `[[backlog]]` sections, and resolves their paths in `raw`.
pub fn backlogs(raw: &mut [RawBacklog], check: &KeyCheck<'_>) -> Result<Vec<BacklogFile>, SettingsError> {
    if raw.len() > BACKLOGS_MAX {
        let what = format!("expected at most {BACKLOGS_MAX} files, found {}", raw.len());
        return check.fail("backlog", what);
    }
    let mut files: Vec<BacklogFile> = Vec::with_capacity(raw.len());
    for (index, raw) in raw.iter_mut().enumerate() {
        let key = |name: &str| format!("backlog[{index}].{name}");
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        if raw.name.is_empty() || raw.name.len() > NAME_BYTES_MAX || !raw.name.chars().all(is_plain) {
            let what =
                format!("expected 1 to {NAME_BYTES_MAX} letters, digits, -, _ and ., found \"{}\"", raw.name);
            return check.fail(&key("name"), what);
        }
        if raw.file.file_name().is_none() || raw.file.is_dir() {
            return check.fail(&key("file"), "expected the path of a file, such as \"/mnt/card/backlog.db\"");
        }
        raw.file = check.whole_path(&key("file"), &raw.file)?;
        for other in &files {
            if *other.name == *raw.name {
                return check.fail(&key("name"), format!("there is a [[backlog]] \"{}\" already", raw.name));
            }
            if other.path == raw.file {
                let what = format!("backlog \"{}\" has this file already", other.name);
                return check.fail(&key("file"), what);
            }
        }
        files.push(BacklogFile {
            name: raw.name.as_str().into(),
            path: raw.file.clone(),
            disk_bytes_max: check.within(&key("disk_max"), raw.disk_max, DISK_BYTES_MIN..=DISK_BYTES_MAX)?,
        });
    }
    Ok(files)
}

/// The index in `files` of the backlog file called `name`. An unknown name is an error at `key`.
pub fn named(
    key: &str,
    name: Option<&str>,
    files: &[BacklogFile],
    check: &KeyCheck<'_>,
) -> Result<Option<u8>, SettingsError> {
    let Some(name) = name else { return Ok(None) };
    match files.iter().position(|file| *file.name == *name) {
        Some(at) => Ok(u8::try_from(at).ok()),
        None => {
            let near = nearest(name, files.iter().map(|file| &*file.name));
            let remedy = near.map_or_else(
                || format!("write [[backlog]] with name = \"{name}\" and its file"),
                |near| format!("did you mean \"{near}\"?"),
            );
            check.fail(key, format!("there is no [[backlog]] \"{name}\"; {remedy}"))
        }
    }
}

/// Resolves the `backlog` key of each `[[queue_rule]]` into `limits.queue_rules`.
pub(crate) fn of_rules(
    raw: &[RawQueueRule],
    limits: &mut BrokerConfig,
    check: &KeyCheck<'_>,
) -> Result<(), SettingsError> {
    for (index, (raw, rule)) in raw.iter().zip(&mut limits.queue_rules).enumerate() {
        let key = format!("queue_rule[{index}].backlog");
        rule.limits.backlog = named(&key, raw.backlog.as_deref(), &limits.backlogs, check)?;
    }
    Ok(())
}

/// Fails if a backlog file has the same path as the store.
pub fn check_distinct_from_store(
    files: &[BacklogFile],
    store: &Path,
    check: &KeyCheck<'_>,
) -> Result<(), SettingsError> {
    match files.iter().position(|file| file.path == store) {
        Some(at) => {
            check.fail(&format!("backlog[{at}].file"), "this is the store's own file; give it another name")
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use crate::tests::Case;

    const CARD: &str = "[[backlog]]\nname = 'card'\nfile = '/mnt/card/backlog.db'\n";

    #[test]
    fn queues_of_programs_clients_and_bridges_name_the_file_for_their_backlogs() {
        let text = format!(
            "{CARD}disk_max = '64GiB'\n[[backlog]]\nname = 'stick'\nfile = 'stick.db'\n\
             [[queue_def]]\nname = 'images'\nbacklog = 'card'\n[[queue_def]]\nname = 'others'\n\
             [[queue_rule]]\nclient = '$bridge/*'\nbacklog = 'stick'"
        );
        let limits = Case::new(&text).load().unwrap().settings.limits;
        let files: Vec<_> = limits.backlogs.iter().map(|file| (&*file.name, file.disk_bytes_max)).collect();
        assert_eq!(files, [("card", Some(64 << 30)), ("stick", None)]);
        assert!(limits.backlogs[1].path.is_absolute(), "a relative path begins beside the configuration");
        assert_eq!(limits.queue_rules[0].limits.backlog, Some(1));
        let queues: Vec<_> = limits.queue_defs.iter().map(|queue| queue.limits.backlog).collect();
        assert_eq!((queues, limits.queue.backlog), (vec![Some(0), None], None));
    }

    #[test]
    fn a_mistake_names_its_place_and_the_remedy() {
        for (text, said) in [
            ("[[backlog]]\nfile = '/a/b.db'".to_owned(), "backlog[0].name: expected 1 to 64 letters"),
            ("[[backlog]]\nname = 'a'".to_owned(), "backlog[0].file: expected the path of a file"),
            (format!("{CARD}disk_max = '1MiB'"), "backlog[0].disk_max: expected 64MiB to"),
            (format!("{CARD}{CARD}"), "there is a [[backlog]] \"card\" already"),
            (format!("{CARD}[[queue_def]]\nname = 'q'\nbacklog = 'crad'"), "did you mean \"card\"?"),
            (
                "[[queue_rule]]\nclient = 'a'\nbacklog = 'card'".to_owned(),
                "write [[backlog]] with name = \"card\"",
            ),
            (
                "store.data_dir = '/x'\n[[backlog]]\nname = 'a'\nfile = '/x/tidegate.db'".to_owned(),
                "this is the store's own file",
            ),
        ] {
            let error = Case::new(&text).load().unwrap_err().to_string();
            assert!(error.contains("t.toml:") && error.contains(said), "{error}");
        }
    }
}
