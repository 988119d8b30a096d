//! How STOMP brokers differ. The `server` header of CONNECTED tells which one it is.

use std::borrow::Cow;

/// Longest short string of AMQP 0-9-1, in bytes.
const SHORT_STRING_BYTES_MAX: usize = 255;
/// Headers whose values RabbitMQ turns into AMQP short strings, which have at most 255 bytes.
const SHORT_HEADERS: [&str; 2] = ["correlation-id", "content-type"];

/// The name and value of a STOMP header.
pub type Header<'a> = (Cow<'a, str>, Cow<'a, str>);

/// Which STOMP broker the bridge is connected to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ServerKind {
    /// RabbitMQ, or a server without a name, which may be RabbitMQ.
    #[default]
    RabbitMq,
    /// ActiveMQ Artemis.
    Artemis,
    /// ActiveMQ Classic, and any other.
    Other,
}

impl ServerKind {
    pub(crate) fn named(header: Option<&str>) -> Self {
        match header.unwrap_or_default().to_ascii_lowercase() {
            name if name.is_empty() || name.contains("rabbitmq") => Self::RabbitMq,
            name if name.contains("artemis") => Self::Artemis,
            _ => Self::Other,
        }
    }

    /// Whether a SEND needs `destination-type:ANYCAST`. Artemis ignores `/queue/`, and without that header
    /// sends a RECEIPT and stores nothing.
    pub(crate) fn needs_anycast(self, destination: &str) -> bool {
        self == Self::Artemis && destination.starts_with("/queue/")
    }

    /// Whether the broker reads the date in `expires`. RabbitMQ reads the relative `expiration` instead.
    pub(crate) fn reads_expires(self) -> bool {
        self != Self::RabbitMq
    }

    /// Whether the broker may send a RECEIPT for `destination` although no queue has the message.
    pub(crate) fn may_discard(self, destination: &str) -> bool {
        match self {
            Self::Artemis => !self.needs_anycast(destination),
            _ => ["/topic/", "/exchange/", "/amq/queue/"].iter().any(|start| destination.starts_with(start)),
        }
    }

    /// Makes headers safe for RabbitMQ: 3.10 stores an overlong short string and then disconnects every AMQP
    /// consumer that reaches it. A long value moves to the header `long-NAME`, where it may have any length.
    /// A header with a long name is dropped. Returns a warning if anything was changed.
    pub(crate) fn fit(self, headers: &mut Vec<Header<'_>>) -> Option<&'static str> {
        if self != Self::RabbitMq {
            return None;
        }
        let mut warning = None;
        for (name, value) in headers.iter_mut() {
            if value.len() > SHORT_STRING_BYTES_MAX && SHORT_HEADERS.contains(&&**name) {
                *name = format!("long-{name}").into();
                warning = Some(
                    "RabbitMQ accepts at most 255 bytes of a correlation id or content type: longer ones \
                     are sent in the headers long-correlation-id and long-content-type",
                );
            }
        }
        let count = headers.len();
        headers.retain(|(name, _)| name.len() <= SHORT_STRING_BYTES_MAX);
        if headers.len() < count {
            warning = Some(
                "RabbitMQ accepts header names of at most 255 bytes: user properties whose names have more \
                 than 241 are left out",
            );
        }
        warning
    }
}
