//! The load generator. An example, so that the broker is the only program of this repository:
//! `cargo install --git` asks for a name where it finds several.

fn main() -> anyhow::Result<()> {
    std::process::exit(if tidegate_load::run()? { 0 } else { 1 });
}
