//! What the black-box tests share: the broker as a process, a small MQTT client, waiting with deadlines,
//! seeded randomness.
//!
//! Nothing here knows the broker's inside. Every wait has a deadline, every socket is on 127.0.0.1 or in a
//! private network namespace, every file lies in a temporary folder, and every process that is started is
//! ended by its own process identifier.

pub mod admin;
mod board;
mod client;
#[cfg(target_arch = "x86_64")]
mod date;
mod disk;
mod executable;
mod gateway;
mod host;
mod ledger;
mod login;
pub mod needs;
mod packet;
mod pages;
mod pki;
mod ports;
mod preload;
mod proxy;
pub mod strace;
mod tunnel;
mod wait;

pub use board::Board;
pub use client::{Client, Filter, SHORT};
#[cfg(target_arch = "x86_64")]
pub use date::DAY_SECS;
pub use disk::Disk;
pub use executable::{copy_program, write_script};
pub use gateway::{Gateway, GatewayOptions, Stopped, run_program, run_program_on};
pub use host::{folder_on_disk, program, program_file, program_word, shell_word};
pub use ledger::{Ledger, Taken};
pub use login::{Login, Will};
pub use packet::{Connack, Message, Packet};
pub use pages::{Page, central_mosquitto_lines, diff_lines, manual_block, moved, pages, words, written};
pub use pki::{Ca, shakes_hands};
pub use ports::free_port;
pub use proxy::{Proxy, Witness};
pub use tidegate_model::Random;
pub use tidegate_mqtt::Version;
pub use tunnel::{Far, Tunnel};
pub use wait::{Deadline, PATIENCE, eventually};

/// Runs a test for MQTT 3.1, 3.1.1 and 5.0; the output of a failure names the version.
pub fn for_all_versions(test: impl Fn(Version)) {
    for version in Version::ALL {
        eprintln!("--- MQTT {version}");
        test(version);
    }
}

/// Runs a test for MQTT 3.1.1 and 5.0, where MQTT 3.1 has no way to tell.
pub fn for_both_versions(test: impl Fn(Version)) {
    for version in [Version::V311, Version::V5] {
        eprintln!("--- MQTT {version}");
        test(version);
    }
}
