//! Recognizes the configuration that the Debian package installs, before anybody has set a gateway up in it.

use tidegate_files::text;
use tidegate_settings::LoadedConfig;

const PACKAGED_CONFIG: &str = include_str!("../../cross/debian/tidegate.toml");

/// Whether the package's unchanged file is the only one that was read.
pub(crate) fn is_only_file(loaded: &LoadedConfig) -> bool {
    let [file] = &loaded.files[..] else { return false };
    // Compare only a regular file with the package's: a pipe can be read only once.
    file.is_file() && text::read(file, text::FILE_BYTES_MAX).is_ok_and(|text| is_unchanged(&text))
}

/// Whether `text` differs from the package's file at most in its comments.
pub(crate) fn is_unchanged(text: &str) -> bool {
    settings(text).eq(settings(PACKAGED_CONFIG))
}

/// The lines that are neither blank nor comments.
pub(crate) fn settings(text: &str) -> impl Iterator<Item = &str> {
    text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'))
}
