//! What a bridge reports so that the central broker ends up with the same retained values as this one.

use crate::message::Message;

/// A report on a bridge's connection. `standby` identifies the address, unless it is the first one.
#[derive(Clone, Debug)]
pub enum RetainedReport {
    /// A login is about to be sent. It waits until this is durable: its answer may get lost.
    LoginStarted {
        /// The address in use.
        standby: Option<u64>,
    },
    /// The central broker has refused that login, so it has made no session.
    LoginRefused {
        /// Where.
        standby: Option<u64>,
    },
    /// The central broker has accepted a login, which need not be that of the connection in use.
    Login {
        /// Where.
        standby: Option<u64>,
        /// Session Present. Without it the broker may have lost its retained values.
        is_resumed: bool,
    },
    /// Messages flow.
    Up {
        /// Where to.
        standby: Option<u64>,
        /// Retain Available.
        retains: bool,
    },
    /// This message was written to the connection with RETAIN.
    Sent(Message),
    /// The central broker has read the oldest of the messages that were sent and not confirmed before.
    Confirmed {
        /// The number of messages.
        messages: u64,
    },
    /// This message was written with RETAIN, in a pack that waits for its receipt. It is not counted as sent.
    Packed(Message),
    /// An unpacker has taken such a message.
    Unpacked(Message),
    /// The last pack has its receipt: the unpacker publishes no retained value of this link any more.
    PacksEnded,
    /// The connection has ended.
    Down,
}
