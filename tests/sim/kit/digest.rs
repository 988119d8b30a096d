//! A checksum of all that a run's brokers write and send, with the time of each.
//!
//! Two programs that give a seed the same digest have behaved alike in it. `../compare` uses that to show that
//! a refactoring has changed no behaviour. A seed runs in one thread, so the sum is local to the thread.

use std::cell::Cell;
use std::fmt::Debug;

use tidegate_model::storage::{Batch, Op};
use tidegate_model::{ClientEvent, ConnId, Delivery, Message, Now, PageRequest};

thread_local! {
    /// `None` while nobody asks for a digest.
    static SUM: Cell<Option<u32>> = const { Cell::new(None) };
}

/// Calls `run`, and returns its result and its digest.
pub fn of<T>(run: impl FnOnce() -> T) -> (T, u32) {
    SUM.set(Some(0));
    let result = run();
    (result, SUM.take().expect("digests are not nested"))
}

/// Calls `run`. If `TIDEGATE_SIM_DIGEST` is set, prints its digest under the name of the test and the seed.
pub fn print<T>(test: &str, seed: u64, run: impl FnOnce() -> T) -> T {
    if std::env::var_os("TIDEGATE_SIM_DIGEST").is_none() {
        return run();
    }
    let (result, digest) = of(run);
    println!("digest of {test}, seed {seed}: {digest:08x}");
    result
}

pub fn add_batch(batch: &Batch, now: Now) {
    add_fields((now, batch.id, batch.urgent, batch.wall));
    for op in &batch.ops {
        match op {
            Op::Enqueue { message, targets } => {
                add_message(message);
                add_fields(targets);
            }
            Op::Put { space, key, value } => {
                add_fields((space, key));
                add(value);
            }
            _ => add_fields(op),
        }
    }
}

pub fn add_load(request: &PageRequest, now: Now) {
    add_fields((now, request));
}

pub fn add_event(conn: ConnId, event: &ClientEvent, now: Now) {
    add_fields((now, conn));
    match event {
        ClientEvent::Deliver(delivery) => add_delivery(delivery),
        ClientEvent::PackReceipt(message) => add_message(message),
        _ => add_fields(event),
    }
}

fn add_delivery(delivery: &Delivery) {
    let Delivery { id, message, qos, retain, duplicate, subscription_ids, consumer, redeliveries } = delivery;
    add_message(message);
    add_fields((id, qos, retain, duplicate, subscription_ids, consumer, redeliveries));
}

pub fn add_output(conn: ConnId, bytes: &[u8], now: Now) {
    add_fields((now, conn));
    add(bytes);
}

/// Adds the stored form, which leaves out how the message is held in memory.
fn add_message(message: &Message) {
    if SUM.get().is_some() {
        let mut record = Vec::new();
        message.encode(&mut record);
        add(&record);
    }
}

fn add_fields(fields: impl Debug) {
    if SUM.get().is_some() {
        add(format!("{fields:?}").as_bytes());
    }
}

fn add(bytes: &[u8]) {
    SUM.set(SUM.get().map(|sum| crc32c::crc32c_append(sum, bytes)));
}
