//! The ports of a bridge to the local broker: one for each of its queues.
//!
//! Bounds: those of each port, and one command beside them.

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use tidegate_model::{ClientCommand, ClientEvent, Priority};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::mpsc::{Receiver, Sender};
use tokio::time::timeout;

use super::port::{PortRequests, port};

/// Open ports. Dropping them ends the connections of the bridge's sessions.
pub(crate) struct LinkPorts {
    pub commands: PortCommands,
    pub events: PortEvents,
}

/// What the bridge tells the broker.
pub(crate) struct PortCommands {
    open: Vec<(Priority, Sender<ClientCommand>)>,
    /// A command that found its port full.
    stalled: Option<(Priority, ClientCommand)>,
}

/// What the broker tells the bridge.
pub(crate) struct PortEvents {
    open: Vec<(Priority, Receiver<ClientEvent>)>,
    /// The index of the port that is polled first. It rotates, so that no port starves the others.
    first: usize,
}

impl LinkPorts {
    /// Opens a port for each priority, with room for `window` deliveries. `None`: the driver has stopped.
    pub(crate) async fn ask(priorities: &[Priority], window: u16, requests: &PortRequests) -> Option<Self> {
        let mut commands = Vec::new();
        let mut events = Vec::new();
        for priority in priorities {
            let (own, peer) = port(window);
            requests.send(peer).await.ok()?;
            commands.push((*priority, own.commands));
            events.push((*priority, own.events));
        }
        Some(Self {
            commands: PortCommands { open: commands, stalled: None },
            events: PortEvents { open: events, first: 0 },
        })
    }

    /// Ends the connections, and waits at most `patience` until the broker has handled their last commands and
    /// closed its ends. Deliveries that still come stay unsettled.
    pub(crate) async fn close(self, patience: Duration) {
        drop(self.commands);
        let closed = async {
            for (_, mut port) in self.events.open {
                while port.recv().await.is_some() {}
            }
        };
        let _is_late = timeout(patience, closed).await;
    }
}

impl PortEvents {
    /// Waits for events, and appends up to `at_most` from one port. Returns that port's priority and the
    /// count, which is 0 if the broker has closed the port.
    pub(crate) async fn receive(
        &mut self,
        events: &mut Vec<ClientEvent>,
        at_most: usize,
    ) -> (Priority, usize) {
        self.first = (self.first + 1) % self.open.len();
        let (late, early) = self.open.split_at_mut(self.first);
        poll_fn(|cx| {
            for (priority, port) in early.iter_mut().chain(late.iter_mut()) {
                if let Poll::Ready(count) = port.poll_recv_many(cx, events, at_most) {
                    return Poll::Ready((*priority, count));
                }
            }
            Poll::Pending
        })
        .await
    }
}

impl PortCommands {
    /// Passes commands on until one finds its port full.
    pub(crate) fn tell(&mut self, mut next: impl FnMut() -> Option<(Priority, ClientCommand)>) {
        while let Some((priority, command)) = self.stalled.take().or_else(&mut next) {
            match self.port(priority).map(|port| port.try_send(command)) {
                Some(Err(TrySendError::Full(command))) => {
                    self.stalled = Some((priority, command));
                    return;
                }
                // Drop the command if the port is closed: its event channel closes too, which ends the attachment.
                Some(Err(TrySendError::Closed(_))) => return,
                Some(Ok(())) | None => {}
            }
        }
    }

    /// As [`tell`](Self::tell), but waits for room. Ends early when the broker has closed a port.
    pub(crate) async fn tell_all(&mut self, mut next: impl FnMut() -> Option<(Priority, ClientCommand)>) {
        while let Some((priority, command)) = self.stalled.take().or_else(&mut next) {
            if let Some(port) = self.port(priority)
                && port.send(command).await.is_err()
            {
                return;
            }
        }
    }

    /// Completes when there is room for the stalled command. Never completes if no command is stalled.
    pub(crate) async fn room(&self) {
        match self.stalled.as_ref().and_then(|(priority, _)| self.port(*priority)) {
            // Wait for room in the port. Ignore the error of a closed port, which the event channel reports too.
            Some(port) => drop(port.reserve().await),
            None => std::future::pending().await,
        }
    }

    fn port(&self, priority: Priority) -> Option<&Sender<ClientCommand>> {
        self.open.iter().find(|(of, _)| *of == priority).map(|(_, port)| port)
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt;

    use super::*;
    use crate::io::port::PortPeer;

    async fn two_ports() -> (LinkPorts, [PortPeer; 2]) {
        let (requests, mut peers) = tokio::sync::mpsc::channel(2);
        let ports = LinkPorts::ask(&[Priority::Normal, Priority::High], 1, &requests).await.unwrap();
        (ports, [(); 2].map(|()| peers.try_recv().unwrap()))
    }

    #[tokio::test]
    async fn closing_waits_until_the_broker_has_closed_each_port() {
        let (ports, peers) = two_ports().await;
        let mut closing = pin!(ports.close(Duration::from_secs(3600)));
        for peer in peers {
            assert!(closing.as_mut().now_or_never().is_none());
            assert!(peer.commands.is_closed());
        }
        assert!(closing.now_or_never().is_some());
    }

    #[tokio::test]
    async fn closing_gives_up_on_a_broker_that_is_stalled() {
        let (ports, _stalled) = two_ports().await;
        assert!(timeout(Duration::from_secs(9), ports.close(Duration::from_millis(1))).await.is_ok());
    }
}
