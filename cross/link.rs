//! The build script. It asks the linker for a program of which a gateway keeps few pages in memory: see `cross/README.md`.
//!
//! Each option is tried on an empty program first. A linker that refuses one builds tidegate without it.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Puts the functions that a gateway runs side by side.
const ORDER: &str = "cross/code-order.ld";
/// Shortens the table of addresses that the loader reads at each start. It needs glibc 2.36.
const SHORT_RELOCATIONS: &str = "-Wl,-z,pack-relative-relocs";

fn main() {
    println!("cargo::rerun-if-changed={ORDER}");
    if variable("PROFILE") != "release" || variable("CARGO_CFG_TARGET_OS") != "linux" {
        return;
    }
    let linker = variable("RUSTC_LINKER");
    let order = format!("-T{}/{ORDER}", variable("CARGO_MANIFEST_DIR"));
    let has_lld = empty_program(&linker, None).is_some_and(|program| is_by_lld(&program));
    // zig links with LLD. No try is possible where `cross/build` makes the standard library too.
    if linker.contains("zigcc") || (has_lld && empty_program(&linker, Some(&order)).is_some()) {
        println!("cargo::rustc-link-arg-bins={order}");
    }
    // Another linker may build for an older system than this one.
    let is_for_here = linker.is_empty() && variable("HOST") == variable("TARGET");
    let runs = |program: PathBuf| succeeds(&mut Command::new(program));
    if is_for_here && empty_program(&linker, Some(SHORT_RELOCATIONS)).is_some_and(runs) {
        println!("cargo::rustc-link-arg-bins={SHORT_RELOCATIONS}");
    }
}

/// Links a program as cargo will link tidegate, perhaps with one more option.
fn empty_program(linker: &str, option: Option<&str>) -> Option<PathBuf> {
    let program = Path::new(&variable("OUT_DIR")).join("empty");
    let source = program.with_extension("rs");
    std::fs::write(&source, "fn main() {}").ok()?;
    let mut rustc = Command::new(variable("RUSTC"));
    rustc.arg(source).arg("-o").arg(&program).args(["--target", &variable("TARGET")]);
    rustc.args(variable("CARGO_ENCODED_RUSTFLAGS").split_terminator('\x1f'));
    if !linker.is_empty() {
        rustc.arg(format!("-Clinker={linker}"));
    }
    succeeds(rustc.args(option.map(|option| format!("-Clink-arg={option}")))).then_some(program)
}

/// LLD matches the patterns in seconds. GNU ld takes them too, but needs over a minute even for the empty program.
fn is_by_lld(program: &Path) -> bool {
    const MARK: &[u8] = b" LLD ";
    std::fs::read(program).is_ok_and(|bytes| bytes.windows(MARK.len()).any(|part| part == MARK))
}

fn succeeds(command: &mut Command) -> bool {
    command.output().is_ok_and(|output| output.status.success())
}

fn variable(name: &str) -> String {
    env::var(name).unwrap_or_default()
}
