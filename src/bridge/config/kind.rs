//! Which protocol a central broker speaks, and what that asks of a bridge's rules. Sans-IO.
//!
//! Brokers that speak no MQTT name a message by levels with dots between them. [`dotted`] gives each topic a
//! name of its own there.

use tidegate_model::text::url::{encode_segment, split_scheme};

use super::error::RuleError;
use super::rules::Mistake;
use super::{LinkConfig, Rule};

/// The protocol of a central broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ProtocolKind {
    /// MQTT.
    #[default]
    Mqtt,
    /// STOMP, as RabbitMQ and ActiveMQ speak it.
    Stomp,
    /// NATS, with JetStream.
    Nats,
}

impl ProtocolKind {
    /// The protocol that the scheme of `url` names. MQTT if the scheme is unknown.
    pub fn of(url: &str) -> Self {
        match split_scheme(url).map(|(scheme, _)| scheme).as_deref() {
            Some("stomp" | "stomps" | "stomp+ssl") => Self::Stomp,
            Some("nats" | "nats+tls") => Self::Nats,
            _ => Self::Mqtt,
        }
    }

    /// The protocol's URL scheme, without the `://`.
    pub fn scheme(self, tls: bool) -> &'static str {
        match (self, tls) {
            (Self::Mqtt, false) => "mqtt",
            (Self::Mqtt, true) => "mqtts",
            (Self::Stomp, false) => "stomp",
            (Self::Stomp, true) => "stomps",
            (Self::Nats, false) => "nats",
            (Self::Nats, true) => "nats+tls",
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Mqtt => "MQTT",
            Self::Stomp => "STOMP",
            Self::Nats => "NATS",
        }
    }
}

/// The topic as a name whose levels have dots between them: `hall 1/v1.0` becomes `hall%201.v1%2E0`.
/// Different topics stay different, and no part of them means anything to a broker.
pub fn dotted(topic: &str) -> String {
    let level = |level: &str| match level {
        "" => "_".to_owned(),
        "_" => "%5F".to_owned(),
        _ => encode_segment(level),
    };
    topic.split('/').map(level).collect::<Vec<_>>().join(".")
}

/// Rejects what a central broker of this kind cannot do.
///
/// # Errors
/// The first [`Mistake`].
pub fn check(config: &LinkConfig) -> Result<(), Mistake> {
    let kind = config.kind;
    if kind == ProtocolKind::Mqtt {
        return Ok(());
    }
    let name = kind.name();
    if !config.inbound.is_empty() {
        let what = format!(
            "{name} bridges only send: remove the `in` rules, or move them to a bridge that reaches the same broker with mqtt://"
        );
        return Err(Mistake::at("in[0]", what));
    }
    if config.presence.is_some() {
        let what = format!("{name} has no retained messages: write state_at = \"here\"");
        return Err(Mistake::at("state_at", what));
    }
    if kind == ProtocolKind::Stomp && config.is_keep_alive_auto {
        let what = "STOMP does not answer heart-beats, so the interval cannot be found by trying: write a \
                    duration below the timeout of the NAT on the way, such as \"4m\"";
        return Err(Mistake::at("keep_alive", what));
    }
    for (i, rule) in config.out.iter().enumerate() {
        if rule.topic_property.is_some() {
            let what =
                format!("{name} bridges always send the local topic in the header `topic`: remove this key");
            return Err(Mistake::at(&format!("out[{i}].topic_property"), what));
        }
        let (key, text) = match &rule.remote_topic {
            Some(template) => ("remote_topic", template.fill("t")),
            None => ("remote_prefix", rule.remote_prefix.clone()),
        };
        let checked =
            if kind == ProtocolKind::Stomp { check_destination(&text) } else { check_subject(&text, rule) };
        checked.map_err(|what| Mistake::at(&format!("out[{i}].{key}"), what))?;
    }
    Ok(())
}

fn check_destination(text: &str) -> Result<(), RuleError> {
    if text.is_empty() || (text.contains('/') && !text.starts_with('/')) {
        return Err(RuleError::InvalidDestination(text.into()));
    }
    Ok(())
}

fn check_subject(text: &str, rule: &Rule) -> Result<(), RuleError> {
    let is_whole = rule.remote_topic.is_some() || rule.filter.is_empty();
    let inner = if is_whole { text } else { text.strip_suffix('.').unwrap_or(text) };
    let is_fine = |token: &str| !token.is_empty() && !token.contains(['*', '>']);
    if let Some(wrong) = text.chars().find(|c| !c.is_ascii_graphic() || *c == '/') {
        return Err(RuleError::CharacterInSubject(text.into(), wrong));
    }
    if !text.is_empty() && !inner.split('.').all(is_fine) {
        return Err(RuleError::InvalidSubjectLevel(text.into()));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::address::Address;
    use crate::config::template::TopicTemplate;
    use crate::presence::PresenceConfig;

    fn config(kind: ProtocolKind, rule: Rule) -> LinkConfig {
        LinkConfig {
            name: "central".into(),
            client_id: "gateway-17".into(),
            kind,
            addresses: vec![Address { host: "h".into(), port: 1, tls: false }],
            out: vec![Rule { is_dotted: true, ..rule }],
            ..LinkConfig::default()
        }
    }

    fn prefix(text: &str) -> Rule {
        Rule { remote_prefix: text.into(), ..Rule::default() }
    }

    fn whole(text: &str) -> Rule {
        Rule { remote_topic: Some(TopicTemplate::parse(text).unwrap()), ..Rule::default() }
    }

    #[test]
    fn each_topic_has_a_name_of_its_own_that_means_nothing_to_a_broker() {
        for (topic, name) in [
            ("sensors/a", "sensors.a"),
            ("spBv1.0/hall 1/é", "spBv1%2E0.hall%201.%C3%A9"),
            ("a,queue://b?x=1", "a%2Cqueue%3A._.b%3Fx%3D1"),
            ("/*/>/_/", "_.%2A.%3E.%5F._"),
            ("50%2E", "50%252E"),
        ] {
            assert_eq!(dotted(topic), name);
        }
    }

    #[test]
    fn rules_that_the_kind_of_upstream_cannot_follow_are_refused_at_their_key() {
        let telling = Rule { topic_property: Some("topic".into()), ..prefix("/queue/") };
        for (kind, rule, key, part) in [
            (ProtocolKind::Stomp, prefix(""), "out[0].remote_prefix", "/queue/NAME"),
            (ProtocolKind::Stomp, prefix("sites/17/"), "out[0].remote_prefix", "/queue/NAME"),
            (ProtocolKind::Stomp, whole("sites/17"), "out[0].remote_topic", "/queue/NAME"),
            (ProtocolKind::Stomp, telling, "out[0].topic_property", "header `topic`"),
            (ProtocolKind::Nats, prefix("sites/17/"), "out[0].remote_prefix", "'/'"),
            (ProtocolKind::Nats, prefix("sites 17."), "out[0].remote_prefix", "' '"),
            (ProtocolKind::Nats, prefix("sites..17."), "out[0].remote_prefix", "empty level"),
            (ProtocolKind::Nats, whole("sites.17."), "out[0].remote_topic", "empty level"),
            (ProtocolKind::Nats, whole("sites.>"), "out[0].remote_topic", "* or >"),
        ] {
            let found = crate::config::rules::check(&config(kind, rule)).unwrap_err();
            assert!(found.key.as_deref() == Some(key) && found.what.contains(part), "{found:?}");
        }
        let coming = LinkConfig { inbound: vec![Rule::default()], ..config(ProtocolKind::Nats, prefix("")) };
        assert_eq!(crate::config::rules::check(&coming).unwrap_err().key.as_deref(), Some("in[0]"));
        let told = LinkConfig {
            presence: Some(PresenceConfig::default()),
            ..config(ProtocolKind::Nats, prefix(""))
        };
        assert_eq!(crate::config::rules::check(&told).unwrap_err().key.as_deref(), Some("state_at"));
        let auto = LinkConfig { is_keep_alive_auto: true, ..config(ProtocolKind::Stomp, prefix("/queue/")) };
        assert_eq!(crate::config::rules::check(&auto).unwrap_err().key.as_deref(), Some("keep_alive"));
    }

    #[test]
    fn queues_exchanges_and_subjects_are_taken() {
        for rule in
            [prefix("/queue/"), prefix("/exchange/amq.topic/site17."), whole("/queue/a"), whole("orders")]
        {
            assert_eq!(crate::config::rules::check(&config(ProtocolKind::Stomp, rule)), Ok(()));
        }
        for rule in [prefix(""), prefix("sites.17."), prefix("x"), whole("sites.17"), whole("sites.%t")] {
            assert_eq!(crate::config::rules::check(&config(ProtocolKind::Nats, rule)), Ok(()));
        }
    }
}
