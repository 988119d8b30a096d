//! What the clients of a twin have sent and seen. Each payload is a number, the same in both twins.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use super::site::Side;
use crate::harness::Message;

#[derive(Clone, Debug, Default)]
pub struct Record {
    /// The index is the payload's number.
    pub sent: Vec<Sent>,
    /// The numbers in their order of arrival, by consumer and topic.
    pub arrived: BTreeMap<(usize, String), Vec<usize>>,
    /// By topic, the last value that was published with RETAIN. `None`: it was deleted.
    pub newest: BTreeMap<String, Option<usize>>,
    /// The "online" messages of the devices that were connected when `will_grace` had passed.
    pub births: BTreeSet<usize>,
    /// The topics whose value was deleted in an outage that still lasts.
    pub waiting_deletions: BTreeSet<String>,
    /// What a new subscriber gets on each side.
    pub retained: BTreeMap<(Side, String), usize>,
    /// How often the central broker has lost all its data.
    pub central_losses: usize,
    /// This gateway's reconnects without a session, before the central broker had ever resumed one. With
    /// `cleansession true` that is each reconnect.
    losses_before_resume: usize,
    has_logged_in: bool,
    has_session: bool,
    has_resumed: bool,
}

#[derive(Clone, Debug)]
pub struct Sent {
    pub at: Instant,
    pub from: Side,
    pub topic: String,
    pub qos: u8,
    pub retain: bool,
    /// The uplink was cut when it was published.
    pub in_outage: bool,
    /// The uplink or a consumer's connection was down then, or has been since.
    pub met_cut: bool,
    /// The central broker has lost all its data since.
    pub forgotten: bool,
    /// The gateway was replaced since.
    pub replaced: bool,
    /// The central broker has lost its data after that replacement.
    pub forgotten_after_replacement: bool,
    /// The gateway has restarted since.
    pub met_restart: bool,
    /// The gateway was replaced while this value waited for a paused resend.
    pub missed_resend: bool,
    /// The device's window was full, so it never left.
    pub refused: bool,
    /// For a will: whose connection has ended, and how.
    pub will: Option<(usize, Ending)>,
}

impl Sent {
    pub fn needs_resend(&self) -> bool {
        self.retain && self.forgotten
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    Lost,
    TakenOver,
    GatewayStopped,
}

impl Record {
    pub fn note_arrivals(&mut self, consumer: usize, messages: Vec<Message>) {
        for message in messages {
            if let Some(number) = number(&message) {
                self.arrived.entry((consumer, message.topic)).or_default().push(number);
            }
        }
    }

    pub fn note_cut(&mut self) {
        for sent in &mut self.sent {
            sent.met_cut = true;
        }
    }

    pub fn note_central_loss(&mut self) {
        self.central_losses += 1;
        self.has_session = false;
        for sent in &mut self.sent {
            sent.forgotten = true;
            sent.forgotten_after_replacement = sent.replaced;
        }
    }

    pub fn note_restart(&mut self) {
        for sent in &mut self.sent {
            sent.met_restart = true;
        }
    }

    pub fn note_replacement(&mut self) {
        let is_resend_late = self.is_resend_late();
        for sent in &mut self.sent {
            sent.replaced = true;
            sent.missed_resend |= is_resend_late && sent.needs_resend();
        }
        self.losses_before_resume = 0;
        self.has_logged_in = false;
        self.has_resumed = false;
    }

    /// Whether an earlier reconnect has begun a pause between two resends.
    pub fn is_resend_late(&self) -> bool {
        self.losses_before_resume > 1
    }

    pub fn note_login(&mut self, clean_session: bool) {
        self.waiting_deletions.clear();
        self.has_resumed |= self.has_session;
        self.losses_before_resume += usize::from(self.has_logged_in && !self.has_resumed);
        self.has_logged_in = true;
        self.has_session = !clean_session;
    }

    pub fn refusals(&self) -> usize {
        self.sent.iter().filter(|sent| sent.refused).count()
    }
}

pub fn payload(number: usize) -> String {
    format!("#{number}")
}

/// `None` for deletions, markers, packs and receipts.
pub fn number(message: &Message) -> Option<usize> {
    message.text().strip_prefix('#')?.trim_end().parse().ok()
}
