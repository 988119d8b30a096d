//! When TCP must acknowledge a client's bytes at once.
//!
//! Nothing answers a client's PUBACK or PUBCOMP, so TCP delays its own acknowledgement by 40 ms. A client
//! with Nagle's algorithm holds its next PUBLISH back for that long. Only a client that both publishes and
//! receives can be affected, so no other one costs a system call.

use std::cell::Cell;

use tidegate_mqtt::connection::Event;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Idle,
    /// The client has published since the last prompt acknowledgement.
    HasPublished,
    /// After that, it has sent a packet that gets no answer.
    Due,
}

/// Of one connection.
#[derive(Debug, Default)]
pub(super) struct TcpAck(Cell<State>);

impl TcpAck {
    #[inline]
    pub(super) fn note(&mut self, event: &Event<'_>) {
        let state = self.0.get_mut();
        match event {
            Event::Publish(_) => *state = State::HasPublished,
            Event::Puback(_) | Event::Pubcomp(_) if *state == State::HasPublished => *state = State::Due,
            _ => {}
        }
    }

    /// Whether it is due, once.
    #[inline]
    pub(super) fn take(&self) -> bool {
        let is_due = self.0.get() == State::Due;
        if is_due {
            self.0.set(State::Idle);
        }
        is_due
    }
}
