//! Detects a peer's protocol from its first bytes. Most peers whose first packet is invalid have the wrong
//! port.

use tidegate_model::Protocol;
use tidegate_model::rejections::RejectionCause;

/// The signature of a PROXY protocol header of version 2.
const PROXY_V2: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
const HTTP_METHODS: [&[u8]; 7] = [b"GET ", b"POST ", b"PUT ", b"HEAD ", b"OPTIONS ", b"DELETE ", b"PRI * "];
const STOMP_LOGINS: [&[u8]; 4] = [b"CONNECT\n", b"CONNECT\r", b"STOMP\n", b"STOMP\r"];

/// A protocol that can be told from its first bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DetectedProtocol {
    /// TLS, whatever is inside.
    Tls,
    /// HTTP; a WebSocket begins with it.
    Http,
    /// MQTT.
    Mqtt,
    /// STOMP.
    Stomp,
    /// A PROXY protocol header.
    Proxy,
}

impl DetectedProtocol {
    /// Detects the protocol from a peer's first bytes. Returns `None` if they begin no known protocol.
    pub fn of(bytes: &[u8]) -> Option<Self> {
        let begins = |start: &[u8]| bytes.starts_with(start);
        // The protocol name of a CONNECT, `MQTT` or `MQIsdp`, follows a Remaining Length of one to four
        // bytes.
        let is_mqtt = || bytes.iter().take(7).skip(2).any(|byte| *byte == b'M');
        match bytes.first()? {
            // A TLS handshake record, followed by the major version.
            0x16 if bytes.get(1).is_none_or(|major| *major == 3) => Some(Self::Tls),
            0x10 if is_mqtt() => Some(Self::Mqtt),
            _ if HTTP_METHODS.iter().any(|method| begins(method)) => Some(Self::Http),
            _ if STOMP_LOGINS.iter().any(|command| begins(command)) => Some(Self::Stomp),
            _ if begins(b"PROXY ") || begins(PROXY_V2) => Some(Self::Proxy),
            _ => None,
        }
    }

    /// The protocol's name in texts for operators.
    pub fn name(self) -> &'static str {
        match self {
            Self::Tls => "TLS",
            Self::Http => "HTTP",
            Self::Mqtt => "MQTT",
            Self::Stomp => "STOMP",
            Self::Proxy => "the PROXY protocol",
        }
    }
}

/// The rejection for a peer whose first bytes show another protocol than `wanted`, on a port without TLS.
pub(crate) fn wrong_port(bytes: &[u8], wanted: Protocol) -> Option<(RejectionCause, String)> {
    let spoken = DetectedProtocol::of(bytes)?;
    match (spoken, wanted) {
        (DetectedProtocol::Tls, _) => Some((RejectionCause::TlsOnPlain, String::new())),
        (DetectedProtocol::Mqtt, Protocol::Mqtt) | (DetectedProtocol::Stomp, Protocol::Stomp) => None,
        (DetectedProtocol::Proxy, _) => Some((
            RejectionCause::OtherProtocol,
            "a PROXY protocol header, and this listener has no proxy_protocol = true".into(),
        )),
        (DetectedProtocol::Http, _) => {
            Some((RejectionCause::OtherProtocol, format!("an HTTP request, and this port is for {wanted}")))
        }
        (other, _) => {
            Some((RejectionCause::OtherProtocol, format!("{}, and this port is for {wanted}", other.name())))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peers_with_the_wrong_port_are_told_apart() {
        let cases: [(&[u8], Option<DetectedProtocol>); 12] = [
            (b"\x16\x03\x01\x02\x00\x01", Some(DetectedProtocol::Tls)),
            (b"\x16", Some(DetectedProtocol::Tls)),
            (b"GET / HTTP/1.1\r\n", Some(DetectedProtocol::Http)),
            (b"POST /x HTTP/1.1\r\n", Some(DetectedProtocol::Http)),
            (b"\x10\x13\0\x04MQTT\x04", Some(DetectedProtocol::Mqtt)),
            (b"\x10\xff\x01\0\x06MQIsdp\x03", Some(DetectedProtocol::Mqtt)),
            (b"CONNECT\naccept-version:1.2", Some(DetectedProtocol::Stomp)),
            (b"PROXY TCP4 10.0.0.1", Some(DetectedProtocol::Proxy)),
            (b"\r\n\r\n\0\r\nQUIT\n!", Some(DetectedProtocol::Proxy)),
            (b"", None),
            (b"SSH-2.0-", None),
            (b"\x16\x99", None),
        ];
        for (bytes, spoken) in cases {
            assert_eq!(DetectedProtocol::of(bytes), spoken, "{bytes:?}");
        }
        assert_eq!(wrong_port(b"\x10\x13\0\x04MQTT\x04", Protocol::Mqtt), None);
        let (cause, detail) = wrong_port(b"\x10\x13\0\x04MQTT\x04", Protocol::Stomp).unwrap();
        assert_eq!((cause, &*detail), (RejectionCause::OtherProtocol, "MQTT, and this port is for STOMP"));
    }
}
