//! What may arrive at a client: how often, in which order, and not after a purge.

use super::*;

impl TopicModel {
    /// An operator has purged a copy of the message from the session's queue.
    pub fn purged(&mut self, session: usize, n: Number) {
        self.sent_mut(n).candidates.remove(&session);
        let session = &mut self.sessions[session];
        session.owed.remove(&n);
        session.purged.insert(n);
        // A crash before the purge is durable brings it back, behind later ones.
        session.seen.insert(n);
    }

    fn may_be_subscribed(&self, client: usize, sent: &Sent) -> bool {
        let subs = &self.sessions[client].subs;
        let allows = |(filter, sub): (&String, &Sub)| {
            matches(filter, &sent.draft.topic)
                && match sub.state {
                    SubState::Gone(step) => sent.step <= step,
                    SubState::Sure | SubState::Maybe => true,
                }
        };
        client == BRIDGE || subs.iter().any(allows)
    }

    /// A client receives a message.
    pub fn arrived(&mut self, client: usize, arrival: &Arrival<'_>) -> CheckResult {
        let who = name(client);
        if arrival.payload.is_empty() && arrival.topic.starts_with("r/") {
            return Ok(());
        }
        let n = number(arrival.payload).ok_or_else(|| format!("{who} got a payload that nobody sent"))?;
        if n >= JOBS_FROM {
            self.jobs_seen.push((n, arrival.qos, arrival.again));
            return Ok(());
        }
        let sent = self.sent(n).ok_or_else(|| format!("{who} got message {n}, which nobody sent"))?.clone();
        self.received += 1;
        self.txs_seen.extend(sent.tx);
        let draft = &sent.draft;
        let qos_max = draft.qos.max(self.is_kept(client, &sent).into());
        if arrival.topic != draft.topic || arrival.payload.len() != draft.len.max(8) || arrival.qos > qos_max
        {
            return Err(format!("{who} got message {n} changed: {arrival:?} of {draft:?}"));
        }
        if sent.outcome == Outcome::Refused {
            return Err(format!("{who} got message {n}, which was refused"));
        }
        if !self.may_be_subscribed(client, &sent) {
            return Err(format!("{who} got message {n} ({}) without a subscription", draft.topic));
        }
        // A retained copy or a QoS 2 resend is no new delivery.
        if arrival.retain || arrival.again {
            return Ok(());
        }
        if sent.attempts == 1 && !draft.retain && self.sessions[client].purged.contains(&n) {
            return Err(format!("{who} got message {n}, which was purged"));
        }
        if client == BRIDGE {
            self.arrived_at_bridge(n, &sent, arrival.qos)?;
        }
        let first = !self.sessions[client].seen.contains(&n);
        let once = qos_max == 0 || (arrival.same_connection && sent.attempts == 1);
        if !first && once && !is_member(client) {
            return Err(format!("{who} got message {n} twice"));
        }
        if arrival.qos == 2 {
            self.exactly_once(client, n)?;
        }
        let session = &mut self.sessions[client];
        session.seen.insert(n);
        session.owed.remove(&n);
        if is_member(client) {
            self.sessions[GROUP].seen.insert(n);
            self.sessions[GROUP].owed.remove(&n);
        } else if sent.tx.is_some() {
            // Transactions overtake each other.
        } else if sent.attempts > 1
            && (is_lossy(client)
                || arrival.qos == 0
                || sent.maybe_refused
                || n <= self.sessions[client].subscribed_after)
        {
            // The first copy may have been dropped, refused or unmatched while later messages were not.
        } else if first && sent.expires.is_none_or(|at| self.wall_max < at) {
            self.in_order(client, n, &sent, arrival.qos)?;
        }
        Ok(())
    }

    fn exactly_once(&mut self, client: usize, n: Number) -> CheckResult {
        let whole = if is_member(client) { GROUP } else { client };
        let again = !self.sessions[whole].seen_qos2.insert(n);
        self.sessions[client].seen_qos2.insert(n);
        if again {
            return Err(format!("{} got message {n} twice with QoS 2", name(client)));
        }
        Ok(())
    }

    fn in_order(&mut self, client: usize, n: Number, sent: &Sent, qos: u8) -> CheckResult {
        let key = (sent.source, sent.draft.topic.clone(), sent.draft.qos, qos);
        let last = self.sessions[client].last.entry(key).or_insert(0);
        if *last > sent.order {
            let late = format!("{} got message {n} after {last}", name(client));
            return Err(format!("{late} ({}, QoS {})", sent.draft.topic, sent.draft.qos));
        }
        if !sent.is_unconfirmed_will {
            *last = sent.order;
        }
        Ok(())
    }
}
