//! What the build asks of the linker: the order of the code fits the program, and only LLD gets it.

use std::collections::HashSet;
use std::process::Command;

use crate::tree::root;

/// So many of a hundred patterns may name what the program no longer has.
const STALE_PERCENT_MAX: usize = 10;

fn output(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Whatever looks like a name with its length in front, such as `6broker`.
fn names_in(symbols: &str) -> HashSet<&str> {
    let name_at = |(at, _): (usize, &str)| {
        let rest = &symbols[at..];
        let digits = rest.find(|letter: char| !letter.is_ascii_digit())?;
        let length: u8 = rest[..digits].parse().ok()?;
        let gap = usize::from(rest[digits..].starts_with('_'));
        rest.get(..digits + gap + usize::from(length))
    };
    symbols.match_indices(|letter: char| letter.is_ascii_digit()).filter_map(name_at).collect()
}

fn stale_percent(order: &str, symbols: &str) -> usize {
    let names = names_in(symbols);
    let is_gone =
        |word: &str| word.starts_with(|first: char| first.is_ascii_digit()) && !names.contains(word);
    let patterns: Vec<&str> =
        order.split_whitespace().filter_map(|word| word.strip_prefix(".text.*")).collect();
    100 * patterns.iter().filter(|pattern| pattern.split('*').any(is_gone)).count() / patterns.len()
}

#[test]
fn the_order_of_the_code_names_functions_of_the_program() {
    let order = std::fs::read_to_string(root().join("cross/code-order.ld")).unwrap();
    let symbols = output(Command::new("nm").args(["--no-sort", env!("CARGO_BIN_EXE_tidegate")]));
    let stale = stale_percent(&order, &symbols);
    assert!(
        stale <= STALE_PERCENT_MAX,
        "{stale} % of cross/code-order.ld is out of date. Run cross/code-order. If you set RUSTFLAGS, add the flags of .cargo/config.toml"
    );
    assert_eq!(stale_percent(".text.*3hub*4feed* .text.*3hub*4gone*", "_RNv3net3hub4feed\n"), 50);
}

#[test]
fn a_linker_gets_only_options_that_suit_it() {
    let folder = tempfile::tempdir().unwrap();
    let script = folder.path().join("link");
    output(
        Command::new("rustc").args(["--edition=2024", "-o"]).arg(&script).arg(root().join("cross/link.rs")),
    );
    let host = output(Command::new("rustc").args(["--print", "host-tuple"]));
    let asked_of = |linker: &str, flag: &str| {
        let mut run = Command::new(&script);
        run.envs([("PROFILE", "release"), ("CARGO_CFG_TARGET_OS", "linux"), ("RUSTC", "rustc")]);
        run.envs([("HOST", host.trim()), ("TARGET", host.trim())]);
        run.envs([("RUSTC_LINKER", linker), ("CARGO_ENCODED_RUSTFLAGS", flag)]);
        output(run.env("CARGO_MANIFEST_DIR", root()).env("OUT_DIR", folder.path()))
    };
    let has_lld = output(Command::new("readelf").arg("--string-dump=.comment").arg(&script)).contains("LLD");
    assert_eq!(asked_of("", "").contains("link-arg-bins=-T"), has_lld);
    assert!(
        !asked_of("", "-Clink-arg=-fuse-ld=bfd").contains("link-arg-bins=-T"),
        "GNU ld needs many minutes"
    );
    assert!(!asked_of("cc", "").contains("relocs"), "a chosen linker may build for an older system");
    assert!(!asked_of("", "-Clink-arg=-Wl,--no-such-option").contains("link-arg"), "the try has failed");
}
