//! STOMP transactions. The broker collects their actions and executes or discards them at the end.
//!
//! Acknowledgements of a durable subscription belong to another session, and are part of the transaction all
//! the same. A prepared transaction cannot include them, because it outlives the connection.

use std::collections::BTreeMap;

use tidegate_model::api::{TransactionAction, TransactionId};
use tidegate_model::memory::Charge;
use tidegate_model::{ClientCommand, DeliveryId, Message};
use tidegate_stomp::connection::{Ack, Event, ReceiptTag, TransactionEnd, TransactionTag};

use super::inbound::FrameRejection;
use super::subscriptions::DeliveryHandle;
use super::tables::AdapterTables;
use super::{Adapter, CommandKind};

/// Open transactions of one connection. Their number is bounded by the connection's limits.
#[derive(Debug)]
pub(super) struct Transactions {
    /// The open transactions. They are boxed, because a node of the tree allocates room for eleven values.
    open: BTreeMap<TransactionTag, Box<OpenTransaction>>,
    last: u32,
}

#[derive(Debug)]
struct OpenTransaction {
    id: TransactionId,
    /// The name under which the transaction may be prepared.
    xid: Option<Box<str>>,
    /// Whether the transaction acknowledges messages of durable subscriptions.
    has_branch_acks: bool,
    /// Acknowledgements of deliveries that several subscriptions share, with the requeue flag of a NACK. They
    /// count at the commit, because a delivery is settled only by its last acknowledgement. Bounded by the
    /// connection's deliveries.
    shared: Vec<(DeliveryHandle, Option<bool>)>,
    _charge: Charge,
}

impl Transactions {
    pub(super) const fn new() -> Self {
        Self { open: BTreeMap::new(), last: 0 }
    }

    fn begin(&mut self, tag: TransactionTag, xid: Option<Box<str>>, charge: Charge) -> TransactionId {
        self.last = self.last.wrapping_add(1);
        let id = TransactionId(self.last);
        self.open.insert(
            tag,
            Box::new(OpenTransaction {
                id,
                xid,
                has_branch_acks: false,
                shared: Vec::new(),
                _charge: charge,
            }),
        );
        id
    }
}

const UNKNOWN: FrameRejection =
    FrameRejection { message: "there is no such transaction", detail: String::new(), destination: None };

const ENDED: FrameRejection = FrameRejection {
    message: "the durable subscription has ended, and its unacknowledged messages are redelivered",
    detail: String::new(),
    destination: None,
};

impl Adapter {
    /// Handles a BEGIN, COMMIT or ABORT frame.
    pub(super) fn transaction_event(&mut self, event: &Event<'_>) -> Result<(), FrameRejection> {
        match event {
            Event::Begin { transaction, xid, receipt, headers } => {
                let name_bytes = headers.get("transaction").map_or(0, |name| name.len());
                let charge = self.charge_transaction(name_bytes + xid.as_deref().map_or(0, str::len))?;
                let transaction =
                    self.tables.transactions.begin(*transaction, xid.as_deref().map(Box::from), charge);
                let tag = self.register_command(0, *receipt, CommandKind::Other);
                self.command(ClientCommand::Begin { tag, transaction });
                Ok(())
            }
            Event::End { transaction, end, receipt, .. } => {
                self.end_transaction(*transaction, *end, *receipt)
            }
            Event::Decide { xid, commit, receipt, .. } => {
                let tag = self.register_command(0, *receipt, CommandKind::Other);
                self.command(ClientCommand::Decide { tag, xid: (**xid).into(), commit: *commit });
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn end_transaction(
        &mut self,
        transaction: TransactionTag,
        end: TransactionEnd,
        receipt: Option<ReceiptTag>,
    ) -> Result<(), FrameRejection> {
        let OpenTransaction { id: transaction, xid, has_branch_acks, shared, .. } =
            *self.tables.transactions.open.remove(&transaction).ok_or(UNKNOWN)?;
        self.count_acknowledged();
        if end == TransactionEnd::Commit {
            self.acknowledge_shared(transaction, &shared);
        }
        let tag = self.register_command(0, receipt, CommandKind::Other);
        match end {
            TransactionEnd::Commit => self.command(ClientCommand::Commit { tag, transaction }),
            TransactionEnd::Abort => self.command(ClientCommand::Abort { tag, transaction }),
            TransactionEnd::Prepare if has_branch_acks => {
                return Err(FrameRejection::because(
                    "messages of a durable subscription cannot be part of a prepared transaction",
                ));
            }
            TransactionEnd::Prepare if !shared.is_empty() => {
                return Err(FrameRejection::because(
                    "messages of topics cannot be part of a prepared transaction",
                ));
            }
            TransactionEnd::Prepare => {
                let xid = xid
                    .ok_or(FrameRejection::because("a transaction is prepared under the xid of its BEGIN"))?;
                self.command(ClientCommand::Prepare { tag, transaction, xid });
            }
        }
        Ok(())
    }

    /// Adds those acknowledgements to the transaction that are the last for their delivery.
    fn acknowledge_shared(&mut self, transaction: TransactionId, shared: &[(DeliveryHandle, Option<bool>)]) {
        for (handle, rejected) in shared {
            let Some(delivery) = handle.id else { continue };
            let is_last_ack = self.tables.settling.acknowledged(*handle);
            if is_last_ack {
                self.act(transaction, own_action(delivery, *rejected), None);
            }
        }
    }

    /// Adds a message to an open transaction.
    pub(super) fn send_in_transaction(
        &mut self,
        transaction: TransactionTag,
        message: Message,
        receipt: Option<ReceiptTag>,
    ) -> Result<(), FrameRejection> {
        let transaction = self.tables.transactions.open.get(&transaction).ok_or(UNKNOWN)?.id;
        self.act(transaction, TransactionAction::Publish(message), receipt);
        Ok(())
    }

    fn act(&mut self, transaction: TransactionId, action: TransactionAction, receipt: Option<ReceiptTag>) {
        let tag = self.register_command(0, receipt, CommandKind::Publish);
        self.command(ClientCommand::Act { tag, transaction, action });
    }

    /// Adds an ACK or NACK to an open transaction.
    pub(super) fn acknowledge_in_transaction(
        &mut self,
        transaction: TransactionTag,
        ack: &Ack<'_>,
        requeue: bool,
    ) -> Result<(), FrameRejection> {
        let id = self.tables.transactions.open.get(&transaction).ok_or(UNKNOWN)?.id;
        let handles: Vec<DeliveryHandle> =
            self.connection.settled().iter().map(|tag| DeliveryHandle::from_tag(*tag)).collect();
        let rejected = ack.nack.then_some(requeue);
        for handle in handles {
            let Some(delivery) = handle.id else { continue };
            let AdapterTables { transactions, settling, branches, .. } = &mut *self.tables;
            let open = transactions.open.get_mut(&transaction).ok_or(UNKNOWN)?;
            let action = match handle.branch {
                0 if settling.is_shared(handle) => {
                    open.shared.push((handle, rejected));
                    continue;
                }
                0 => own_action(delivery, rejected),
                branch => {
                    let conn = branches.get(&branch).copied().ok_or(ENDED)?;
                    open.has_branch_acks = true;
                    TransactionAction::Elsewhere { conn, delivery, rejected }
                }
            };
            self.act(id, action, None);
        }
        self.sync(ack.receipt);
        Ok(())
    }
}

/// The action for an ACK, or for a NACK with its requeue flag.
fn own_action(delivery: DeliveryId, rejected: Option<bool>) -> TransactionAction {
    match rejected {
        Some(requeue) => TransactionAction::Reject { delivery, requeue },
        None => TransactionAction::Settle(delivery),
    }
}
