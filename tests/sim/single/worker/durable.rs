//! A worker on the durable subscription.

use super::*;

impl Worker {
    /// Subscribes to the durable subscription, which another worker may hold.
    pub fn subscribe_durably(&mut self, model: &mut TopicModel) {
        let has_it = self.subs.values().any(|sub| sub.queue.is_none() && !sub.ended);
        if self.is_busy() || has_it {
            return;
        }
        let id = self.next();
        let mode = AckMode::ClientIndividual;
        self.subs.insert(id, Sub { queue: None, mode, browses: false, selects: false, ended: false });
        // What was not acknowledged before comes once more.
        self.durable_seen.clear();
        model.subscribing_durably();
        self.ask(Request::SubscribeDurably, |client, out, receipt| {
            let durable = [("durable", "true"), ("durable-subscription-name", "log")];
            let extra = [receipt, &durable].concat();
            let topic = format!("/topic/{DURABLE_FILTER}");
            client.subscribe(out, &id.to_string(), &topic, mode, &extra).expect("it can be encoded");
        });
    }

    /// A message of the durable subscription.
    pub(super) fn durable_message(
        &mut self,
        message: &frames::Message,
        delay_millis: u64,
        model: &mut TopicModel,
    ) -> CheckResult {
        let n = number(&message.body).unwrap_or(0);
        let arrival = Arrival {
            topic: message.destination.strip_prefix("/topic/").unwrap_or_default(),
            payload: &message.body,
            qos: message.qos,
            retain: false,
            again: false,
            same_connection: !self.durable_seen.insert(n),
        };
        // The last arrival decides who may reject it: an earlier one's subscription has ended.
        if model.is_owed_durably(n) {
            model.durable_holders.insert(n, (self.number, message.sub));
        } else {
            model.durable_holders.remove(&n);
        }
        model.arrived(DURABLE_SUB, &arrival)?;
        // A publisher's resend makes a second copy, which has not failed.
        if model.sent(n).is_some_and(|sent| sent.attempts == 1) {
            self.nacks.check(message.sub, n, delay_millis, model.elapsed)?;
        }
        let ack_ids = message.ack_ids.clone();
        self.taken.push_back(Unacked { job: n, sub: message.sub, queue: None, ack_ids, within: false });
        Ok(())
    }

    /// Answers the oldest delivery with NACK. Returns whether the model now demands the message again.
    pub fn nack_durable(&mut self, answer: Answer, is_disk_full: bool, model: &mut TopicModel) -> bool {
        let oldest = self.taken.iter().position(|taken| taken.queue.is_none());
        let Some(at) = oldest else { return false };
        if self.is_busy() {
            return false;
        }
        let taken = self.taken.remove(at).unwrap();
        self.durable_seen.remove(&taken.job);
        self.write_answer(Request::Other, &taken, answer, None);
        if answer == Answer::Requeue {
            self.nacks.note(taken.sub, taken.job, model.elapsed);
        }
        // On a full disk, a message that is rejected for good may get no dead letter (docs/stomp.md).
        if answer == Answer::Reject && is_disk_full {
            return false;
        }
        let was_owed = model.durable_holders.get(&taken.job) == Some(&(self.number, taken.sub));
        if was_owed {
            model.owe_durably(taken.job);
        }
        was_owed
    }
}
