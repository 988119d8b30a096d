//! The login and the message of a test, in the protocol of the central broker.

use std::time::{Duration, Instant};

use tidegate_files::system_clock::date;
use tidegate_model::pack::{self, Head, Item, Receipt, Sequence, Writer};
use tidegate_model::{Message, MessageHead, Mono, Qos};
use tokio::time::timeout;

use super::{ClientId, Failure, Fault, Progress, Report, Step, TEST_PAYLOAD, no_answer, plain_topic};
use crate::config::LinkConfig;
use crate::config::kind::Kind;
use crate::io::socket::{Socket, Turn, Wire};
use crate::requests::{
    Cause, Credentials, OutMessage, Outcome, Refused, Request, SessionPresence, Stamps, Tag,
};
use crate::upstream::{self, Conversation};

/// The longest wait for a receipt or for an incoming pack, in milliseconds.
const ARRIVAL_MILLIS_MAX: u64 = 10_000;
/// What a pack without messages cannot show.
const EMPTY_PACK: &str = "the pack is empty, so the unpacker's ACL is not tested";

/// The protocol side of a test. Call [`log_in`](Self::log_in) with new streams until it returns a connection,
/// then one of the methods that consume the connection.
pub(crate) struct Exchange<'a> {
    config: &'a LinkConfig,
    client_id: ClientId,
    session: Box<dyn Conversation>,
    started: Instant,
    /// The stream and the number of the test's pack.
    sequence: Sequence,
    /// The unpacker's receipt for the test's pack, once it has arrived.
    receipt: Option<pack::Outcome>,
}

/// A connection on which a login was sent.
pub struct Connection {
    socket: Socket,
    /// Whether the connection broke, or the peer has closed it.
    is_lost: bool,
    /// Whether the central broker had a session for this client ID.
    is_resumed: bool,
    /// Why the central broker has rejected the test's subscription.
    rejected_subscription: Option<String>,
}

impl Connection {
    fn check_subscription(&self) -> Result<(), Failure> {
        match self.rejected_subscription.clone() {
            Some(why) => Err(Failure { step: Step::Subscribe, fault: Fault::Rejected, why }),
            None => Ok(()),
        }
    }
}

impl<'a> Exchange<'a> {
    pub(crate) fn new(config: &'a LinkConfig, client_id: ClientId) -> Self {
        let sequence = Sequence { stream: date().0, number: 0, first: true, last: false };
        Self {
            config,
            client_id,
            session: upstream::begin(config),
            started: Instant::now(),
            sequence,
            receipt: None,
        }
    }

    /// Rules out a fallback to a clean session.
    pub(crate) fn keep_session(&mut self) {
        self.session.keep_session();
    }

    /// Logs in on `stream`. `None`: another login mode is worth a try, on a new connection.
    pub(crate) async fn log_in(
        &mut self,
        stream: Box<dyn Wire>,
        index: usize,
        login: &Credentials,
        report: Report<'_>,
    ) -> Result<Option<Connection>, Failure> {
        let failure = |fault, why| Failure { step: Step::Login, fault, why };
        let mut connection = Connection {
            socket: Socket::new(stream),
            is_lost: false,
            is_resumed: false,
            rejected_subscription: None,
        };
        let opened = self.session.open(index, login.clone(), self.now());
        opened.map_err(|error| failure(Fault::Other, error.to_string()))?;
        let millis = self.config.connect_timeout_millis;
        let answer = async {
            loop {
                match self.next(&mut connection).await {
                    Outcome::Welcome(terms) => {
                        connection.is_resumed = terms.memory == SessionPresence::Kept;
                        report(Progress::Passed(Step::Login, self.identity()));
                    }
                    Outcome::Remark(text) => report(Progress::Remark(text)),
                    Outcome::FilterRefused { filter, why } => {
                        connection.rejected_subscription = Some(format!("{filter}: {why}"));
                    }
                    Outcome::Ready => return None,
                    Outcome::Over { cause, why } => return Some((cause, why)),
                    _ => {}
                }
            }
        };
        let answer = timeout(Duration::from_millis(millis), answer).await;
        if answer.is_err() && self.session.abandon_login() {
            return Ok(None);
        }
        match answer.map_err(|_| failure(Fault::Offline, no_answer(millis)))? {
            None => Ok(Some(connection)),
            Some((Cause::OtherLogin, _)) => Ok(None),
            Some((Cause::LoginRefused | Cause::Unavailable, why)) if !connection.is_lost => {
                Err(failure(Fault::Rejected, why))
            }
            Some((_, why)) => Err(failure(Fault::Other, why)),
        }
    }

    /// Sends the message if there is a topic, and the pack if the bridge packs. Then tests each of
    /// `report_topics`, and disconnects.
    pub(crate) async fn finish(
        &mut self,
        mut connection: Connection,
        topic: Option<&str>,
        report_topics: &[String],
        report: Report<'_>,
    ) -> Result<(), Failure> {
        let sending = async {
            self.send_all(&mut connection, topic, report).await?;
            // Publish a test message on each report topic, without RETAIN, so that the gateway's real reports stay.
            for (topic, tag) in report_topics.iter().zip(3..) {
                let test = message(topic, TEST_PAYLOAD, Tag(tag));
                self.publish(&mut connection, Step::Fleet, &test, report).await?;
            }
            Ok(())
        };
        let result = sending.await;
        self.disconnect(connection).await;
        result
    }

    /// Sends a pack without messages, and disconnects. A running unpacker acknowledges it and publishes nothing.
    pub(crate) async fn send_empty_pack(
        &mut self,
        mut connection: Connection,
        topic: &str,
    ) -> Result<(), Failure> {
        let writer = Writer::new(&self.pack_head(Some(self.sequence)));
        let pack = message(topic, &writer.finish_whole(), Tag(1));
        let result = self.publish(&mut connection, Step::Publish, &pack, &mut |_| {}).await;
        self.disconnect(connection).await;
        result
    }

    /// Waits for a message on the subscription `topic`, and disconnects.
    pub(crate) async fn await_pack(
        &mut self,
        mut connection: Connection,
        topic: &str,
    ) -> Result<(), Failure> {
        let failure = |fault, why| Failure { step: Step::Subscribe, fault, why };
        let millis = self.config.ack_timeout_millis.min(ARRIVAL_MILLIS_MAX);
        let arrival = async {
            connection.check_subscription()?;
            loop {
                match self.next(&mut connection).await {
                    Outcome::Message(_) => return Ok(()),
                    Outcome::Over { why, .. } => return Err(failure(Fault::Other, why)),
                    _ => {}
                }
            }
        };
        let result = timeout(Duration::from_millis(millis), arrival).await;
        self.disconnect(connection).await;
        result.map_err(|_| failure(Fault::Rejected, format!("{topic}: the test pack was not delivered")))?
    }

    async fn disconnect(&mut self, mut connection: Connection) {
        // End a session that the test has created, or the bridge would not notice that its own session was lost.
        let forget = self.client_id == ClientId::Test || !connection.is_resumed;
        if self.session.send(&Request::Leave { forget }, self.now(), &mut connection.socket.output).is_ok() {
            connection.socket.close().await;
        }
    }

    /// The head of the test's pack. Its own queue name keeps it out of the streams of a running bridge.
    fn pack_head(&self, sequence: Option<Sequence>) -> Head {
        Head { queue: format!("{}-test", self.config.name), sequence, ..Head::default() }
    }

    async fn send_all(
        &mut self,
        connection: &mut Connection,
        topic: Option<&str>,
        report: Report<'_>,
    ) -> Result<(), Failure> {
        let config = self.config;
        let plain = plain_topic(self.config, topic);
        if let Some(topic) = plain {
            self.publish(connection, Step::Publish, &message(topic, TEST_PAYLOAD, Tag(1)), report).await?;
        }
        let Some(packs) = &config.pack else { return Ok(()) };
        let mut writer = Writer::new(&self.pack_head(packs.receipts.then_some(self.sequence)));
        let packed = topic.filter(|_| plain.is_none());
        if let Some(topic) = packed {
            let pushed =
                writer.push(&Item { topic, payload: TEST_PAYLOAD, qos: Qos::AtLeastOnce, ..Item::default() });
            pushed.map_err(|why| Failure { step: Step::Pack, fault: Fault::Other, why: why.to_string() })?;
        }
        let pack = message(&packs.topic, &writer.finish_whole(), Tag(2));
        self.publish(connection, Step::Pack, &pack, report).await?;
        if packed.is_none() {
            report(Progress::Remark(EMPTY_PACK.to_owned()));
        }
        let Some(topic) = config.receipt_topic() else { return Ok(()) };
        connection.check_subscription()?;
        self.await_receipt(connection, &topic).await?;
        report(Progress::Passed(Step::Receipt, "an unpacker has stored the pack".to_owned()));
        Ok(())
    }

    async fn await_receipt(&mut self, connection: &mut Connection, topic: &str) -> Result<(), Failure> {
        let failure = |fault, why| Err(Failure { step: Step::Receipt, fault, why });
        let millis = self.config.ack_timeout_millis.min(ARRIVAL_MILLIS_MAX);
        let answer = async {
            loop {
                if let Some(outcome) = self.receipt.take() {
                    return Ok(outcome);
                }
                if let Outcome::Over { why, .. } = self.next(connection).await {
                    return Err(why);
                }
            }
        };
        match timeout(Duration::from_millis(millis), answer).await {
            Ok(Ok(pack::Outcome::Taken(rejected))) => rejected.first().map_or(Ok(()), |first| {
                failure(Fault::Rejected, format!("the unpacker rejects the message: {}", first.reason))
            }),
            Ok(Ok(pack::Outcome::NotNow(why))) => {
                failure(Fault::Rejected, format!("the unpacker cannot take the pack now: {why}"))
            }
            Ok(Ok(_)) => failure(Fault::Rejected, "the unpacker has not taken the pack".to_owned()),
            Ok(Err(why)) => failure(Fault::Other, why),
            Err(_) => failure(Fault::NoUnpacker, format!("{topic}: {}", no_answer(millis))),
        }
    }

    async fn publish(
        &mut self,
        connection: &mut Connection,
        step: Step,
        message: &OutMessage,
        report: Report<'_>,
    ) -> Result<(), Failure> {
        let topic = &message.topic;
        let failure = |fault, why| Failure { step, fault, why: format!("{topic}: {why}") };
        let sent =
            self.session.send(&Request::Send(message.clone()), self.now(), &mut connection.socket.output);
        sent.map_err(|error| failure(Fault::Other, error.to_string()))?;
        let millis = self.config.ack_timeout_millis;
        // Require a subscriber only for a pack without receipts: an unpacker that a rule of the central broker
        // feeds has no subscription.
        let needs_subscriber = step == Step::Pack && self.config.receipt_topic().is_none();
        let answer = async {
            loop {
                match self.next(connection).await {
                    Outcome::Unrouted(_) if needs_subscriber => {
                        return Err(failure(Fault::NoUnpacker, "nobody subscribes to it".to_owned()));
                    }
                    Outcome::Acknowledged(_) | Outcome::Unrouted(_) => return Ok(()),
                    Outcome::Refused { how, why, .. } => {
                        return Err(failure(fault_of_refusal(how, self.config.kind), why));
                    }
                    Outcome::Over { cause, why, .. } => {
                        return Err(failure(fault_of_close(cause, self.config.kind), why));
                    }
                    Outcome::Remark(text) => report(Progress::Remark(text)),
                    _ => {}
                }
            }
        };
        let answer = timeout(Duration::from_millis(millis), answer).await;
        answer.map_err(|_| failure(Fault::Other, no_answer(millis)))??;
        report(Progress::Passed(step, format!("{topic} acknowledged")));
        while let Some(Outcome::Remark(text)) = self.receive(connection) {
            report(Progress::Remark(text));
        }
        Ok(())
    }

    /// Writes what is pending, and reads until the central broker has said something.
    async fn next(&mut self, connection: &mut Connection) -> Outcome {
        loop {
            let outcome = self.receive(connection);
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

    /// Decodes the next outcome. Keeps the receipt of the test's pack, which may come before its PUBACK.
    fn receive(&mut self, connection: &mut Connection) -> Option<Outcome> {
        let outcome = self.session.receive(&mut connection.socket.input, self.now())?;
        if let Outcome::Message(message) = &outcome
            && let Some(receipt) = Receipt::decode(&message.payload)
            && receipt.stream == self.sequence.stream
        {
            self.receipt.get_or_insert(receipt.outcome);
        }
        Some(outcome)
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

/// Whether a missing right can be why a broker of this `kind` has rejected the test message. NATS always says
/// so. Other brokers may give a vague error instead.
fn fault_of_refusal(how: Refused, kind: Kind) -> Fault {
    match how {
        Refused::Denied => Fault::Rejected,
        Refused::Perhaps if kind != Kind::Nats => Fault::Rejected,
        Refused::Perhaps | Refused::ForGood | Refused::TooLarge | Refused::TooMuch => Fault::NotAccepted,
    }
}

/// The same for the end of the connection. Some brokers, such as RabbitMQ, report a missing right that way.
fn fault_of_close(cause: Cause, kind: Kind) -> Fault {
    let may_be_denial = matches!(cause, Cause::Closed | Cause::MessageRefused | Cause::Dismissed);
    if may_be_denial && kind != Kind::Nats { Fault::Rejected } else { Fault::NotAccepted }
}

fn message(topic: &str, payload: &[u8], tag: Tag) -> OutMessage {
    let head = MessageHead { qos: Qos::AtLeastOnce, published: date(), ..MessageHead::default() };
    OutMessage {
        tag: Some(tag),
        stamps: Stamps::default(),
        duplicate: false,
        retain: false,
        topic: topic.to_owned(),
        message: Message::new(super::TEST_LEVEL, payload, head),
        expiry_secs: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_of_the_central_broker_is_not_taken_for_a_missing_right() {
        for kind in [Kind::Mqtt, Kind::Stomp, Kind::Nats] {
            assert_eq!(fault_of_refusal(Refused::TooLarge, kind), Fault::NotAccepted);
            assert_eq!(fault_of_refusal(Refused::TooMuch, kind), Fault::NotAccepted);
            assert_eq!(fault_of_close(Cause::TooMuch, kind), Fault::NotAccepted);
            assert_eq!(fault_of_refusal(Refused::Denied, kind), Fault::Rejected);
        }
    }

    #[test]
    fn a_vague_answer_may_be_a_missing_right_except_from_nats() {
        for (kind, fault) in
            [(Kind::Mqtt, Fault::Rejected), (Kind::Stomp, Fault::Rejected), (Kind::Nats, Fault::NotAccepted)]
        {
            assert_eq!(fault_of_refusal(Refused::Perhaps, kind), fault);
            assert_eq!(fault_of_close(Cause::Closed, kind), fault);
        }
    }
}
