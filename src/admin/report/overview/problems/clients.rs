//! Problems of local clients: rejections, dead letters, undecided transactions, silent and lost devices,
//! and limits that forgotten sessions fill.

use std::collections::BTreeSet;

use tidegate_model::rejections::RejectionCause;
use tidegate_model::status::{QueueKind, Status};
use tidegate_model::text::remedy::Remedy;
use tidegate_model::text::{counted, name, some_of, span};

use super::HeadlineRank::{ClientsRejected, DevicesLost, Listed};
use super::{Diagnosis, QUIET_MILLIS, argument, denials};
use crate::report::overview::Severity::{Info, Warn};
use crate::report::overview::{LimitUsage, OverviewFacts, RejectedClient, SilentDevice};
use crate::report::rejections::RejectionView;

/// The most rejected clients that are listed as problems.
const REJECTED_MAX: usize = 8;
/// A rejection is past once the client has not retried for this long.
const RETRY_MILLIS: u64 = 600_000;
/// A client keeps trying once it has been rejected this often. Less is a person's typing error.
const KEEPS_TRYING_COUNT: u64 = 3;
/// The time after which an undecided prepared transaction is reported as forgotten.
const DECISION_MILLIS: u64 = 600_000;
/// More silent devices than this have a common cause, and are one problem.
const SILENT_MAX: usize = 3;
/// The loss of many devices is a warning for this long, and then a notice.
const VANISHED_MILLIS: u64 = 3_600_000;
/// The remedy when many devices fail together.
const COMMON_CAUSE: &str = "Check what they share, such as a switch, a power supply or an access point.";

#[derive(Debug)]
pub(super) enum ClientFault<'a> {
    Rejected(RejectionFault<'a>),
    /// `by_bridge`: a bridge has made dead letters since the start.
    DeadLetters {
        queue: &'a str,
        count: u64,
        by_bridge: bool,
        /// Whether `on_denial` could have kept the latest one of a bridge queued, and no other problem says so.
        advises_retry: bool,
    },
    Undecided {
        count: u64,
        since: u64,
    },
    Silent(&'a SilentDevice),
    ManySilent(&'a [SilentDevice]),
    /// See [`OverviewFacts::vanished`]; never empty.
    Vanished(&'a [(String, u64)]),
    ManySessions(LimitUsage),
    ManySubscriptions,
    LocalOnly,
}

#[derive(Debug)]
pub(super) struct RejectionFault<'a> {
    rejection: &'a RejectionView,
    cause: RejectionCause,
    code: &'static str,
    /// Whether the client cannot connect at all.
    locks_out: bool,
}

pub(super) fn find<'a>(
    status: &Status,
    facts: &'a OverviewFacts,
) -> impl Iterator<Item = ClientFault<'a>> + use<'a> {
    let rejected = facts.rejected_clients.iter().filter_map(RejectionFault::of).take(REJECTED_MAX);
    let by_bridge = status.links.iter().any(|link| link.parked > 0);
    let mut last_rejections = status.links.iter().filter_map(|link| link.progress.last_refusal.as_ref());
    let advises_retry = last_rejections.any(denials::is_old_and_final);
    let dead_letters = facts.dead_letters.iter().filter(|(_, count)| *count > 0);
    let undecided =
        facts.prepared_since.filter(|since| status.now().saturating_sub(*since) >= DECISION_MILLIS);
    let count = status.work.transactions_prepared;
    let silent = match facts.silent.len() {
        0..=SILENT_MAX => facts.silent.iter().map(ClientFault::Silent).collect(),
        _ => vec![ClientFault::ManySilent(&facts.silent)],
    };
    rejected
        .map(ClientFault::Rejected)
        .chain(dead_letters.map(move |&(ref queue, count)| ClientFault::DeadLetters {
            queue,
            count,
            by_bridge,
            advises_retry,
        }))
        .chain(undecided.map(|since| ClientFault::Undecided { count, since }))
        .chain((!facts.vanished.is_empty()).then_some(ClientFault::Vanished(&facts.vanished)))
        .chain(silent)
        .chain(
            is_above_half(facts.offline_sessions)
                .then_some(ClientFault::ManySessions(facts.offline_sessions)),
        )
        .chain(is_above_half(facts.subscription_memory).then_some(ClientFault::ManySubscriptions))
        .chain(facts.is_local_only.then_some(ClientFault::LocalOnly))
}

/// A limit that fills steadily is announced while as much time is left as has passed.
fn is_above_half(usage: LimitUsage) -> bool {
    usage.used > usage.max / 2
}

impl<'a> RejectionFault<'a> {
    /// Classifies a rejection. `None`: it is not a problem of its own (a port scan, a full disk), or the
    /// client has connected since.
    fn of(RejectedClient { rejection, is_connected }: &'a RejectedClient) -> Option<Self> {
        use RejectionCause::*;
        let cause = RejectionCause::of_code(&rejection.cause)?;
        let (code, locks_out) = match cause {
            WrongPassword | UnknownUser | Nobody | Token | Scram | Method => ("login_refused", true),
            TooManyTries | LoginEnded | OtherUser | ClientId | MqttVersion => ("login_refused", true),
            SameClientId | SameSubscription => ("same_client_id", false),
            PlainOnTls | TlsOnPlain => ("not_tls", true),
            TlsUntrusted | TlsAuthority | TlsExpired | TlsRevoked | TlsNoCertificate | TlsListener | Tls => {
                ("tls_failed", true)
            }
            TlsLegacy | TlsSigner | TlsVersion => ("tls_failed", true),
            TooLarge | PayloadTooLarge | RetainedTooLarge => ("too_large", false),
            Protocol | StompError | ForeignWildcard | BadPack => ("protocol", false),
            TopicRejected | FilterRejected | WillRejected => ("protocol", false),
            PublishDenied | SubscribeDenied | ReadDenied | WillDenied => ("not_allowed", false),
            Full | Busy => ("too_many", !is_connected),
            RetainedFull | TooManyQueues => ("too_many", false),
            Stalled => ("client_stalled", false),
            _ => return None,
        };
        if locks_out && *is_connected {
            return None;
        }
        Some(Self { rejection, cause, code, locks_out })
    }

    /// Whether the client keeps trying. One that makes up an ID for each attempt has an entry for each among `all`.
    fn is_repeated(&self, all: &[Self]) -> bool {
        let own = self.rejection;
        let is_alike = |other: &&Self| {
            let has_same_user = !own.user.is_empty() && other.rejection.user == own.user;
            let is_same_client = has_same_user || other.rejection.client == own.client;
            other.cause == self.cause && other.rejection.address == own.address && is_same_client
        };
        all.iter().filter(is_alike).map(|other| other.rejection.count).sum::<u64>() >= KEEPS_TRYING_COUNT
    }

    /// Whether the client has stopped. Two clients with one ID that still run disconnect each other within seconds.
    fn has_ended(&self, now: u64) -> bool {
        use RejectionCause::{SameClientId, SameSubscription, Stalled};
        let is_disconnection = matches!(self.cause, SameClientId | SameSubscription | Stalled);
        now.saturating_sub(self.rejection.last) >= if is_disconnection { QUIET_MILLIS } else { RETRY_MILLIS }
    }

    fn describe(&self, now: u64) -> Diagnosis {
        let RejectionView { client, user, address, count, first, last, .. } = self.rejection;
        let device = [client, user].into_iter().find(|name| !name.is_empty());
        let ago = span(now.saturating_sub(*last) / 1000);
        let times = match count {
            0 | 1 => format!("Once, {ago} ago."),
            _ => {
                let during = span((last.saturating_sub(*first) / 1000).max(1));
                format!("{} in {during}, most recently {ago} ago.", counted(*count, "time", "times"))
            }
        };

        // The diagnosis gets no headline of its own: `rejections_headline` makes one for all rejections together.
        let severity = if self.rejection.may_be_resolved { Info } else { Warn };
        let subject = device.or(address.as_ref()).map_or("", String::as_str);
        let diagnosis = if self.has_ended(now) {
            let who = if subject.is_empty() { "A client".into() } else { name(subject) };
            let headline = format!(
                "{who} was rejected or disconnected {}, last {ago} ago",
                counted(*count, "time", "times")
            );
            Diagnosis::new(self.code, severity, Listed, headline)
                .past()
                .cause(format!("The reason then: {}", self.rejection.text))
                .remedy(self.rejection.remedy())
        } else {
            Diagnosis::new(self.code, severity, ClientsRejected, "")
                .text(&self.rejection.text)
                .remedy(Remedy::from(times).then(self.rejection.remedy()))
        };
        let diagnosis = diagnosis.subject(subject).count(*count).since(*first);

        let needs_password =
            matches!(self.cause, RejectionCause::WrongPassword | RejectionCause::UnknownUser);
        match device {
            _ if needs_password && !user.is_empty() && !self.rejection.may_be_resolved => {
                diagnosis.button("Set password", "access", user)
            }
            Some(device) => diagnosis.button("Details", "device", device),
            None => diagnosis,
        }
    }
}

impl ClientFault<'_> {
    pub(crate) fn describe(&self, now: u64) -> Diagnosis {
        let silent_since = |device: &SilentDevice| now.saturating_sub(u64::from(device.for_s) * 1000);
        match *self {
            Self::Rejected(ref rejection) => rejection.describe(now),
            Self::DeadLetters { queue, count, by_bridge, advises_retry } => {
                let queued = counted(count, "dead letter is queued", "dead letters are queued");
                let word = argument(&QueueKind::Named.broker_name(queue), "QUEUE");
                let code = if by_bridge { "link_parked" } else { "dead_letters" };
                let remedy = Remedy::new().run("To inspect them", format!("tidegate queue peek {word}")).run(
                    "After the fix, to return them to their queues",
                    format!("tidegate queue move {word}"),
                );
                let remedy = if advises_retry { remedy.say(denials::RETRY_ADVICE) } else { remedy };
                Diagnosis::new(code, Info, Listed, format!("{queued} in {}", name(queue)))
                    .remedy(remedy)
                    .subject(queue)
                    .count(count)
                    .button("Details", "queue", queue)
            }
            Self::ManySessions(LimitUsage { used, .. }) => {
                let sessions = counted(used, "offline session uses", "offline sessions use");
                let headline = format!("{sessions} more than half of limits.sessions_max");
                Diagnosis::new("many_sessions", Info, Listed, headline)
                    .cause(
                        "At the limit, new persistent sessions are rejected. A device may ask for one under a \
                         new client ID each time.",
                    )
                    .remedy(forgotten_sessions())
                    .count(used)
                    .button("Show clients", "devices?connected=false&sort=last", "")
            }
            Self::ManySubscriptions => {
                let headline = "Subscriptions use more than half of limits.subscriptions_memory_max";
                Diagnosis::new("many_subscriptions", Info, Listed, headline)
                    .cause(
                        "Near the limit, new ones are rejected. Offline sessions and named queues count too.",
                    )
                    .remedy(forgotten_sessions())
            }
            Self::LocalOnly => {
                Diagnosis::new("local_only", Info, Listed, "Clients on other machines cannot connect")
                    .cause("The mosquitto.conf has no listener.")
                    .remedy("Add listener 1883 and a password_file to it, and restart the gateway.")
            }
            Self::Undecided { count, since } => {
                let wait = counted(count, "prepared transaction awaits", "prepared transactions await");
                let age = span(now.saturating_sub(since) / 1000);
                Diagnosis::new(
                    "prepared",
                    Warn,
                    Listed,
                    format!("{wait} commit or rollback, the oldest for {age}"),
                )
                .remedy(Remedy::new().run("To list them", "tidegate txn list"))
                .count(count)
                .since(since)
            }
            Self::Silent(device) => {
                let headline =
                    format!("{} has been silent for {}", name(&device.client), span(device.for_s.into()));
                let why = format!("tidegate why {}", argument(&device.client, "CLIENT"));
                let remedy =
                    Remedy::from("Check the device's power and network. This notice expires after a week.")
                        .run("For its last connections", why);
                Diagnosis::new("silent", Info, Listed, headline)
                    .cause(format!("It sent every {} before.", interval(device.every_s)))
                    .remedy(remedy)
                    .subject(&device.client)
                    .since(silent_since(device))
                    .button("Details", "device", &device.client)
            }
            Self::ManySilent(devices) => {
                let names = some_names(devices.iter().map(|one| &one.client));
                let all = counted(devices.len() as u64, "client", "clients");
                Diagnosis::new(
                    "silent",
                    Info,
                    Listed,
                    format!("{all} that send regularly are silent: {names}"),
                )
                .remedy(COMMON_CAUSE)
                .count(devices.len() as u64)
                .since(silent_since(&devices[0]))
            }
            Self::Vanished(devices) => {
                let since = devices[0].1;
                let count = devices.len() as u64;
                let millis = now.saturating_sub(since);
                let (severity, rank) =
                    if millis < VANISHED_MILLIS { (Warn, DevicesLost) } else { (Info, Listed) };
                let all = counted(count, "client", "clients");
                let ago = span(millis / 1000);
                let names = some_names(devices.iter().map(|(client, _)| client));
                Diagnosis::new(
                    "devices_lost",
                    severity,
                    rank,
                    format!("{all} went offline together {ago} ago"),
                )
                .cause(format!("{names} were lost without a DISCONNECT."))
                .remedy(COMMON_CAUSE)
                .count(count)
                .since(since)
                .button("Show clients", "devices?connected=false&sort=last", "")
            }
        }
    }
}

/// The remedy when sessions fill a limit.
fn forgotten_sessions() -> Remedy {
    let delete = "Delete the sessions that nobody will resume (see \"Forgotten sessions\" in docs/limits.md), or \
                  raise the limit.";
    Remedy::from(delete).run("To list them", "tidegate session list")
}

/// The headline for clients that keep trying to connect, or else for clients whose requests are rejected, and the
/// latest cause.
pub(crate) fn rejections_headline(facts: &OverviewFacts, now: u64) -> Option<(String, String)> {
    let all = facts.rejected_clients.iter().filter_map(RejectionFault::of);
    let open: Vec<_> = all.filter(|one| !one.has_ended(now) && !one.rejection.may_be_resolved).collect();
    let locked_out: Vec<_> = open.iter().filter(|one| one.locks_out && one.is_repeated(&open)).collect();
    let others = open.iter().filter(|one| !one.locks_out).collect();

    let found = if locked_out.is_empty() { others } else { locked_out };
    let latest = found.first()?;
    let clients: BTreeSet<_> =
        found.iter().map(|one| (&one.rejection.client, &one.rejection.address)).collect();
    let at_least = if facts.has_more_rejected { "At least " } else { "" };
    let headline = match clients.len() as u64 {
        count if latest.locks_out => {
            format!("{at_least}{} cannot connect", counted(count, "client", "clients"))
        }
        _ if latest.cause == RejectionCause::Stalled => "A stalled client was disconnected".to_owned(),
        // Report only the failure to retain, and no rejection: the message may still have been delivered.
        _ if matches!(latest.cause, RejectionCause::RetainedFull | RejectionCause::RetainedTooLarge) => {
            "This gateway cannot retain some messages".to_owned()
        }
        1 => "This gateway rejects requests of a client".to_owned(),
        _ => "This gateway rejects requests of several clients".to_owned(),
    };
    Some((headline, latest.rejection.text.clone()))
}

/// `a, b, c and 9 more`.
fn some_names<'a>(clients: impl ExactSizeIterator<Item = &'a String>) -> String {
    let count = clients.len() as u64;
    let names: Vec<_> = clients.take(SILENT_MAX).map(|client| name(client)).collect();
    some_of(&names, count)
}

/// An interval as it reads after "every", rounded: `minute`, `hour`, `5 min`.
fn interval(seconds: u32) -> String {
    match seconds {
        0..90 => "minute".to_owned(),
        3300..3900 => "hour".to_owned(),
        _ => span(seconds.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::overview::{OverviewSampler, problems};

    #[test]
    fn many_silent_devices_are_one_problem() {
        let found = |count: u32| {
            let silent =
                (0..count).map(|n| SilentDevice { client: format!("<b>{n}"), for_s: 7200 + n, every_s: 60 });
            let facts = OverviewFacts { silent: silent.collect(), ..OverviewFacts::default() };
            problems(
                &Status { uptime_ms: 10_000_000, ..Status::default() },
                &facts,
                &mut OverviewSampler::default(),
            )
        };
        let many = found(12);
        let one = found(1);
        let text = "12 clients that send regularly are silent: <b>0, <b>1, <b>2 and 9 more.";
        assert_eq!((many.len(), many[0].text.as_str(), many[0].since), (1, text, 2_800_000));
        assert_eq!(one[0].text, "<b>0 has been silent for 2 h. It sent every minute before.");
        assert_eq!(one[0].action.as_ref().unwrap().href, "#device/%3Cb%3E0");
    }
}
