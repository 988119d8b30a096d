//! Commands that cannot run yet. Their connections are not read until they have.
//!
//! A command waits for *room* (in a queue, on the disk or in the store's queue), at most for
//! `publisher_wait`; or for a *consumer* whose queue exceeds its share of memory, until the broker releases
//! it.
//!
//! Invariants: a connection has at most one command here. Those that wait for room stand first, in the order
//! of their timeouts; the others follow in order of arrival. Bound: [`BlockedCommands::fits`].

use std::collections::VecDeque;

use tidegate_broker::DeferredCommand;
use tidegate_broker::queue::flow_control::ConsumerWait;
use tidegate_model::api::TransactionAction;
use tidegate_model::limits::BLOCKED_COMMANDS_DIVISOR;
use tidegate_model::{ClientCommand, ConnId, LinkCommand, Message, Mono};

/// What a command waits for.
#[derive(Debug)]
pub(super) enum WaitReason {
    Room { until: Mono },
    Consumer(ConsumerWait),
}

#[derive(Debug)]
struct BlockedCommand {
    id: ConnId,
    command: Box<ClientCommand>,
    bytes: u64,
    reason: WaitReason,
}

/// The blocked commands. A position is valid until the next change.
#[derive(Debug, Default)]
pub(super) struct BlockedCommands {
    list: VecDeque<BlockedCommand>,
    /// The number of commands that wait for room. They are at the front of `list`.
    for_room: usize,
    bytes_for_room: u64,
    bytes_for_consumers: u64,
    buffers_bytes_max: u64,
    /// The value of the broker's `room_made` counter when the last round of retries began.
    room_seen: u64,
    /// The number of commands, from the position `next` on, that the current round has not retried yet.
    untried: usize,
    next: usize,
    /// The broker's counter of consumer progress when the commands that wait for consumers were last checked.
    progress_seen: u64,
    /// Whether a turn ended before all commands that wait for consumers were checked.
    has_more: bool,
}

impl BlockedCommands {
    pub(super) fn new(buffers_bytes_max: u64) -> Self {
        Self { buffers_bytes_max, ..Self::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    pub(super) fn for_room(&self) -> usize {
        self.for_room
    }

    pub(super) fn for_consumers(&self) -> usize {
        self.list.len() - self.for_room
    }

    pub(super) fn bytes_for_consumers(&self) -> u64 {
        self.bytes_for_consumers
    }

    /// The messages that wait for room.
    pub(super) fn messages_for_room(&self) -> impl Iterator<Item = &Message> {
        self.list.iter().take(self.for_room).filter_map(|blocked| match &*blocked.command {
            ClientCommand::Publish(request) => Some(&request.message),
            ClientCommand::Act { action: TransactionAction::Publish(message), .. } => Some(message),
            _ => None,
        })
    }

    /// What the connection's command waits for, if one is blocked.
    pub(super) fn reason_of(&self, id: ConnId) -> Option<&WaitReason> {
        self.list.iter().find(|blocked| blocked.id == id).map(|blocked| &blocked.reason)
    }

    /// Whether one more command of `bytes` may wait, beside `buffered` bytes in read buffers.
    pub(super) fn fits(&self, reason: &WaitReason, bytes: u64, buffered: u64) -> bool {
        let (own, other) = match reason {
            WaitReason::Room { .. } => (self.bytes_for_room + bytes, 0),
            WaitReason::Consumer(_) => (self.bytes_for_consumers + bytes, self.bytes_for_room),
        };
        own <= self.buffers_bytes_max / BLOCKED_COMMANDS_DIVISOR
            && buffered + other + own <= self.buffers_bytes_max
    }

    /// Blocks a command that uses `bytes` of memory. `room_made` is the current value of that counter of the
    /// broker.
    pub(super) fn add(
        &mut self,
        id: ConnId,
        command: Box<ClientCommand>,
        bytes: u64,
        reason: WaitReason,
        room_made: u64,
    ) {
        let mut at = self.list.len();
        if let WaitReason::Room { .. } = reason {
            if self.for_room == 0 {
                self.room_seen = room_made;
            }
            at = self.for_room;
            self.for_room += 1;
        }
        self.list.insert(at, BlockedCommand { id, command, bytes, reason });
        *self.bytes_of(at) += bytes;
    }

    fn bytes_of(&mut self, at: usize) -> &mut u64 {
        if at < self.for_room { &mut self.bytes_for_room } else { &mut self.bytes_for_consumers }
    }

    /// Takes a command out for a retry. Its place is kept until [`put_back`](Self::put_back) or
    /// [`give_up_place`](Self::give_up_place).
    pub(super) fn take(&mut self, at: usize) -> (ConnId, ClientCommand) {
        *self.bytes_of(at) -= self.list[at].bytes;
        let blocked = &mut self.list[at];
        (blocked.id, std::mem::replace(&mut *blocked.command, ClientCommand::Lost))
    }

    /// Blocks a retried command again. It keeps its position if it waits for the same reason as before. Otherwise
    /// it is removed and returned.
    pub(super) fn put_back(&mut self, at: usize, later: DeferredCommand) -> Option<DeferredCommand> {
        let blocked = &mut self.list[at];
        match (&mut blocked.reason, &later.consumer) {
            (WaitReason::Room { .. }, None) => self.next = at + 1,
            (WaitReason::Consumer(wait), Some(new)) => *wait = wait.renewed(new),
            _ => {
                self.give_up_place(at);
                return Some(later);
            }
        }
        blocked.command = later.command;
        *self.bytes_of(at) += self.list[at].bytes;
        None
    }

    /// Removes the position of a command that was taken and waits no longer.
    pub(super) fn give_up_place(&mut self, at: usize) {
        self.list.remove(at);
        if at < self.for_room {
            self.for_room -= 1;
            if at < self.next {
                self.next -= 1;
            }
            self.untried = self.untried.min(self.for_room);
        }
    }

    /// Discards the command of a connection that ends.
    pub(super) fn forget(&mut self, id: ConnId) {
        if let Some(at) = self.list.iter().position(|blocked| blocked.id == id) {
            self.take(at);
            self.give_up_place(at);
        }
    }

    /// Whether a turn has ended before all commands that are due for a retry were retried.
    pub(super) fn has_untried(&self) -> bool {
        self.untried > 0 || self.has_more
    }

    /// When the wait of the first command, at position 0, times out.
    pub(super) fn next_timeout(&self) -> Option<Mono> {
        match self.list.front()?.reason {
            WaitReason::Room { until } => Some(until),
            WaitReason::Consumer(_) => None,
        }
    }

    pub(super) fn retry_all_for_room(&mut self) {
        self.untried = self.for_room;
    }

    /// Begins a new round of retries if the broker has made room since the last one.
    pub(super) fn on_room_made(&mut self, room_made: u64) {
        if std::mem::replace(&mut self.room_seen, room_made) != room_made {
            self.retry_all_for_room();
        }
    }

    pub(super) fn has_untried_for_room(&self) -> bool {
        self.untried > 0
    }

    /// The position of the next command to retry for room. A round continues where the previous one stopped.
    pub(super) fn next_for_room(&mut self) -> usize {
        debug_assert!(self.untried <= self.for_room, "a round retries only commands that wait for room");
        self.untried -= 1;
        if self.next >= self.for_room {
            self.next = 0;
        }
        self.next
    }

    /// Records the broker's counter of consumer progress. Returns whether the commands that wait for
    /// consumers must be checked now.
    pub(super) fn record_progress(&mut self, progress: u64) -> bool {
        let has_moved = std::mem::replace(&mut self.progress_seen, progress) != progress;
        std::mem::take(&mut self.has_more) || has_moved
    }

    /// Leaves the remaining commands that wait for consumers to the next turn.
    pub(super) fn postpone(&mut self) {
        self.has_more = true;
    }

    /// The `nth` command that waits for a consumer: its position, connection and wait.
    pub(super) fn for_consumer(&self, nth: usize) -> Option<(usize, ConnId, &ConsumerWait)> {
        let at = self.for_room + nth;
        match self.list.get(at)? {
            BlockedCommand { id, reason: WaitReason::Consumer(wait), .. } => Some((at, *id, wait)),
            BlockedCommand { reason: WaitReason::Room { .. }, .. } => None,
        }
    }
}

/// The memory of a command while it is blocked.
pub(super) fn memory(command: &ClientCommand) -> u64 {
    match command {
        ClientCommand::Publish(request) | ClientCommand::Link(LinkCommand::Replay { request, .. }) => {
            request.message.memory() as u64
        }
        ClientCommand::Act { action: TransactionAction::Publish(message), .. } => message.memory() as u64,
        // Count only the command itself: the messages of a commit are charged to their transaction.
        _ => size_of::<ClientCommand>() as u64,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Connections 1 to 3 wait for room, with 10 bytes each, until the time of their number.
    fn three() -> BlockedCommands {
        let mut blocked = BlockedCommands::new(80);
        for id in 1..=3 {
            blocked.add(
                ConnId(id),
                Box::new(ClientCommand::Lost),
                10,
                WaitReason::Room { until: Mono(id) },
                0,
            );
        }
        blocked
    }

    /// Retries the next command, which finds no room.
    fn retry(blocked: &mut BlockedCommands) -> u64 {
        let at = blocked.next_for_room();
        let (id, command) = blocked.take(at);
        assert!(
            blocked.put_back(at, DeferredCommand { command: Box::new(command), consumer: None }).is_none()
        );
        id.0
    }

    #[test]
    fn a_new_round_goes_on_where_the_last_one_stopped() {
        let mut blocked = three();
        blocked.on_room_made(0);
        assert!(!blocked.has_untried());
        blocked.on_room_made(1);
        assert_eq!(retry(&mut blocked), 1);
        blocked.on_room_made(2);
        assert_eq!([(); 3].map(|()| retry(&mut blocked)), [2, 3, 1]);
        assert!(!blocked.has_untried());
    }

    #[test]
    fn a_connection_that_ends_frees_its_memory_and_its_timeout() {
        let mut blocked = three();
        let room = WaitReason::Room { until: Mono(9) };
        assert!(blocked.fits(&room, 10, 0) && !blocked.fits(&room, 20, 0) && !blocked.fits(&room, 10, 41));
        blocked.forget(ConnId(1));
        assert!(blocked.fits(&room, 20, 0));
        assert_eq!((blocked.for_room(), blocked.next_timeout()), (2, Some(Mono(2))));
    }
}
