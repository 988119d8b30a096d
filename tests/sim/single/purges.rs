//! An operator looks into the queue of a session or of the shared subscription, and purges one message.

use std::sync::Arc;

use tidegate_broker::operate::{SearchAction, SearchCondition, SearchRange, SearchResult};
use tidegate_model::api::Selector;
use tidegate_model::message::fields::DatedMessage;

use super::action::Pace;
use super::roles::{self, BRIDGE, DURABLE_SUB, GROUP, QUEUE_CONSUMER};
use super::topics::Number;
use super::world::World;
use crate::kit::CheckResult;
use crate::kit::commands::number;

/// Rounds after which the operator stops waiting for a page.
const ROUNDS_MAX: usize = 4;
const RANGE: SearchRange = SearchRange { from: 0, end: 0, count: 20 };

/// Selects the copies of one message, so that the model knows what a purge has taken.
#[derive(Debug)]
struct Only(Number);

impl Selector for Only {
    fn wants(&self, message: DatedMessage<'_>, _: u32) -> bool {
        number(message.0.payload()) == Some(self.0)
    }

    fn memory(&self) -> usize {
        0
    }
}

impl World {
    pub(super) fn purge_subscriber(&mut self) -> CheckResult {
        let Some(session) = self.any_with_backlog() else { return Ok(()) };
        let Some(shown) = self.search(session, &SearchCondition::default(), SearchAction::Show)? else {
            return Ok(());
        };
        let numbers: Vec<Number> =
            shown.messages.iter().filter_map(|(_, one)| number(one.payload())).collect();
        if numbers.is_empty() {
            return Ok(());
        }

        let n = *self.random.pick(&numbers);
        let only = SearchCondition { selector: Some(Arc::new(Only(n))), ..SearchCondition::default() };
        let Some(purge) = self.search(session, &only, SearchAction::Purge)? else { return Ok(()) };
        if purge.done > 0 {
            self.model.purged(session, n);
        }
        self.tally.count("purged for subscribers", purge.done);
        self.tally.count("spared by a purge", purge.stay.map_or(0, |(count, _)| count));
        Ok(())
    }

    /// The sessions of members and of the MQTT worker are left out: the models book their messages elsewhere.
    fn any_with_backlog(&mut self) -> Option<usize> {
        let broker = self.gateway().hub.broker();
        let filled: Vec<usize> = (0..=DURABLE_SUB)
            .filter(|session| ![BRIDGE, QUEUE_CONSUMER].contains(session) && !roles::is_member(*session))
            .filter(|session| broker.messages_in(&queue_name(*session)).is_ok_and(|count| count > 0))
            .collect();
        (!filled.is_empty()).then(|| *self.random.pick(&filled))
    }

    /// One step of a search, during which the clients go on. `None`: it has failed, or its page has not come.
    fn search(
        &mut self,
        session: usize,
        condition: &SearchCondition,
        action: SearchAction<'_>,
    ) -> Result<Option<SearchResult>, String> {
        for _ in 0..ROUNDS_MAX {
            let now = self.gateway().now();
            let hub = &mut self.gateway().hub;
            let found = hub.broker_mut().search(&queue_name(session), condition, action, RANGE, now);
            hub.finish_turn(now);
            if let Some(result) = found.transpose() {
                return Ok(result.ok());
            }
            self.round(Pace::Full)?;
        }
        Ok(None)
    }
}

fn queue_name(session: usize) -> String {
    let prefix = if session == GROUP { "" } else { "$client/" };
    format!("{prefix}{}", roles::name(session))
}
