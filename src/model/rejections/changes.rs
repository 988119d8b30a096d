//! What has happened since a rejection that may have resolved it.
//!
//! Only the client's next attempt shows whether it has. Until then the rejection stays open, and its advice
//! names the change instead of asking for it again.

use crate::QueueKey;
use crate::text::remedy::Remedy;

/// What had no room for a rejected message. With this the broker can tell later whether that has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoomShortage {
    /// A queue was at its own limit.
    Queue {
        /// The full queue.
        queue: QueueKey,
        /// The messages that it held.
        messages: u64,
    },
    /// A queue got no more of its disk.
    DiskShare {
        /// The queue that was to get the message.
        queue: QueueKey,
        /// The size of the message.
        bytes: u32,
        /// The percentage at which the disk counts as full for the message's topic.
        disk_part: Option<u8>,
    },
    /// The store's disk was full for everybody.
    Disk,
    /// The retained messages were at a limit.
    Retained {
        /// The memory that the message would take among them.
        bytes: u64,
    },
}

/// A change that may have resolved a rejection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResolvingChange {
    /// The password file has got the user that the client sent.
    UserAdded,
    /// The client's user has another password.
    PasswordChanged,
    /// A listener has begun to admit clients without a login.
    AnonymousAdmitted,
    /// The ACL allows the topic of the client's will.
    WillAllowed,
    /// The session of another user that had the client's ID has ended.
    SessionEnded,
    /// A listener has loaded a changed `client_ca_file`.
    ClientCaChanged,
    /// A listener has loaded a changed `cert_file`.
    CertificateChanged,
    /// The [`RoomShortage`] of room has ended.
    RoomMade,
    /// The rejected client gave too few names to be recognized, and some client has logged in from its address.
    LoginFromAddress,
}

impl ResolvingChange {
    /// The advice after this change, for a rejection whose remedy was `remedy`.
    pub(super) fn advice(self, remedy: Remedy) -> Remedy {
        let applied = match self {
            Self::UserAdded => "The user has been added since",
            Self::PasswordChanged => "The user's password has been changed since",
            Self::AnonymousAdmitted => "A listener admits clients without a login now",
            Self::WillAllowed => "The ACL allows this will now",
            Self::SessionEnded => "That session has ended since",
            Self::ClientCaChanged => "A listener has loaded a changed client_ca_file since",
            Self::CertificateChanged => "The gateway has loaded a new certificate since",
            Self::RoomMade => "There is room again",
            Self::LoginFromAddress => {
                let doubt = "A client has connected from this address since. It may be another one, and then \
                             this still applies.";
                return Remedy::from(doubt).then(remedy);
            }
        };
        format!("{applied}, so the client's next attempt may succeed.").into()
    }
}
