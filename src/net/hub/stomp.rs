//! The STOMP parts of the hub: branches, heart-beats, and deliveries that are settled when they are written.
//!
//! A durable subscription is a session of its own, `dsub/<name>`, attached as a *branch*: a second [`ConnId`]
//! whose events go to the same adapter. So it is stored, resumed and bounded like any other session.

use tidegate_broker::Handled;
use tidegate_model::api::{ClientCommand, ClientEvent, ConnId};
use tidegate_model::refusals::Cause;
use tidegate_model::time::Now;

use super::peer::Peer;
use super::{BLOCKED_RECHECK_MILLIS, Hub, index};
use crate::stomp::Adapter;

impl Hub {
    /// A branch's command: the branch is opened with its first and closed with its last one.
    pub(super) fn branch_command(&mut self, key: usize, number: u32, command: ClientCommand, now: Now) {
        let parent = self.slots[key].id;
        let Some(id) = self.branch(key, number, matches!(command, ClientCommand::Connect(_))) else { return };
        let handled = match command {
            // It is the same client, whatever session it asks for.
            ClientCommand::Connect(request) => {
                let identity = self.broker.identity(parent);
                self.broker.connect_as(id, *request, identity, now)
            }
            command => self.branch_handle(id, command, now),
        };
        if let Handled::Refused(refusal) = handled {
            self.refuse(key, &refusal, now);
        }
    }

    /// The connection of a branch.
    fn branch(&mut self, key: usize, number: u32, opens: bool) -> Option<ConnId> {
        let parent = self.slots[key].id;
        let adapter = self.slots[key].peer.stomp()?;
        let known = adapter.branches().get(&number).copied();
        if known.is_some() || !opens {
            return known;
        }
        let id = self.add(Peer::branch(parent, number), None);
        if let Some(adapter) = self.slots[key].peer.stomp() {
            adapter.branches().insert(number, id);
        }
        Some(id)
    }

    fn branch_handle(&mut self, id: ConnId, command: ClientCommand, now: Now) -> Handled {
        let last = matches!(command, ClientCommand::Disconnect { .. } | ClientCommand::Lost);
        let handled = self.broker.handle(id, command, now);
        if last {
            self.forget_branch(id);
        }
        handled
    }

    fn forget_branch(&mut self, id: ConnId) {
        let Some(key) = self.key(id) else { return };
        let Some((parent, number)) = self.slots[key].peer.parent() else { return };
        self.slots.remove(key);
        if let Some(parent) = self.key(parent)
            && let Some(adapter) = self.slots[parent].peer.stomp()
        {
            adapter.branches().remove(&number);
        }
    }

    /// The connection ends, and its branches with it.
    pub(super) fn end_branches(&mut self, key: usize, now: Now) {
        let Some(adapter) = self.slots[key].peer.stomp() else { return };
        for id in std::mem::take(adapter.branches()).into_values() {
            self.broker.handle(id, ClientCommand::Lost, now);
            if self.key(id).is_some() {
                self.slots.remove(index(id));
            }
        }
    }

    /// Executes a command that an event has caused.
    pub(super) fn follow_up(&mut self, id: ConnId, command: ClientCommand, now: Now) {
        match self.key(id).and_then(|key| self.slots[key].peer.parent()) {
            Some(_) => self.branch_handle(id, command, now),
            None => self.broker.handle(id, command, now),
        };
    }

    /// Collects the commands that the last event or write has caused; they run after all events.
    #[inline]
    pub(super) fn gather_commands(&mut self, key: usize) {
        if self.slots[key].peer.stomp().is_some() {
            self.gather_stomp_commands(key);
        }
    }

    /// Out of line, so that other peers pay one comparison.
    #[inline(never)]
    fn gather_stomp_commands(&mut self, key: usize) {
        loop {
            let id = self.slots[key].id;
            let Some(adapter) = self.slots[key].peer.stomp() else { return };
            let Some((number, command)) = adapter.take_command() else { return };
            let id = if number == 0 { Some(id) } else { adapter.branches().get(&number).copied() };
            self.followups.extend(id.map(|id| (id, command)));
        }
    }

    /// Sends an ERROR for the client's last command. It ends the connection, so later input is ignored.
    pub(super) fn refuse(&mut self, key: usize, refusal: &ClientEvent, now: Now) {
        // Most refusals are recorded from the broker's notices, which say more.
        if !self.broker.observer().has_notices()
            && let Some(fault) = Adapter::fault(refusal)
        {
            self.note_peer(key, Cause::StompError, fault, now);
        }
        self.answers.clear();
        if let Some(adapter) = self.slots[key].peer.stomp() {
            adapter.refused(refusal, now, &mut self.answers);
        }
        self.flush_answers(key);
    }

    /// Heart-beats and the ends of waiting.
    pub(super) fn stomp_deadline(&mut self, key: usize, now: Now) {
        let slot = &mut self.slots[key];
        let grace_until = slot.must_wait() || now.mono < self.grace_until;
        let Some(adapter) = slot.peer.stomp() else { return };
        self.answers.clear();
        let goes_on = adapter.check_deadline(grace_until, now, &mut self.answers, &mut self.traffic);
        let next = adapter.deadline();
        self.flush_answers(key);
        match next {
            _ if !goes_on => {
                self.note_misbehavior(key, now);
                self.end_as_lost(key, now);
            }
            Some(at) => self.list_deadline(key, at),
            // While it waits for us its silence does not count. It does again later.
            None if self.slots[key].blocked => {
                self.list_deadline(key, now.mono.plus_millis(BLOCKED_RECHECK_MILLIS));
            }
            None => {}
        }
    }

    /// Handles a client that has closed its side. Returns whether receipts are still to be sent.
    pub(super) fn half_closed(&mut self, key: usize, now: Now) -> bool {
        let slot = &mut self.slots[key];
        let Some(adapter) = slot.peer.stomp() else { return false };
        let waits = !slot.ending && slot.partial.is_empty() && adapter.half_close(now);
        self.note_deadline(key);
        waits
    }

    /// Lists the deadline of a connection if it has moved.
    #[inline]
    pub(super) fn note_deadline(&mut self, key: usize) {
        if let Some(adapter) = self.slots[key].peer.stomp()
            && let Some(at) = adapter.moved_deadline()
        {
            self.list_deadline(key, at);
        }
    }

    /// A congested connection takes nothing from its branches either.
    pub(super) fn congest_branches(&mut self, key: usize, congested: bool, now: Now) {
        let Some(adapter) = self.slots[key].peer.stomp() else { return };
        for id in adapter.branches().values() {
            self.broker.set_congested(*id, congested, now);
        }
    }
}
