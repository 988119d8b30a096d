//! A checksum of all that a run's brokers write and send, with the time of each.
//!
//! Two programs that give a seed the same digest have behaved alike in it. `../compare` uses that to show that
//! a refactoring has changed no behaviour. A seed runs in one thread, so the sum is local to the thread.
//!
//! The sum takes values and the positions of variants, but no names, so that a rename leaves it as it is.

use std::cell::Cell;
use std::hash::{Hash, Hasher};
use std::mem::discriminant;

use crc32c::Crc32cHasher;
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
        add_op(op);
    }
}

fn add_op(op: &Op) {
    add_fields(discriminant(op));
    match op {
        Op::Enqueue { message, targets } => {
            add_message(message);
            add_fields(targets);
        }
        Op::Settle { queue, first, count, bytes } | Op::SettleUnread { queue, first, count, bytes } => {
            add_fields((queue, first, count, bytes));
        }
        Op::CreateQueue { queue } | Op::CreateScratch { queue } | Op::DeleteQueue { queue } => {
            add_fields(queue)
        }
        Op::Place { queue, backlog } => add_fields((queue, backlog)),
        Op::SplitPoint => {}
        Op::Put { space, key, value } => add_fields((space, key, value)),
        Op::Delete { space, key } => add_fields((space, key)),
    }
}

pub fn add_load(request: &PageRequest, now: Now) {
    let PageRequest { queue, from, bytes_max, messages_max, skip_condition, is_browse } = request;
    add_fields((now, queue, from, bytes_max, messages_max, skip_condition.is_some(), is_browse));
}

pub fn add_event(conn: ConnId, event: &ClientEvent, now: Now) {
    add_fields((now, conn, discriminant(event)));
    match event {
        ClientEvent::Connected(connected) => add_fields(connected),
        ClientEvent::Rejected(reason) => add_fields(reason),
        ClientEvent::Published { tag, qos, outcome } => add_fields((tag, qos, outcome)),
        ClientEvent::Released { tag, known } => add_fields((tag, known)),
        ClientEvent::Subscribed { tag, outcomes } => add_fields((tag, outcomes)),
        ClientEvent::Unsubscribed { tag, existed } => add_fields((tag, existed)),
        ClientEvent::Synced { tag } => add_fields(tag),
        ClientEvent::Consuming { tag, consumer, outcome } => add_fields((tag, consumer, outcome)),
        ClientEvent::Cancelled { tag, existed } => add_fields((tag, existed)),
        ClientEvent::Wanted { filters } => add_fields(filters),
        ClientEvent::WantedChanged { response_number, at } => add_fields((response_number, at)),
        ClientEvent::Alarms(publishers) => add_fields(publishers),
        ClientEvent::JobsWait => {}
        ClientEvent::PackReceipt(message) => add_message(message),
        ClientEvent::BrowseEnd { consumer } => add_fields(consumer),
        ClientEvent::Transacted { tag, outcome } => add_fields((tag, outcome)),
        ClientEvent::Deliver(delivery) => add_delivery(delivery),
        ClientEvent::DeliverRelease { delivery, known } => add_fields((delivery, known)),
        ClientEvent::Close(reason) => add_fields(reason),
    }
}

fn add_delivery(delivery: &Delivery) {
    let Delivery { id, message, qos, retain, duplicate, subscription_ids, consumer, redeliveries } = delivery;
    add_message(message);
    add_fields((id, qos, retain, duplicate, subscription_ids, consumer, redeliveries));
}

pub fn add_output(conn: ConnId, bytes: &[u8], now: Now) {
    add_fields((now, conn, bytes));
}

/// Adds the stored form, which leaves out how the message is held in memory.
fn add_message(message: &Message) {
    if SUM.get().is_some() {
        let mut record = Vec::new();
        message.encode(&mut record);
        add_fields(record);
    }
}

fn add_fields(fields: impl Hash) {
    if let Some(sum) = SUM.get() {
        let mut hasher = Crc32cHasher::new(sum);
        fields.hash(&mut hasher);
        SUM.set(Some(hasher.finish() as u32));
    }
}
