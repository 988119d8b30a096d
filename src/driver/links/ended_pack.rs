//! Remembers the topic on which a bridge sends packs with receipts, in case it later stops packing.

use tidegate_bridge::config::LinkConfig;
use tidegate_broker::Broker;
use tidegate_model::api::SavedStateKind;

/// The former pack topic of a link that no longer packs, whose unpacker may still publish old retained values
/// to the central broker. The topic is remembered across a change of address, because the new address may be
/// the same broker's. The link's session must exist.
pub(super) fn topic(broker: &mut Broker, link: &LinkConfig) -> Option<String> {
    let id = link.session_id();
    let topic = match &link.pack {
        _ if link.is_removed() || !link.syncs_any_retained() => None,
        Some(pack) => pack.receipts.then(|| pack.topic.clone()),
        None => broker.bridge_services().saved_state().of(SavedStateKind::Packs, &id).pop(),
    };
    broker.update_saved_state(SavedStateKind::Packs, &id, topic.as_slice());
    if link.pack.is_none() { topic } else { None }
}
