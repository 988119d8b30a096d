//! The log of rejected clients: who was rejected, limited or disconnected, why, and the remedy.
//!
//! The hub knows addresses, the broker names and rules, and the handshake thread certificates. Each reports
//! on its cold path, and the hub joins the reports here. A client has one entry for each cause, with a count.
//! [`RejectionLog::record`] returns a log line the first time, for a new detail, and then once an hour. Text from
//! peers is truncated and sanitized. A user name that the gateway does not know may be a token, so only
//! [`RejectionEntry::for_operator`] shows it.
//!
//! Bounds: [`ENTRIES_MAX`] entries of at most 1 KiB, of which the least recent is evicted, a harmless one first, and
//! [`LINES_PER_MINUTE_MAX`] log lines.

mod causes;
mod changes;
mod takeovers;
#[cfg(test)]
mod tests;
pub mod text;

use core::net::IpAddr;
use std::fmt::Write;
use std::sync::Arc;

pub use causes::RejectionCause;
pub use changes::{ResolvingChange, RoomShortage};
pub use takeovers::TakeoverPattern;

use crate::SharedSort;
use crate::text::remedy::Remedy;
use crate::text::signing::{self, TlsSide};
use crate::time::{Mono, Now, Wall};
use causes::StepTemplate;
use takeovers::Takeovers;
use text::plain;

/// The most entries that are kept.
pub const ENTRIES_MAX: usize = 128;
/// The most rejections that are logged in a minute.
pub(crate) const LINES_PER_MINUTE_MAX: u32 = 30;
/// Bytes that are kept of a client identifier.
const CLIENT_BYTES_MAX: usize = 64;
/// Bytes that are kept of a user name.
const USER_BYTES_MAX: usize = 40;
/// Bytes that are kept of what was rejected.
const DETAIL_BYTES_MAX: usize = 160;
/// The most distinct details, such as topics, that one entry keeps.
const DETAILS_MAX: usize = 3;
const MINUTE_MILLIS: u64 = 60_000;
const HOUR_MILLIS: u64 = 3_600_000;

/// The rejected client, as far as it is known. Names are as the peer sent them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RejectedPeer<'a> {
    /// Client identifier.
    pub client: Option<&'a str>,
    /// User name.
    pub user: Option<&'a str>,
    /// The client's address; `None`: this machine, a Unix socket, or several addresses.
    pub address: Option<IpAddr>,
}

/// What is reported to [`RejectionLog::record`].
#[derive(Clone, Copy, Debug)]
pub struct Rejection<'a> {
    /// Why the client was rejected.
    pub cause: RejectionCause,
    /// The client.
    pub who: RejectedPeer<'a>,
    /// Whether the gateway knows the client's user name.
    pub is_user_known: bool,
    /// See [`RejectionEntry::is_harmless`].
    pub is_harmless: bool,
    /// What was rejected.
    pub detail: &'a str,
    /// The topic or filter that the ACL has denied, if that is the cause.
    pub topic: Option<&'a str>,
    /// The number of rejections to record.
    pub count: u64,
    /// See [`RejectionEntry::lack`].
    pub lack: Option<RoomShortage>,
}

impl<'a> Rejection<'a> {
    /// One rejection of a client whose user name, if it has one, is known.
    pub fn new(cause: RejectionCause, who: RejectedPeer<'a>, detail: &'a str) -> Self {
        Self {
            cause,
            who,
            is_user_known: true,
            is_harmless: false,
            detail,
            topic: None,
            count: 1,
            lack: None,
        }
    }
}

/// What is known of one client and one cause.
#[derive(Clone, Debug)]
pub struct RejectionEntry {
    /// Why the client was rejected.
    pub cause: RejectionCause,
    /// Client identifier; empty: not known.
    pub client: Box<str>,
    /// User name; empty: the client sent none, or one that the gateway does not know.
    pub user: Box<str>,
    /// The user name that the client sent, known or not.
    sent_user: Box<str>,
    /// The client's IP address.
    pub address: Option<IpAddr>,
    /// What was rejected lately, the latest one last.
    details: Vec<Detail>,
    /// The time of the first rejection.
    pub first: Wall,
    /// The time of the last rejection.
    pub last: Wall,
    /// When the rejection was resolved: a later login of the client was accepted, or a new ACL allowed what
    /// was denied.
    pub ended: Option<Wall>,
    /// What has happened since the last rejection that may have resolved it.
    pub change: Option<ResolvingChange>,
    /// What had no room at the last rejection, if that was its cause.
    pub lack: Option<RoomShortage>,
    /// Whether an ordinary habit of the client explains the last rejection. The entry is then logged and
    /// listed, but is no problem of the gateway's health.
    pub is_harmless: bool,
    /// The number of rejections.
    pub count: u64,
    seen: Mono,
    logged: Option<Mono>,
    /// Log lines since the last hourly one.
    lines: usize,
    files: Arc<Files>,
}

/// One thing that was rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Detail {
    /// Words for the sentence of the cause.
    text: Box<str>,
    /// [`Rejection::topic`] as the client sent it, unless it is longer than [`DETAIL_BYTES_MAX`].
    topic: Option<Box<str>>,
}

/// What remedies say about the gateway's files.
#[derive(Clone, Debug, Default)]
struct Files {
    passwords: Option<Arc<str>>,
    acl: Option<Arc<str>>,
    /// The keys of limits that the store's file keeps lower than they are configured, each with its remedy.
    lowered_limits: Vec<(String, String)>,
}

/// A line for the log.
#[derive(Clone, Copy, Debug)]
pub struct RejectionLogLine<'a> {
    /// The entry to log.
    pub entry: &'a RejectionEntry,
    /// Lines that were left out since the last one.
    pub left_out: u64,
}

/// The recent rejections.
#[derive(Debug, Default)]
pub struct RejectionLog {
    entries: Vec<RejectionEntry>,
    takeovers: Takeovers,
    files: Arc<Files>,
    /// The minute of uptime to which `lines_in_minute` refers.
    minute: u64,
    lines_in_minute: u32,
    left_out: u64,
}

impl RejectionLog {
    /// Takes the paths of the password file and of the ACL file, which remedies name.
    pub fn set_files(&mut self, passwords: Option<Arc<str>>, acl: Option<Arc<str>>) {
        let files = Arc::make_mut(&mut self.files);
        files.passwords = passwords;
        files.acl = acl;
    }

    /// Takes the keys of the limits that are lower than configured, each with its remedy. Raising such a limit
    /// further would not help.
    pub fn set_lowered_limits(&mut self, limits: Vec<(String, String)>) {
        Arc::make_mut(&mut self.files).lowered_limits = limits;
    }

    /// Records `count` rejections of a client whose user name, if it has one, is known.
    #[cfg(test)]
    fn record_for_known_user(
        &mut self,
        cause: RejectionCause,
        who: RejectedPeer<'_>,
        detail: &str,
        count: u64,
        now: Now,
    ) -> Option<RejectionLogLine<'_>> {
        self.record(Rejection { count, ..Rejection::new(cause, who, detail) }, now)
    }

    /// Records a rejection. Returns a line for the log if one is due.
    pub fn record(&mut self, rejection: Rejection<'_>, now: Now) -> Option<RejectionLogLine<'_>> {
        let Rejection { cause, who, is_user_known, is_harmless, detail, topic, count, lack } = rejection;
        let client = plain(who.client.unwrap_or_default(), CLIENT_BYTES_MAX);
        let address = who.address.map(|address| address.to_canonical());
        let is_same = |entry: &RejectionEntry| {
            entry.cause == cause && entry.address == address && entry.client == client
        };
        let at = match self.entries.iter().position(is_same) {
            Some(at) => at,
            None => self.add(RejectionEntry {
                cause,
                client,
                user: Box::default(),
                sent_user: Box::default(),
                address,
                details: Vec::new(),
                first: now.wall,
                last: now.wall,
                ended: None,
                change: None,
                lack,
                is_harmless,
                count: 0,
                seen: now.mono,
                logged: None,
                lines: 0,
                files: Arc::clone(&self.files),
            }),
        };
        let entry = &mut self.entries[at];
        entry.count = entry.count.saturating_add(count);
        entry.last = now.wall;
        entry.seen = now.mono;
        if entry.ended.is_some() && RejectionCause::DENIALS.contains(&cause) {
            // Forget the topics that were denied before: a new ACL has allowed them since.
            entry.details.clear();
        }
        entry.ended = None;
        entry.change = None;
        entry.lack = lack;
        entry.is_harmless = is_harmless;
        entry.sent_user = plain(who.user.unwrap_or_default(), USER_BYTES_MAX);
        entry.user = if is_user_known { entry.sent_user.clone() } else { Box::default() };
        entry.files = Arc::clone(&self.files);
        let topic = topic.filter(|topic| topic.len() <= DETAIL_BYTES_MAX).map(Box::from);
        let is_new = entry.add_detail(Detail { text: plain(detail, DETAIL_BYTES_MAX), topic });
        // Leave that loss to the log of undelivered messages: one broadcast would use up the lines of real rejections.
        if cause == RejectionCause::TooLargeForClient {
            return None;
        }
        if entry.logged.is_none_or(|logged| now.mono.millis_since(logged) >= HOUR_MILLIS) {
            entry.lines = 0;
        } else if !is_new || entry.lines >= DETAILS_MAX {
            return None;
        }
        self.log_line(at, now.mono)
    }

    /// A login was accepted: that ends the rejections that kept this client out. `who.client` is `None` if the
    /// client sent no identifier.
    ///
    /// A client without an identifier is recognized by its address and its user name together. An address alone
    /// is shared by the programs on one machine and by the devices behind a NAT.
    pub fn on_login_accepted(&mut self, who: RejectedPeer<'_>, now: Now) {
        let is_open = |entry: &&mut RejectionEntry| entry.ended.is_none() && entry.cause.ends_with_login();
        let mut open = self.entries.iter_mut().filter(is_open).peekable();
        if open.peek().is_none() {
            return;
        }
        let client = plain(who.client.unwrap_or_default(), CLIENT_BYTES_MAX);
        let user = plain(who.user.unwrap_or_default(), USER_BYTES_MAX);
        let address = who.address.map(|address| address.to_canonical());
        for entry in open {
            let has_user = !entry.sent_user.is_empty();
            let may_be_same = entry.address == address && (!has_user || entry.sent_user == user);
            let is_same = may_be_same && has_user && client.is_empty();
            // Let any login from this address resolve missing TLS files, which had rejected all clients alike.
            let is_repaired = may_be_same && entry.cause == RejectionCause::TlsListener;

            if !entry.client.is_empty() {
                entry.ended = (entry.client == client).then_some(now.wall);
            } else if is_same || is_repaired {
                entry.ended = Some(now.wall);
            } else if may_be_same {
                entry.change.get_or_insert(ResolvingChange::LoginFromAddress);
            }
        }
    }

    /// The gateway's settings have changed. `change_for` tells how that may have resolved an open rejection.
    pub fn record_changes(&mut self, change_for: impl Fn(&RejectionEntry) -> Option<ResolvingChange>) {
        for entry in self.entries.iter_mut().filter(|entry| entry.ended.is_none()) {
            entry.change = change_for(entry).or(entry.change);
        }
    }

    /// A listener has loaded changed TLS files at `loaded`. A client that was rejected later has met them already.
    pub fn on_new_tls_files(&mut self, change: ResolvingChange, loaded: Mono) {
        self.record_changes(|entry| {
            let remedy = match entry.cause {
                RejectionCause::TlsAuthority | RejectionCause::TlsSigner => ResolvingChange::ClientCaChanged,
                RejectionCause::TlsUntrusted => ResolvingChange::CertificateChanged,
                _ => return None,
            };
            (remedy == change && entry.seen < loaded).then_some(change)
        });
    }

    /// The ACL has changed: that ends the denials whose topics or filters `allows` now lets their client use.
    /// A denial that goes on names only what is still denied.
    pub fn on_new_acl(&mut self, allows: impl Fn(&RejectionEntry, &str) -> bool, now: Now) {
        let is_open_denial = |entry: &&mut RejectionEntry| {
            entry.ended.is_none() && RejectionCause::DENIALS.contains(&entry.cause)
        };
        for entry in self.entries.iter_mut().filter(is_open_denial) {
            let mut denied = entry.details.clone();
            denied.retain(|detail| !detail.topic.as_ref().is_some_and(|topic| allows(entry, topic)));
            if denied.is_empty() {
                entry.ended = Some(now.wall);
            } else {
                entry.details = denied;
            }
        }
    }

    /// Records a session takeover. `is_same_address` compares the old connection with the new one.
    pub fn record_takeover(&mut self, client: &str, is_same_address: bool, now: Now) -> TakeoverPattern {
        self.takeovers.record(client, is_same_address, now.mono)
    }

    /// All entries, the latest first.
    pub fn entries(&self) -> Vec<&RejectionEntry> {
        let mut entries: Vec<&RejectionEntry> = self.entries.iter().collect();
        entries.shared_sort_by_key(|entry| std::cmp::Reverse(entry.seen));
        entries
    }

    fn add(&mut self, entry: RejectionEntry) -> usize {
        if self.entries.len() < ENTRIES_MAX {
            self.entries.push(entry);
            return self.entries.len() - 1;
        }
        let oldest =
            (0..self.entries.len()).min_by_key(|at| (!self.entries[*at].is_harmless, self.entries[*at].seen));
        let at = oldest.expect("a full list has entries");
        self.entries[at] = entry;
        at
    }

    fn log_line(&mut self, at: usize, now: Mono) -> Option<RejectionLogLine<'_>> {
        let minute = now.as_millis() / MINUTE_MILLIS;
        if self.minute != minute {
            self.minute = minute;
            self.lines_in_minute = 0;
        }
        if self.lines_in_minute >= LINES_PER_MINUTE_MAX {
            self.left_out += 1;
            return None;
        }
        self.lines_in_minute += 1;
        self.entries[at].logged = Some(now);
        self.entries[at].lines += 1;
        Some(RejectionLogLine { entry: &self.entries[at], left_out: std::mem::take(&mut self.left_out) })
    }
}

impl RejectionEntry {
    /// A client identifier, truncated and sanitized as in entries.
    pub fn shown_client(client: &str) -> Box<str> {
        plain(client, CLIENT_BYTES_MAX)
    }

    /// The entry with the user name that the client sent, even if the gateway does not know it.
    pub fn for_operator(&self) -> Self {
        Self { user: self.sent_user.clone(), ..self.clone() }
    }

    /// The user name that the client sent. It may be a secret.
    pub fn sent_user(&self) -> &str {
        &self.sent_user
    }

    fn hides_user(&self) -> bool {
        self.user != self.sent_user
    }

    /// Returns whether the detail is new.
    fn add_detail(&mut self, detail: Detail) -> bool {
        if detail.text.is_empty() {
            return false;
        }
        if let Some(at) = self.details.iter().position(|known| *known == detail) {
            // Move the known detail to the end of the list, where the latest one is kept.
            self.details[at..].rotate_left(1);
            return false;
        }
        let kept: usize = self.details.iter().map(|detail| detail.text.len()).sum();
        if self.details.len() < DETAILS_MAX && kept + detail.text.len() <= DETAIL_BYTES_MAX {
            self.details.push(detail);
            return true;
        }
        while self.details.len() > 1
            && self.details.iter().map(|detail| detail.text.len()).sum::<usize>()
                > DETAIL_BYTES_MAX - detail.text.len()
        {
            self.details.pop();
        }
        match self.details.last_mut() {
            Some(last) => *last = detail,
            None => self.details.push(detail),
        }
        true
    }

    /// What was rejected; empty where the cause says all. Names are listed, while of sentences only the
    /// latest is returned.
    pub fn detail(&self) -> String {
        let mut texts = self.details.iter().map(|detail| &*detail.text);
        match self.cause.lists_names() {
            true => texts.collect::<Vec<_>>().join("; "),
            false => texts.next_back().unwrap_or_default().to_owned(),
        }
    }

    /// The latest topic or filter that the ACL has denied, as the client sent it. `None`: the cause is another
    /// one, or the topic was too long to keep.
    pub fn denied_topic(&self) -> Option<&str> {
        self.details.last()?.topic.as_deref()
    }

    /// The message for the operator.
    pub fn text(&self) -> String {
        self.fill_in(self.cause.templates().0)
    }

    /// The advice for the operator.
    pub fn remedy(&self) -> Remedy {
        self.advice(self.remedy_of_cause())
    }

    /// `remedy`, or what is left to say after the latest [`ResolvingChange`].
    pub fn advice(&self, remedy: Remedy) -> Remedy {
        match self.change {
            Some(change) => change.advice(remedy),
            None => remedy,
        }
    }

    fn remedy_of_cause(&self) -> Remedy {
        let is_exceeded = |key: &str| self.cause == RejectionCause::TooLarge && self.detail().contains(key);
        if let Some((_, warning)) = self.files.lowered_limits.iter().find(|(key, _)| is_exceeded(key)) {
            return Remedy::from_prose(warning);
        }

        let mut remedy = Remedy::new();
        if self.cause == RejectionCause::UnknownUser && self.hides_user() {
            remedy = remedy.run("To see the name", "tidegate why");
        }
        for step in self.cause.templates().1 {
            remedy = match *step {
                StepTemplate::Say(text) => remedy.say(self.fill_in(text)),
                StepTemplate::Run(text, command) => remedy.run(self.fill_in(text), self.fill_in(command)),
                StepTemplate::RunElsewhere(text, command) => {
                    remedy.run_elsewhere(self.fill_in(text), self.fill_in(command))
                }
            };
        }
        remedy
    }

    fn fill_in(&self, template: &str) -> String {
        let mut out = String::with_capacity(template.len() + 64);
        let mut rest = template;
        while let Some((before, behind)) = rest.split_once('{')
            && let Some((place, after)) = behind.split_once('}')
        {
            out.push_str(before);
            self.put(place, &mut out);
            rest = after;
        }
        out.push_str(rest);
        out
    }

    fn put(&self, place: &str, out: &mut String) {
        match place {
            "who" => self.put_who(out),
            "client" => text::name(&self.client, out),
            "user" if self.hides_user() => out.push_str("of the name that it sends"),
            "user" => text::name(&self.user, out),
            "detail" => out.push_str(&self.detail()),
            "client!" => out.push_str(&text::word(&self.client, "CLIENT")),
            "user!" => out.push_str(&text::word(&self.user, "USER")),
            "login!" if self.sent_user.is_empty() => out.push('-'),
            "login!" => out.push_str(&text::word(&self.user, "USER")),
            "topic!" => out.push_str(&text::word(
                &plain(self.denied_topic().unwrap_or_default(), DETAIL_BYTES_MAX),
                "TOPIC",
            )),
            "passwords!" => {
                out.push_str(&text::word(self.files.passwords.as_deref().unwrap_or_default(), "FILE"))
            }
            "sign_again" => out.push_str(&signing::command(TlsSide::Client)),
            "acl" => match self.files.acl.as_deref() {
                Some(path) => text::name(path, out),
                None => out.push_str("the ACL"),
            },
            other => unreachable!("the table names {other}"),
        }
    }

    fn put_who(&self, out: &mut String) {
        if !self.client.is_empty() {
            text::name(&self.client, out);
        } else if !self.user.is_empty() {
            out.push_str("The user ");
            text::name(&self.user, out);
        } else {
            out.push_str("A client");
        }
        if let Some(address) = self.address {
            let _ = write!(out, " at {address}");
        }
    }
}
