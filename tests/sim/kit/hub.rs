//! What the driver does between a hub, its store and its sockets.

use tidegate_broker::Broker;
use tidegate_model::time::SystemDate;
use tidegate_model::{ClientEvent, ConnId, Now, PageRequest, Protocol, StoreEvent};
use tidegate_net::hub::{Hub, PendingOutput};
use tidegate_net::origin::{ConnectionOrigin, PeerAddress};
use tidegate_store::simulation::InlineStore;

use super::digest;

/// Accepts a local connection. `None`: the hub has no room for it.
pub fn open(hub: &mut Hub, protocol: Protocol, now: Now) -> Option<ConnId> {
    hub.open(protocol, ConnectionOrigin::plain(PeerAddress::Local), now)
}

/// Tells the broker the system's date. Returns whether that has changed its calendar.
pub fn follow_date(broker: &mut Broker, system: SystemDate, now: Now) -> bool {
    let Some(calendar) = broker.calendar().observe(system, now.wall) else { return false };
    broker.set_calendar(calendar.into(), now);
    true
}

/// Hands the batch to the store, then the page requests. Returns whether somebody waits for any of it.
pub fn submit(hub: &mut Hub, store: &mut InlineStore, now: Now) -> bool {
    let batch = hub.take_batch(now);
    let is_urgent = batch.as_ref().is_some_and(|batch| batch.urgent);
    if let Some(batch) = batch {
        digest::add_batch(&batch, now);
        store.submit(batch);
    }
    hub.set_store_backlog(store.pending_memory());
    let loads: Vec<PageRequest> = hub.take_loads().collect();
    let has_loads = !loads.is_empty();
    for request in loads {
        digest::add_load(&request, now);
        store.load(request);
    }
    is_urgent || has_loads
}

/// Hands the store's events to the hub, and notes a failure of the store.
pub fn handle_store_events(hub: &mut Hub, store: &InlineStore, failure: &mut Option<String>, now: Now) {
    let mut events = Vec::new();
    store.poll_events(&mut events);
    for event in events {
        if let StoreEvent::Failed(reason) = &event {
            *failure = Some(reason.clone());
        }
        hub.store_event(event, now);
    }
    hub.finish_turn(now);
}

/// One write to a socket that has `room` for so many bytes. `None`: nothing was written.
pub fn write(hub: &mut Hub, id: ConnId, room: usize, now: Now) -> Option<Vec<u8>> {
    let bytes: Vec<u8> = match hub.output(id)? {
        PendingOutput::Single(bytes) => bytes[..room.min(bytes.len())].to_vec(),
        PendingOutput::Many(slices) => {
            slices.iter().flat_map(|slice| slice.iter()).take(room).copied().collect()
        }
    };
    if bytes.is_empty() {
        return None;
    }

    digest::add_output(id, &bytes, now);
    hub.wrote(id, bytes.len(), now);
    Some(bytes)
}

/// Takes the next event for a port, which is a connection without a socket.
pub fn next_port_event(hub: &mut Hub, id: ConnId, now: Now) -> Option<ClientEvent> {
    hub.next_port_event(id).inspect(|event| digest::add_event(id, event, now))
}
