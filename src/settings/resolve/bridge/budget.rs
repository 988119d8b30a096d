//! `budget` of a bridge: its size, and the interfaces on which it does not apply.

use tidegate_bridge::config::LinkConfig;
use tidegate_bridge::config::budget::BudgetConfig;
use tidegate_bridge::io::diagnose::{has_interface, is_container_link};
use tidegate_files::container::is_in_application_container;
use tidegate_model::Priority;

use super::tunnel::interface_mistake;
use crate::place::SettingsError;
use crate::raw::RawBudget;
use crate::resolve::KeyCheck;

/// The most names in `unmetered`.
const UNMETERED_MAX: usize = 16;
/// The longest alternative name of an interface, which `ip link` shows as `altname`.
const ALTNAME_BYTES_MAX: usize = 127;

/// Checks the table whose key path is `at`, and enters it in `link`.
pub(super) fn apply(
    raw: &RawBudget,
    at: &str,
    check: &KeyCheck<'_>,
    link: &mut LinkConfig,
) -> Result<(), SettingsError> {
    if raw.bytes.is_none() {
        let what = "is missing; write what the SIM has in a month, such as \"20MB\"";
        return check.fail(&format!("{at}.bytes"), what);
    }
    check.apply(at, raw, link.budget.insert(BudgetConfig::default()))?;

    let key = format!("{at}.unmetered");
    if raw.unmetered.len() > UNMETERED_MAX {
        let found = raw.unmetered.len();
        return check.fail(&key, format!("expected at most {UNMETERED_MAX} interfaces, found {found}"));
    }
    for (index, name) in raw.unmetered.iter().enumerate() {
        if let Some(what) = interface_mistake(name, ALTNAME_BYTES_MAX) {
            return Err(check.origins.error_in_array(&key, index, what));
        }
    }
    link.unmetered.clone_from(&raw.unmetered);
    link.hold_low = raw.hold_low;
    Ok(())
}

/// An interface may still come, as a USB adapter does, so a missing one is no error.
pub(super) fn add_warnings(link: &LinkConfig, warnings: &mut Vec<String>) {
    let bridge = &link.name;
    for name in link.unmetered.iter().filter(|name| has_interface(name) == Some(false)) {
        warnings.push(format!(
            "bridge \"{bridge}\": budget.unmetered names {name}, which this machine does not have now; `ip link` \
             lists its interfaces"
        ));
    }
    for name in link.unmetered.iter().filter(|name| is_in_application_container() && is_container_link(name))
    {
        warnings.push(format!(
            "bridge \"{bridge}\": budget.unmetered names {name}, but in this container {name} is every uplink of \
             the host, so a SIM counts as free too; use the host's network (network_mode: host), or remove the name"
        ));
    }
    if link.hold_low && link.out.iter().all(|rule| rule.priority != Priority::Low) {
        warnings.push(format!(
            "bridge \"{bridge}\": budget.hold_low holds no new message, since no out rule has priority = \"low\""
        ));
    }
}
