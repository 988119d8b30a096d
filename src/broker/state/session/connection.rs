//! The life cycle of a session's connection, and the order of the events that it is sent.
//!
//! ```text
//! offline --connect--> waits for CONNACK --open--> open --disconnect--> offline --> expired
//! ```
//!
//! An open session gets no deliveries while it is congested or paused. Connecting and disconnecting go
//! through [`Sessions`](super::table::Sessions), which indexes sessions by connection.

use tidegate_model::{
    BrokerConfig, ConnId, ConnectRequest, DeliveryOptions, Message, Mono, SessionExpiry, Wall,
};

use super::Session;
use super::in_flight::WINDOW_MESSAGES_MAX;
use super::window::{SendWindow, WindowCheck};

/// One message may take what is left of a congested connection's reserve divided by this number. So pictures
/// leave room for events.
const QOS0_RESERVE_DIVISOR: u32 = 8;

impl Session {
    /// Starts a connection with the window that the client asks for, within `limits`.
    pub(super) fn connect(&mut self, conn: ConnId, request: &ConnectRequest, limits: &BrokerConfig) {
        debug_assert!(self.conn.is_none(), "the earlier connection was closed first");
        let limit = if request.kind.has_client_limits() { limits.inflight_messages_max } else { u16::MAX };
        self.reset_connection();
        self.conn = Some(conn);
        self.kind = request.kind;
        let size = request.receive_max.clamp(1, limit.clamp(1, WINDOW_MESSAGES_MAX));
        let is_mqtt3_client = request.lacks_reason_codes && request.kind.is_client();
        self.window = if is_mqtt3_client { SendWindow::growing(size) } else { SendWindow::fixed(size) };
        self.gets_copies = limits.copy_per_subscription_id && request.kind.is_client();
        self.lacks_reason_codes = request.lacks_reason_codes;
        self.has_assigned_id = request.client_id.is_empty();
        self.disconnected = Wall(0);
    }

    /// Whether the client has sent no ID at its last login.
    pub(crate) fn has_assigned_id(&self) -> bool {
        self.has_assigned_id
    }

    pub(crate) fn lacks_reason_codes(&self) -> bool {
        self.lacks_reason_codes
    }

    /// Sets the window to `messages`, but not below the number in flight.
    pub(crate) fn resize_window(&mut self, messages: u16) {
        let size = messages.clamp(1, WINDOW_MESSAGES_MAX).max(self.in_flight.count());
        self.window = SendWindow::fixed(size);
    }

    /// Records a delivery in the window. Returns whether [`check_window`](Self::check_window) is due at once.
    #[inline]
    pub(crate) fn count_in_window(&mut self) -> bool {
        self.window.on_send(self.in_flight.count())
    }

    /// Records that the client has acknowledged a delivery.
    #[inline]
    pub(crate) fn on_ack(&mut self, now: Mono) {
        self.window.on_ack(self.in_flight.count(), now);
    }

    /// Opens the window fully if it then has room for `messages`. Returns whether it has grown.
    pub(crate) fn open_window_for(&mut self, messages: u64) -> bool {
        self.conn.is_some() && self.window.open_for(messages)
    }

    /// Whether the window is full, and is not fully open yet.
    #[inline]
    pub(crate) fn is_held_by_growth(&self) -> bool {
        self.window.is_growing() && self.in_flight.count() >= self.window.size()
    }

    /// How many more deliveries a fully open window would take. 0 unless only the window's growth holds back the
    /// next one, which has `size` bytes.
    pub(crate) fn window_reserve(&self, size: u32, bytes_max: u32) -> u16 {
        let size_max = self.window.size_max();
        let would_leave = self.ready().is_some() && self.in_flight.has_room(size, size_max, bytes_max);
        if would_leave && self.is_held_by_growth() { size_max - self.in_flight.count() } else { 0 }
    }

    /// Sets the size of a window that is not fully open, and returns its size before.
    pub(crate) fn replace_growing_window(&mut self, size: u16) -> u16 {
        self.window.replace_growing_size(size)
    }

    /// Opens the window of a client that collects a batch.
    pub(crate) fn check_window(&mut self, now: Mono) -> WindowCheck {
        self.window.check(self.in_flight.count(), now)
    }

    /// Allows deliveries, once CONNACK has been sent.
    pub(crate) fn open(&mut self) {
        self.open = true;
    }

    /// Ends the connection, and returns it.
    pub(super) fn disconnect(&mut self, now: Wall) -> Option<ConnId> {
        self.reset_connection();
        self.disconnected = now;
        self.conn.take()
    }

    fn reset_connection(&mut self) {
        self.open = false;
        self.congested = false;
        self.takes_jobs = false;
        self.waiting_acks = 0;
        self.waiting_deliveries = 0;
        self.hold_credit = None;
        self.forget_copies();
    }

    #[inline]
    pub(crate) fn conn(&self) -> Option<ConnId> {
        self.conn
    }

    /// The connection, if it is open and neither congested nor paused.
    #[inline]
    pub(crate) fn ready(&self) -> Option<ConnId> {
        if self.open && !self.congested && self.paused_until.is_none() { self.conn } else { None }
    }

    /// Whether a delivery of `size` bytes may be sent now, with at most `bytes_max` in flight.
    #[inline]
    pub(crate) fn takes(&self, size: u32, bytes_max: u32) -> bool {
        self.ready().is_some()
            && self.in_flight.has_room(size, self.window.size(), bytes_max)
            && (self.in_flight.has_slot() || !self.kind.has_client_limits())
    }

    /// Whether the limits on messages and bytes in flight allow one more delivery of `size` bytes.
    pub(crate) fn has_room_in_window(&self, size: u32, bytes_max: u32) -> bool {
        self.in_flight.has_room(size, self.window.size(), bytes_max)
    }

    /// Whether the connection gets a copy of a message for each subscription identifier.
    #[inline]
    pub(crate) fn gets_copies(&self) -> bool {
        self.gets_copies
    }

    pub(crate) fn is_congested(&self) -> bool {
        self.congested
    }

    /// Stops deliveries, because the client does not read fast enough.
    #[inline]
    pub(crate) fn begin_congestion(&mut self) {
        self.congested = true;
        self.qos0_reserve_bytes = 0;
    }

    pub(crate) fn set_qos0_reserve(&mut self, bytes: u32) {
        self.qos0_reserve_bytes = bytes;
    }

    /// Whether only congestion stops deliveries, and the reserve pays for a QoS 0 message of `bytes`.
    pub(crate) fn has_qos0_reserve(&self, bytes: usize) -> bool {
        let bytes_max = self.qos0_reserve_bytes / QOS0_RESERVE_DIVISOR;
        self.open && self.paused_until.is_none() && bytes <= bytes_max as usize
    }

    /// Pays for a QoS 0 message from the reserve, and returns the connection. `None`: it cannot.
    #[inline(never)]
    pub(crate) fn take_qos0_reserve(
        &mut self,
        message: &Message,
        options: &DeliveryOptions,
    ) -> Option<ConnId> {
        // Charge the message once for each subscription identifier, since each may get a copy.
        let copies = options.subscription_ids.as_ref().map_or(1, |ids| ids.len().max(1));
        let bytes = message.memory().saturating_mul(copies);
        if !self.has_qos0_reserve(bytes) {
            return None;
        }
        self.qos0_reserve_bytes -= bytes as u32;
        self.conn
    }

    /// Returns whether the connection was congested, so that deliveries can resume now.
    #[inline]
    pub(crate) fn end_congestion(&mut self) -> bool {
        std::mem::take(&mut self.congested)
    }

    /// Stops deliveries while an operator works on the queue. Returns the end of the pause that this one
    /// replaces.
    pub(crate) fn pause(&mut self, until: Mono) -> Option<Mono> {
        self.paused_until.replace(until)
    }

    /// Ends the pause, and returns when it would have ended by itself.
    pub(crate) fn resume(&mut self) -> Option<Mono> {
        self.paused_until.take()
    }

    /// Whether an ack waits in the journal. Later acks must wait behind it.
    #[inline]
    pub(crate) fn has_waiting_acks(&self) -> bool {
        self.waiting_acks > 0
    }

    /// Counts an ack that starts to wait in the journal.
    #[inline]
    pub(crate) fn defer_ack(&mut self) {
        self.waiting_acks += 1;
    }

    /// Counts an ack that leaves the journal.
    #[inline]
    pub(crate) fn release_ack(&mut self) {
        self.waiting_acks -= 1;
    }

    /// Whether a delivery waits in the journal. Later deliveries must wait behind it.
    #[inline]
    pub(crate) fn has_waiting_deliveries(&self) -> bool {
        self.waiting_deliveries > 0
    }

    /// Counts a delivery that starts to wait in the journal.
    #[inline]
    pub(crate) fn defer_delivery(&mut self) {
        self.waiting_deliveries += 1;
    }

    /// Counts a delivery that leaves the journal.
    #[inline]
    pub(crate) fn release_delivery(&mut self) {
        self.waiting_deliveries -= 1;
    }

    /// How long the session outlives its connection.
    #[inline]
    pub(crate) fn expiry(&self) -> SessionExpiry {
        self.expiry
    }

    /// Replaces the expiry interval, and returns whether it has changed.
    pub(crate) fn grant_expiry(&mut self, expiry: SessionExpiry) -> bool {
        std::mem::replace(&mut self.expiry, expiry) != expiry
    }

    /// Applies the expiry interval of a DISCONNECT packet. A session that was to end with its connection
    /// cannot be kept after all [MQTT-3.14.2.2.2].
    pub(crate) fn revise_expiry(&mut self, expiry: SessionExpiry) {
        if self.expiry != SessionExpiry::WithConnection {
            self.expiry = expiry;
        }
    }

    /// When the last connection ended.
    pub(crate) fn disconnected(&self) -> Wall {
        self.disconnected
    }

    /// When the session expires, unless its client reconnects.
    pub(crate) fn end_at(&self) -> Option<Mono> {
        self.end_at
    }

    /// Whether the session has been offline for over half of its expiry interval.
    pub(crate) fn is_past_half_of_expiry(&self, now: Mono) -> bool {
        let SessionExpiry::After(secs) = self.expiry else { return false };
        self.end_at.is_some_and(|end| end.millis_since(now) < u64::from(secs) * 1000 / 2)
    }

    /// Records the time of the session's expiry timer, and returns the time of the timer that it replaces.
    pub(crate) fn reschedule_end(&mut self, at: Option<Mono>) -> Option<Mono> {
        std::mem::replace(&mut self.end_at, at)
    }
}
