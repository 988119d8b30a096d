//! Requests from the admin interface to the broker thread, and the types of their responses.
//!
//! All requests travel through one channel. Each [`RequestKind`] has its own number of slots in it and its own
//! timeout, so a burst of one kind cannot delay another. A caller that finds no free slot waits within the
//! same timeout. A request that timed out may still be carried out.

pub mod clients;
pub mod conditions;
pub mod messages;
pub mod paging;
pub mod queues;
pub mod reload;

use std::sync::Arc;
use std::time::Duration;

use tidegate_access::logins::LoginResult;
use tidegate_access::roles::WebUiUsers;
use tidegate_access::{Identity, Login, LoginDenial};
use tidegate_model::PublishOutcome;
use tidegate_model::api::TransactOutcome;
use tidegate_model::status::Status;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

use crate::report::bridge::BridgeEnvelope;
use crate::report::overview::Overview;
use clients::{ClientEnvelope, ClientRequest};
use messages::MessageRequest;
use queues::{QueueRequest, QueueResponse, QueueSelection, SelectedQueues};
use reload::{ReloadReport, ReloadScope};

/// The longest pause that the broker thread makes between two snapshots, to leave time for its clients.
pub const SNAPSHOT_PAUSE_MAX: Duration = Duration::from_secs(1);
/// Timeout of a status request in milliseconds: that pause, and two seconds for the snapshot. After it the
/// broker is reported as not live.
const STATUS_MILLIS_MAX: u64 = SNAPSHOT_PAUSE_MAX.as_millis() as u64 + 2000;
/// Timeout of a login in milliseconds. A password hash takes tens of milliseconds, and other logins may be
/// ahead.
const LOGIN_MILLIS_MAX: u64 = 20_000;
/// Timeout of every other request in milliseconds.
const REPLY_MILLIS_MAX: u64 = 4000;

/// The sender for the result of a request that can fail. Sending fails if the caller has timed out.
pub type ReplySender<T> = oneshot::Sender<Result<T, RequestError>>;

/// A request to the broker thread, with the sender for its response.
#[derive(Debug)]
pub enum Request {
    /// Takes a snapshot.
    Status(StatusRequest),
    /// Inspects or changes queues and prepared transactions.
    Queue(QueueRequest, ReplySender<QueueResponse>),
    /// Inspects or ends sessions.
    Client(ClientRequest, ReplySender<ClientEnvelope>),
    /// Watches, lists or publishes messages.
    Message(MessageRequest),
    /// Checks a password of the web UI like that of a client, with the same limit of attempts.
    Login(Login, oneshot::Sender<LoginResult>),
    /// Returns the users, roles and ACL in force.
    Operators(oneshot::Sender<WebUiUsers>),
    /// Returns how the owner of this client's session has logged in. `None`: it has no session.
    Identity(String, oneshot::Sender<Option<Identity>>),
    /// Reads files again. One that is refused stays as it was, and the error says which were applied.
    Reload(ReloadScope, String, ReplySender<ReloadReport>),
}

/// A request for a snapshot.
#[derive(Debug)]
pub enum StatusRequest {
    /// All figures.
    Status(oneshot::Sender<Arc<Status>>),
    /// The summary, which costs the broker much less.
    Overview(oneshot::Sender<Arc<Overview>>),
    /// The selected queues. `None`: the page's cursor names no queue.
    Queues(QueueSelection, oneshot::Sender<Option<SelectedQueues>>),
    /// One bridge, by its name. `None`: there is none.
    Bridge(String, oneshot::Sender<Option<BridgeEnvelope>>),
}

/// Requests that share slots and a timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestKind {
    /// [`Request::Status`].
    Status,
    /// [`Request::Queue`].
    Queue,
    /// [`Request::Client`] and [`Request::Identity`].
    Client,
    /// [`Request::Message`].
    Message,
    /// [`Request::Login`] and [`Request::Operators`].
    Login,
    /// [`Request::Reload`].
    Reload,
}

/// A permit for one waiting request of a [`RequestKind`]. The receiver drops it when it starts on the request.
pub type RequestSlot = OwnedSemaphorePermit;

/// The sending end of the channel. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Requester {
    sender: mpsc::Sender<(Request, RequestSlot)>,
    /// Indexed by [`RequestKind`].
    slots: Arc<[Arc<Semaphore>; RequestKind::ALL.len()]>,
}

/// The broker thread has not responded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "each message documents its variant")]
pub enum NoReply {
    #[error("the broker has stopped")]
    Stopped,
    #[error("the broker did not respond in time")]
    Timeout,
    #[error("the broker did not respond within {} s", STATUS_MILLIS_MAX / 1000)]
    StatusTimeout,
    #[error("the broker did not respond in time; see its log for the result of the reload")]
    ReloadTimeout,
    #[error("the broker did not respond in time; the request may still take effect")]
    OutcomeUnknown,
}

/// Why a prepared transaction was not decided.
fn obstacle(outcome: TransactOutcome) -> &'static str {
    match outcome {
        TransactOutcome::Rejected(PublishOutcome::QuotaExceeded) => "a queue or the disk is full",
        TransactOutcome::Rejected(PublishOutcome::NotAuthorized) => "the ACL denies one of its messages",
        TransactOutcome::Rejected(_) => "one of its messages was rejected",
        TransactOutcome::LimitExceeded => "it exceeds a limit on transactions",
        TransactOutcome::DeliveryUnknown => "a delivery that it acknowledges is no longer in flight",
        _ => "the broker cannot decide it now",
    }
}

/// Why a request has failed.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "each message documents its variant")]
pub enum RequestError {
    #[error(transparent)]
    NoReply(#[from] NoReply),
    #[error("the change is not on disk yet")]
    NotDurable,
    #[error("there is no bridge \"{0}\"")]
    NoBridge(String),
    #[error(
        "the bridge \"{0}\" has no budget: set budget = {{ bytes = \"20MB\" }} in its [[bridge]], and reload"
    )]
    NoBudget(String),
    #[error("there is no prepared transaction \"{0}\"")]
    NoTransaction(String),
    #[error("\"{0}\" was already decided the other way")]
    DecidedOtherwise(String),
    #[error("\"{0}\" stays prepared: {why}", why = obstacle(*.1))]
    StaysPrepared(String, TransactOutcome),
    #[error("there is no session \"{0}\"")]
    NoSession(String),
    #[error("`after` names an entry that no longer exists: start from the first page, or use sort=name")]
    CursorGone,
    #[error("\"{0}\" is not connected")]
    NotConnected(String),
    #[error("the client is connected: disconnect it first")]
    StillConnected,
    #[error("this session belongs to a bridge: remove the bridge from the configuration instead")]
    BridgeSession,
    #[error("{0} messages wait for it now: check again before you delete it")]
    BacklogGrew(u64),
    /// The ACL does not allow it to this operator.
    #[error(transparent)]
    Denied(Box<dyn std::error::Error + Send + Sync>),
    /// An error of the broker or the settings, whose crates this one does not depend on.
    #[error(transparent)]
    Rejected(Box<dyn std::error::Error + Send + Sync>),
}

/// Makes both ends of the channel. It has room for the slots of all kinds.
pub fn request_channel() -> (Requester, mpsc::Receiver<(Request, RequestSlot)>) {
    let (sender, receiver) = mpsc::channel(RequestKind::ALL.map(RequestKind::slots).iter().sum());
    let slots = Arc::new(RequestKind::ALL.map(|kind| Arc::new(Semaphore::new(kind.slots()))));
    (Requester { sender, slots }, receiver)
}

impl Request {
    fn kind(&self) -> RequestKind {
        match self {
            Self::Status(_) => RequestKind::Status,
            Self::Queue(..) => RequestKind::Queue,
            Self::Client(..) | Self::Identity(..) => RequestKind::Client,
            Self::Message(_) => RequestKind::Message,
            Self::Login(..) | Self::Operators(_) => RequestKind::Login,
            Self::Reload(..) => RequestKind::Reload,
        }
    }
}

impl RequestKind {
    const ALL: [Self; 6] =
        [Self::Status, Self::Queue, Self::Client, Self::Message, Self::Login, Self::Reload];

    /// How many requests of this kind may wait for the broker thread.
    pub const fn slots(self) -> usize {
        match self {
            Self::Status | Self::Queue | Self::Client | Self::Message => 16,
            Self::Login => 8,
            Self::Reload => 4,
        }
    }

    /// The timeout in milliseconds, the error after it, and the error if the broker thread has ended.
    const fn timeout(self) -> (u64, NoReply, NoReply) {
        match self {
            Self::Status => (STATUS_MILLIS_MAX, NoReply::StatusTimeout, NoReply::Stopped),
            Self::Queue | Self::Client => {
                (REPLY_MILLIS_MAX, NoReply::OutcomeUnknown, NoReply::OutcomeUnknown)
            }
            Self::Message => (REPLY_MILLIS_MAX, NoReply::Timeout, NoReply::Timeout),
            Self::Login => (LOGIN_MILLIS_MAX, NoReply::Timeout, NoReply::Stopped),
            Self::Reload => (REPLY_MILLIS_MAX, NoReply::ReloadTimeout, NoReply::Stopped),
        }
    }
}

impl RequestError {
    /// Wraps an error of another crate.
    pub fn rejected(error: impl std::error::Error + Send + Sync + 'static) -> Self {
        Self::Rejected(Box::new(error))
    }
}

impl Requester {
    /// Sends a request and waits for its response.
    pub(crate) async fn call<T>(
        &self,
        request: impl FnOnce(oneshot::Sender<T>) -> Request,
    ) -> Result<T, NoReply> {
        let (reply, response) = oneshot::channel();
        let request = request(reply);
        let kind = request.kind();
        debug_assert_eq!(RequestKind::ALL[kind as usize], kind, "the slots are indexed by kind");
        let exchange = async {
            let slot = Arc::clone(&self.slots[kind as usize]).acquire_owned().await.ok()?;
            self.sender.send((request, slot)).await.ok()?;
            response.await.ok()
        };
        let (millis, late, stopped) = kind.timeout();
        tokio::time::timeout(Duration::from_millis(millis), exchange).await.map_err(|_| late)?.ok_or(stopped)
    }

    /// A snapshot taken after this call. Concurrent callers may share it.
    pub(crate) async fn status(&self) -> Result<Arc<Status>, NoReply> {
        self.call(|reply| Request::Status(StatusRequest::Status(reply))).await
    }

    /// An overview made after this call. Concurrent callers may share it.
    pub(crate) async fn overview(&self) -> Result<Arc<Overview>, NoReply> {
        self.call(|reply| Request::Status(StatusRequest::Overview(reply))).await
    }

    /// See [`StatusRequest::Queues`].
    pub(crate) async fn queues(&self, which: QueueSelection) -> Result<Option<SelectedQueues>, NoReply> {
        self.call(|reply| Request::Status(StatusRequest::Queues(which, reply))).await
    }

    /// Checks a password. A timeout counts as [`LoginDenial::Busy`].
    pub(crate) async fn check_login(&self, login: Login) -> LoginResult {
        self.call(|reply| Request::Login(login, reply)).await.unwrap_or(Err(LoginDenial::Busy))
    }

    /// The users and roles in force.
    pub(crate) async fn operators(&self) -> Result<WebUiUsers, RequestError> {
        Ok(self.call(Request::Operators).await?)
    }

    /// Reloads the configuration, as `tidegate reload` does. The log says that it was `by` this actor.
    pub(crate) async fn reload(&self, by: String) -> Result<ReloadReport, RequestError> {
        self.call(|reply| Request::Reload(ReloadScope::All, by, reply)).await?
    }

    /// Applies the password files, and no other file.
    pub(crate) async fn reload_users(&self) -> Result<(), RequestError> {
        self.call(|reply| Request::Reload(ReloadScope::Users, "the web UI".to_owned(), reply))
            .await?
            .map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_burst_of_one_kind_fills_its_own_slots_only() {
        let (broker, mut requests) = request_channel();
        for _ in 0..100 {
            let broker = broker.clone();
            tokio::spawn(async move { broker.reload(String::new()).await });
        }
        let mut waiting = Vec::new();
        while waiting.len() < RequestKind::Reload.slots() {
            waiting.push(requests.recv().await.unwrap());
        }
        tokio::spawn(async move { broker.status().await });
        assert_eq!(requests.recv().await.unwrap().0.kind(), RequestKind::Status);
        assert!(requests.is_empty());
        waiting.pop();
        assert_eq!(requests.recv().await.unwrap().0.kind(), RequestKind::Reload, "a free slot is used again");
    }

    #[tokio::test]
    async fn a_request_to_a_stopped_broker_fails_at_once() {
        let (broker, _) = request_channel();
        assert_eq!(broker.status().await.unwrap_err(), NoReply::Stopped);
        assert!(broker.operators().await.is_err(), "no answer must not look like a gateway without an ACL");
    }

    #[tokio::test]
    async fn the_pause_between_snapshots_does_not_shorten_the_time_for_one() {
        let (broker, mut requests) = request_channel();
        let pause_and_work = tokio::time::sleep(SNAPSHOT_PAUSE_MAX + Duration::from_millis(1500));
        let respond = async {
            pause_and_work.await;
            if let Some((Request::Status(StatusRequest::Status(reply)), _)) = requests.recv().await {
                drop(reply.send(Arc::default()));
            }
        };
        // Polled in this order, the earlier timer wins however late the thread runs.
        let ((), status) = tokio::join!(biased; respond, broker.status());
        assert_eq!(status.err(), None);
    }
}
