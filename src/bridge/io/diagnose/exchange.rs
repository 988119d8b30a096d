//! The login and the message of a test, in the protocol of the central broker.

use std::time::{Duration, Instant};

use tidegate_files::system_clock::date;
use tidegate_model::pack::{self, MessageToPack, PackHead, PackSequence, Receipt, Writer};
use tidegate_model::{Message, MessageHead, Mono, Qos};
use tokio::time::timeout;

use super::{
    ProbeClientId, ProbeFailure, ProbeFailureKind, ProbeProgress, ProbeStep, Report, TEST_PAYLOAD,
    no_response, plain_topic,
};
use crate::config::LinkConfig;
use crate::config::kind::ProtocolKind;
use crate::io::socket::{BufferedSocket, ByteStream, SocketEvent};
use crate::requests::{
    Credentials, DisconnectCause, MessageRejection, MessageStamps, MessageTag, OutMessage, SessionPresence,
    UpstreamOutcome, UpstreamRequest,
};
use crate::upstream::{self, ProtocolClient};

/// The longest wait for a receipt or for an incoming pack, in milliseconds.
const ARRIVAL_MILLIS_MAX: u64 = 10_000;
/// What a pack without messages cannot show.
const EMPTY_PACK: &str = "the pack is empty, so the unpacker's ACL is not tested";

/// The protocol side of a test. Call [`log_in`](Self::log_in) with new streams until it returns a connection,
/// then one of the methods that consume the connection.
pub(crate) struct ProbeExchange<'a> {
    config: &'a LinkConfig,
    client_id: ProbeClientId,
    session: Box<dyn ProtocolClient>,
    started: Instant,
    /// The stream and the number of the test's pack.
    sequence: PackSequence,
    /// The unpacker's receipt for the test's pack, once it has arrived.
    receipt: Option<pack::ReceiptOutcome>,
}

/// A connection on which a login was sent.
pub struct ProbeConnection {
    socket: BufferedSocket,
    /// Whether the connection broke, or the peer has closed it.
    is_lost: bool,
    /// Whether the central broker had a session for this client ID.
    is_resumed: bool,
    /// Why the central broker has rejected the test's subscription.
    rejected_subscription: Option<String>,
}

impl ProbeConnection {
    fn check_subscription(&self) -> Result<(), ProbeFailure> {
        match self.rejected_subscription.clone() {
            Some(why) => {
                Err(ProbeFailure { step: ProbeStep::Subscribe, fault: ProbeFailureKind::Rejected, why })
            }
            None => Ok(()),
        }
    }
}

impl<'a> ProbeExchange<'a> {
    pub(crate) fn new(config: &'a LinkConfig, client_id: ProbeClientId) -> Self {
        let sequence = PackSequence { stream: date().0, number: 0, first: true, last: false };
        Self {
            config,
            client_id,
            session: upstream::new_client(config),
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
        stream: Box<dyn ByteStream>,
        index: usize,
        login: &Credentials,
        report: Report<'_>,
    ) -> Result<Option<ProbeConnection>, ProbeFailure> {
        let failure = |fault, why| ProbeFailure { step: ProbeStep::Login, fault, why };
        let mut connection = ProbeConnection {
            socket: BufferedSocket::new(stream),
            is_lost: false,
            is_resumed: false,
            rejected_subscription: None,
        };
        let opened = self.session.open(index, login.clone(), self.now());
        opened.map_err(|error| failure(ProbeFailureKind::Other, error.to_string()))?;
        let millis = self.config.connect_timeout_millis;
        let outcome = async {
            loop {
                match self.next(&mut connection).await {
                    UpstreamOutcome::LoginAccepted(capabilities) => {
                        connection.is_resumed = capabilities.session_presence == SessionPresence::Kept;
                        report(ProbeProgress::Passed(ProbeStep::Login, self.identity()));
                    }
                    UpstreamOutcome::Warning(text) => report(ProbeProgress::Warning(text)),
                    UpstreamOutcome::FilterRejected { filter, why } => {
                        connection.rejected_subscription = Some(format!("{filter}: {why}"));
                    }
                    UpstreamOutcome::Ready => return None,
                    UpstreamOutcome::Over { cause, why } => return Some((cause, why)),
                    _ => {}
                }
            }
        };
        let outcome = timeout(Duration::from_millis(millis), outcome).await;
        if outcome.is_err() && self.session.abandon_login() {
            return Ok(None);
        }
        match outcome.map_err(|_| failure(ProbeFailureKind::Offline, no_response(millis)))? {
            None => Ok(Some(connection)),
            Some((DisconnectCause::OtherLogin, _)) => Ok(None),
            Some((DisconnectCause::LoginRejected | DisconnectCause::Unavailable, why))
                if !connection.is_lost =>
            {
                Err(failure(ProbeFailureKind::Rejected, why))
            }
            Some((_, why)) => Err(failure(ProbeFailureKind::Other, why)),
        }
    }

    /// Sends the message if there is a topic, and the pack if the bridge packs. Then tests each of
    /// `report_topics`, and disconnects.
    pub(crate) async fn finish(
        &mut self,
        mut connection: ProbeConnection,
        topic: Option<&str>,
        report_topics: &[String],
        report: Report<'_>,
    ) -> Result<(), ProbeFailure> {
        let sending = async {
            self.send_all(&mut connection, topic, report).await?;
            // Publish a test message on each report topic, without RETAIN, so that the gateway's real reports stay.
            for (topic, tag) in report_topics.iter().zip(3..) {
                let test = message(topic, TEST_PAYLOAD, MessageTag(tag));
                self.publish(&mut connection, ProbeStep::Fleet, &test, report).await?;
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
        mut connection: ProbeConnection,
        topic: &str,
    ) -> Result<(), ProbeFailure> {
        let writer = Writer::new(&self.pack_head(Some(self.sequence)));
        let pack = message(topic, &writer.finish_whole(), MessageTag(1));
        let result = self.publish(&mut connection, ProbeStep::Publish, &pack, &mut |_| {}).await;
        self.disconnect(connection).await;
        result
    }

    /// Waits for a message on the subscription `topic`, and disconnects.
    pub(crate) async fn await_pack(
        &mut self,
        mut connection: ProbeConnection,
        topic: &str,
    ) -> Result<(), ProbeFailure> {
        let failure = |fault, why| ProbeFailure { step: ProbeStep::Subscribe, fault, why };
        let millis = self.config.ack_timeout_millis.min(ARRIVAL_MILLIS_MAX);
        let arrival = async {
            connection.check_subscription()?;
            loop {
                match self.next(&mut connection).await {
                    UpstreamOutcome::Message(_) => return Ok(()),
                    UpstreamOutcome::Over { why, .. } => return Err(failure(ProbeFailureKind::Other, why)),
                    _ => {}
                }
            }
        };
        let result = timeout(Duration::from_millis(millis), arrival).await;
        self.disconnect(connection).await;
        result.map_err(|_| {
            failure(ProbeFailureKind::Rejected, format!("{topic}: the test pack was not delivered"))
        })?
    }

    async fn disconnect(&mut self, mut connection: ProbeConnection) {
        // End a session that the test has created, or the bridge would not notice that its own session was lost.
        let forget = self.client_id == ProbeClientId::Test || !connection.is_resumed;
        if self
            .session
            .send(&UpstreamRequest::Leave { forget }, self.now(), &mut connection.socket.output)
            .is_ok()
        {
            connection.socket.close().await;
        }
    }

    /// The head of the test's pack. Its own queue name keeps it out of the streams of a running bridge.
    fn pack_head(&self, sequence: Option<PackSequence>) -> PackHead {
        PackHead { queue: format!("{}-test", self.config.name), sequence, ..PackHead::default() }
    }

    async fn send_all(
        &mut self,
        connection: &mut ProbeConnection,
        topic: Option<&str>,
        report: Report<'_>,
    ) -> Result<(), ProbeFailure> {
        let config = self.config;
        let plain = plain_topic(self.config, topic);
        if let Some(topic) = plain {
            self.publish(
                connection,
                ProbeStep::Publish,
                &message(topic, TEST_PAYLOAD, MessageTag(1)),
                report,
            )
            .await?;
        }
        let Some(packs) = &config.pack else { return Ok(()) };
        let mut writer = Writer::new(&self.pack_head(packs.receipts.then_some(self.sequence)));
        let packed = topic.filter(|_| plain.is_none());
        if let Some(topic) = packed {
            let pushed = writer.push(&MessageToPack {
                topic,
                payload: TEST_PAYLOAD,
                qos: Qos::AtLeastOnce,
                ..MessageToPack::default()
            });
            pushed.map_err(|why| ProbeFailure {
                step: ProbeStep::Pack,
                fault: ProbeFailureKind::Other,
                why: why.to_string(),
            })?;
        }
        let pack = message(&packs.topic, &writer.finish_whole(), MessageTag(2));
        self.publish(connection, ProbeStep::Pack, &pack, report).await?;
        if packed.is_none() {
            report(ProbeProgress::Warning(EMPTY_PACK.to_owned()));
        }
        let Some(topic) = config.receipt_topic() else { return Ok(()) };
        connection.check_subscription()?;
        self.await_receipt(connection, &topic).await?;
        report(ProbeProgress::Passed(ProbeStep::Receipt, "an unpacker has stored the pack".to_owned()));
        Ok(())
    }

    async fn await_receipt(
        &mut self,
        connection: &mut ProbeConnection,
        topic: &str,
    ) -> Result<(), ProbeFailure> {
        let failure = |fault, why| Err(ProbeFailure { step: ProbeStep::Receipt, fault, why });
        let millis = self.config.ack_timeout_millis.min(ARRIVAL_MILLIS_MAX);
        let arrival = async {
            loop {
                if let Some(outcome) = self.receipt.take() {
                    return Ok(outcome);
                }
                if let UpstreamOutcome::Over { why, .. } = self.next(connection).await {
                    return Err(why);
                }
            }
        };
        match timeout(Duration::from_millis(millis), arrival).await {
            Ok(Ok(pack::ReceiptOutcome::Taken(rejected))) => rejected.first().map_or(Ok(()), |first| {
                failure(
                    ProbeFailureKind::Rejected,
                    format!("the unpacker rejects the message: {}", first.reason),
                )
            }),
            Ok(Ok(pack::ReceiptOutcome::NotNow(why))) => {
                failure(ProbeFailureKind::Rejected, format!("the unpacker cannot take the pack now: {why}"))
            }
            Ok(Ok(_)) => {
                failure(ProbeFailureKind::Rejected, "the unpacker has not taken the pack".to_owned())
            }
            Ok(Err(why)) => failure(ProbeFailureKind::Other, why),
            Err(_) => failure(ProbeFailureKind::NoUnpacker, format!("{topic}: {}", no_response(millis))),
        }
    }

    async fn publish(
        &mut self,
        connection: &mut ProbeConnection,
        step: ProbeStep,
        message: &OutMessage,
        report: Report<'_>,
    ) -> Result<(), ProbeFailure> {
        let topic = &message.topic;
        let failure = |fault, why| ProbeFailure { step, fault, why: format!("{topic}: {why}") };
        let sent = self.session.send(
            &UpstreamRequest::Send(message.clone()),
            self.now(),
            &mut connection.socket.output,
        );
        sent.map_err(|error| failure(ProbeFailureKind::Other, error.to_string()))?;
        let millis = self.config.ack_timeout_millis;
        // Require a subscriber only for a pack without receipts: an unpacker that a rule of the central broker
        // feeds has no subscription.
        let needs_subscriber = step == ProbeStep::Pack && self.config.receipt_topic().is_none();
        let outcome = async {
            loop {
                match self.next(connection).await {
                    UpstreamOutcome::Unrouted(_) if needs_subscriber => {
                        return Err(failure(
                            ProbeFailureKind::NoUnpacker,
                            "nobody subscribes to it".to_owned(),
                        ));
                    }
                    UpstreamOutcome::Acknowledged(_) | UpstreamOutcome::Unrouted(_) => return Ok(()),
                    UpstreamOutcome::Rejected { how, why, .. } => {
                        return Err(failure(fault_of_rejection(how, self.config.kind), why));
                    }
                    UpstreamOutcome::Over { cause, why, .. } => {
                        return Err(failure(fault_of_close(cause, self.config.kind), why));
                    }
                    UpstreamOutcome::Warning(text) => report(ProbeProgress::Warning(text)),
                    _ => {}
                }
            }
        };
        let outcome = timeout(Duration::from_millis(millis), outcome).await;
        outcome.map_err(|_| failure(ProbeFailureKind::Other, no_response(millis)))??;
        report(ProbeProgress::Passed(step, format!("{topic} acknowledged")));
        while let Some(UpstreamOutcome::Warning(text)) = self.receive(connection) {
            report(ProbeProgress::Warning(text));
        }
        Ok(())
    }

    /// Writes what is pending, and reads until the central broker has said something.
    async fn next(&mut self, connection: &mut ProbeConnection) -> UpstreamOutcome {
        loop {
            let outcome = self.receive(connection);
            self.session.take_output(&mut connection.socket.output);
            match outcome {
                Some(outcome) => return outcome,
                None if connection.is_lost => {
                    return UpstreamOutcome::over(DisconnectCause::Closed, "the connection ended");
                }
                None => {}
            }
            if let SocketEvent::Lost(why) = connection.socket.turn(true).await {
                connection.is_lost = true;
                self.session.lost(why, self.now());
            }
        }
    }

    /// Decodes the next outcome. Keeps the receipt of the test's pack, which may come before its PUBACK.
    fn receive(&mut self, connection: &mut ProbeConnection) -> Option<UpstreamOutcome> {
        let outcome = self.session.receive(&mut connection.socket.input, self.now())?;
        if let UpstreamOutcome::Message(message) = &outcome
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
fn fault_of_rejection(how: MessageRejection, kind: ProtocolKind) -> ProbeFailureKind {
    match how {
        MessageRejection::Denied => ProbeFailureKind::Rejected,
        MessageRejection::Unspecified if kind != ProtocolKind::Nats => ProbeFailureKind::Rejected,
        MessageRejection::Unspecified
        | MessageRejection::Permanent
        | MessageRejection::TooLarge
        | MessageRejection::QuotaExceeded => ProbeFailureKind::NotAccepted,
    }
}

/// The same for the end of the connection. Some brokers, such as RabbitMQ, report a missing right that way.
fn fault_of_close(cause: DisconnectCause, kind: ProtocolKind) -> ProbeFailureKind {
    let may_be_denial = matches!(
        cause,
        DisconnectCause::Closed | DisconnectCause::MessageRejected | DisconnectCause::Dismissed
    );
    if may_be_denial && kind != ProtocolKind::Nats {
        ProbeFailureKind::Rejected
    } else {
        ProbeFailureKind::NotAccepted
    }
}

fn message(topic: &str, payload: &[u8], tag: MessageTag) -> OutMessage {
    let head = MessageHead { qos: Qos::AtLeastOnce, published: date(), ..MessageHead::default() };
    OutMessage {
        tag: Some(tag),
        stamps: MessageStamps::default(),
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
        for kind in [ProtocolKind::Mqtt, ProtocolKind::Stomp, ProtocolKind::Nats] {
            assert_eq!(fault_of_rejection(MessageRejection::TooLarge, kind), ProbeFailureKind::NotAccepted);
            assert_eq!(
                fault_of_rejection(MessageRejection::QuotaExceeded, kind),
                ProbeFailureKind::NotAccepted
            );
            assert_eq!(fault_of_close(DisconnectCause::QuotaExceeded, kind), ProbeFailureKind::NotAccepted);
            assert_eq!(fault_of_rejection(MessageRejection::Denied, kind), ProbeFailureKind::Rejected);
        }
    }

    #[test]
    fn a_vague_answer_may_be_a_missing_right_except_from_nats() {
        for (kind, fault) in [
            (ProtocolKind::Mqtt, ProbeFailureKind::Rejected),
            (ProtocolKind::Stomp, ProbeFailureKind::Rejected),
            (ProtocolKind::Nats, ProbeFailureKind::NotAccepted),
        ] {
            assert_eq!(fault_of_rejection(MessageRejection::Unspecified, kind), fault);
            assert_eq!(fault_of_close(DisconnectCause::Closed, kind), fault);
        }
    }
}
