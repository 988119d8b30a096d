//! Every cause with its code, its message and its remedy. Log, terminal and HTTP all use this table.
//!
//! In a text `{who}` is the client with its address; `{client}`, `{user}`, `{address}` and `{detail}` are
//! filled in. An exclamation mark, as in `{user!}`, quotes the name for a shell command.

macro_rules! causes {
    ($($(#[$doc:meta])* $cause:ident $code:literal $text:literal $hint:literal;)*) => {
        /// Why a client was rejected, limited or disconnected.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum Cause {
            $($(#[$doc])* $cause,)*
        }

        impl Cause {
            /// Every variant.
            pub const ALL: &[Cause] = &[$(Cause::$cause),*];

            /// Its name in JSON and metrics, which never changes.
            #[must_use]
            pub fn code(self) -> &'static str {
                match self { $(Cause::$cause => $code,)* }
            }

            /// The templates of the message and the remedy.
            pub(super) fn templates(self) -> (&'static str, &'static str) {
                match self { $(Cause::$cause => ($text, $hint),)* }
            }
        }
    };
}

impl Cause {
    /// Its detail is a name, such as a topic.
    pub(super) fn lists_names(self) -> bool {
        use Cause::{DiskFull, FilterRefused, ForeignWildcard, PublishDenied, QueueFull, RetainedFull};
        use Cause::{SubscribeDenied, TopicRefused};
        matches!(
            self,
            DiskFull
                | FilterRefused
                | ForeignWildcard
                | PublishDenied
                | QueueFull
                | RetainedFull
                | SubscribeDenied
                | TopicRefused
        )
    }
}

causes! {
    /// The password is wrong.
    WrongPassword "wrong_password"
        "{who} is rejected: wrong password for the user {user}."
        "Correct the password in the device, or set a new one here: tidegate passwd {passwords!} {user!} && tidegate reload";
    /// The password file does not have the user.
    UnknownUser "unknown_user"
        "{who} is rejected: there is no user {user}."
        "Correct the name in the device, or add the user here: tidegate passwd {passwords!} {user!} && tidegate reload";
    /// No credentials, and the listener requires some.
    Nobody "nobody"
        "{who} is rejected: it sends no user name and no token."
        "Enter a user name and a password in the device. Or let everybody in at this listener: allow_anonymous = true";
    /// The token is invalid.
    Token "token"
        "{who} is rejected: its token is not accepted, {detail}."
        "Give the device a new token, and compare it with the section [jwt] of the configuration.";
    /// An extended authentication has failed.
    Scram "scram"
        "{who} is rejected: {detail}."
        "Correct the user name and the password in the device. For SCRAM the user needs a password that was set with: \
         tidegate passwd {passwords!} USER";
    /// It asks for a method that is not offered.
    Method "method"
        "{who} is rejected: it asks for an authentication method that is not offered."
        "Let the device send a user name and a password, or use SCRAM-SHA-256.";
    /// Too many wrong passwords came from its address.
    TooManyTries "too_many_tries"
        "{who} has to wait for a minute: too many wrong passwords came from its address."
        "Correct the password in the device that sends it again and again. access.failures_per_minute sets how many may be wrong.";
    /// Too many logins wait for their turn.
    Busy "logins_busy"
        "{who} is told to come back later: too many logins wait for their passwords to be checked."
        "Nothing is to be done if many devices come back at a time. Otherwise raise access.hash_memory_max.";
    /// The login of an open connection is no longer valid.
    LoginEnded "login_ended"
        "{who} is cut off: its login does not count any more."
        "Its token has ended, or its user was changed or removed. Give the device what is valid now.";
    /// The session belongs to another user.
    OtherUser "other_user"
        "{who} is rejected: the session {client} belongs to another user."
        "Give the device a client identifier of its own, or end the old session: tidegate session end {client!}";
    /// Two connections with one client identifier end each other again and again.
    SameClientId "same_client_id"
        "The client identifier {client} is used twice, {detail}: each new connection ends the other one."
        "Give each device a client identifier of its own. If it is one device alone, its connection breaks often: look at its network.";
    /// Plain text on a TLS port.
    PlainOnTls "plain_on_tls"
        "{who} is rejected: it speaks {detail} without TLS, and this port wants TLS."
        "Switch TLS on in the device, or let it use the port of a listener without TLS, such as mqtt://";
    /// TLS on a plain port.
    TlsOnPlain "tls_on_plain"
        "{who} is rejected: it speaks TLS, and this port is one without TLS."
        "Let the device use the port of a listener with TLS (mqtts://, usually 8883), or switch TLS off in the device.";
    /// It speaks another protocol than its listener.
    OtherProtocol "other_protocol"
        "{who} is rejected: it sends {detail}."
        "Compare the port in the device with the listeners of the configuration: tidegate check. Browsers and WebSockets need one \
         with ws:// or wss://";
    /// It does not trust our certificate.
    TlsUntrusted "tls_untrusted"
        "{who} hangs up: it does not trust the certificate of this gateway ({detail})."
        "Install the authority that has signed the certificate of this listener (cert_file) in the device, and let the device use \
         a name that stands in the certificate.";
    /// It disconnected during or right after the TLS handshake, without an alert.
    TlsLeft "tls_left"
        "{who} hangs up {detail}, without a word."
        "Many clients do so if they do not trust the certificate of this gateway: install its authority in the device. Monitors that \
         look whether the port is open do so too.";
    /// Its certificate is from an unknown CA.
    TlsAuthority "tls_authority"
        "{who} is rejected: its certificate comes from an authority that is not known here."
        "Give the device a certificate of the authority in client_ca_file, or add its authority to that file: tidegate reload";
    /// Its certificate has expired or is not valid yet.
    TlsExpired "tls_expired"
        "{who} is rejected: its certificate {detail}."
        "Give the device a new certificate. If it is valid, look at the clock of this gateway: date";
    /// Its certificate was revoked.
    TlsRevoked "tls_revoked"
        "{who} is rejected: its certificate was revoked."
        "Give the device a new certificate. The list of revoked ones is client_crl_file.";
    /// It has shown no certificate, and its listener wants one.
    TlsNoCertificate "tls_no_certificate"
        "{who} is rejected: it shows no certificate, and this listener wants one."
        "Install a certificate and its key in the device, or set client_cert = \"optional\" at the listener.";
    /// Another failure of TLS.
    Tls "tls"
        "{who} is rejected: TLS failed, {detail}."
        "The device needs TLS 1.2 or 1.3 with a cipher of today. Try by hand: openssl s_client -connect HOST:PORT";
    /// The header of a proxy is missing or malformed.
    ProxyHeader "proxy_header"
        "{who} is rejected: its connection does not begin with a PROXY protocol header ({detail})."
        "Let the proxy send the header (send-proxy), or take proxy_protocol = true away from this listener.";
    /// A WebSocket at a path that is not served.
    WebSocketPath "websocket_path"
        "{who} is rejected: it asks for the WebSocket path {detail}."
        "Set the path in the client to the one in the URL of the listener.";
    /// A WebSocket with a sub-protocol that is not served.
    WebSocketProtocol "websocket_protocol"
        "{who} is rejected: it asks for the WebSocket sub-protocol {detail}."
        "Let the client ask for mqtt (header Sec-WebSocket-Protocol), or for v12.stomp.";
    /// No WebSocket at all.
    WebSocketRequest "websocket_request"
        "{who} is rejected: this port is for WebSockets, and {detail}."
        "Let the device use the port of an mqtt:// listener, or switch WebSockets on in it. There is no web page here.";
    /// A packet over the limit.
    TooLarge "too_large"
        "{who} is cut off: it sends {detail}."
        "Raise the limit and start the gateway again, or let the device send less at a time.";
    /// It broke the rules of its protocol.
    Protocol "protocol"
        "{who} is cut off: it breaks the rules of the protocol, {detail}."
        "The fault is in the program of the device. Look for a newer version of it or of its library.";
    /// A frame was answered with ERROR.
    StompError "stomp_error"
        "{who} is cut off: {detail}."
        "The client was told the same before its connection was closed. Correct the frame in its program.";
    /// A wildcard as other brokers write it.
    ForeignWildcard "foreign_wildcard"
        "{who} subscribes to {detail}, which is a plain name here and no pattern."
        "Write + for one level and # for all that follow, with / between levels, for example /topic/rates/+/zinc or /topic/rates/#";
    /// A rule forbids it to publish.
    PublishDenied "publish_denied"
        "{who} may not publish to {detail}."
        "See why: tidegate acl explain {user!} {client!} write TOPIC. Change the rule in access.acl_file, then: tidegate reload";
    /// A rule forbids it to subscribe.
    SubscribeDenied "subscribe_denied"
        "{who} may not subscribe to {detail}."
        "See why: tidegate acl explain {user!} {client!} subscribe FILTER. Change the rule in access.acl_file, then: tidegate reload";
    /// A rule forbids its will.
    WillDenied "will_denied"
        "{who} is rejected: it may not publish its will to {detail}."
        "See why: tidegate acl explain {user!} {client!} write TOPIC. Change the rule in access.acl_file, or the will in the device.";
    /// The topic of its will is invalid.
    WillRefused "will_refused"
        "{who} is rejected: the topic of its will is not valid, {detail}."
        "Correct the topic of the will in the device.";
    /// A topic that cannot be published to.
    TopicRefused "topic_refused"
        "{who} publishes in vain: {detail}."
        "Correct the topic in the device.";
    /// An invalid topic filter.
    FilterRefused "filter_refused"
        "{who} subscribes in vain: {detail}."
        "Correct the filter in the device. If a limit is named, raise it and start the gateway again.";
    /// Its client identifier cannot be used.
    ClientId "client_id"
        "{who} is rejected: its client identifier {detail}."
        "Give the device another client identifier.";
    /// A bound on numbers is reached.
    Full "full"
        "{who} is rejected: {detail}."
        "Raise the limit if this machine has the memory for it (tidegate check). See who is there: tidegate session list";
    /// The disk has no room for its message.
    DiskFull "disk_full"
        "{who} cannot publish to {detail}."
        "See what fills the disk: tidegate status. End sessions that nobody needs any more: tidegate session end CLIENT";
    /// A queue has no room for its message.
    QueueFull "queue_full"
        "{who} cannot publish to {detail}."
        "Look after the consumer of the queue, or raise messages_max and bytes_max of [queue].";
    /// There is no room for its retained message.
    RetainedFull "retained_full"
        "{who} cannot publish to {detail}: there are as many retained messages as there may be."
        "Raise limits.retained_messages_max or limits.retained_memory_max, or delete retained messages that nobody needs.";
    /// Its pack became a dead letter.
    BadPack "bad_pack"
        "{who} sent a pack that became a dead letter, on {detail}."
        "Compare the pack topic and the rules of that gateway with [[unpack]], the ACL and limits.packet_max here. The pack is in the \
         queue dead-letters.";
    /// Its session ends with its connection, it fills the disk and takes nothing.
    Stalled "stalled"
        "{who} is disconnected: it does not acknowledge its messages. {detail}."
        "Restart that client, or let it subscribe with QoS 0 if it may miss messages.";
    /// Its keep-alive has expired.
    Silent "silent"
        "{who} is cut off: nothing came from it for {detail}."
        "Look at the power and the network of the device. If both are well, set a longer keep-alive in it.";
    /// It connected and did not log in.
    NoLogin "no_login"
        "{who} is cut off: it connected and did not log in within {detail}."
        "If it is a device, compare its port with the listeners. If it is a monitor, let it close its connection at once.";
    /// It was too slow with a large packet while others waited.
    Slow "slow"
        "{who} is cut off: its packet came too slowly while others waited for memory."
        "Raise limits.read_buffers_max, or let the device send smaller messages.";
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cause_has_a_name_of_its_own_a_sentence_and_a_remedy() {
        let mut codes: Vec<_> = Cause::ALL.iter().map(|cause| cause.code()).collect();
        codes.sort_unstable();
        codes.dedup();
        assert_eq!(codes.len(), Cause::ALL.len());
        for cause in Cause::ALL {
            let (text, hint) = cause.templates();
            assert!(text.ends_with('.') && hint.len() > 20, "{cause:?}");
            assert!(text.contains("{who}") || text.contains("{client}"), "{cause:?} names nobody");
        }
    }
}
