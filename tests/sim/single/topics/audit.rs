//! Compares the model with the store's content, and with what was delivered.

use std::collections::BTreeMap;

use super::{CheckResult, Number, Outcome, Retained, TopicModel};
use crate::single::gateway::Content;
use crate::single::queues::DURABLE_DEAD_LETTERS;
use crate::single::roles::{CLIENTS, DURABLE_SUB, GROUP, is_member, name};

impl TopicModel {
    fn owed(&self, session: usize) -> impl Iterator<Item = Number> + '_ {
        let lives = |n: &Number| self.sent[*n as usize - 1].expires.is_none_or(|at| self.wall_max < at);
        self.sessions[session].owed.iter().copied().filter(lives)
    }

    /// Whether the durable subscription must still get this message.
    pub fn is_owed_durably(&self, n: Number) -> bool {
        self.sessions[DURABLE_SUB].owed.contains(&n)
    }

    /// The durable subscription has rejected a message that it was owed, so it must get it again.
    pub fn owe_durably(&mut self, n: Number) {
        self.sessions[DURABLE_SUB].owed.insert(n);
    }

    /// Compares what the store holds after a restart with what is owed.
    pub fn check_content(&self, content: &Content) -> CheckResult {
        let queues = &content.queues;
        self.check_retained(&content.retained)?;
        for (queue, numbers) in queues {
            let mut counts: BTreeMap<Number, u32> = BTreeMap::new();
            for n in numbers {
                *counts.entry(*n).or_default() += 1;
                let sent =
                    self.sent(*n).ok_or_else(|| format!("queue {queue} holds {n}, which nobody sent"))?;
                if sent.outcome == Outcome::Refused {
                    return Err(format!("queue {queue} holds {n}, which was refused"));
                }
                if !sent.draft.retain && counts[n] > sent.attempts {
                    return Err(format!("queue {queue} holds {n} {} times", counts[n]));
                }
            }
        }
        match self.missing(content).next() {
            Some((session, n)) => Err(format!("message {n} for {} is lost", name(session))),
            None => Ok(()),
        }
    }

    /// What is owed and not there, and to whom.
    pub(super) fn missing<'a>(&'a self, content: &'a Content) -> impl Iterator<Item = (usize, Number)> + 'a {
        let holds = |name: &str, n: &Number| content.queues.get(name).is_some_and(|all| all.contains(n));
        let is_there = move |session: usize, n: &Number| {
            let members = (0..CLIENTS).filter(|client| session == GROUP && is_member(*client));
            content.moving.contains(n)
                || holds(name(session), n)
                || (session == DURABLE_SUB && holds(&format!("$queue/{DURABLE_DEAD_LETTERS}"), n))
                || members.into_iter().any(|member| holds(name(member), n))
        };
        let sessions = (0..=DURABLE_SUB).filter(|session| *session == GROUP || !is_member(*session));
        sessions.flat_map(move |session| {
            self.owed(session).filter(move |n| !is_there(session, n)).map(move |n| (session, n))
        })
    }

    /// At the end nothing may be owed any more.
    pub fn check_delivered(&self) -> CheckResult {
        for session in 0..=DURABLE_SUB {
            if let Some(n) = self.owed(session).next() {
                let who = name(session);
                return Err(format!("message {n} for {who} was never delivered: {:?}", self.sent(n)));
            }
        }
        Ok(())
    }

    /// Retained topics have the last acknowledged value, or a later one.
    pub fn check_retained(&self, values: &BTreeMap<String, Number>) -> CheckResult {
        if let Some(topic) = values.keys().find(|topic| !self.retained.contains_key(*topic)) {
            return Err(format!("{topic} has a value that nobody sent"));
        }
        let mut all = self.retained.iter();
        all.try_for_each(|(topic, retained)| self.check_value(topic, retained, values.get(topic).copied()))
    }

    fn check_value(&self, topic: &str, retained: &Retained, value: Option<Number>) -> CheckResult {
        let allowed = &retained.values[retained.acknowledged..];
        let expired = |n: &Option<Number>| {
            let sent = n.and_then(|n| self.sent(n));
            sent.and_then(|sent| sent.expires).is_some_and(|at| self.wall_max >= at)
        };
        let late = value.and_then(|n| self.sent(n)).is_some_and(|sent| sent.maybe_refused);
        if late || allowed.contains(&value) || (value.is_none() && allowed.iter().any(expired)) {
            return Ok(());
        }
        Err(format!("{topic} is {value:?}, allowed is {allowed:?}"))
    }
}
