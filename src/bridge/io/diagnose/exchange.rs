//! The login and the message of a test, in the protocol of the central broker.

use std::time::{Duration, Instant};

use tidegate_files::system_clock::date;
use tidegate_model::{Message, MessageHead, Mono, Qos};
use tokio::time::timeout;

use super::{ClientId, Failure, Fault, Progress, Report, Step, no_answer};
use crate::config::LinkConfig;
use crate::io::socket::{Socket, Turn, Wire};
use crate::orders::{Cause, Credentials, Memory, Order, OutMessage, Outcome, Stamps, Tag};
use crate::upstream::{self, Conversation};

const PAYLOAD: &[u8] = br#"{"test":"tidegate bridge test"}"#;

/// Call [`log_in`](Self::log_in) with new connections until it returns one, then [`finish`](Self::finish).
pub(crate) struct Exchange<'a> {
    config: &'a LinkConfig,
    client_id: ClientId,
    session: Box<dyn Conversation>,
    started: Instant,
}

/// A connection on which a login was sent.
pub struct Connection {
    socket: Socket,
    /// The peer has closed it, or it broke.
    is_lost: bool,
    /// The central broker had a session for this client ID.
    is_resumed: bool,
}

impl<'a> Exchange<'a> {
    pub(crate) fn new(config: &'a LinkConfig, client_id: ClientId) -> Self {
        Self { config, client_id, session: upstream::begin(config), started: Instant::now() }
    }

    /// `None`: another login mode is worth a try, on a new connection.
    pub(crate) async fn log_in(
        &mut self,
        stream: Box<dyn Wire>,
        index: usize,
        login: &Credentials,
        report: Report<'_>,
    ) -> Result<Option<Connection>, Failure> {
        let failure = |fault, why| Failure { step: Step::Login, fault, why };
        let mut connection = Connection { socket: Socket::new(stream), is_lost: false, is_resumed: false };
        let opened = self.session.open(index, login.clone(), self.now());
        opened.map_err(|error| failure(Fault::Other, error.to_string()))?;
        let millis = self.config.connect_timeout_millis;
        let answer = async {
            loop {
                match self.next(&mut connection).await {
                    Outcome::Welcome(terms) => {
                        connection.is_resumed = terms.memory == Memory::Kept;
                        report(Progress::Passed(Step::Login, self.identity()));
                    }
                    Outcome::Remark(text) => report(Progress::Remark(text)),
                    Outcome::Ready => return None,
                    Outcome::Over { cause, why } => return Some((cause, why)),
                    _ => {}
                }
            }
        };
        let answer = timeout(Duration::from_millis(millis), answer).await;
        match answer.map_err(|_| failure(Fault::Offline, no_answer(millis)))? {
            None => Ok(Some(connection)),
            Some((Cause::OtherLogin, _)) => Ok(None),
            Some((Cause::LoginRefused, why)) if !connection.is_lost => Err(failure(Fault::Rejected, why)),
            Some((_, why)) => Err(failure(Fault::Other, why)),
        }
    }

    /// Sends the message if there is a topic, and disconnects.
    pub(crate) async fn finish(
        &mut self,
        mut connection: Connection,
        topic: Option<&str>,
        report: Report<'_>,
    ) -> Result<(), Failure> {
        let result = match topic {
            Some(topic) => self.publish(&mut connection, topic, report).await,
            None => Ok(()),
        };
        // A session that the test has made would hide from the bridge that its own was lost.
        let forget = self.client_id == ClientId::Test || !connection.is_resumed;
        if self.session.send(&Order::Leave { forget }, self.now(), &mut connection.socket.output).is_ok() {
            connection.socket.close().await;
        }
        result
    }

    async fn publish(
        &mut self,
        connection: &mut Connection,
        topic: &str,
        report: Report<'_>,
    ) -> Result<(), Failure> {
        let failure = |fault, why| Failure { step: Step::Publish, fault, why: format!("{topic}: {why}") };
        let sent = self.session.send(&Order::Send(message(topic)), self.now(), &mut connection.socket.output);
        sent.map_err(|error| failure(Fault::Other, error.to_string()))?;
        let millis = self.config.ack_timeout_millis;
        let answer = async {
            loop {
                match self.next(connection).await {
                    Outcome::Acknowledged(_) | Outcome::Unrouted(_) => return Ok(()),
                    Outcome::Refused { why, .. } | Outcome::Over { why, .. } => return Err(why),
                    Outcome::Remark(text) => report(Progress::Remark(text)),
                    _ => {}
                }
            }
        };
        let answer = timeout(Duration::from_millis(millis), answer).await;
        let answer = answer.map_err(|_| failure(Fault::Other, no_answer(millis)))?;
        answer.map_err(|why| failure(Fault::Rejected, why))?;
        report(Progress::Passed(Step::Publish, format!("{topic} acknowledged")));
        let now = self.now();
        while let Some(Outcome::Remark(text)) = self.session.receive(&mut connection.socket.input, now) {
            report(Progress::Remark(text));
        }
        Ok(())
    }

    /// Writes what is pending, and reads until the central broker has said something.
    async fn next(&mut self, connection: &mut Connection) -> Outcome {
        loop {
            let outcome = self.session.receive(&mut connection.socket.input, self.now());
            self.session.take_output(&mut connection.socket.output);
            match outcome {
                Some(outcome) => return outcome,
                None if connection.is_lost => return Outcome::over(Cause::Closed, "the connection ended"),
                None => {}
            }
            if let Turn::Lost(why) = connection.socket.turn(true).await {
                connection.is_lost = true;
                self.session.lost(why, self.now());
            }
        }
    }

    fn identity(&self) -> String {
        match crate::shown_username(self.config).unwrap_or_default() {
            "" => format!("no user name, client ID {}", self.config.client_id),
            user => format!("user {user}, client ID {}", self.config.client_id),
        }
    }

    fn now(&self) -> Mono {
        Mono(u64::try_from(self.started.elapsed().as_micros()).unwrap_or(u64::MAX))
    }
}

fn message(topic: &str) -> OutMessage {
    let head = MessageHead { qos: Qos::AtLeastOnce, published: date(), ..MessageHead::default() };
    OutMessage {
        tag: Some(Tag(1)),
        stamps: Stamps::default(),
        duplicate: false,
        retain: false,
        topic: topic.to_owned(),
        message: Message::new(super::TEST_LEVEL, PAYLOAD, head),
        expiry_secs: None,
    }
}
