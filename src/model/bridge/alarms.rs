//! Who publishes the alarms of a bridge: its messages of high priority.
//!
//! Only [`PUBLISHERS_MAX`] clients are remembered (the summary of Misra and Gries). A client that has
//! published more than a fifth of all bytes is always among them, and no client's count is too high.

use serde::{Deserialize, Serialize};

use crate::status::TopPublisher;

const PUBLISHERS_MAX: usize = 4;
/// Longer client identifiers and topics are cut, in bytes.
const NAME_BYTES_MAX: usize = 128;

/// The clients that have published the most bytes with high priority.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct AlarmPublishers(Vec<Publisher>);

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
struct Publisher {
    client: Option<String>,
    bytes: u64,
    /// The topic that has most of the client's bytes, if one has. Otherwise any of its topics.
    topic: String,
    /// By how many bytes `topic` leads the client's other topics together.
    topic_lead: u64,
}

impl AlarmPublishers {
    /// Whether no alarm was published.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Counts `bytes` that `client` has published on `topic`. A will has no client.
    pub fn add(&mut self, client: Option<&str>, topic: &str, mut bytes: u64) {
        let client = client.map(shortened);
        let topic = shortened(topic);
        if let Some(known) = self.0.iter_mut().find(|known| known.client.as_deref() == client) {
            return known.add(topic, bytes);
        }
        if self.0.len() >= PUBLISHERS_MAX {
            // Subtract the smallest byte count from all clients, the new one too, to free a slot (Misra-Gries).
            let least = self.0.iter().map(|known| known.bytes).fold(bytes, u64::min);
            for known in &mut self.0 {
                known.bytes -= least;
            }
            self.0.retain(|known| known.bytes > 0);
            bytes -= least;
        }
        if self.0.len() < PUBLISHERS_MAX {
            let client = client.map(str::to_owned);
            self.0.push(Publisher { client, bytes, topic: topic.to_owned(), topic_lead: bytes });
        }
    }

    /// Adds the alarms that `later` has counted.
    pub fn merge(&mut self, later: &Self) {
        for publisher in &later.0 {
            self.add(publisher.client.as_deref(), &publisher.topic, publisher.bytes);
        }
    }

    /// The client with the most bytes. `None`: no client stands out.
    pub fn top(&self) -> Option<TopPublisher> {
        let top = self.0.iter().max_by_key(|known| known.bytes).filter(|top| top.bytes > 0)?;
        Some(TopPublisher { client: top.client.clone(), topic: top.topic.clone(), bytes: top.bytes })
    }
}

impl Publisher {
    fn add(&mut self, topic: &str, bytes: u64) {
        self.bytes = self.bytes.saturating_add(bytes);
        if self.topic == topic {
            self.topic_lead = self.topic_lead.saturating_add(bytes);
            return;
        }
        if bytes > self.topic_lead {
            topic.clone_into(&mut self.topic);
        }
        self.topic_lead = self.topic_lead.abs_diff(bytes);
    }
}

fn shortened(name: &str) -> &str {
    let end = (0..=name.len().min(NAME_BYTES_MAX)).rfind(|end| name.is_char_boundary(*end));
    &name[..end.unwrap_or(0)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_with_ever_new_topics_stands_out_among_many_others_and_is_never_overcounted() {
        let mut publishers = AlarmPublishers::default();
        for number in 0..1_000 {
            publishers.add(Some(&format!("pump-{number}")), "pumps/alarm", 150);
            publishers.add(Some("door"), &format!("door/{number}"), 100);
        }
        let top = publishers.top().unwrap();
        assert_eq!(top.client.as_deref(), Some("door"));
        assert!(top.topic.starts_with("door/") && (50_000..=100_000).contains(&top.bytes), "{top:?}");
        assert!(publishers.0.len() <= PUBLISHERS_MAX);
    }

    #[test]
    fn the_topic_is_the_one_with_most_of_the_bytes_and_is_cut_between_characters() {
        let long = format!("a{}", "ü".repeat(200));
        let mut publishers = AlarmPublishers::default();
        for (topic, bytes) in [("first", 10), (long.as_str(), 500), ("last", 10)] {
            publishers.add(None, topic, bytes);
        }
        assert_eq!(publishers.top().unwrap().topic, long[..127]);
    }
}
