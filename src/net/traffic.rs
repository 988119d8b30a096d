//! Counters of what passed the protocol adapters.

/// Counts since the process started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Bytes read from clients.
    pub bytes_in: u64,
    /// Bytes written to clients.
    pub bytes_out: u64,
    /// MQTT packets from clients, of any type.
    pub packets_in: u64,
    /// MQTT packets to clients, of any type.
    pub packets_out: u64,
    /// Messages published by clients, by QoS.
    pub messages_in: [u64; 3],
    /// Messages sent to clients, by QoS; repetitions count again.
    pub messages_out: [u64; 3],
    /// Topics and payloads of `messages_in`, in bytes.
    pub message_bytes_in: [u64; 3],
    /// Topics and payloads of `messages_out`, in bytes.
    pub message_bytes_out: [u64; 3],
    /// Connections that were closed.
    pub closed: u64,
    /// Sockets accepted.
    pub accepted: u64,
    /// Sockets closed at once because of `connections_max`.
    pub refused_connections: u64,
    /// Connections that sent a malformed packet or violated the protocol.
    pub malformed: u64,
    /// Connections whose packet was larger than allowed.
    pub packet_too_large: u64,
    /// Logins that were denied, as for missing or wrong credentials.
    pub denied_logins: u64,
    /// Connections that did not log in in time.
    pub login_timeouts: u64,
    /// Connections that were silent for too long.
    pub keep_alive_timeouts: u64,
    /// Messages that were not sent to a client because they exceed its Maximum Packet Size.
    pub oversized_for_client: u64,
    /// Messages and commits that had to wait for room.
    pub waited_for_room: u64,
    /// Connections ended because partly received packets took too much memory.
    pub read_buffer_limit: u64,
    /// Large packets that had to wait for a reservation of read buffers.
    pub large_packets_held_back: u64,
}

/// What all clients together have published since the start.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PublishedTotals {
    pub(crate) messages: u64,
    pub(crate) bytes: u64,
}

impl Traffic {
    /// The messages from clients and their bytes, summed over all QoS levels.
    pub(crate) fn received(&self) -> PublishedTotals {
        PublishedTotals { messages: self.messages_in.iter().sum(), bytes: self.message_bytes_in.iter().sum() }
    }
}
