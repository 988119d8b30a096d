//! What a session is, and which rules apply to it.

/// Who is behind a session.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SessionKind {
    /// An MQTT or STOMP client.
    #[default]
    Client,
    /// A link of a bridge of this process.
    Bridge,
    /// The admin interface, while it publishes an operator's message.
    Operator,
}

impl SessionKind {
    /// It connects from outside this process.
    #[inline]
    pub fn is_client(self) -> bool {
        self == Self::Client
    }

    /// It forwards its queue to a central broker.
    #[inline]
    pub fn is_bridge(self) -> bool {
        self == Self::Bridge
    }

    /// The limits for clients apply. The configuration bounds the other kinds, and clients must not be able
    /// to take their place.
    #[inline]
    pub fn has_client_limits(self) -> bool {
        self.is_client()
    }

    /// Its login is checked, and the ACL applies.
    #[inline]
    pub fn has_access_control(self) -> bool {
        self.is_client()
    }

    /// It may publish to reserved topics, such as those below `$SYS/`.
    #[inline]
    pub fn may_publish_reserved(self) -> bool {
        !self.is_client()
    }
}
