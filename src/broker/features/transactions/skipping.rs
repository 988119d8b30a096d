//! The row that says which queues take nothing of a large transaction, while its messages are published.
//!
//! Without the row, a queue that has dropped the first messages would take the rest after a restart. A prepared
//! transaction has no such row, and a stored one may lack it.

use tidegate_model::storage::RowSpace;
use tidegate_model::{DropCause, QueueId};

use crate::core::{CoreView, Dispatcher};
use crate::state::origin::SkippingQueues;

/// The key prefix of the rows. The ID of the transaction's own queue follows, and the value has those of the others.
const ROW: &[u8] = b"skipping/";

pub(super) fn put(dispatcher: &mut Dispatcher, transaction: QueueId, skipping: &SkippingQueues) {
    let ids = skipping.keys().filter_map(|queue| dispatcher.view().queues.current(*queue)?.id());
    let value = ids.flat_map(|id| id.0.to_be_bytes()).collect();
    dispatcher.journal.put(RowSpace::Broker, key(transaction), value);
}

pub(super) fn delete(dispatcher: &mut Dispatcher, transaction: QueueId) {
    dispatcher.journal.delete(RowSpace::Broker, key(transaction));
}

/// Reads a row of [`RowSpace::Broker`]. `None`: it is of another kind.
pub(super) fn read(view: CoreView<'_>, key: &[u8], value: &[u8]) -> Option<(QueueId, SkippingQueues)> {
    let transaction = QueueId(u32::from_be_bytes(key.strip_prefix(ROW)?.try_into().ok()?));
    let ids = value.as_chunks().0.iter().map(|id| QueueId(u32::from_be_bytes(*id)));
    let queues = ids.filter_map(|id| view.queues.by_id().get(&id));
    let skipping = queues.map(|key| (view.queues.reference(*key), DropCause::QueueFull));
    Some((transaction, skipping.collect()))
}

fn key(transaction: QueueId) -> Box<[u8]> {
    [ROW, &transaction.0.to_be_bytes()].concat().into()
}
