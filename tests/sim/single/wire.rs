//! One end of a simulated socket.

use std::collections::VecDeque;

use tidegate_model::ConnId;

#[derive(Debug)]
pub struct Wire {
    pub id: ConnId,
    /// Bytes on their way to the gateway, and from it.
    pub up: VecDeque<u8>,
    pub down: Vec<u8>,
    /// The start of an incomplete packet.
    pub half: Vec<u8>,
    /// The gateway has closed it, or will read no more.
    pub ended: bool,
    /// The gateway reads no more until it has answered.
    pub blocked: bool,
}

impl Wire {
    pub fn new(id: ConnId) -> Self {
        Self { id, up: VecDeque::new(), down: vec![], half: vec![], ended: false, blocked: false }
    }

    /// All that has arrived and is not decoded yet.
    pub fn take_input(&mut self) -> Vec<u8> {
        let mut input = std::mem::take(&mut self.half);
        input.append(&mut self.down);
        input
    }
}
