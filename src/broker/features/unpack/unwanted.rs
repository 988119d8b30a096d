//! Packs of which nobody would get anything: no message is forwarded or delivered. A pack that has only
//! retained values is not one of them, since they are kept here.
//!
//! With receipts the gateway keeps such a pack for `subscriber_wait` (`waits`). After that, or without
//! receipts, it becomes a dead letter. Its retained values take effect then, because at a retry they could
//! replace newer ones. Only their ids are recorded, so a retry brings all the rest.
//!
//! A large message is judged when it is complete. Its stored pieces would expire, so all of it becomes dead
//! letters then.

use tidegate_model::limits::unpack::SUBSCRIBER_WAIT_MILLIS_DEFAULT;
use tidegate_model::pack::{self, MessageToPack, PackHead, UnpackedMessage};
use tidegate_model::{BrokerConfig, Message, MessageHead, Qos};

use super::contents::NewMessage;
use super::pieces::LargeMessageKey;
use super::waits::SiteQueue;
use super::{ReceivedPack, UnpackError, Unpacker};
use crate::core::Dispatcher;

/// What is known of a pack that nobody would get.
#[derive(Debug)]
pub(super) struct UnwantedPack {
    /// The pack's first message that would be discarded, as it would be published.
    pub(super) message: Message,
    /// The pack's retained values and deletions that have an ID.
    pub(super) values: Vec<NewMessage>,
    /// Set if the pack was the final piece of a large message: what is needed to make dead letters of the
    /// whole message, and to remove its stored pieces.
    pub(super) last_piece: Option<LastPiece>,
}

#[derive(Debug)]
pub(super) struct LastPiece {
    pub(super) key: LargeMessageKey,
    /// The entry of the large message, without its payload.
    pub(super) entry: UnpackedMessage,
    pub(super) crc32: u32,
}

impl UnwantedPack {
    /// Says why the pack is unwanted, for the operators of the gateway and of the unpacker.
    pub(super) fn explain(&self) -> String {
        format!("no subscriber and no out rule of the unpacker takes {}", self.message.topic())
    }
}

impl Unpacker {
    /// Whether the gateway should keep an unwanted pack and send it again, because `subscriber_wait` has not
    /// run out. Only for packs that ask for a receipt.
    pub(super) fn waits_for_subscriber(
        &mut self,
        limits: &BrokerConfig,
        arrival: &ReceivedPack<'_>,
        head: &PackHead,
        unwanted: &UnwantedPack,
    ) -> bool {
        let of_both_sides = [limits.unpack_wait_millis, head.subscriber_wait_millis];
        let wait_millis = of_both_sides.into_iter().flatten().min().unwrap_or(SUBSCRIBER_WAIT_MILLIS_DEFAULT);
        let queue = SiteQueue::new(arrival.message.topic(), &head.queue);
        self.waits.may_wait(queue, unwanted.message.topic(), wait_millis, arrival.now.mono)
    }

    /// Keeps a pack whose messages have no receiver as a dead letter. If the pack was the final piece of a
    /// large message, the whole message is cut into pieces again, and each becomes a dead letter.
    pub(super) fn store_unwanted(
        &mut self,
        dispatcher: &mut Dispatcher,
        arrival: &ReceivedPack<'_>,
        head: &PackHead,
        unwanted: &UnwantedPack,
    ) -> Result<(), UnpackError> {
        if self.commit(dispatcher, arrival, head, &unwanted.values).is_some() {
            // Report the store as busy: the other values follow when the pack is offered again.
            return Err(UnpackError::Busy);
        }
        let why = unwanted.explain();
        let Some(LastPiece { key, entry, crc32 }) = &unwanted.last_piece else {
            return self.make_dead_letter(dispatcher, arrival, Some(&head.queue), &why);
        };
        let whole = MessageToPack { payload: unwanted.message.payload(), ..entry.as_item() };
        let mut offset = 0;
        while offset < whole.payload.len() {
            let piece =
                pack::write_piece(head, &whole, *crc32, offset, pack::PACK_BYTES_MAX).map_err(|_| {
                    UnpackError::NoRoom("the properties of the message do not fit into a dead letter")
                })?;
            let published = arrival.message.published();
            let letter_head = MessageHead { qos: Qos::AtLeastOnce, published, ..MessageHead::default() };
            let message = Message::new(arrival.message.topic(), &piece.bytes, letter_head);
            let of_piece = ReceivedPack { message: &message, own_name: None, ..*arrival };
            self.make_dead_letter(dispatcher, &of_piece, Some(&head.queue), &why)?;
            offset = piece.end;
        }
        self.pieces.remove(dispatcher, key);
        Ok(())
    }
}
