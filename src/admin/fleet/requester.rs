//! Asks one gateway through the broker in the datacenter: an ordinary link whose local broker is this
//! process. It has a question to send up as soon as it is there, and brings the answer down.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tidegate_bridge::config::{LinkConfig, Rule};
use tidegate_bridge::io::port::PortPeer;
use tidegate_bridge::io::{LinkClock, run_link};
use tidegate_bridge::status::LinkStatus;
use tidegate_model::api::{ClientCommand, ClientEvent, Connected, Delivery};
use tidegate_model::message::{Message, MessageHead, Properties, Qos};
use tidegate_model::time::{Timeline, Wall};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout;

use super::listen::now;
use super::request::{FleetRequest, read_answer};

/// The broker has so long to take the login.
const LOGIN: Duration = Duration::from_secs(15);
/// The gateway has so long for its answer, over any uplink.
const ANSWER: Duration = Duration::from_secs(15);

/// Whom to ask.
#[derive(Clone, Debug)]
pub struct Gateway {
    /// The broker, and the login there.
    pub broker: LinkConfig,
    /// `fleet.topic` of the gateways.
    pub topic: String,
    /// The gateway.
    pub name: String,
}

/// Why there is no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoAnswer {
    /// The broker is not there, or refuses.
    #[error("no connection to the broker: {0}")]
    Broker(String),
    /// The gateway says nothing.
    #[error(
        "{0} does not answer. Is it online (tidegate fleet), has it fleet.remote = \"see\", and does the broker let this user write to its topic \
         ask and read below answers?"
    )]
    Gateway(String),
}

impl Gateway {
    /// Code and body of the answer to `GET path`. `word` is one that nobody else has.
    ///
    /// # Errors
    /// See [`NoAnswer`].
    pub async fn get(&self, path: &str, word: &str) -> Result<(u16, String), NoAnswer> {
        let answer_to = format!("{}/answers/{word}", self.topic);
        let rule = |filter: String| Rule {
            filter,
            remote_prefix: format!("{}/", self.topic),
            qos: Qos::AtMostOnce,
            retain: false,
            ..Rule::default()
        };
        let config = LinkConfig {
            out: vec![rule(format!("{}/ask", self.name))],
            inbound: vec![rule(format!("answers/{word}"))],
            ..self.broker.clone()
        };
        let question = question(&format!("{}/ask", self.name), path, answer_to, word);
        let status = Arc::new(LinkStatus::new(&config.name));
        let clock = LinkClock {
            system: None,
            started: Instant::now(),
            timeline: Timeline::anchored(Wall(now().saturating_mul(1000)), Wall(0)),
        };
        let (ports, attaching) = mpsc::channel(1);
        let (asked, was_asked) = oneshot::channel();
        let (tell, heard) = oneshot::channel();
        let (stop, stopped) = watch::channel(false);
        tokio::spawn(stand_in(attaching, question, asked, tell));
        let link = tokio::spawn(run_link(config, ports, Arc::clone(&status), clock, stopped));
        let answer = match timeout(LOGIN, was_asked).await {
            Ok(Ok(())) => match timeout(ANSWER, heard).await {
                Ok(Ok(message)) => Ok(message),
                _ => Err(NoAnswer::Gateway(self.name.clone())),
            },
            _ => {
                let why = status.snapshot().last_error;
                Err(NoAnswer::Broker(why.unwrap_or_else(|| "it did not answer in time".to_owned())))
            }
        };
        let _link_is_gone = stop.send(true);
        let _stopped = link.await;
        let answer = answer?;
        let read = read_answer(answer.payload()).map(|(code, body)| (code, body.to_owned()));
        read.ok_or_else(|| NoAnswer::Gateway(self.name.clone()))
    }
}

fn question(topic: &str, path: &str, answer_to: String, word: &str) -> Message {
    let properties = Properties {
        response_topic: Some(answer_to.as_str().into()),
        correlation_data: Some(word.as_bytes().into()),
        ..Properties::default()
    };
    let text = FleetRequest { path: path.to_owned(), answer_to: Some(answer_to) }.write();
    let head = MessageHead {
        published: Wall(now() * 1000),
        properties: Some(Box::new(properties)),
        ..MessageHead::default()
    };
    Message::new(topic, text.as_bytes(), head)
}

/// In the place of the local broker: opens the link's session, asks once the upstream listens, and takes what
/// comes back.
async fn stand_in(
    mut attaching: mpsc::Receiver<PortPeer>,
    question: Message,
    asked: oneshot::Sender<()>,
    tell: oneshot::Sender<Message>,
) {
    let (mut asked, mut tell) = (Some(asked), Some(tell));
    while let Some(mut peer) = attaching.recv().await {
        while let Some(command) = peer.commands.recv().await {
            let event = match command {
                ClientCommand::Connect(_) => {
                    let connected = Connected { session_present: true, ..Connected::default() };
                    ClientEvent::Connected(Box::new(connected))
                }
                // The link says that it is up once its subscriptions are there.
                ClientCommand::Publish(request) if request.message.topic().starts_with("$SYS/") => {
                    if request.message.payload() != b"1" {
                        continue;
                    }
                    let Some(asked) = asked.take() else { continue };
                    let _nobody_waits = asked.send(());
                    ClientEvent::Deliver(whisper(question.clone()))
                }
                ClientCommand::Publish(request) => {
                    let _nobody_waits = tell.take().map(|tell| tell.send(request.message));
                    continue;
                }
                // The link subscribes only when its filters are stored.
                ClientCommand::Sync { tag } => ClientEvent::Synced { tag },
                ClientCommand::Disconnect { .. } => break,
                _ => continue,
            };
            // A link that is gone needs no event.
            let _gone = peer.events.send(event).await;
        }
    }
}

fn whisper(message: Message) -> Delivery {
    Delivery {
        id: None,
        message,
        qos: Qos::AtMostOnce,
        retain: false,
        duplicate: false,
        subscription_ids: None,
        consumer: None,
        redeliveries: 0,
    }
}
