//! Remembers which filters a bridge has left subscribed at addresses that are no longer its primary.
//!
//! The session there may outlive the change. If the address becomes the primary again, the filters whose
//! rules are gone by then are unsubscribed. Bound: [`FILTERS_MAX`] for each link; the oldest go first.

use tidegate_bridge::config::LinkConfig;
use tidegate_broker::Broker;
use tidegate_model::SharedSort;
use tidegate_model::api::SavedStateKind;

/// Filters at former addresses that are remembered.
const FILTERS_MAX: usize = 512;

/// The filters that the link may still have subscribed at its primary from earlier runs. The link's session
/// must exist.
pub(super) fn at_primary(broker: &mut Broker, link: &LinkConfig) -> Vec<String> {
    let id = link.session_id();
    let primary = link.url(0).unwrap_or_default();
    let mut asked = broker.bridge_services().saved_state().of(SavedStateKind::Subscriptions, &id);
    // Load the saved former subscriptions: first the primary's URL, then "URL NUL filter" for each filter elsewhere.
    let mut former = broker.bridge_services().saved_state().of(SavedStateKind::FormerSubscriptions, &id);
    let subscribes = !link.inbound.is_empty() || link.receipt_topic().is_some();
    if former.is_empty() && asked.is_empty() && !subscribes {
        return asked;
    }
    let previous_primary = if former.is_empty() { None } else { Some(former.remove(0)) };
    if let Some(before) = previous_primary
        && before != primary
    {
        former.extend(asked.iter().map(|filter| format!("{before}\0{filter}")));
        let prefix = format!("{primary}\0");
        let here = former.extract_if(.., |text| text.starts_with(&prefix));
        asked.extend(here.map(|text| text[prefix.len()..].to_owned()));
        asked.shared_sort();
        asked.dedup();
        broker.update_saved_state(SavedStateKind::Subscriptions, &id, &asked);
    }
    former.splice(..former.len().saturating_sub(FILTERS_MAX), [primary]);
    broker.update_saved_state(SavedStateKind::FormerSubscriptions, &id, &former);
    asked
}
