//! Why a client's connection ended.

use tidegate_model::CloseReason;
use tidegate_model::rejections::RejectionCause;

/// Why a client's connection ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DisconnectReason {
    /// The client sent a DISCONNECT.
    Clean,
    /// The socket closed or failed.
    Lost,
    /// The keep-alive or the heart-beat timed out.
    KeepAlive,
    /// The same client identifier connected again.
    TakenOver,
    /// An operator disconnected the client.
    Operator,
    /// The client's token expired, or its user was changed or removed.
    LoginEnded,
    /// The client violated the protocol.
    Protocol,
    /// A limit was reached.
    Limit,
    /// The gateway closed the connection for another reason, mostly to reject a request.
    Closed,
}

impl DisconnectReason {
    /// The reason's name in JSON, which never changes, and its text for people.
    pub fn describe(self) -> (&'static str, &'static str) {
        match self {
            Self::Clean => ("disconnect", "it disconnected normally"),
            Self::Lost => ("connection_lost", "the connection was lost without a DISCONNECT"),
            Self::KeepAlive => ("keep_alive", "its keep-alive timed out"),
            Self::TakenOver => ("taken_over", "a new connection took over its client ID"),
            Self::Operator => ("operator", "an operator disconnected it"),
            Self::LoginEnded => ("login_ended", "its login was no longer valid"),
            Self::Protocol => ("protocol", "it violated the protocol"),
            Self::Limit => ("limit", "it exceeded a limit"),
            Self::Closed => ("closed", "the gateway closed the connection"),
        }
    }

    /// Whether the connection ended although neither side meant to end it.
    pub fn is_loss(self) -> bool {
        matches!(self, Self::Lost | Self::KeepAlive)
    }

    /// The ending for a client's mistake that an adapter has found; `None` if the connection stays open.
    pub(crate) fn of_mistake(cause: RejectionCause) -> Option<Self> {
        match cause {
            RejectionCause::ForeignWildcard => None,
            RejectionCause::Silent => Some(Self::KeepAlive),
            RejectionCause::TooLarge | RejectionCause::Stalled => Some(Self::Limit),
            RejectionCause::Protocol => Some(Self::Protocol),
            _ => Some(Self::Closed),
        }
    }
}

impl From<CloseReason> for DisconnectReason {
    fn from(reason: CloseReason) -> Self {
        match reason {
            CloseReason::TakenOver => Self::TakenOver,
            CloseReason::ShuttingDown | CloseReason::Administrative => Self::Closed,
            CloseReason::ProtocolViolation => Self::Protocol,
            CloseReason::QuotaExceeded => Self::Limit,
            CloseReason::NotAuthorized => Self::LoginEnded,
        }
    }
}
