//! Packs as dead letters, and their retry.
//!
//! The pack itself is the letter, so that no topic appears there which its publisher may not use. The ids of
//! its rejected messages are not recorded, so a retry brings exactly those.

use std::sync::Arc;

use tidegate_model::api::OperateError;
use tidegate_model::limits::DEAD_LETTERS;
use tidegate_model::message::dead_letter::{CLIENT, DETAIL, ORIGIN, REASON};
use tidegate_model::rejections::RejectionCause;
use tidegate_model::rejections::text::plain;
use tidegate_model::topic::QUEUE_PREFIX;
use tidegate_model::{BrokerConfig, Message, Now, Qos, pack};

use super::{ReceivedPack, UnpackError, Unpacker};
use crate::core::Dispatcher;
use crate::core::named::dead_letters::{DeadLetterReason, dead_letter, property};
use crate::core::publish::backpressure::WaitPolicy;
use crate::state::demand::DiskClaim;

/// Longest reason in a dead letter, in bytes.
const DETAIL_BYTES_MAX: usize = 512;

impl Unpacker {
    /// Whether `letter` is a pack that this unpacker has made a dead letter, and so is for
    /// [`retry`](Self::retry).
    pub(crate) fn is_dead_pack(limits: &BrokerConfig, letter: &Message) -> bool {
        limits.is_pack_topic(letter.topic())
            && property(letter, REASON) == Some(DeadLetterReason::Pack.text())
            && property(letter, ORIGIN).is_none()
    }

    /// Unpacks a dead letter under the current limits, and the current rights of its publisher. After `Ok`
    /// the dead letter may be removed from its queue, in the open batch or later.
    pub(crate) fn retry(
        &mut self,
        dispatcher: &mut Dispatcher,
        letter: &Message,
        own_name: Option<Arc<str>>,
        now: Now,
    ) -> Result<(), OperateError> {
        // Require the publisher to be connected: only then are the claims of its token known.
        let connected = |client| {
            let key = dispatcher.sessions.of_client(client);
            key.filter(|key| dispatcher.sessions[*key].conn().is_some()).ok_or(OperateError::PublisherOffline)
        };
        let publisher = property(letter, CLIENT).map(connected).transpose()?;
        let pack = pack::read(letter.payload()).map_err(|_| OperateError::BadPack)?;
        let arrival = ReceivedPack {
            message: letter,
            publisher,
            own_name,
            may_wait: WaitPolicy::No,
            is_retry: true,
            now,
        };
        let queue = pack.head.queue.clone();
        match self.open(dispatcher, &arrival, pack) {
            Ok(rejections) if rejections.count == 0 => {
                self.failing.clear(letter.topic(), &queue);
                Ok(())
            }
            Err(UnpackError::Unwanted(_)) => Err(OperateError::UnwantedPack),
            Ok(_) | Err(UnpackError::Restart(_) | UnpackError::Rejected) => Err(OperateError::BadPack),
            Err(UnpackError::Busy | UnpackError::Overtakes) => Err(OperateError::Busy),
            Err(UnpackError::Full(..) | UnpackError::NoRoom(_)) => Err(OperateError::NoRoomForPack),
        }
    }

    /// Puts the pack into the dead-letter queue. It is admitted like a published message, and never into the
    /// reserve of a full disk.
    pub(super) fn make_dead_letter(
        &mut self,
        dispatcher: &mut Dispatcher,
        arrival: &ReceivedPack<'_>,
        queue: Option<&str>,
        why: &str,
    ) -> Result<(), UnpackError> {
        let why = plain(why, DETAIL_BYTES_MAX);
        let letter = letter_of(dispatcher, arrival, &why);
        let target = format!("{QUEUE_PREFIX}{DEAD_LETTERS}");
        let memory = letter.memory() as u64;
        dispatcher.journal.split_point();
        let has_disk = dispatcher.named_queue(&target).is_ok_and(|group| {
            let claim = DiskClaim::new(letter.size(), None);
            !dispatcher.view().disk.is_full()
                && dispatcher.planner().disk_shortage(dispatcher.groups[group].queue(), claim).is_none()
        });
        if !has_disk || !dispatcher.put_dead_letter(&target, letter, Qos::AtLeastOnce, arrival.now) {
            return Err(UnpackError::NoRoom(
                "the pack cannot be unpacked, and the dead-letter queue is full",
            ));
        }
        self.unsynced.add(&mut dispatcher.journal, memory);
        self.stats.dead_letters += 1;
        self.report(dispatcher, arrival, queue, (RejectionCause::BadPack, why.to_string()).into());
        Ok(())
    }
}

/// Builds the dead letter for a pack, with the reason `why`. It names a publisher to which an ACL applies, so
/// that a retry can check that client's rights.
fn letter_of(dispatcher: &Dispatcher, arrival: &ReceivedPack<'_>, why: &str) -> Message {
    let mut properties = arrival.message.properties().cloned().unwrap_or_default();
    properties.user.retain(|(name, _)| ![DETAIL, CLIENT].contains(&&**name));
    properties.user.push((DETAIL.into(), why.into()));
    let publisher = arrival.publisher.map(|key| &dispatcher.sessions[key]);
    if let Some(publisher) = publisher.filter(|session| session.rights().is_some()) {
        properties.user.push((CLIENT.into(), (**publisher.client_id()).into()));
    }
    let date = dispatcher.calendar.date(arrival.now.wall);
    dead_letter(&arrival.message.with_properties(properties), "", DeadLetterReason::Pack, 0, date)
}
