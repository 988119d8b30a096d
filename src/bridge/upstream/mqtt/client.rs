//! What the bridge calls: MQTT as a [`ProtocolClient`].

use std::collections::BTreeSet;

use bytes::{Bytes, BytesMut};
use tidegate_model::Mono;
use tidegate_model::api::DemandFilters;
use tidegate_model::status::LoginHint;
use tidegate_model::text::units::duration;

use super::codec::Codec;
use super::login_fallback::LoginRejectionKind;
use super::packets::IncomingPacket;
use super::{KeepAlive, MqttClient, Stage, packet_id};
use crate::config::{LinkConfig, MqttVersion};
use crate::presence::PresenceTopic;
use crate::requests::{
    Credentials, DisconnectCause, OutMessage, SessionMode, UpstreamOutcome, UpstreamRequest,
};
use crate::targets::AddressMap;
use crate::upstream::{DecodeError, EncodeError, ProtocolClient, packet_log};

impl ProtocolClient for MqttClient {
    /// Queues CONNECT, with the MQTT version and options that earlier logins at `address` have led to.
    fn open(&mut self, address: usize, login: Credentials, now: Mono) -> Result<(), EncodeError> {
        self.close();
        self.is_for_resend = std::mem::take(&mut self.has_left_for_resend) && address == self.address;
        self.address = address;
        let accepted = self.login_history.at(&self.config, address);
        if accepted.session {
            self.login_fallback.record_session(address);
        }
        if accepted.mqtt5 {
            self.login_fallback.record_mqtt5(address);
        }
        if accepted.reports {
            self.login_fallback.record_accepted_reports(address);
        }
        if self.is_single_login {
            self.login_fallback.return_to_accepted(address);
        }
        self.login_mode = self.login_fallback.choose(address, now);
        self.asked_keep_alive_secs = self.keep_alive_secs(now);
        self.codec = Codec::new(&self.config, self.login_mode.protocol);
        let config = self.login_config();
        self.codec.connect(&config, self.login_mode, login, &mut self.output)?;
        self.stage = Stage::Login;
        self.keep_alive = KeepAlive { sent_at: now, received_at: now, ..KeepAlive::default() };
        Ok(())
    }

    fn set_session_mode(&mut self, mode: SessionMode, now: Mono) {
        // Detect a switch between the primary and an independent standby, whose sessions have separate subscriptions.
        let changes_session = (mode == SessionMode::Long) != (self.session_mode == SessionMode::Long);
        if changes_session {
            std::mem::swap(&mut self.filters, &mut self.other_session_filters);
            self.refresh_wanted_filters(now);
        }
        self.session_mode = mode;
    }

    fn set_single_login(&mut self, is_single: bool) {
        self.is_single_login = is_single;
    }

    fn login_history(&self) -> &[Box<str>] {
        self.login_history.saved_state()
    }

    fn recall_logins(&mut self, history: &[Box<str>]) {
        self.login_history.recall(history);
    }

    fn keep_session(&mut self) {
        self.login_fallback.keep_session();
    }

    fn abandon_login(&mut self) -> bool {
        let awaits_connack = self.stage == Stage::Login && self.output.is_empty();
        if !awaits_connack {
            return false;
        }
        self.close();
        !self.login_history.at(&self.config, self.address).mqtt5
            && self.login_fallback.on_timeout(self.address)
    }

    fn close(&mut self) {
        self.stage = Stage::Closed;
        self.outcomes.clear();
        self.output.clear();
        self.request_deadline = None;
        self.presence_reporter.closed();
        self.relogin_at = None;
        self.filter_warnings.clear();
        self.replay.closed();
        self.is_replay_reported = false;
    }

    fn take_output(&mut self, out: &mut BytesMut) {
        if !self.output.is_empty() {
            out.extend_from_slice(&self.output);
            self.output.clear();
        }
    }

    fn output_bytes(&self) -> usize {
        self.output.len()
    }

    /// Appends the MQTT packets for `request` to `out`, and records the time for the keep-alive.
    fn send(&mut self, request: &UpstreamRequest, now: Mono, out: &mut BytesMut) -> Result<(), EncodeError> {
        match request {
            UpstreamRequest::Send(message) => self.publish(message, out)?,
            UpstreamRequest::Accept(ack_handle) => {
                self.codec.accept(*ack_handle, out);
                self.replay.acknowledged();
                if self.replay.awaits_drain() {
                    self.follow_replay(now);
                }
            }
            UpstreamRequest::Ping => {
                self.keep_alive.pongs += 1;
                self.codec.ping(out);
            }
            UpstreamRequest::Goodbye { wants_resend } => {
                self.has_left_for_resend = *wants_resend;
                self.publish_offline(out);
                self.codec.disconnect(out);
            }
            UpstreamRequest::Leave { forget } => self.leave(*forget, out),
        }
        self.keep_alive.sent_at = now;
        Ok(())
    }

    fn log_sent(&self, bytes: &[u8]) {
        packet_log::mqtt_packets(&self.config.name, "sent", self.login_mode.protocol, bytes);
    }

    /// Records that bytes have arrived. Even a part of a packet counts as a ping's response, because a large
    /// packet may take longer than the keep-alive interval.
    fn heard(&mut self, now: Mono) {
        self.keep_alive.received_at = now;
        self.keep_alive.ping_at = None;
    }

    fn is_mid_packet(&self, input: &BytesMut) -> bool {
        !input.is_empty() || self.codec.is_skipping()
    }

    /// Returns the next queued outcome, and decodes packets from `input` until there is one.
    fn receive(&mut self, input: &mut BytesMut, now: Mono) -> Option<UpstreamOutcome> {
        loop {
            if let Some(outcome) = self.outcomes.pop_front() {
                return Some(outcome);
            }
            if self.stage == Stage::Closed {
                return None;
            }
            if let Stage::Accepted { is_resumed } = self.stage {
                self.begin_subscribing(is_resumed, now);
                continue;
            }
            let decoded =
                if packet_log::is_on() { self.decode_and_log(input) } else { self.codec.decode(input) };
            match decoded {
                Ok(Some(packet)) => self.on_packet(packet, now),
                Ok(None) => return None,
                Err(error) => self.end(DisconnectCause::ProtocolError, error.to_string()),
            }
        }
    }

    /// Handles a connection that broke or that the central broker closed. Some brokers reject a request by
    /// closing, so an unacknowledged login, SUBSCRIBE or state message is suspected as the cause.
    fn lost(&mut self, why: String, now: Mono) {
        match self.stage {
            Stage::Closed => {}
            Stage::Login => {
                // Treat a close without CONNACK as a rejected login, since RabbitMQ 3.10 does that for MQTT 5.0.
                let cause = match self.try_other_login(LoginRejectionKind::Silent, now) {
                    true => DisconnectCause::OtherLogin,
                    false => DisconnectCause::Unavailable,
                };
                self.end(cause, format!("{why}, instead of answering CONNECT"));
            }
            _ => self.end_by_peer(DisconnectCause::Closed, why, now),
        }
    }

    /// Acts on the deadlines that have passed: unsubscribes from unused filters, stops waiting for a SUBACK
    /// or a state message's PUBACK, sends a ping, or ends a connection whose ping got no response.
    fn handle_timeout(&mut self, now: Mono) {
        if self.demand.next_deadline().is_some_and(|at| at <= now) {
            self.update_filters(now);
        }
        let millis = self.config.ack_timeout_millis;
        if self.request_deadline.is_some_and(|at| at <= now) {
            self.on_request_timeout(now);
        }
        if self.presence_reporter.waits_until().is_some_and(|at| at <= now) {
            self.presence_reporter.abandon();
            self.end_announcing(now);
        }
        if !self.is_logged_in() {
            return;
        }
        self.retry_if_due(now);
        self.replay.handle_timeout(now);
        self.follow_replay(now);
        if let Some(sent) = self.keep_alive.ping_at {
            if sent.plus_millis(millis) <= now {
                let why = format!("the central broker did not answer PINGREQ within {}", duration(millis));
                self.end(DisconnectCause::Silent, why);
            }
        } else if self.ping_due() <= now {
            self.ping(now);
        }
    }

    fn ping(&mut self, now: Mono) {
        if self.keep_alive.ping_at.is_none() {
            self.keep_alive.ping_at = Some(now);
            self.keep_alive.sent_at = now;
            self.keep_alive.pongs += 1;
            self.codec.ping(&mut self.output);
        }
    }

    fn ping_millis(&self) -> Option<u64> {
        self.is_logged_in().then(|| self.keep_alive.ping_millis())
    }

    fn restart_silence_timer(&mut self, now: Mono) {
        self.keep_alive.received_at = now;
        self.keep_alive.ping_at = self.keep_alive.ping_at.map(|_| now);
    }

    fn next_deadline(&self) -> Option<Mono> {
        let live = self.is_logged_in();
        let pong = self.keep_alive.ping_at.map(|at| at.plus_millis(self.config.ack_timeout_millis));
        let ping = live.then(|| pong.unwrap_or_else(|| self.ping_due()));
        let others = [
            self.request_deadline,
            self.presence_reporter.waits_until(),
            self.demand.next_deadline(),
            self.replay.next_deadline(),
            self.retry_at(),
        ];
        ping.into_iter().chain(others.into_iter().flatten()).min()
    }

    fn want(&mut self, wanted: &[DemandFilters], now: Mono) {
        self.demand.receive(wanted, now);
        self.update_filters(now);
    }

    fn send_probe(&mut self, message: &OutMessage, now: Mono, out: &mut BytesMut) -> Result<(), EncodeError> {
        let start = out.len();
        self.publish_in_gap(message, out).inspect_err(|_| out.truncate(start))?;
        self.keep_alive.sent_at = now;
        Ok(())
    }

    fn is_subscribing(&self) -> bool {
        self.request_deadline.is_some() || self.replay.is_running()
    }

    fn pause_replay(&mut self, is_paused: bool, now: Mono) {
        self.replay.set_blocked(is_paused);
        if self.is_logged_in() {
            self.follow_replay(now);
        }
    }

    /// Whether a SUBSCRIBE waits for the ack of an earlier request. `false` while the central broker
    /// leaves requests unacknowledged, so that messages are not delayed by subscriptions.
    fn is_subscribe_due(&self) -> bool {
        self.request_deadline.is_some() && !self.is_unresponsive && self.filters.is_due()
    }

    /// The filters that may be subscribed at the central broker, if they have changed since the previous
    /// call. They are stored, so that after a restart the bridge can unsubscribe from those of removed rules.
    fn take_saved_filters(&mut self) -> Option<Box<[Box<str>]>> {
        if !std::mem::take(&mut self.may_filters_differ) {
            return None;
        }
        let earlier_run_filters = self.earlier_run_filters.iter().map(String::as_str);
        let names = self.filters.names().chain(self.other_session_filters.names()).chain(earlier_run_filters);
        let names: BTreeSet<Box<str>> = names.map(Into::into).collect();
        if names == self.stored_filters {
            return None;
        }
        self.stored_filters = names;
        Some(self.stored_filters.iter().cloned().collect())
    }

    fn report(&mut self, report: Bytes) {
        self.presence_reporter.report(report);
        if self.stage == Stage::Open {
            self.publish_presence_updates();
        }
    }

    fn login_hint(&self) -> Option<LoginHint> {
        self.login_fallback.hint(self.address)
    }

    fn rejected_report(&self) -> Option<&str> {
        let topics = self.config.presence.as_ref()?;
        let health = topics.health.as_deref()?;
        if self.stage != Stage::Open {
            return None;
        }
        if self.lacks_presence() || self.presence_reporter.is_rejected(PresenceTopic::Online) {
            return Some(&topics.online);
        }
        self.presence_reporter.is_rejected(PresenceTopic::Health).then_some(health)
    }

    fn end_retry_pauses(&mut self, now: Mono) {
        self.filters.end_pauses();
        self.other_session_filters.end_pauses();
        self.plan_filter_retry();
        self.login_fallback.end_pauses();
        let is_reduced = self.login_mode != self.login_fallback.wanted(self.address);
        if self.stage == Stage::Open && (is_reduced || self.misses_presence()) {
            self.relogin_at = Some(now);
        }
    }

    fn set_login_expired(&mut self, is_expired: bool) {
        self.is_login_expired = is_expired;
        self.plan_filter_retry();
    }

    fn has_retries(&self) -> bool {
        self.relogin_at.is_some() || self.filters.retry_at(true).is_some()
    }

    fn reconfigure(&mut self, new: &LinkConfig, places: &AddressMap) {
        self.config = self.config.with_shard_of(new);
        self.login_fallback.reconfigure(new.addresses.len(), places);
        self.shortened_keep_alives = places.moved(std::mem::take(&mut self.shortened_keep_alives));
        self.address = places.new_index(self.address).unwrap_or(0);
    }
}

impl MqttClient {
    #[inline]
    pub(super) fn publish(&mut self, message: &OutMessage, out: &mut BytesMut) -> Result<(), EncodeError> {
        self.codec.publish(message, message.tag.map(packet_id), self.packet_bytes_max, out)?;
        if self.login_mode.protocol == MqttVersion::V4 && self.overlap.is_echo(&message.topic) {
            self.sent_topics.add(&message.topic);
        }
        self.newest_tag = self.newest_tag.max(message.tag.map_or(0, |tag| tag.0));
        Ok(())
    }

    /// As [`Codec::decode`], and logs the packet.
    #[cold]
    #[inline(never)]
    fn decode_and_log(&mut self, input: &mut BytesMut) -> Result<Option<IncomingPacket>, DecodeError> {
        // Discard the rest of an oversized payload first, so that it is not logged as a packet.
        self.codec.skip(input);
        let summary = packet_log::mqtt_summary(self.login_mode.protocol, input);
        let decoded = self.codec.decode(input);
        let bridge = &self.config.name;
        match (summary, &decoded) {
            (Some(summary), Ok(Some(_))) => packet_log::packet(bridge, "received", &summary),
            (Some(summary), Err(_)) => {
                packet_log::packet(bridge, "received and rejected", &summary.without_fields())
            }
            (None, _) | (_, Ok(None)) => {}
        }
        decoded
    }
}
