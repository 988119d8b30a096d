//! Messages that find the disk full sooner than others take the place of their like, and never of those that may have more of the disk.

use crate::api::table::QueueKey;
use crate::broker::Broker;
use crate::ledger::DropCause;
use crate::limits::TopicRule;
use crate::message::Message;
use crate::queue::Queue;
use crate::queue::overflow::Verdict;
use crate::router::Decides;
use crate::store::contract::Seq;

impl Broker {
    /// Why there is no room for a message in a queue though the disk has some: its topic may have a part of the disk only, or the file of the
    /// queue's backlog is full.
    pub(in crate::broker) fn lacks_part(&self, queue: &Queue, decides: Decides) -> Option<String> {
        let is_full = queue.is_lasting() && self.treatment(decides).lacks_disk;
        if let Some(rule) = self.rule(decides).filter(|_| is_full) {
            let TopicRule { disk_part, filter, .. } = rule;
            return Some(format!(
                "{disk_part} % of the disk are in use, and the rule for \"{filter}\" leaves the rest to others"
            ));
        }
        let file = queue.backlog().filter(|_| self.lacks_backlog(queue))?;
        let name = &self.limits.backlogs.get(usize::from(file))?.name;
        Some(format!("the file of the backlog \"{name}\" is full"))
    }

    /// Drops as much of the oldest waiting messages for which the disk is full too as `message` takes. `false`: none of them is in
    /// memory, so the new one is dropped.
    pub(in crate::broker) fn replace_like(&mut self, queue: QueueKey, message: &Message) -> bool {
        let most = self.queues[queue].bytes().saturating_sub(message.size().into());
        let mut dropped = false;
        while (!dropped || self.queues[queue].bytes() > most)
            && let Some(seq) = self.oldest_like(queue)
            && self.drop_waiting(queue, Some(seq), DropCause::DiskFull)
        {
            dropped = true;
        }
        let own = &self.queues[queue];
        // What lies below was looked at: to read it again would push out pages of others, without end.
        let is_new = own.spilled_from() >= own.spares_below;
        let has_room = own.window_memory() < self.limits.queue_window_bytes_max as usize;
        if !dropped && is_new && has_room && own.is_spilled() {
            self.request_load(queue);
        }
        dropped || self.admit(queue, Verdict::DropNew, message)
    }

    /// The oldest message in memory for which the disk is full. Those before it were looked at once and are not asked again.
    fn oldest_like(&mut self, queue: QueueKey) -> Option<Seq> {
        loop {
            let from = self.queues[queue].spares_below;
            let entry = self.queues[queue].next_waiting(from)?;
            let (seq, message) = (entry.seq, entry.message.clone());
            if self.treatment_of(message.topic()).lacks_disk && self.may_be_dropped(queue, seq) {
                return Some(seq);
            }
            self.queues[queue].spares_below = seq + 1;
        }
    }
}
