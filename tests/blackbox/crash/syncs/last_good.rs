//! A power cut at each write of the copy of the last good files.
//!
//! The trace of a real run tells what the disk may hold at each moment: a rename may be lost until its folder is
//! synced, and a file may be torn until it is synced. The program then starts on each such copy, with all of its
//! other files lost. Each *generation* of the files has one user, who may publish to one topic.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use tidegate_access::password::{PasswordHash, SALT_BYTES};

use super::trace::{Call, Kind, Trace, Tracer};
use crate::broker::access::reload;
use crate::harness::{Gateway, GatewayOptions, Login, Message, Version};

const CONFIG: &str = "[access]\npassword_file = 'passwords'\nacl_file = 'acl'\nfailures_per_minute = 0\n";
const GENERATIONS: usize = 4;

/// What a power cut leaves under the name of the copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Leftover {
    generation: usize,
    is_torn: bool,
}

fn write_generation(folder: &Path, generation: usize) {
    let hash = PasswordHash::create(b"secret", &[1; SALT_BYTES]);
    fs::write(folder.join("passwords"), format!("user-{generation}:{hash}\n")).unwrap();
    fs::write(folder.join("acl"), format!("allow write topic-{generation} user *\n")).unwrap();
}

/// Each pair of generations whose user may publish to whose topic.
fn rights(gateway: &Gateway) -> Vec<(usize, usize)> {
    let mut rights = Vec::new();
    for user in 0..GENERATIONS {
        let login = Login::fresh(Version::V5, "device").user(&format!("user-{user}"), "secret");
        let Ok(mut client) = login.open(gateway.address()) else { continue };
        for topic in 0..GENERATIONS {
            if client.publish(&Message::new(&format!("topic-{topic}"), "x", 1)).unwrap() < 0x80 {
                rights.push((user, topic));
            }
        }
    }
    rights
}

/// What a power cut at the line `at` may leave. The `renames` bring the generations from 1 on.
fn leftovers(trace: &Trace, renames: &[&Call], folder: &Path, at: usize) -> Vec<Leftover> {
    let mut possible = vec![Leftover { generation: 0, is_torn: false }];
    for (generation, rename) in (1..).zip(renames).filter(|(_, rename)| rename.begun <= at) {
        if trace.is_synced_between(folder, rename.ended, at) {
            possible.clear();
        }
        possible.push(Leftover { generation, is_torn: !trace.is_durable_at(&rename.file, at) });
    }
    possible
}

#[test]
fn after_a_power_cut_at_any_write_of_the_copy_a_start_has_the_old_or_the_new_rights() {
    let Some(tracer) = Tracer::new() else { return };
    let temporary = tempfile::tempdir_in(std::env::temp_dir().canonicalize().unwrap()).unwrap();
    let folder = temporary.path().to_owned();
    let data = folder.join("data");
    let copy = data.join("last-good");
    write_generation(&folder, 0);
    let mut gateway =
        GatewayOptions::new().config(CONFIG).expect_error("last good files").start_in(temporary);
    gateway.kill();
    let mut copies = vec![fs::read(&copy).unwrap()];

    // A start brings generation 1, and reloads bring the others. The last reload changes nothing.
    write_generation(&folder, 1);
    gateway.use_program(Some(tracer.program()));
    gateway.restart();
    gateway.status();
    copies.push(fs::read(&copy).unwrap());
    for generation in 2..GENERATIONS {
        write_generation(&folder, generation);
        reload(&gateway);
        copies.push(fs::read(&copy).unwrap());
    }
    reload(&gateway);
    let pid = gateway.pid().as_raw_nonzero().get().unsigned_abs();
    gateway.stop();
    let trace = tracer.finish(pid);
    fs::remove_file(data.join("last-good.stopped")).unwrap();

    let renames: Vec<_> = trace.calls().filter(|call| call.new_name() == Some(&copy)).collect();
    assert_eq!((renames.len(), trace.writes_to(&copy).count()), (GENERATIONS - 1, 0));
    let first_connack = trace.calls().find(|call| call.writes(r#"" \2\0"#));
    let reports = trace.calls().filter(|call| call.writes("log_level")).take(GENERATIONS - 2);
    let confirmations: Vec<_> = first_connack.into_iter().chain(reports).map(|call| call.begun).collect();
    assert_eq!(confirmations.len(), GENERATIONS - 1);

    gateway.use_program(None);
    gateway.use_config("\0");
    for name in ["passwords", "acl"] {
        fs::write(folder.join(name), "").unwrap();
    }
    let mut rights_after = BTreeMap::new();
    let mut start_on = |Leftover { generation, is_torn }| {
        let whole = &copies[generation];
        fs::write(&copy, if is_torn { &whole[..whole.len() / 2] } else { whole }).unwrap();
        gateway.restart();
        let found = rights(&gateway);
        gateway.kill();
        found
    };

    let is_to_disk = |call: &&Call| call.file.starts_with(&data) || call.kind != Kind::Write;
    let moments = trace.calls().filter(is_to_disk).flat_map(|call| [call.begun, call.ended + 1]);
    for at in moments.chain(confirmations.iter().copied()) {
        let old = confirmations.iter().filter(|line| **line <= at).count();
        for leftover in leftovers(&trace, &renames, &data, at) {
            let found = rights_after.entry(leftover).or_insert_with(|| start_on(leftover));
            let is_old_or_new = *found == [(old, old)] || *found == [(old + 1, old + 1)];
            assert!(is_old_or_new, "line {at}, in generation {old}: {leftover:?} gives {found:?}");
        }
    }
    assert_eq!(rights_after.len(), GENERATIONS);
}
