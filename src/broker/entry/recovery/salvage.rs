//! Makes the rows and queues of a store that has lost records consistent, before they are restored.
//!
//! Rows and queues that were written together may be there without each other. A row whose queue was never
//! seen gets an empty one. The messages of a queue that no row owns become dead letters. A prepared
//! transaction that is incomplete is rolled back, and what it would have published becomes dead letters too.

use std::collections::{BTreeMap, BTreeSet};

use tidegate_model::storage::{EnqueueTarget, EnqueueTargets, RecoveredQueue, Row, RowSpace, SalvageInfo};
use tidegate_model::{DeliveryOptions, Message, QueueId, RecoveredState, Seq};

use crate::core::Dispatcher;
use crate::state::session::in_flight::AwaitedAck;
use crate::state::session::prepared_rows::{StoredPart, read_part, split_part_key};
use crate::state::session::rows::{SessionRow, decode_group, decode_named, decode_outbound, split_key};

type Queues = BTreeMap<QueueId, RecoveredQueue>;

/// Repairs `recovered` so that every row has its queue, and every prepared transaction is complete.
pub(super) fn repair(dispatcher: &mut Dispatcher, recovered: &mut RecoveredState, salvage: &SalvageInfo) {
    let known: Queues = recovered.queues.iter().map(|queue| (queue.queue, queue.clone())).collect();
    let broken = broken_transactions(&recovered.rows, &known, salvage);
    let mut unpublished = Vec::new();
    for row in std::mem::take(&mut recovered.rows) {
        let is_broken = row.0 == RowSpace::Prepared
            && split_part_key(&row.1).is_ok_and(|(number, _)| broken.contains(&number));
        let missing = queue_of(&row).filter(|id| !known.contains_key(id));
        // Treat a missing queue with an old ID as deleted on purpose, so that its row is deleted too.
        let is_deleted = missing.is_some_and(|id| id < salvage.first_new);
        let is_stale = delivery_of(&row).is_some_and(|(id, seq)| !waits(known.get(&id), seq, salvage));
        if is_broken || is_deleted || is_stale {
            if is_broken && let Ok(StoredPart::Publish(message)) = read_part(&row.2) {
                unpublished.push(message);
            }
            dispatcher.journal.delete(row.0, row.1);
            continue;
        }
        if let Some(queue) = missing {
            dispatcher.journal.create_queue(queue);
            recovered.queues.push(RecoveredQueue { queue, head: 1, tail: 1, messages: 0, bytes: 0 });
        }
        recovered.rows.push(row);
    }
    if !unpublished.is_empty() {
        recovered.queues.push(ownerless_queue(dispatcher, unpublished));
    }
    dispatcher.journal.split_point();
}

fn ownerless_queue(dispatcher: &mut Dispatcher, messages: Vec<Message>) -> RecoveredQueue {
    let queue = dispatcher.create_staging_queue();
    let mut made = RecoveredQueue { queue, head: 1, tail: 1, messages: 0, bytes: 0 };
    for message in messages {
        let target = EnqueueTarget { queue, seq: made.tail, options: DeliveryOptions::default() };
        made.tail += 1;
        made.messages += 1;
        made.bytes += u64::from(message.size());
        dispatcher.journal.enqueue(message, EnqueueTargets::from_elem(target, 1));
    }
    made
}

/// The queue that a row owns.
fn queue_of((space, _, value): &Row) -> Option<QueueId> {
    match space {
        RowSpace::Session => SessionRow::decode(value).ok().map(|row| row.queue),
        RowSpace::Group => decode_group(value).ok(),
        RowSpace::NamedQueue => decode_named(value).ok().map(|(queue, _)| queue),
        _ => None,
    }
}

/// The message that a row has in flight: for a prepared transaction, or for a session with QoS 2.
fn delivery_of((space, key, value): &Row) -> Option<(QueueId, Seq)> {
    match space {
        RowSpace::Prepared if split_part_key(key).ok()?.1 > 0 => match read_part(value).ok()? {
            StoredPart::Settle(_, queue, seq, _) => Some((queue, seq)),
            _ => None,
        },
        RowSpace::OutboundQos2 => {
            let (queue, rest) = split_key(key).ok()?;
            let (_, stage, seq) = decode_outbound(rest, value).ok()?;
            (stage == AwaitedAck::Resend).then_some((queue, seq))
        }
        _ => None,
    }
}

/// Whether the message `seq` is still in the recovered `queue`.
fn waits(queue: Option<&RecoveredQueue>, seq: Seq, salvage: &SalvageInfo) -> bool {
    queue.is_some_and(|queue| {
        let run = salvage.gone.range((queue.queue, 0)..=(queue.queue, seq)).next_back();
        (queue.head..queue.tail).contains(&seq) && run.is_none_or(|(_, end)| *end <= seq)
    })
}

/// Numbers of the prepared transactions that cannot be committed as a whole.
fn broken_transactions(rows: &[Row], queues: &Queues, salvage: &SalvageInfo) -> BTreeSet<u32> {
    let is_broken = |number: u32, space: RowSpace, value: &[u8]| match (space, read_part(value)) {
        // Count a decided transaction as broken: a checkpoint has the decision, but the log has lost its effects.
        (RowSpace::Decided, _) => true,
        (_, Ok(StoredPart::Staged(queue, _))) => {
            let may_lack_end =
                salvage.prepared_later.contains(&number) && !salvage.continued.contains(&queue);
            may_lack_end || queues.get(&queue).is_none_or(|found| found.messages + 1 != found.tail)
        }
        _ => false,
    };
    let of_transactions = rows.iter().filter(|row| matches!(row.0, RowSpace::Prepared | RowSpace::Decided));
    let broken = of_transactions.filter_map(|(space, key, value)| {
        let (number, part) = split_part_key(key).ok()?;
        ((part > 0 || *space == RowSpace::Decided) && is_broken(number, *space, value)).then_some(number)
    });
    broken.collect()
}
