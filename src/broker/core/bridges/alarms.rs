//! Tells bridges of new alarms, their messages of high priority, and of who has published them.
//!
//! A bridge cannot learn that from its deliveries: they name no publisher, and stop while its window is full.
//!
//! Bound: a bridge has to ask again after each report, and what comes in between is summed up.

use tidegate_model::bridge::alarms::AlarmPublishers;
use tidegate_model::{ClientEvent, ConnId, Message};

use crate::core::effects::Effect;

/// The bridge connections that want to hear of new alarms (messages of high priority), and the alarms that
/// each has not been told of yet.
#[derive(Debug, Default)]
pub(crate) struct AlarmWatches {
    watches: Vec<AlarmWatch>,
}

/// One bridge connection's request to be told who publishes messages of high priority.
#[derive(Debug)]
struct AlarmWatch {
    conn: ConnId,
    is_requested: bool,
    /// Who has published messages of high priority since the bridge was last told.
    publishers: AlarmPublishers,
}

impl AlarmWatches {
    #[inline]
    pub(crate) fn is_unused(&self) -> bool {
        self.watches.is_empty()
    }

    /// Stops collecting alarms for the bridge connections for which `is_attached` returns `false`.
    pub(crate) fn retain(&mut self, is_attached: impl Fn(ConnId) -> bool) {
        self.watches.retain(|watch| is_attached(watch.conn));
    }

    /// Registers a bridge's request to be told of the next alarms (messages of high priority). Returns the
    /// report if some have come since the previous report.
    pub(crate) fn request_report(&mut self, conn: ConnId) -> Option<Effect> {
        let Some(watch) = self.watches.iter_mut().find(|watch| watch.conn == conn) else {
            self.watches.push(AlarmWatch {
                conn,
                is_requested: true,
                publishers: AlarmPublishers::default(),
            });
            return None;
        };
        watch.is_requested = true;
        watch.take_report()
    }

    pub(crate) fn is_watched(&self, conn: ConnId) -> bool {
        self.watches.iter().any(|watch| watch.conn == conn)
    }

    /// Records that `client` has published a message of high priority for the bridge on `conn`. Returns the
    /// report to send, if the bridge is waiting for one.
    pub(crate) fn published(
        &mut self,
        conn: ConnId,
        client: Option<&str>,
        message: &Message,
    ) -> Option<Effect> {
        let watch = self.watches.iter_mut().find(|watch| watch.conn == conn)?;
        let bytes = message.topic_bytes().len() + message.payload().len();
        watch.publishers.add(client, message.topic(), bytes as u64);
        watch.take_report()
    }
}

impl AlarmWatch {
    fn take_report(&mut self) -> Option<Effect> {
        if !self.is_requested || self.publishers.is_empty() {
            return None;
        }
        self.is_requested = false;
        Some(Effect::Client(self.conn, ClientEvent::Alarms(std::mem::take(&mut self.publishers))))
    }
}
