//! Reports to the bridge's ledger: what became of each message that the central broker did not acknowledge.
//!
//! Bound: reports on unqueued messages that follow each other are merged, one for each queue and outflow.

use tidegate_model::api::{Account, ClientCommand, DeliveryId, LinkCommand};
use tidegate_model::link::is_answer;
use tidegate_model::link::ledger::{DropCause, Outflow};
use tidegate_model::link::priority::Priority;
use tidegate_model::message::Message;

use super::Link;

impl Link {
    /// A message leaves the bridge as `outflow`. `delivery` is `None` for a QoS 0 message that was not
    /// queued.
    pub(super) fn account(
        &mut self,
        priority: Priority,
        delivery: Option<DeliveryId>,
        outflow: Outflow,
        message: &Message,
    ) {
        match outflow {
            Outflow::Expired => self.counters.expired += 1,
            Outflow::Dropped(DropCause::NoRule) => self.counters.unmatched += 1,
            Outflow::Dropped(_) => self.counters.qos0_dropped += 1,
            _ => {}
        }
        if is_answer(message) {
            return;
        }
        let earlier = if delivery.is_none() { self.take_unsent_account(priority, outflow) } else { 0 };
        let account =
            Account { delivery, outflow, messages: earlier.saturating_add(1), last: message.clone() };
        self.locals.push_back((priority, ClientCommand::Link(LinkCommand::Account(account))));
    }

    /// The message that was just reported as sent with QoS 0 could not be written.
    pub(super) fn account_unsendable(&mut self, message: &Message) {
        if is_answer(message) {
            return;
        }
        let Some((priority, ClientCommand::Link(LinkCommand::Account(account)))) = self.locals.back_mut()
        else {
            return;
        };
        let (priority, delivery, message) = (*priority, account.delivery, account.last.clone());
        account.messages -= 1;
        if account.messages == 0 {
            self.locals.pop_back();
        }
        self.account(priority, delivery, Outflow::Dropped(DropCause::Qos0Refused), &message);
    }

    /// Removes the report that a new one on unqueued messages can be merged with, and returns its count.
    fn take_unsent_account(&mut self, priority: Priority, outflow: Outflow) -> u32 {
        let mut reports =
            self.locals.iter().enumerate().rev().map_while(|(at, (of, command))| match command {
                ClientCommand::Link(LinkCommand::Account(account)) if account.delivery.is_none() => {
                    Some((at, *of, account))
                }
                _ => None,
            });
        let same = reports.find(|(_, of, account)| *of == priority && account.outflow == outflow);
        let Some((at, messages)) = same.map(|(at, _, account)| (at, account.messages)) else { return 0 };
        self.locals.remove(at);
        messages
    }
}
