//! Message rates of connections. Only counters are kept; rates are computed on request.

use std::cell::Cell;

use tidegate_model::{ConnId, Mono, Now};

use crate::traffic::PublishedTotals;

/// The shortest sample. Requests for rates within this time get the same result.
const SAMPLE_MILLIS_MIN: u64 = 2000;
/// A rate becomes 0 when so many messages are overdue.
const OVERDUE_MESSAGES_MAX: f32 = 2.0;

/// The message rates of a connection.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct MessageRates {
    /// Messages and bytes that the client has published since the last sample.
    messages: u32,
    bytes: u32,
    /// Messages delivered to the client since the last sample.
    delivered: u32,
    /// The total length of the latest samples in which the client published nothing.
    no_publish_millis: u32,
    /// The total length of the latest samples in which nothing was delivered to the client.
    no_delivery_millis: u32,
    /// Messages that the client publishes per second.
    pub per_s: f32,
    /// Bytes of topics and payloads that the client publishes per second.
    pub bytes_per_s: f32,
    /// Messages delivered to the client per second.
    pub delivered_per_s: f32,
    /// When the client last sent any bytes, in seconds since the start.
    heard_s: u32,
    /// When the client last published, in seconds since the start.
    published_s: u32,
}

impl MessageRates {
    /// Counts a read, from the messages and bytes of all connections before and after it.
    #[inline]
    pub(super) fn record_read(&mut self, before: PublishedTotals, after: PublishedTotals, now: Mono) {
        self.messages = self.messages.saturating_add((after.messages - before.messages) as u32);
        self.bytes = self.bytes.saturating_add((after.bytes - before.bytes) as u32);
        self.heard_s = (now.as_millis() / 1000) as u32;
        if after.messages != before.messages {
            self.published_s = self.heard_s;
        }
    }

    /// Counts a message delivered to the client.
    #[inline]
    pub(super) fn record_delivered(&mut self) {
        self.delivered = self.delivered.saturating_add(1);
    }

    /// Ends a sample of this length. Samples without a message join the next one, so that a client that sends
    /// rarely has a steady rate.
    fn sample(&mut self, millis: u64) {
        let millis = u32::try_from(millis).unwrap_or(u32::MAX);
        let publish_millis = self.no_publish_millis.saturating_add(millis);
        let delivery_millis = self.no_delivery_millis.saturating_add(millis);
        let is_kept = |count: u32, per_s: f32, millis: u32| {
            count == 0 && per_s * (millis as f32 / 1000.0) <= OVERDUE_MESSAGES_MAX
        };
        let per_s = |count: u32, millis: u32| (f64::from(count) * 1000.0 / f64::from(millis)) as f32;
        if !is_kept(self.messages, self.per_s, publish_millis) {
            self.per_s = per_s(self.messages, publish_millis);
            self.bytes_per_s = per_s(self.bytes, publish_millis);
        }
        if !is_kept(self.delivered, self.delivered_per_s, delivery_millis) {
            self.delivered_per_s = per_s(self.delivered, delivery_millis);
        }
        self.no_publish_millis = if self.messages == 0 { publish_millis } else { 0 };
        self.no_delivery_millis = if self.delivered == 0 { delivery_millis } else { 0 };
        self.messages = 0;
        self.bytes = 0;
        self.delivered = 0;
    }

    /// How long the client has sent nothing, in milliseconds, with a resolution of one second.
    pub fn silent_millis(&self, now: Now) -> u64 {
        now.mono.as_millis().saturating_sub(u64::from(self.heard_s) * 1000)
    }

    /// When the client last published, in seconds since the start; 0 if it never has.
    pub(super) fn published_s(&self) -> u32 {
        self.published_s
    }
}

/// Ends the sample of all connections that began at `sampled`, unless it would be too short.
pub(super) fn sample<'a>(all: impl Iterator<Item = &'a Cell<MessageRates>>, sampled: &Cell<Mono>, now: Mono) {
    let millis = now.millis_since(sampled.get());
    if millis < SAMPLE_MILLIS_MIN {
        return;
    }
    sampled.set(now);
    for cell in all {
        let mut rates = cell.get();
        rates.sample(millis);
        cell.set(rates);
    }
}

/// The `most` connections with the highest message rates.
pub(super) fn top(
    all: impl Iterator<Item = (ConnId, MessageRates)>,
    most: usize,
) -> Vec<(ConnId, MessageRates)> {
    let mut top: Vec<(ConnId, MessageRates)> = Vec::with_capacity(most + 1);
    for (id, rates) in all.filter(|(_, rates)| rates.per_s > 0.0) {
        let at = top.partition_point(|(_, other)| other.per_s >= rates.per_s);
        if at < most {
            top.insert(at, (id, rates));
            top.truncate(most);
        }
    }
    top
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The rates after samples of 2 s with so many messages each way.
    fn rates(counts: impl IntoIterator<Item = u32>) -> Vec<f32> {
        let mut rates = MessageRates::default();
        let sample = |count| {
            rates.messages = count;
            rates.delivered = count;
            rates.sample(2000);
            assert_eq!(rates.per_s, rates.delivered_per_s);
            rates.per_s
        };
        counts.into_iter().map(sample).collect()
    }

    #[test]
    fn a_client_that_sends_rarely_has_a_steady_rate() {
        let every_20_s = rates((1..=40).map(|sample| u32::from(sample % 10 == 0)));
        assert_eq!(every_20_s[9..], [0.05; 31]);
    }

    #[test]
    fn a_rate_ends_when_messages_are_overdue() {
        assert_eq!(rates([20, 20, 0]), [10.0, 10.0, 0.0]);
        assert_eq!(rates([1, 0, 0, 0]), [0.5, 0.5, 0.5, 0.0]);
    }
}
