//! Remembers where a bridge sends packs with receipts, for the time when it has stopped.

use tidegate_bridge::config::LinkConfig;
use tidegate_broker::Broker;
use tidegate_model::api::Note;

/// The pack topic whose unpacker may still publish old retained values to the link's central broker. It
/// outlives a change of address, which may be one of the same broker. The link's session must exist.
pub(super) fn topic(broker: &mut Broker, link: &LinkConfig) -> Option<String> {
    let id = link.session_id();
    let topic = match &link.pack {
        _ if link.is_over() || !link.syncs_any_retained() => None,
        Some(pack) => pack.receipts.then(|| pack.topic.clone()),
        None => broker.links().notes().of(Note::Packs, &id).pop(),
    };
    broker.renew_link_note(Note::Packs, &id, topic.as_slice());
    topic.filter(|_| link.pack.is_none())
}
