//! The subscriptions of the session, and the list of them that the local broker stores for the next run.
//!
//! At a standby the bridge has a separate session. The filters of the session at home are kept meanwhile.

use bytes::{BufMut, BytesMut};
use tidegate_model::{Mono, Qos};

use super::filters::Request;
use super::{CLOSES_CONNECTION, Session};
use crate::config::rules::{remote_filters_overlap, would_echo};
use crate::config::{LinkConfig, Protocol};
use crate::orders::{Outcome, SessionTerms};

/// How long a standby keeps the session of a bridge whose home is offline, in seconds. Older commands are out
/// of date.
const STANDBY_EXPIRY_SECS_MAX: u32 = 600;
/// Packet identifier of the last UNSUBSCRIBE of a session.
const LAST_ID: u16 = 65_503;
/// DISCONNECT of MQTT 5.0 with a Session Expiry Interval of 0.
const DISCONNECT_FOR_GOOD: [u8; 9] = [0xe0, 7, 0, 5, 0x11, 0, 0, 0, 0];

/// Why a filter is left out after a fallback to MQTT 3.1.1.
const WOULD_ECHO: &str = "it overlaps an out rule, and without MQTT 5.0 the bridge would get its own \
                          messages back; use different topics for the two directions";

impl Session {
    /// Wants the filters that are in demand. Returns those that this connection's protocol rules out.
    pub(super) fn want_filters(&mut self, now: Mono) -> Vec<(String, Qos)> {
        let lacks_no_local = self.login_mode.protocol == Protocol::V4;
        let echoes = |(filter, _): &(String, Qos)| lacks_no_local && would_echo(&self.config, filter);
        let (left_out, wanted): (Vec<_>, Vec<_>) = self.demand.filters(now).into_iter().partition(echoes);
        self.filters.want(&wanted);
        left_out
    }

    pub(super) fn update_filters(&mut self, now: Mono) {
        self.want_filters(now);
        self.is_changed = true;
        if self.is_logged_in() && self.answer_by.is_none() {
            self.subscribe(now);
        }
    }

    pub(super) fn begin_filters(&mut self, is_resumed: bool, now: Mono) {
        if is_resumed && !self.is_known {
            // The rule may have got its `on_demand` since then.
            self.filters.may_have(self.demand.wholes());
        }
        self.is_known = true;
        if remote_filters_overlap(&self.config) {
            for (filter, _) in self.want_filters(now) {
                self.filters.may_have([filter.as_str()].into_iter());
                self.outcomes.push_back(Outcome::FilterRefused { filter, why: WOULD_ECHO.to_owned() });
            }
        }
        if self.session_terms != SessionTerms::Silent {
            self.filters.may_have(self.inherited.iter().map(String::as_str));
        }
        for filter in self.filters.begin(is_resumed, now) {
            self.outcomes.push_back(Outcome::FilterRefused { filter, why: CLOSES_CONNECTION.to_owned() });
        }
    }

    /// There may be other filters in the place of one that the central broker refuses.
    pub(super) fn on_filter_refused(&mut self, filter: String, why: String, now: Mono) -> Outcome {
        if !self.demand.refuse(&filter, now) {
            return Outcome::FilterRefused { filter, why };
        }
        self.want_filters(now);
        Outcome::Remark(format!(
            "the central broker rejects the filter {filter}, so other filters are subscribed instead: {why}"
        ))
    }

    /// The configuration, with the session expiry and the keep-alive that this address is asked for.
    pub(super) fn config_here(&self) -> LinkConfig {
        let most = match (self.session_terms, self.login_mode.protocol) {
            (SessionTerms::Long, _) => u32::MAX,
            // This version knows only sessions that end with the connection, and others that never do.
            (_, Protocol::V4) => 0,
            (_, Protocol::V5) => STANDBY_EXPIRY_SECS_MAX,
        };
        let session_expiry_secs = self.config.session_expiry_secs.min(most);
        LinkConfig { session_expiry_secs, keep_alive_secs: self.asked_keep_alive_secs, ..self.config.clone() }
    }

    /// The bridge goes to another address, or ends for good. `forget`: the session ends. In MQTT 3.1.1 the
    /// login has said whether it does; one that stays is to collect nothing more.
    pub(super) fn leave(&self, forget: bool, out: &mut BytesMut) {
        if forget {
            self.publish_offline(out);
        }
        match self.login_mode.protocol {
            Protocol::V5 if forget => out.put_slice(&DISCONNECT_FOR_GOOD),
            _ => {
                let names: Vec<String> = self.filters.names().map(str::to_owned).collect();
                if forget && self.session_terms == SessionTerms::Long && !names.is_empty() {
                    // They were written before, in SUBSCRIBE.
                    let _too_long = self.codec.unsubscribe(LAST_ID, &names, out);
                }
                self.codec.disconnect(out);
            }
        }
    }

    /// What to tell the central broker about filters next.
    pub(super) fn next_request(&mut self) -> Option<Request> {
        let is_left_as_it_is = self.config.drains_old_session() && !self.config.is_quiet();
        if self.session_terms == SessionTerms::Silent || is_left_as_it_is {
            self.filters.next_only(&self.config.receipt_topic()?)
        } else {
            self.filters.next()
        }
    }
}
