//! What a data budget carries, for `init` and `check`. Estimates in IP bytes of both directions, with TLS.

use tidegate_bridge::config::LinkConfig;
use tidegate_bridge::config::budget::{BudgetConfig, fixed_bytes_per_day};
use tidegate_model::text::volume;

/// The payload of the reading that the following costs were measured with: JSON, on a topic of 40 characters.
const READING_BYTES: u64 = 100;
/// The cost of one reading that is sent singly.
const PLAIN_BYTES: u64 = 380;
/// The cost of one reading inside a pack.
const PACKED_BYTES: u64 = 35;
/// The cost of a pack, without its readings and its receipt.
const PACK_BYTES: u64 = 450;
const RECEIPT_BYTES: u64 = 240;
/// The interval of pings that `keep_alive = "auto"` finds where no NAT is in the way, in seconds.
const PING_SECS: u16 = 860;
const PERIOD_DAYS: u64 = 31;
const DAY_MILLIS: u64 = 86_400_000;
/// The values of `pack.within` that `init` chooses from, in seconds.
const WITHIN_SECS: [u64; 8] = [10, 30, 60, 120, 300, 600, 1_200, 3_600];
/// The `pack.within` of a metered bridge without a budget. The pings that are saved in this time pay for a
/// pack of one reading and its receipt.
const METERED_WITHIN_SECS: u64 = 300;

/// The shortest `pack.within`, in milliseconds, at which the overhead of packs and receipts uses at most half
/// of the bytes that the budget has for messages.
pub(super) fn within_millis(budget: Option<&BudgetConfig>) -> u64 {
    let Some(budget) = budget else { return METERED_WITHIN_SECS * 1000 };
    let fixed = fixed_bytes_per_day(&LinkConfig::default(), PING_SECS);
    let packs =
        (budget.shared_bytes() / PERIOD_DAYS).saturating_sub(fixed) / 2 / (PACK_BYTES + RECEIPT_BYTES);
    let [.., longest] = WITHIN_SECS;
    WITHIN_SECS.into_iter().find(|secs| secs * 1000 * packs >= DAY_MILLIS).unwrap_or(longest) * 1000
}

/// A sentence for each bridge with a budget: what it carries, or as an error that it carries nothing.
pub(super) fn estimates(links: &[LinkConfig]) -> Vec<Result<String, String>> {
    links.chunk_by(|one, other| one.bridge() == other.bridge()).filter_map(estimate).collect()
}

/// The sentence of [`estimates`] for the `links` of one bridge. `None` if that bridge has no budget.
fn estimate(links: &[LinkConfig]) -> Option<Result<String, String>> {
    let link = links.first()?;
    let budget = link.budget?;
    let ping_secs = if link.is_keep_alive_auto { PING_SECS } else { link.keep_alive_secs };
    let fixed: u64 = links.iter().map(|link| fixed_bytes_per_day(link, ping_secs)).sum();
    let subject = format!("bridge \"{}\": {} a month", link.bridge(), volume(budget.bytes));
    Some(match readings(links, (budget.shared_bytes() / PERIOD_DAYS).saturating_sub(fixed)) {
        0 => Err(format!(
            "{subject} leave nothing for messages below high priority: pings, reconnects and fleet reports \
             alone take {}; raise budget.bytes, keep_alive or fleet.every",
            volume(fixed * PERIOD_DAYS)
        )),
        count => Ok(format!(
            "{subject} carry about {} readings of {READING_BYTES} B a day, after {} of fixed costs",
            rounded(count),
            volume(fixed * PERIOD_DAYS)
        )),
    })
}

/// The number of evenly spaced readings that `bytes` a day pay for, if none waits longer than `pack.within`.
fn readings(links: &[LinkConfig], bytes: u64) -> u64 {
    let Some(pack) = links.first().and_then(|link| link.pack.as_ref()) else { return bytes / PLAIN_BYTES };
    let pack_bytes = PACK_BYTES + if pack.receipts { RECEIPT_BYTES } else { 0 };
    let packs_max = DAY_MILLIS / pack.within_millis.max(1) * links.len() as u64;
    // Take the larger count: one pack for each reading, or one shared pack for each `pack.within`.
    (bytes / (pack_bytes + PACKED_BYTES)).max(bytes.saturating_sub(packs_max * pack_bytes) / PACKED_BYTES)
}

/// Rounds down to two significant digits.
fn rounded(count: u64) -> u64 {
    count - count % 10u64.pow(count.max(1).ilog10().saturating_sub(1))
}
