//! Every cause with its code, its message and its remedy. Log, terminal and HTTP all use this table.
//!
//! In a text `{who}` is the client with its address; `{client}`, `{user}`, `{address}` and `{detail}` are
//! filled in. An exclamation mark, as in `{user!}`, quotes the name for a shell command. So do
//! `{topic!}`, what the ACL has denied, and `{login!}`, the user or `-` for an anonymous client.
//! `{acl}` is the path of the ACL file, and `{sign_again}` the command that signs a certificate again.

use StepTemplate::{Run, RunElsewhere, Say};

/// The text of a step, and its command. See the methods of [`Remedy`](crate::text::remedy::Remedy).
#[derive(Clone, Copy)]
pub(super) enum StepTemplate {
    Say(&'static str),
    Run(&'static str, &'static str),
    RunElsewhere(&'static str, &'static str),
}

macro_rules! causes {
    ($($(#[$doc:meta])* $cause:ident $code:literal $text:literal $($step:expr),+;)*) => {
        /// Why a client was rejected, limited or disconnected.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum RejectionCause {
            $($(#[$doc])* $cause,)*
        }

        impl RejectionCause {
            /// Every variant.
            pub const ALL: &[RejectionCause] = &[$(RejectionCause::$cause),*];

            /// The cause's name in JSON and metrics, which never changes.
            pub fn code(self) -> &'static str {
                match self { $(RejectionCause::$cause => $code,)* }
            }

            /// The templates of the message and the remedy.
            pub(super) fn templates(self) -> (&'static str, &'static [StepTemplate]) {
                match self { $(RejectionCause::$cause => ($text, &[$($step),+]),)* }
            }
        }
    };
}

impl RejectionCause {
    /// The causes that a change of the ACL resolves.
    pub const DENIALS: [Self; 3] = [Self::PublishDenied, Self::SubscribeDenied, Self::ReadDenied];

    /// The cause with this [`code`](Self::code). `None`: a later release has added it.
    pub fn of_code(code: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|cause| cause.code() == code)
    }

    /// Whether the cause keeps a client from connecting.
    pub fn keeps_out(self) -> bool {
        self.ends_with_login() && self != Self::Silent
    }

    /// Whether an accepted login resolves the cause.
    pub(super) fn ends_with_login(self) -> bool {
        use RejectionCause::*;
        matches!(self, WrongPassword | UnknownUser | Nobody | Token | Scram | Method | TooManyTries | Busy)
            || matches!(self, LoginEnded | OtherUser | ClientId | WillDenied | WillRejected | Full | Silent)
            || matches!(self, PlainOnTls | TlsOnPlain | OtherProtocol | ProxyHeader | NoLogin | Tls | TlsLeft)
            || matches!(self, TlsUntrusted | TlsAuthority | TlsExpired | TlsRevoked | TlsNoCertificate)
            || matches!(self, TlsLegacy | TlsSigner | TlsVersion | MqttVersion)
            || matches!(self, TlsSignerOutside | Viewer | DeletedUser | LockedOut | Stranger)
            || matches!(self, TlsListener | WebSocketPath | WebSocketProtocol | WebSocketRequest)
    }

    /// Whether the details of this cause are names, such as topics, and not sentences.
    pub(super) fn lists_names(self) -> bool {
        use RejectionCause::{
            DiskFull, FilterRejected, ForeignWildcard, PublishDenied, QueueFull, RetainedFull,
        };
        use RejectionCause::{RetainedTooLarge, SubscribeDenied, TooManyQueues, TopicRejected};
        matches!(
            self,
            DiskFull
                | FilterRejected
                | ForeignWildcard
                | PublishDenied
                | QueueFull
                | RetainedFull
                | RetainedTooLarge
                | SubscribeDenied
                | TooManyQueues
                | TopicRejected
        )
    }
}

causes! {
    /// The password is wrong.
    WrongPassword "wrong_password"
        "{who} is rejected: wrong password for user {user}."
        Run(
            "Correct the password in the device, or set a new one",
            "tidegate passwd {passwords!} {user!} && tidegate reload",
        );
    /// The password file does not have the user.
    UnknownUser "unknown_user"
        "{who} is rejected: there is no user {user}."
        Run(
            "Correct the name in the device, or add the user",
            "tidegate passwd {passwords!} {user!} && tidegate reload",
        );
    /// No credentials, and the listener requires some.
    Nobody "nobody"
        "{who} is rejected: it sends no user name and no token."
        Say("Enter a user name and password in the device. To admit devices without a login, see \
             docs/troubleshooting.md.");
    /// No credentials, and the listener admits only the clients of this machine without them.
    Stranger "stranger"
        "{who} is rejected: it has no login, and comes through a proxy, under another host name, or from a web \
         page that is not of the local network."
        Say("Give it a login. Or give its listener this line, and reload: allow_anonymous_remote = \"yes, anyone \
             who reaches this address may connect\"");
    /// The password is that of a viewer of the web UI, whom the ACL does not name.
    Viewer "viewer"
        "{who} is rejected: user {user} is only a viewer of the web UI (admin.viewers)."
        Say("Give the client a user of its own. Or name the viewer in the ACL, and reload. This line lets it read \
             all topics: allow read # user {user!}");
    /// The client's certificate names a user who was deleted.
    DeletedUser "deleted_user"
        "{who} is rejected: user {user} was deleted, so its certificates no longer count."
        Say("Give a new device another name. To admit all certificates of this name again, remove its line, which \
             ends in :!, from the password file or from that of the web UI, and reload.");
    /// A line of a password file with the user's name is invalid, or gives it a second password.
    LockedOut "locked_out"
        "{who} is rejected: user {user} is locked out, because {detail} is invalid or gives it a second password."
        Run("Correct or remove that line, and then", "tidegate reload");
    /// The token is invalid.
    Token "token"
        "{who} is rejected: its token is not accepted, {detail}."
        Say("Give the device a new token that matches the [jwt] section of the configuration.");
    /// An extended authentication has failed.
    Scram "scram"
        "{who} is rejected: {detail}."
        Run(
            "Correct the user name and password in the device. To enable SCRAM for a user",
            "tidegate passwd {passwords!} USER --scram",
        );
    /// The client asks for a method that is not offered.
    Method "method"
        "{who} is rejected: it requests an unsupported authentication method."
        Say("Configure the device for a user name and password, or for SCRAM-SHA-256.");
    /// The client's version of MQTT is one that its listener is configured to reject.
    MqttVersion "mqtt_version"
        "{who} is rejected: it speaks MQTT {detail}, which this listener does not accept."
        Run(
            "Choose another MQTT version in the device, or add this one to the listener's mqtt_versions \
             (accept_protocol_versions in a mosquitto.conf) and run",
            "tidegate reload",
        );
    /// Too many wrong passwords came from the client's address.
    TooManyTries "too_many_tries"
        "{who} is blocked for a minute: too many wrong passwords came from its address."
        Say("Correct the password in the device that keeps retrying. The limit is \
             access.failures_per_minute.");
    /// The password was not checked: too many logins wait for their turn, or the client has given up waiting.
    Busy "logins_busy"
        "{who} cannot log in for now: {detail}."
        Say("This is normal when many devices reconnect at once. Otherwise raise access.hash_memory_max."),
        Run(
            "A password that is stored for SCRAM is checked sooner, with no change to the device. But it is \
             cheaper to guess from a stolen file, and Mosquitto cannot read it. To store it so",
            "tidegate passwd --scram {passwords!} {user!} && tidegate reload",
        );
    /// The login of an open connection is no longer valid.
    LoginEnded "login_ended"
        "{who} is disconnected: its login is no longer valid."
        Say("Its token has expired, its certificate was revoked, or its user was changed or removed. Update \
             the credentials in the device.");
    /// The session belongs to another user.
    OtherUser "other_user"
        "{who} is rejected: the session {client} belongs to another user."
        Run(
            "Give the device a unique client ID, or delete the old session",
            "tidegate session end {client!}",
        );
    /// Two connections with one client ID keep disconnecting each other.
    SameClientId "same_client_id"
        "The client ID {client} is used twice, {detail}: each new connection disconnects the other."
        Say("Give each device a unique client ID. If there is only one device, it reconnects often: check \
             its network.");
    /// Two STOMP connections keep taking one durable subscription from each other.
    SameSubscription "same_subscription"
        "The durable subscription {client} is used twice, {detail}: each new connection disconnects the \
         other."
        Say("Give each program its own client-id, or let them share a named queue that binds the topic. If \
             there is only one program, it reconnects often: check its network.");
    /// Plain text on a TLS port.
    PlainOnTls "plain_on_tls"
        "{who} is rejected: it speaks {detail} without TLS, and this port requires TLS."
        Say("Enable TLS in the device, or connect it to a listener without TLS (mqtt://).");
    /// TLS on a plain port.
    TlsOnPlain "tls_on_plain"
        "{who} is rejected: it speaks TLS, and this port does not use TLS."
        Say("Connect the device to a TLS listener (mqtts://, usually port 8883), or disable TLS in the \
             device.");
    /// The client speaks another protocol than its listener.
    OtherProtocol "other_protocol"
        "{who} is rejected: it sends {detail}."
        Run("Compare the port in the device with the listeners", "tidegate check"),
        Say("WebSocket clients need a ws:// or wss:// listener.");
    /// The client does not trust our certificate.
    TlsUntrusted "tls_untrusted"
        "{who} closed the connection: it does not trust the certificate of this gateway ({detail})."
        Run(
            "Install the CA that signed this listener's cert_file in the device, and connect to a host \
             name that the certificate lists. To add one to the certificate of init",
            "tidegate cert server NAME",
        );
    /// The client disconnected during or right after the TLS handshake, without an alert.
    TlsLeft "tls_left"
        "{who} closed the connection {detail}, without a TLS alert."
        Say("The client may not trust the certificate of this gateway: install its CA in the device. Port \
             monitors cause this too.");
    /// The client's certificate is from an unknown CA.
    TlsAuthority "tls_authority"
        "{who} is rejected: its certificate is signed by an unknown CA."
        Run(
            "Give the device a certificate from a CA in client_ca_file, or add its CA to that file and run",
            "tidegate reload",
        );
    /// The client's certificate is signed by an entry of the CA file that is no CA.
    TlsSigner "tls_signer"
        "{who} is rejected: its certificate is signed by an entry of client_ca_file that is marked CA:false."
        RunElsewhere(
            "If a device has renewed its own certificate, replace its entry. Only if the entry is meant as \
             a CA, issue it again with its key and subject, and put NEWFILE in its place",
            "echo basicConstraints=critical,CA:TRUE >ca.ext && openssl x509 -in ca.crt -signkey ca.key \
             -days 3650 -clrext -extfile ca.ext -out NEWFILE",
        );
    /// Only an entry of the CA file that leads to no root for clients vouches for the client's certificate.
    TlsSignerOutside "tls_signer_outside"
        "{who} is rejected: its certificate is signed by a CA that is not for clients, or whose root is not in \
         client_ca_file."
        Run(
            "If all that this CA signs may log in, add its root to client_ca_file, or give its devices a listener \
             whose file has only this CA. To see which entry it is",
            "tidegate check",
        );
    /// The client's certificate is of X.509 version 1, and does not meet the conditions for that.
    TlsLegacy "tls_legacy"
        "{who} is rejected: its certificate is X.509 version 1, and {detail}."
        RunElsewhere(
            "In any case, a CA in client_ca_file can sign the device's request again as version 3",
            "{sign_again}",
        );
    /// The client's certificate has expired or is not valid yet.
    TlsExpired "tls_expired"
        "{who} is rejected: its certificate {detail}."
        Run(
            "Give the device a new certificate. If the certificate is valid, check the clock of this \
             gateway",
            "date",
        );
    /// The client's certificate was revoked.
    TlsRevoked "tls_revoked"
        "{who} is rejected: its certificate was revoked."
        Say("Give the device a new certificate. Revoked certificates are listed in client_crl_file.");
    /// The client sent no certificate, and its listener requires one.
    TlsNoCertificate "tls_no_certificate"
        "{who} is rejected: it sends no certificate, and this listener requires one."
        Say("Install a certificate and its key in the device, or set client_cert = \"optional\" for the \
             listener.");
    /// The client offers only versions of TLS that its listener is configured to reject.
    TlsVersion "tls_version"
        "{who} is rejected: it does not offer TLS 1.3, which this listener requires."
        Say("Enable TLS 1.3 in the device, or remove tls_version_min (tls_version in a mosquitto.conf) from \
             the listener and restart the gateway.");
    /// The listener has no certificate, because its files cannot be loaded.
    TlsListener "tls_listener"
        "{who} is rejected: the listener {detail} could not load its TLS files."
        Run("The device is not at fault. For the file and the remedy", "tidegate status");
    /// Another failure of TLS.
    Tls "tls"
        "{who} is rejected: TLS failed, {detail}."
        RunElsewhere(
            "The log of the device may tell more. To test the listener from the device's network",
            "openssl s_client -connect HOST:PORT",
        );
    /// The header of a proxy is missing or malformed.
    ProxyHeader "proxy_header"
        "{who} is rejected: its connection does not begin with a PROXY protocol header ({detail})."
        Say("Configure the proxy to send the header (send-proxy), or remove proxy_protocol = true from \
             this listener.");
    /// A WebSocket at a path that is not served.
    WebSocketPath "websocket_path"
        "{who} is rejected: it requests the WebSocket path {detail}."
        Say("Set the client's path to the one in the listener's URL.");
    /// A WebSocket with a sub-protocol that is not served.
    WebSocketProtocol "websocket_protocol"
        "{who} is rejected: it requests the WebSocket sub-protocol {detail}."
        Say("Set the client's sub-protocol (Sec-WebSocket-Protocol) to mqtt or v12.stomp.");
    /// The request on a WebSocket port is not a WebSocket handshake.
    WebSocketRequest "websocket_request"
        "{who} is rejected: this port is for WebSockets, and {detail}."
        Say("Connect the device to an mqtt:// listener, or enable WebSockets in it. This port does not \
             serve the web UI.");
    /// A packet over the limit.
    TooLarge "too_large"
        "{who} is disconnected: it sends {detail}."
        Say("Raise the limit and restart the gateway, or send smaller messages.");
    /// The payload of the client's message or will is over the limit.
    PayloadTooLarge "payload_too_large"
        "{who} sends {detail}, which is rejected."
        Say("Send smaller messages, or raise limits.payload_max (message_size_limit in a mosquitto.conf) \
             and restart the gateway.");
    /// The client broke the rules of its protocol.
    Protocol "protocol"
        "{who} is disconnected: protocol violation, {detail}."
        Say("This is a bug in the client. Update its firmware or its client library.");
    /// A frame was rejected with ERROR.
    StompError "stomp_error"
        "{who} is disconnected: {detail}."
        Say("The client got the same message before it was disconnected. Correct the frame that it sends.");
    /// A STOMP client has acknowledged a message of another connection, and stays connected.
    StaleAck "stale_ack"
        "{who} sends ACK or NACK for a message that another connection got, which is ignored."
        Say("This is normal after a reconnect, and the message is redelivered. If it keeps happening, make \
             the program acknowledge each message on the connection that got it.");
    /// A message exceeds the Maximum Packet Size of its recipient.
    TooLargeForClient "too_large_for_client"
        "{who} does not get a message that is too large for it, on {detail}."
        Say("Send shorter messages, or raise the Maximum Packet Size in the device, which is often the size of its \
             buffer.");
    /// A wildcard as other brokers write it.
    ForeignWildcard "foreign_wildcard"
        "{who} subscribes to {detail}, which is a literal name here, not a wildcard."
        Say("Use + for one level, # for all remaining levels and / between levels, such as \
             /topic/rates/+/zinc or /topic/rates/#");
    /// The ACL forbids the client to publish to a topic.
    PublishDenied "publish_denied"
        "{who} may not publish to {detail}."
        Run("To allow it, edit {acl} and run", "tidegate reload"),
        Run("For details", "tidegate acl explain {login!} {client!} write {topic!}");
    /// The ACL forbids the client to subscribe to a filter.
    SubscribeDenied "subscribe_denied"
        "{who} may not subscribe to {detail}."
        Run("To allow it, edit {acl} and run", "tidegate reload"),
        Run("For details", "tidegate acl explain {login!} {client!} subscribe {topic!}");
    /// The ACL denies the first message of a named queue to all its consumers.
    ReadDenied "read_denied"
        "{who} may not read {detail}."
        Run("Connect a consumer that may read the topic, or edit {acl} and run", "tidegate reload"),
        Run("For details", "tidegate acl explain {login!} {client!} read {topic!}");
    /// The ACL forbids the topic of the client's will.
    WillDenied "will_denied"
        "{who} is rejected: it may not publish its will to {detail}."
        Run(
            "Edit {acl}, or change the will in the device. For details",
            "tidegate acl explain {login!} {client!} write {topic!}",
        );
    /// The ACL forbids the topic of the client's will, and the client was admitted without the will.
    WillDropped "will_dropped"
        "{who} is connected without its will: it may not publish to {detail}."
        Run(
            "Edit {acl}, or change the will in the device. For details",
            "tidegate acl explain {login!} {client!} write {topic!}",
        );
    /// The topic of the client's will is invalid.
    WillRejected "will_refused"
        "{who} is rejected: its will topic is invalid, {detail}."
        Say("Correct the will topic in the device.");
    /// A topic that cannot be published to.
    TopicRejected "topic_refused"
        "{who} cannot publish: {detail}."
        Say("Correct the topic in the device.");
    /// An invalid topic filter.
    FilterRejected "filter_refused"
        "{who} cannot subscribe: {detail}."
        Say("Correct the filter in the device. If a limit is named, raise it and restart the gateway.");
    /// The client's client identifier cannot be used.
    ClientId "client_id"
        "{who} is rejected: its client ID {detail}."
        Say("Give the device another client ID.");
    /// A limit on a count, such as that of connections or sessions, is reached.
    Full "full"
        "{who} is rejected: {detail}."
        Run(
            "Raise the limit if this machine has enough memory. To see how much the limits allow",
            "tidegate check",
        ),
        Run("To list the clients", "tidegate session list");
    /// The disk has no room for the client's message.
    DiskFull "disk_full"
        "{who} cannot publish to {detail}."
        Run("To see what fills the disk", "tidegate status");
    /// A queue has no room for the client's message.
    QueueFull "queue_full"
        "{who} cannot publish to {detail}."
        Say("Check the queue's consumer, or raise messages_max and bytes_max: in the queue's \
             [[bridge_queue]], [[queue_rule]] or [[queue_def]] if it has one, else in [queue].");
    /// The client's message is for a new named queue, and all others have messages or are in use.
    TooManyQueues "too_many_queues"
        "{who} cannot publish to {detail}."
        Say("Raise that limit and restart the gateway, or delete queues that nobody consumes."),
        Run("To list them", "tidegate queue list");
    /// There is no room for the client's retained message.
    RetainedFull "retained_full"
        "{who} cannot retain a message on {detail}: the limit on retained messages is reached."
        Say("Raise limits.retained_messages_max or limits.retained_memory_max, or delete unused retained \
             messages.");
    /// The client's retained message is too large for the store's write-ahead log.
    RetainedTooLarge "retained_too_large"
        "{who} cannot retain a message on {detail}."
        Say("Publish the message without RETAIN, or give the store a larger write-ahead log."),
        Run(
            "For that, raise store.ring if it is below three times the message's size, stop the gateway, and \
             rebuild the store",
            "tidegate store backup COPY && tidegate store restore COPY",
        );
    /// The client's pack became a dead letter.
    BadPack "bad_pack"
        "{who} sent a pack that became a dead letter, on {detail}."
        Say("Compare the pack topic and the rules of that gateway with [[unpack]], the subscribers, the \
             out rules, the ACL and limits.packet_max here. The pack is in the queue dead-letters.");
    /// Some messages of a gateway's pack are rejected, and the gateway was told so.
    PackRejected "pack_rejected"
        "{who} sent a pack with messages that are rejected, on {detail}."
        Say("Compare the topics of that gateway with the subscribers, the out rules, the ACL and \
             limits.packet_max here. The gateway keeps the messages.");
    /// A client with a clean session fills the disk and acknowledges nothing.
    Stalled "stalled"
        "{who} is disconnected: it does not acknowledge its messages. {detail}."
        Say("Restart that client, or subscribe it with QoS 0 if it may miss messages.");
    /// The client's keep-alive has expired.
    Silent "silent"
        "{who} is disconnected: it sent nothing for {detail}."
        Say("Check the device's power and network. If both work, set a longer keep-alive in the device.");
    /// The client connected and did not log in.
    NoLogin "no_login"
        "{who} is disconnected: it connected and did not log in within {detail}."
        Say("If it is a device, compare its port with the listeners, or raise that limit if its network is \
             slow. A port monitor should close its connection at once.");
    /// The client was too slow with a large packet while others waited.
    Slow "slow"
        "{who} is disconnected: its packet arrived too slowly while others waited for memory."
        Say("Raise limits.read_buffers_max, or send smaller messages.");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cause_has_a_name_of_its_own_a_sentence_and_a_remedy() {
        let mut codes: Vec<_> = RejectionCause::ALL.iter().map(|cause| cause.code()).collect();
        codes.sort_unstable();
        codes.dedup();
        assert_eq!(codes.len(), RejectionCause::ALL.len());
        for cause in RejectionCause::ALL {
            let (text, steps) = cause.templates();
            assert!(text.ends_with('.'), "{cause:?}");
            for Say(prose) | Run(prose, _) | RunElsewhere(prose, _) in steps {
                assert!(!prose.contains("tidegate "), "{cause:?} has a command in its prose");
            }
            assert!(text.contains("{who}") || text.contains("{client}"), "{cause:?} names nobody");
        }
    }
}
