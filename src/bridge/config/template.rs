//! A topic at the central broker that is made of the topic here:
//! `devices/gateway-17/messages/events/topic=%t`. Sans-IO.
//!
//! `%t` stands for the topic, percent-encoded as in the query of a URL, so that it is a part of one level.
//! `%%` is a percent sign. A user property can tell the topic instead.

use tidegate_model::Message;
use tidegate_model::bridge::VIA_PROPERTY;
use tidegate_model::text::url::encode;

use super::error::RuleError;
use super::rules::TOPIC_BYTES_MAX;
use super::{MqttVersion, Rule};

/// A parsed `remote_topic`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicTemplate {
    /// The text around the places where the topic goes; at least one.
    pieces: Vec<String>,
}

/// A `%` in a template is followed by neither `t` nor `%`. The field is the character that follows.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("%{0} is not a placeholder: write %t for the topic, %% for a percent sign")]
pub struct UnknownPlaceholder(String);

impl TopicTemplate {
    /// Parses `text`.
    ///
    /// # Errors
    /// A `%` starts no placeholder.
    pub fn parse(text: &str) -> Result<Self, UnknownPlaceholder> {
        let mut pieces = vec![String::new()];
        let mut rest = text.chars();
        while let Some(c) = rest.next() {
            let piece = pieces.last_mut().expect("it begins with one");
            match (c, if c == '%' { rest.next() } else { None }) {
                ('%', Some('t')) => pieces.push(String::new()),
                ('%', Some('%')) => piece.push('%'),
                ('%', other) => return Err(UnknownPlaceholder(other.map(String::from).unwrap_or_default())),
                _ => piece.push(c),
            }
        }
        Ok(Self { pieces })
    }

    /// Whether the template contains `%t`, so that different topics stay different.
    pub(crate) fn contains_topic(&self) -> bool {
        self.pieces.len() > 1
    }

    /// The name at the central broker for `topic`.
    pub fn fill(&self, topic: &str) -> String {
        if self.contains_topic() { self.pieces.join(&encode(topic)) } else { self.pieces[0].clone() }
    }

    /// A filter that matches every name that [`fill`](Self::fill) makes.
    pub fn filter(&self) -> String {
        // Mark the places of `%t` with NUL, which no topic contains, to find the levels that become `+`.
        let marked = self.pieces.join("\0");
        let levels: Vec<&str> =
            marked.split('/').map(|level| if level.contains('\0') { "+" } else { level }).collect();
        levels.join("/")
    }
}

impl Rule {
    /// Whether RETAIN is forwarded. It is not if all local topics map to one remote topic, whose retained
    /// value would belong to none of them.
    pub fn keeps_retain(&self) -> bool {
        self.retain && self.remote_topic.as_ref().is_none_or(TopicTemplate::contains_topic)
    }

    /// The message with its local topic in a user property, if the rule asks for it.
    pub(crate) fn with_topic(&self, message: &Message) -> Message {
        let Some(name) = &self.topic_property else { return message.clone() };
        let mut properties = message.properties().cloned().unwrap_or_default();
        properties.user.push((name.as_str().into(), message.topic().into()));
        message.with_properties(properties)
    }
}

/// Checks what a rule says about the topic at the central broker.
///
/// # Errors
/// The key, what is wrong with it, and the remedy.
pub(crate) fn check(rule: &Rule, protocol: MqttVersion) -> Result<(), (&'static str, RuleError)> {
    if let Some(template) = &rule.remote_topic {
        check_topic(template, rule).map_err(|what| ("remote_topic", what))?;
    }
    if let Some(name) = &rule.topic_property {
        if protocol == MqttVersion::V4 {
            let remedy = "write %t into remote_topic, or set `protocol = 5`";
            return Err(("topic_property", RuleError::NeedsMqtt5 { remedy }));
        }
        check_property(name, "topic").map_err(|what| ("topic_property", what))?;
    }
    Ok(())
}

fn check_topic(template: &TopicTemplate, rule: &Rule) -> Result<(), RuleError> {
    let text = template.pieces.join("%t");
    let shortest = template.fill("t").len();
    if !rule.remote_prefix.is_empty() {
        return Err(RuleError::TopicWithPrefix);
    }
    if text.is_empty() {
        return Err(RuleError::EmptyTopic);
    }
    if text.contains(['+', '#', '\0']) {
        return Err(RuleError::InvalidTopic(text));
    }
    if shortest > TOPIC_BYTES_MAX {
        return Err(RuleError::TopicTooLong(shortest));
    }
    Ok(())
}

/// Checks the name of a user property that a rule adds.
pub(crate) fn check_property(name: &str, example: &'static str) -> Result<(), RuleError> {
    if name.is_empty() || name.len() > TOPIC_BYTES_MAX || name.contains('\0') {
        return Err(RuleError::InvalidProperty { example });
    }
    if name == VIA_PROPERTY {
        return Err(RuleError::ReservedProperty { example });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use tidegate_model::MessageHead;

    use super::*;

    #[test]
    fn the_topic_is_one_percent_encoded_part_of_a_level() {
        let template = TopicTemplate::parse("devices/gw/messages/events/topic=%t&unit=100%%").unwrap();
        assert_eq!(
            template.fill("sensors/hall 1/ö&b"),
            "devices/gw/messages/events/topic=sensors%2Fhall%201%2F%C3%B6%26b&unit=100%"
        );
        assert_eq!(template.filter(), "devices/gw/messages/events/+");
        assert!(template.contains_topic());
    }

    #[test]
    fn a_whole_topic_takes_everything() {
        let template = TopicTemplate::parse("devices/gw/messages/events/").unwrap();
        assert_eq!(template.fill("sensors/a"), "devices/gw/messages/events/");
        assert_eq!(template.filter(), "devices/gw/messages/events/");
        assert!(!template.contains_topic());
    }

    #[test]
    fn a_percent_sign_that_stands_for_nothing_is_refused() {
        for bad in ["a/%x", "a/%", "%T"] {
            let said = TopicTemplate::parse(bad).unwrap_err().to_string();
            assert!(said.contains("%t for the topic"), "{said}");
        }
    }
    fn to(template: &str) -> Rule {
        Rule { remote_topic: Some(TopicTemplate::parse(template).unwrap()), ..Rule::default() }
    }

    fn telling(name: &str) -> Rule {
        Rule { topic_property: Some(name.into()), ..Rule::default() }
    }

    #[test]
    fn what_cannot_work_is_refused_at_its_key() {
        for (rule, key, part) in [
            (to(""), "remote_topic", "is empty"),
            (to("a/+/%t"), "remote_topic", "`a/+/%t` is not a topic"),
            (to("a/#"), "remote_topic", "is not a topic"),
            (to(&"a".repeat(65_536)), "remote_topic", "topics of 65536 bytes"),
            (Rule { remote_prefix: "x/".into(), ..to("a") }, "remote_topic", "remove one of them"),
            (telling(""), "topic_property", "name of a user property"),
            (telling(VIA_PROPERTY), "topic_property", "choose another name"),
        ] {
            let (at, what) = check(&rule, MqttVersion::V5).unwrap_err();
            assert!(at == key && what.to_string().contains(part), "{at}: {what}");
        }
        assert_eq!(
            check(&Rule { topic_property: Some("topic".into()), ..to("a/%t") }, MqttVersion::V5),
            Ok(())
        );
        assert_eq!(check(&to("a/%t"), MqttVersion::V4), Ok(()));
        assert!(
            check(&telling("topic"), MqttVersion::V4).unwrap_err().1.to_string().contains("protocol = 5")
        );
    }

    #[test]
    fn a_user_property_tells_the_local_topic_behind_those_of_the_sender() {
        let message = Message::new("sensors/a", b"21", MessageHead::default());
        assert!(Rule::default().with_topic(&message).properties().is_none());
        let once = telling("topic").with_topic(&message);
        assert_eq!((once.topic(), once.payload()), ("sensors/a", &b"21"[..]));
        let twice = telling("b").with_topic(&once);
        let told = [("topic".into(), "sensors/a".into()), ("b".into(), "sensors/a".into())];
        assert_eq!(twice.properties().unwrap().user, told);
    }

    #[test]
    fn retain_goes_up_only_while_topics_stay_apart() {
        assert!(Rule::default().keeps_retain() && to("a/%t").keeps_retain() && !to("a").keeps_retain());
        assert!(!Rule { retain: false, ..to("a/%t") }.keeps_retain());
    }
}
