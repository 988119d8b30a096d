//! Ends an automatic hold before the client's *window* overflows: the most messages that its library keeps in
//! flight. lwIP (4), coreMQTT and Paho's asynchronous Java client (10) then reject the publish, and the gateway
//! never sees that reading. No version of MQTT announces the window.
//!
//! This module has the state behind the [three rules](super): [`WINDOWS`] for the first, [`BurstRoom`] for the
//! second, and [`PACE`] for the third.

use std::time::Duration;

use tidegate_model::Mono;

use super::ConsumerSpeed;
use crate::state::journal::CommitPoint;

/// A connection is taken to have the smallest of these windows that it has not exceeded. Beyond the last, only
/// time ends a hold.
const WINDOWS: [u32; 2] = [4, 10];
/// After this long without a message, no earlier one is held any more.
const PAUSE: Duration = Duration::from_millis(300);
/// The messages of this time are one burst.
const BURST_TIME: Duration = Duration::from_millis(3);
/// Room is given up after so many bursts that did not need it. That bounds what a false alarm costs.
const BURSTS_REMEMBERED: u8 = 32;
/// The least room is the window divided by this number. It is for the messages that arrive during the sync.
const ROOM_MIN_DIVISOR: u32 = 4;
/// A window that is full for this long shows a slow sync. A commit after each such time is 13 a second.
const PACE: Duration = Duration::from_millis(75);
/// How long a slow sync is remembered.
const PACED_TIME: Duration = Duration::from_secs(600);

/// What is known of one connection's window. Each acknowledgement that must wait is reported to
/// [`on_message`](Self::on_message), and to [`on_ack`](Self::on_ack) when it leaves.
#[derive(Debug, Default)]
pub(super) struct ClientWindow {
    /// The index in [`WINDOWS`].
    step: usize,
    in_flight: u32,
    /// The commit point of the last message.
    batch: Option<CommitPoint>,
    /// The messages of that batch. Those of earlier ones are being synced, and are no longer held.
    in_batch: u32,
    last_message_at: Mono,
    /// The arrival of the last message of an earlier batch.
    batch_since: Mono,
    /// The messages since the last [`PAUSE`].
    run: u32,
    room: BurstRoom,
    paced_until: Mono,
}

impl ClientWindow {
    /// Counts a message that will be durable at `batch`.
    #[inline]
    pub(super) fn on_message(&mut self, batch: CommitPoint, now: Mono) {
        let is_new_batch = !self.batch.replace(batch).is_some_and(|last| last.is_same(batch));
        if is_new_batch {
            self.in_batch = 0;
            self.batch_since = self.last_message_at;
        }
        self.in_flight += 1;
        self.in_batch = self.in_flight.min(self.in_batch + 1);

        if self.size().is_some_and(|size| self.in_flight > size) {
            self.step += 1;
            self.room.give_up();
            self.paced_until = Mono(0);
        }
        let Some(size) = self.size() else { return };

        let has_paused = now > self.last_message_at + PAUSE;
        self.last_message_at = now;
        self.run = if has_paused { 1 } else { self.run.saturating_add(1) };

        // Leave no room for the first burst after a pause: it finds the window empty.
        let burst = self.room.count_in_burst(now);
        if self.run >= size && self.run > burst {
            self.room.fit_burst(size / ROOM_MIN_DIVISOR);
        }
    }

    /// Whether the hold must end at the latest message. `in_trial` messages are held by a trial, whatever their
    /// batch is.
    #[inline]
    pub(super) fn needs_room(&self, in_trial: u32, consumers: ConsumerSpeed, now: Mono) -> bool {
        let Some(size) = self.size() else { return false };
        let held = self.in_batch.max(in_trial).min(self.in_flight);
        let is_full = held + self.room.places >= size;
        match consumers {
            // Keep the hold: quick consumers free a place in the window no later than a commit would.
            ConsumerSpeed::Quick(_) => false,
            ConsumerSpeed::WithinHold => is_full,
            ConsumerSpeed::TooSlow => {
                let is_paced = self.run > size && now < self.paced_until;
                is_full || (is_paced && now >= self.batch_since + PACE)
            }
        }
    }

    #[inline]
    pub(super) fn on_ack(&mut self, now: Mono) {
        let was_slow_sync = self.size() == Some(self.in_flight) && now >= self.last_message_at + PACE;
        if was_slow_sync {
            self.paced_until = now + PACED_TIME;
        }
        // Saturate at 0: a message from before the connection's first automatic hold was never counted.
        self.in_flight = self.in_flight.saturating_sub(1);
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.in_flight == 0
    }

    /// The presumed window. `None`: it is larger than all of [`WINDOWS`].
    #[inline]
    fn size(&self) -> Option<u32> {
        WINDOWS.get(self.step).copied()
    }
}

/// The places of a window that a hold leaves free for the connection's next burst.
#[derive(Debug, Default)]
struct BurstRoom {
    places: u32,
    /// For how many more bursts `places` stays.
    bursts_left: u8,
    /// What `places` falls to then: the most that a burst has needed since it was set.
    next_places: u32,
    /// A burst at most doubles the room, so that a single burst never ends the holds of single messages.
    places_max: u32,
    /// The messages of the latest burst.
    burst: u32,
    burst_until: Mono,
}

impl BurstRoom {
    /// Counts a message, and returns how many its burst has so far.
    #[inline]
    fn count_in_burst(&mut self, now: Mono) -> u32 {
        if now > self.burst_until {
            self.burst = 0;
            self.burst_until = now + BURST_TIME;
            self.bursts_left = self.bursts_left.saturating_sub(1);
            if self.bursts_left == 0 {
                self.set(self.next_places);
            }
            self.places_max = 2 * self.places.max(1);
        }
        self.burst += 1;
        self.burst
    }

    /// Leaves room for a burst like the latest, and at least `places_min`.
    #[inline]
    fn fit_burst(&mut self, places_min: u32) {
        let needed = self.burst.min(self.places_max).max(places_min);
        self.next_places = self.next_places.max(needed);
        if needed >= self.places {
            self.set(needed);
        }
    }

    fn give_up(&mut self) {
        self.places = 0;
        self.next_places = 0;
    }

    fn set(&mut self, places: u32) {
        self.places = places;
        self.bursts_left = BURSTS_REMEMBERED;
        self.next_places = 0;
    }
}
