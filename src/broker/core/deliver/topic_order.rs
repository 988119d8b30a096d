//! The growing [window](crate::state::session::window) of an MQTT 3 subscriber lets no QoS 0 message overtake an older message
//! of its topic. Otherwise a device's "Online" would pass its will, and the device would end as "Offline".
//!
//! The window opens just far enough to send the older messages first, and closes again. Nothing waits and nothing is
//! read for this, so QoS 0 still overtakes messages that are only on disk, or beyond the fully open window.

use tidegate_model::{Message, Now, Qos, QueueKey, SessionKey};

use crate::core::Dispatcher;
use crate::state::queue::QueueOwner;
use crate::state::router::{Route, Sink};

/// Sends the older messages of the topic to each subscriber that is about to get `message` with QoS 0.
#[inline(always)]
pub(in crate::core) fn send_older_on_routes(
    dispatcher: &mut Dispatcher,
    routes: &[Route],
    message: &Message,
    now: Now,
) {
    for route in routes {
        match route.sink {
            Sink::Session(key) if !dispatcher.sessions[key].is_held_by_growth() => {}
            _ if route.grant.qos.min(message.qos()) != Qos::AtMostOnce => {}
            sink => send_older(dispatcher, sink, message, now),
        }
    }
}

/// Sends the older messages of the topic to `sink`, which is about to get `message` with QoS 0.
#[inline(never)]
pub(in crate::core) fn send_older(dispatcher: &mut Dispatcher, sink: Sink, message: &Message, now: Now) {
    match sink {
        Sink::Session(key) => {
            for queue in dispatcher.sessions[key].queues(&dispatcher.groups) {
                send_through_topic(dispatcher, key, queue, message, now);
            }
        }
        Sink::Group(key) => {
            // Leave out a group with several members: they see no common order, and one would hoard the messages.
            let group = &dispatcher.groups[key];
            if let [member] = group.members()
                && !group.is_named()
            {
                send_through_topic(dispatcher, member.session, group.queue(), message, now);
            }
        }
    }
}

/// Sends the messages of `queue` to the session, up to the last one with the topic of `message`.
fn send_through_topic(
    dispatcher: &mut Dispatcher,
    key: SessionKey,
    queue: QueueKey,
    message: &Message,
    now: Now,
) {
    let session = &mut dispatcher.sessions[key];
    let Some(next) = dispatcher.queues[queue].front() else { return };
    let reach = session.window_reserve(next.message.size(), dispatcher.limits.inflight_bytes_max);
    let Some(count) = dispatcher.queues[queue].count_through_topic(message, reach) else { return };

    let usual_size = session.replace_growing_window(session.in_flight().count() + count);
    match dispatcher.queues[queue].owner() {
        QueueOwner::Session(_) => dispatcher.pump_own(key, now),
        QueueOwner::Group(group) => dispatcher.pump_any_group(group, now),
    }
    dispatcher.sessions[key].replace_growing_window(usual_size);
}
