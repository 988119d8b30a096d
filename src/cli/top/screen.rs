//! Snapshots of the gateway. Rates that it does not keep are computed from successive snapshots.
//!
//! Bound: [`SAMPLES_MAX`] samples, and the counters of one earlier list of queues.

use std::collections::HashMap;

use heapless::Deque;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tidegate_admin::Overview;
use tidegate_admin::client::{self, ClientError};
use tidegate_admin::fleet::fit::omitted;
use tidegate_admin::report::overview::{QUEUES_SHOWN_MAX, QueueView};
use tidegate_admin::report::rejections::RejectionView;
use tidegate_admin::request::clients::{ClientEnvelope, ClientResponse, ClientSummary};
use tidegate_admin::request::messages::{TopicTraffic, TopicsResponse};
use tidegate_model::rejections::text::plain;
use tidegate_model::text::url::encode_segment;

use super::app::{DetailsSubject, TopAction};
use super::views::TopView;
use crate::advice::AdviceFormatter;
use crate::remote::decode;
use crate::remote::queue::list;
use crate::remote::versions::GatewayVersion;
use crate::remote::via_upstream::AdminClient;
use crate::remote::why;
use crate::text::counted;

/// Samples that a rate spans.
const SAMPLES_MAX: usize = 10;
/// Queues that are shown at most.
const QUEUES_MAX: usize = 200;

/// What a snapshot must contain.
#[derive(Clone, Debug)]
pub struct SnapshotQuery {
    pub view: TopView,
    /// The order of the clients, as the `sort` parameter of the HTTP API.
    pub sort: &'static str,
    /// The search text that clients must match.
    pub find: String,
    /// Lines of the screen.
    pub rows: usize,
}

#[derive(Clone, Debug, Default)]
pub struct GatewaySnapshot {
    pub overview: Overview,
    /// `None` in the first snapshot.
    pub rates: Option<GatewayRates>,
    pub list: ViewEntries,
    /// The entries of the list that the gateway has not sent.
    pub unlisted: u64,
    /// How commands reach this gateway.
    pub advice: AdviceFormatter,
    /// The line on a gateway of another version than this command.
    pub other_version: Option<String>,
}

#[derive(Clone, Debug, Default)]
pub enum ViewEntries {
    /// The bridges, whose data is in the snapshot's overview.
    #[default]
    Links,
    Devices(Vec<ClientSummary>),
    Queues(Vec<QueueView>),
    /// Topics; `None`: counting has just begun.
    Topics(Option<Vec<TopicTraffic>>),
    /// The recently rejected clients.
    Rejected(Vec<RejectionView>),
}

/// Changes per second over the last samples.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct GatewayRates {
    /// The time that all the rates span.
    pub seconds: f64,
    /// Messages from clients.
    pub received: f64,
    /// Messages to central brokers; without a bridge, to clients.
    pub sent: f64,
    /// The growth of the backlog in messages; negative while it drains.
    pub waiting: f64,
    /// Percent of one core.
    pub cpu_percent: f64,
    /// Bytes written to the disk.
    pub written: f64,
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    at: u64,
    received: u64,
    sent: u64,
    waiting: u64,
    cpu_ms: u64,
    written: u64,
}

/// The last samples.
#[derive(Debug, Default)]
pub(crate) struct RateWindow(Deque<Sample, SAMPLES_MAX>);

impl RateWindow {
    /// Adds a sample and returns the rates since the oldest one; `None` until there are two.
    pub(crate) fn rates(&mut self, overview: &Overview) -> Option<GatewayRates> {
        let forwarded = overview.bridges.iter().map(|bridge| bridge.ledger.forwarded()).sum();
        let now = Sample {
            at: overview.now,
            received: overview.clients.received.iter().sum(),
            sent: if overview.links.is_empty() { overview.clients.delivered } else { forwarded },
            waiting: overview.flow.waiting,
            cpu_ms: overview.process.cpu_ms,
            written: overview.process.written_bytes,
        };

        // Discard the samples if the CPU time or the clock went back: a restart has reset the counters.
        if self.0.back().is_some_and(|last| last.cpu_ms > now.cpu_ms || last.at > now.at) {
            self.0.clear();
        }
        let oldest = self.0.front().copied().filter(|oldest| oldest.at < now.at);
        if self.0.is_full() {
            self.0.pop_front();
        }
        self.0.push_back(now).expect("there is room");

        let oldest = oldest?;
        let seconds = (now.at - oldest.at) as f64 / 1000.0;
        let per_s = |(now, then): (u64, u64)| (now as f64 - then as f64) / seconds;
        Some(GatewayRates {
            seconds,
            received: per_s((now.received, oldest.received)),
            sent: per_s((now.sent, oldest.sent)),
            waiting: per_s((now.waiting, oldest.waiting)),
            cpu_percent: per_s((now.cpu_ms, oldest.cpu_ms)) / 10.0,
            written: per_s((now.written, oldest.written)),
        })
    }
}

/// Each queue's counts of enqueued and removed messages at the previous snapshot.
#[derive(Debug, Default)]
pub(crate) struct QueueCounters {
    at: u64,
    queues: HashMap<String, (u64, u64)>,
}

impl QueueCounters {
    /// Gives `queues`, as they are at the time `at`, their messages per second in and out since the last
    /// call.
    pub(crate) fn add_rates(&mut self, queues: &mut [QueueView], at: u64) {
        let seconds = at.saturating_sub(self.at) as f64 / 1000.0;
        let per_s = |now: u64, then: u64| now.saturating_sub(then) as f64 / seconds;
        let mut counted = HashMap::new();
        for queue in queues {
            let Some(activity) = queue.activity else { continue };
            let before = if seconds > 0.0 { self.queues.get(&queue.name) } else { None };
            queue.in_per_s = before.map(|(enqueued, _)| per_s(activity.enqueued, *enqueued));
            queue.out_per_s = before.map(|(_, taken)| per_s(activity.taken, *taken));
            counted.insert(queue.name.clone(), (activity.enqueued, activity.taken));
        }
        *self = Self { at, queues: counted };
    }
}

#[derive(Debug)]
pub struct SnapshotFetcher {
    admin: AdminClient,
    advice: AdviceFormatter,
    history: RateWindow,
    counted: QueueCounters,
}

impl SnapshotFetcher {
    pub fn new(admin: AdminClient, advice: AdviceFormatter) -> Self {
        Self { admin, advice, history: RateWindow::default(), counted: QueueCounters::default() }
    }

    fn get<T: DeserializeOwned>(&self, path: &str) -> anyhow::Result<T> {
        let body = self.admin.get(path)?;
        decode(&body)
    }

    /// A response, and how many entries a remote gateway has cut from its `list`.
    fn get_list<T: DeserializeOwned>(&self, path: &str, list: &str) -> anyhow::Result<(T, u64)> {
        let body = self.admin.get(path)?;
        Ok((decode(&body)?, omitted(&body).remove(list).unwrap_or(0)))
    }

    /// Fetches a snapshot.
    ///
    /// # Errors
    /// When the gateway does not respond.
    pub fn snapshot(&mut self, query: &SnapshotQuery) -> anyhow::Result<GatewaySnapshot> {
        let (overview, unlisted_links) = self.get_list::<Overview>("/api/v1/overview?history=0", "links")?;
        let (list, unlisted) = match query.view {
            TopView::Links => (ViewEntries::Links, unlisted_links),
            TopView::Devices => {
                let sort = query.sort;
                let find = encode_segment(&query.find);
                let limit = query.rows;
                let path = format!("/api/v1/clients?clients_only=true&sort={sort}&find={find}&limit={limit}");
                let ClientEnvelope { total, answer: ClientResponse::Clients(clients), .. } =
                    self.get(&path)?
                else {
                    anyhow::bail!("unexpected response from the gateway")
                };
                let unlisted = total.unwrap_or(0).saturating_sub(clients.len() as u64);
                (ViewEntries::Devices(clients), unlisted)
            }
            // Fetch fewer queues from a remote gateway, since each refresh crosses its uplink.
            TopView::Queues => {
                let most =
                    if matches!(self.admin, AdminClient::Remote(_)) { QUEUES_SHOWN_MAX } else { QUEUES_MAX };
                let list::QueueList { mut queues, total, .. } = list::longest(&self.admin, most)?;
                self.counted.add_rates(&mut queues, overview.now);
                let unlisted = total.saturating_sub(queues.len() as u64);
                (ViewEntries::Queues(queues), unlisted)
            }
            TopView::Topics => {
                let (found, unlisted) = self.get_list::<TopicsResponse>("/api/v1/topics", "topics")?;
                (ViewEntries::Topics(found.topics), unlisted)
            }
            TopView::Refused => {
                let (envelope, unlisted) = self.get_list::<ClientEnvelope>("/api/v1/refused", "refused")?;
                let ClientResponse::Refused(rejected) = envelope.answer else {
                    anyhow::bail!("unexpected response from the gateway")
                };
                (ViewEntries::Rejected(rejected), unlisted)
            }
        };
        Ok(GatewaySnapshot {
            rates: self.history.rates(&overview),
            other_version: GatewayVersion::of(&overview.gateway).difference(&self.admin),
            overview,
            list,
            unlisted,
            advice: self.advice.clone(),
        })
    }

    /// The text of the details view for `subject`, or the error that fetching it gave.
    pub fn details(&self, subject: &DetailsSubject) -> String {
        let found = match subject {
            DetailsSubject::Known(text) => Ok(text.clone()),
            DetailsSubject::Client(name) => self.client(name),
            DetailsSubject::Queue(name) => self.messages(name),
        };
        found.unwrap_or_else(|error| format!("{error}\n"))
    }

    fn client(&self, name: &str) -> anyhow::Result<String> {
        let envelope: ClientEnvelope = self.get(&format!("/api/v1/clients/{}", encode_segment(name)))?;
        let ClientResponse::Client(known) = envelope.answer else {
            anyhow::bail!("unexpected response from the gateway")
        };
        Ok(why::describe_client(name, &known, &self.advice, envelope.now))
    }

    fn messages(&self, name: &str) -> anyhow::Result<String> {
        let found: Value = self
            .get(&format!("/api/v1/queues/{}/messages?limit=50", encode_segment(name)))
            .map_err(|error| with_gateway_message(&error))?;
        let messages = found["messages"].as_array().map_or(&[][..], Vec::as_slice);
        let mut out = format!("{} in {}. The first ones:\n\n", waiting(&found), plain(name, 60));
        for message in messages {
            let text = |key: &str| plain(message[key].as_str().unwrap_or("(not text)"), 200);
            out += &format!("{}  {} bytes  {}\n", text("topic"), message["bytes"], text("text"));
        }
        Ok(out)
    }

    /// Executes an action and returns the message to show.
    pub(crate) fn execute(&self, action: &TopAction) -> String {
        let AdminClient::Local(socket) = &self.admin else {
            let command = match action {
                TopAction::Disconnect(_) => "session disconnect",
                TopAction::End(..) => "session end",
                TopAction::Retry(_) => "queue retry",
            };
            return format!("Remote access is read-only. On the gateway: sudo tidegate {command}");
        };
        let (done, message) = match action {
            TopAction::Disconnect(name) => (
                client::post(socket, &format!("/api/v1/clients/{}/disconnect", encode_segment(name))),
                format!("{} is disconnected. It may reconnect at once.", plain(name, 60)),
            ),
            TopAction::End(name) => (
                client::delete(socket, &format!("/api/v1/clients/{}", encode_segment(name))),
                format!("The session of {} is deleted.", plain(name, 60)),
            ),
            TopAction::Retry(link) => (
                client::post(socket, &format!("/api/v1/links/{}/retry", encode_segment(link))),
                format!("{} is reconnecting.", plain(link, 60)),
            ),
        };
        match done {
            Ok(_) => message,
            Err(error) => with_gateway_message(&error.into()).to_string(),
        }
    }
}

fn waiting(found: &Value) -> String {
    counted(found["waiting"].as_u64().unwrap_or(0), "message is queued", "messages are queued")
}

/// The gateway's own sentence, if it gave one.
fn with_gateway_message(error: &anyhow::Error) -> anyhow::Error {
    let sentence = error.downcast_ref::<ClientError>().map(ClientError::sentence);
    anyhow::anyhow!(sentence.unwrap_or_else(|| error.to_string()))
}
