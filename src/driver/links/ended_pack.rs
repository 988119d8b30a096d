//! Remembers where a bridge sends packs with receipts, for the time when it has stopped.

use tidegate_bridge::config::LinkConfig;
use tidegate_broker::Broker;
use tidegate_model::api::Note;

/// The pack topic whose unpacker may still publish old retained values to the link's main address. The
/// link's session must exist.
pub(super) fn topic(broker: &mut Broker, link: &LinkConfig) -> Option<String> {
    let (id, main) = (link.session_id(), link.url(0).unwrap_or_default());
    let topic = match (&link.pack, &broker.links().notes().of(Note::Packs, &id)[..]) {
        _ if link.is_over() || !link.syncs_any_retained() => None,
        (Some(pack), _) => pack.receipts.then(|| pack.topic.clone()),
        (None, [address, topic]) if *address == main => Some(topic.clone()),
        (None, _) => None,
    };
    let note = topic.clone().map_or_else(Vec::new, |topic| vec![main, topic]);
    broker.renew_link_note(Note::Packs, &id, &note);
    topic.filter(|_| link.pack.is_none())
}
