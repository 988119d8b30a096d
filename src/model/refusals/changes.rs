//! What has happened since a rejection that may have resolved it.
//!
//! Only the client's next attempt shows whether it has. Until then the rejection stays open, and its advice
//! names the change instead of asking for it again.

/// A change that may have resolved a rejection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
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
    /// The rejected client gave too few names to be recognized, and some client has logged in from its address.
    LoginFromAddress,
}

impl Change {
    /// The advice after this change, for a rejection whose remedy was `remedy`.
    pub(super) fn advice(self, remedy: &str) -> String {
        let applied = match self {
            Self::UserAdded => "The user has been added since",
            Self::PasswordChanged => "The user's password has been changed since",
            Self::AnonymousAdmitted => "A listener admits clients without a login now",
            Self::WillAllowed => "The ACL allows this will now",
            Self::SessionEnded => "That session has ended since",
            Self::LoginFromAddress => {
                return format!(
                    "A client has connected from this address since. It may be another one, and then this \
                     still applies. {remedy}"
                );
            }
        };
        format!("{applied}, so the client's next attempt may succeed.")
    }
}
