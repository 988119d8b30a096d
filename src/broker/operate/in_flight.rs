//! Which clients have unacknowledged messages. Each query visits every session, so that a delivery costs nothing.

use tidegate_model::status::FullWindow;

use crate::Broker;
use crate::session::Session;

impl Broker {
    /// The clients with messages of the named queue or shared subscription `name` in flight, each with their number.
    pub fn in_flight_by_client(&self, name: &str) -> impl Iterator<Item = (&str, u64)> {
        let view = self.view();
        let queue = view.group_named(name).map(|group| view.queues.reference(group.queue()));

        let clients = view.sessions.iter().filter(|(_, session)| session.kind().is_client());
        clients.filter_map(move |(_, session)| {
            let in_flight = session.in_flight().iter().filter(|slot| Some(slot.queue) == queue).count();
            (in_flight > 0).then(|| (&**session.client_id(), in_flight as u64))
        })
    }

    /// The subscribers whose window is full. One that has only jobs of named queues is left out, since a job may
    /// take long.
    pub fn full_windows(&self) -> impl Iterator<Item = FullWindow<'_>> {
        self.view().sessions.iter().filter_map(|(_, session)| self.full_window(session))
    }

    fn full_window<'a>(&self, session: &'a Session) -> Option<FullWindow<'a>> {
        let view = self.view();
        let conn = session.conn()?;
        let in_flight = session.in_flight();
        if in_flight.count() == 0 {
            return None;
        }

        let next_sizes = session.queues(view.groups).filter_map(|key| view.queues[key].front());
        let next_size = next_sizes.map(|entry| entry.message.size()).max().unwrap_or(1);
        if session.has_room_in_window(next_size, view.limits.inflight_bytes_max) {
            return None;
        }
        if in_flight.iter().all(|slot| view.groups.named_queue_of(slot, view.queues).is_some()) {
            return None;
        }

        let parts =
            in_flight.iter().map(|slot| slot.seq << 20 | u64::from(slot.id.get()) << 4 | slot.stage as u64);
        let checksum = parts.fold(0, u64::wrapping_add);
        Some(FullWindow { conn, client_id: session.client_id(), in_flight: in_flight.count(), checksum })
    }
}
