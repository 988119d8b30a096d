//! The entry point of the fuzz target `mosquitto_db`. A property test calls it too.

use tidegate_model::{BrokerConfig, Mono, Timeline, Wall};

use super::{DatabaseFile, Takeover, TakeoverPlan, TakeoverProgress};
use crate::Broker;

/// The head of a file of format 6.
pub(crate) const HEAD: &[u8] = b"\x00\xb5\x00mosquitto db\0\0\0\0\0\0\0\x06";

impl DatabaseFile for &[u8] {
    fn size(&self) -> u64 {
        self.len() as u64
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<(), String> {
        buffer.copy_from_slice(&self[offset as usize..][..buffer.len()]);
        Ok(())
    }
}

/// Imports `bytes` twice: as a whole file, and behind a valid file header.
///
/// # Panics
/// If the reader asks for bytes outside the file, or an invariant of the broker is broken.
pub fn take_anything(bytes: &[u8]) {
    let now = Timeline::anchored(Wall(1_700_000_000_000), Wall(0)).at(Mono(0));
    for file in [bytes, &[HEAD, bytes].concat()] {
        let mut broker = Broker::new(BrokerConfig::default(), 1);
        let Ok(mut takeover) =
            Takeover::new(file, TakeoverPlan::default(), TakeoverProgress::default(), broker.limits())
        else {
            continue;
        };
        while !takeover.progress().is_finished {
            takeover.step(&mut broker, now).expect("memory can be read");
            broker.take_batch(now);
            broker.check();
        }
    }
}
