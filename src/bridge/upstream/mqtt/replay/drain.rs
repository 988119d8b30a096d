//! Finds out when the session's queue at the central broker is empty, for which MQTT has no packet.
//!
//! In each *round* the bridge acknowledges what it has received, and then pings. A broker with a queue refills
//! its window before it responds. So the round is *quiet* if nothing is in flight at the pong, or less than
//! at an earlier one.

use tidegate_model::Mono;

/// Quiet rounds in a row that end the wait. The second is for a broker that reads its queue or its retained
/// values in the background, and responds to a ping meanwhile.
const QUIET_ROUNDS: u8 = 2;
/// After this time every round counts as quiet, because live messages may fill the window for ever.
const WAIT_MILLIS_MAX: u64 = 60_000;

/// The rounds of one connection. It counts only messages that need an acknowledgement.
#[derive(Debug, Default)]
pub(super) struct QueueDrainDetector {
    received: u64,
    acknowledged: u64,
    /// The next ping waits until so many messages are acknowledged.
    ping_after: u64,
    ping: Option<Ping>,
    in_flight_peak: u64,
    quiet_rounds: u8,
    since: Mono,
}

#[derive(Debug)]
struct Ping {
    /// Other pings whose responses come first.
    others: u32,
    /// The acknowledgements that the broker reads before this ping.
    acknowledged: u64,
    /// Whether the wait has restarted since the ping was sent.
    is_outdated: bool,
}

impl QueueDrainDetector {
    /// Begins the wait anew, because the broker has more to send.
    pub(super) fn restart(&mut self, now: Mono) {
        self.quiet_rounds = 0;
        self.since = now;
        if let Some(ping) = &mut self.ping {
            ping.is_outdated = true;
        }
    }

    #[inline]
    pub(super) fn received(&mut self) {
        self.received += 1;
    }

    #[inline]
    pub(super) fn acknowledged(&mut self) {
        self.acknowledged += 1;
    }

    pub(super) fn has_received(&self) -> bool {
        self.received > 0
    }

    /// Whether the last round was quiet.
    pub(super) fn is_quiet(&self) -> bool {
        self.quiet_rounds > 0
    }

    pub(super) fn is_done(&self) -> bool {
        self.quiet_rounds >= QUIET_ROUNDS
    }

    /// Whether the round's ping is due. If so, it is recorded as sent behind `others` outstanding ones.
    pub(super) fn take_ping(&mut self, others: u32) -> bool {
        let is_due = self.ping.is_none() && self.acknowledged >= self.ping_after;
        if is_due {
            self.ping = Some(Ping { others, acknowledged: self.acknowledged, is_outdated: false });
        }
        is_due
    }

    /// Handles a PINGRESP, and returns whether it ends a round.
    pub(super) fn take_pong(&mut self, now: Mono) -> bool {
        let Some(ping) = &mut self.ping else { return false };
        if ping.others > 0 {
            ping.others -= 1;
            return false;
        }
        let in_flight = self.received.saturating_sub(ping.acknowledged);
        let has_room = in_flight == 0 || in_flight < self.in_flight_peak;
        let is_quiet = !ping.is_outdated && (has_room || now.millis_since(self.since) >= WAIT_MILLIS_MAX);
        self.quiet_rounds = if is_quiet { self.quiet_rounds.saturating_add(1) } else { 0 };
        self.in_flight_peak = self.in_flight_peak.max(in_flight);
        self.ping_after = self.received;
        self.ping = None;
        true
    }
}
