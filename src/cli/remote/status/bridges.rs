//! The figures of the bridges. The details of each are its ledger: what it has accepted is the sum of the
//! figures below it.

use tidegate_admin::Overview;
use tidegate_admin::report::overview::{BridgeView, LinkActivity, LinkView};
use tidegate_admin::report::table::{bytes, step};
use tidegate_admin::report::usage;
use tidegate_model::SharedSort;
use tidegate_model::bridge::sharding::CHANGE_MESSAGES_MAX;
use tidegate_model::rejections::text::grouped;
use tidegate_model::status::{BrokerShare, PackStatus, UpstreamsStatus};
use tidegate_model::text::remedy::Remedy;
use tidegate_model::text::{cause, counted, messages, span, volume, waiting};

use super::figures::{FigureBlock, in_brackets, labelled_counts, short_name};

/// For this long after an outage has ended, the bridge's line says how long it was.
const OUTAGE_SHOWN_MILLIS: u64 = 3_600_000;
/// Earlier outages are shown from this sum on. A shorter one may be just the first connection after a start.
const EARLIER_OUTAGES_SECS_MIN: u64 = 10;

/// A block for each of at most `named` bridges, the offline ones first, and for what they have in common.
pub(super) fn blocks(overview: &Overview, named: usize) -> Vec<FigureBlock> {
    let is_offline = |bridge: &BridgeView| overview.links_of(bridge).any(LinkView::is_offline);
    let mut bridges: Vec<&BridgeView> = overview.bridges.iter().collect();
    bridges.shared_sort_by_key(|bridge| !is_offline(bridge));
    let (shown, others) = bridges.split_at(named.min(bridges.len()));

    let mut blocks: Vec<FigureBlock> = shown.iter().map(|bridge| block(bridge, overview, named)).collect();
    if !others.is_empty() {
        let more = counted(others.len() as u64, "more bridge", "more bridges");
        let offline = others.iter().filter(|bridge| is_offline(bridge)).count();
        let queued = grouped(others.iter().map(|bridge| bridge.queued()).sum());
        blocks.push(FigureBlock::new("", vec![format!("and {more}: {offline} offline, {queued} queued")]));
    }
    blocks.push(FigureBlock::new(
        "data",
        bridges.iter().filter_map(|bridge| metered(bridge)).take(named).collect(),
    ));
    blocks.push(FigureBlock {
        is_main: false,
        ..FigureBlock::new("outages", Vec::from_iter(outages(overview)))
    });
    blocks
}

fn block(bridge: &BridgeView, overview: &Overview, named: usize) -> FigureBlock {
    let mut links: Vec<&LinkView> = overview.links_of(bridge).collect();
    links.shared_sort_by_key(|link| !link.is_offline());
    let mut lines: Vec<String> = links.iter().take(named).map(|link| state(link, overview.now)).collect();
    match links.len().saturating_sub(named) {
        0 if links.is_empty() => {
            lines.push(format!("{}: removed from the configuration", short_name(&bridge.name)))
        }
        0 => {}
        more => {
            lines.push(format!("and {}", counted(more as u64, "more central broker", "more central brokers")))
        }
    }

    let ledger = &bridge.ledger;
    let queued = bridge.queued();
    let mut sums = format!(
        "{} forwarded, {} queued{}, {} dropped",
        grouped(ledger.forwarded()),
        grouped(queued),
        in_brackets(&labelled_counts([(queued - ledger.waiting, "of them in named queues")])),
        grouped(ledger.dropped.values().sum()),
    );
    if ledger.dead_letters_once() > 0 {
        sums += &format!(", {} moved to dead letters", grouped(ledger.dead_letters_once()));
    }
    lines.push(sums);
    if bridge.held > 0 {
        lines.push(format!("{} for an unmetered link", waiting(bridge.held)));
    }

    let mut block = FigureBlock::new("bridge", lines);
    for link in &links {
        add_connection(&mut block, link, links.len() > 1);
    }
    if let Some(sharding) = &bridge.sharding {
        block.detail_lines("sharded over", self::sharding(sharding, overview.now));
    }
    add_ledger(&mut block, bridge, &links);
    block.detail_lines("traffic", bridge.usage.as_ref().map(usage::lines).unwrap_or_default());
    for warning in links.iter().flat_map(|link| &link.activity.remarks) {
        block.detail("note", cause(warning).into());
    }
    block
}

fn state(link: &LinkView, now: u64) -> String {
    let millis = now.saturating_sub(link.since);
    let mut line = format!("{}: {} for {}", short_name(&link.name), link.state_word(), span(millis / 1000));
    match &link.interface {
        Some(interface) if link.unmetered => line += &format!(" over {} (unmetered)", short_name(interface)),
        // Name the network interface, except loopback: a central broker on this machine has no uplink.
        Some(interface) if interface != "lo" => line += &format!(" over {}", short_name(interface)),
        _ => {}
    }
    if let Some(outage) = link.activity.ended_outage_ms
        && millis < OUTAGE_SHOWN_MILLIS
    {
        line += &format!(", after an outage of {}", span(outage.div_ceil(1000)));
    }
    line
}

/// The cause of an outage is not among these details, since its problem has it.
fn add_connection(block: &mut FigureBlock, link: &LinkView, has_siblings: bool) {
    let address = if link.url.is_empty() { "none tried yet".into() } else { cause(&link.url) };
    let which = format!("{}, {} queued", short_name(&link.name), grouped(link.waiting));
    block.detail("address", format!("{address}{}", in_brackets(if has_siblings { &which } else { "" })));

    let next = link.next_try_ms.map(|millis| format!("next attempt in {}", span(millis.div_ceil(1000))));
    let attempt = match (link.stage.as_deref().map(step), next) {
        (Some(step), Some(next)) => format!("fails at {step}, {next}"),
        (Some(step), None) => format!("now at {step}"),
        (None, next) => next.unwrap_or_default(),
    };
    block.detail("connecting", attempt);
    add_activity(block, &link.activity);
}

fn add_activity(block: &mut FigureBlock, activity: &LinkActivity) {
    if activity.reconnects > 0 {
        block.detail("reconnects", grouped(activity.reconnects));
    }
    if activity.resent > 0 {
        block.detail("sent again", messages(activity.resent));
    }
    if activity.received > 0 {
        let dropped = in_brackets(&labelled_counts([
            (activity.late.unwrap_or(0), "late"),
            (activity.deadlines_unreadable.unwrap_or(0), "with an unreadable deadline"),
        ]));
        block.detail("inbound", format!("{} from the central broker{dropped}", messages(activity.received)));
    }
    block.detail("packs", activity.pack.as_ref().map(packs).unwrap_or_default());
}

fn packs(pack: &PackStatus) -> String {
    let receipt = match pack.receipts.as_ref().map(|receipts| receipts.heard_ms) {
        Some(Some(millis)) => format!("; last receipt {} ago", span(millis / 1000)),
        Some(None) => "; no receipt yet".to_owned(),
        None => String::new(),
    };
    let (before, after) = (bytes(pack.bytes_before), bytes(pack.bytes_after));
    format!("{} sent, {before} before packing, {after} after{receipt}", grouped(pack.packs))
}

fn add_ledger(block: &mut FigureBlock, bridge: &BridgeView, links: &[&LinkView]) {
    let ledger = &bridge.ledger;
    let entered: u64 = ledger.entered().iter().map(|(_, count)| count).sum();
    let entered = entered.saturating_sub(ledger.moved_back);
    let sources = [
        (ledger.waiting_at_start, "from before the start"),
        (ledger.moved_in.saturating_sub(ledger.moved_back), "moved in"),
        (ledger.retained_resent, "retained and queued again"),
    ];
    block.detail(
        "accepted",
        format!(
            "{} for forwarding since the start{}",
            grouped(entered),
            in_brackets(&labelled_counts(sources))
        ),
    );

    let unconfirmed = [(ledger.sent_qos0, "at QoS 0"), (ledger.no_subscribers, "had no subscriber there")];
    block.detail("forwarded", grouped(ledger.forwarded()) + &in_brackets(&labelled_counts(unconfirmed)));

    let in_flight: u64 = links.iter().map(|link| link.activity.in_flight).sum();
    let in_flight = in_brackets(&labelled_counts([(in_flight.min(ledger.waiting), "of them in flight")]));
    let mut queued = grouped(ledger.waiting) + &in_flight;
    if bridge.jobs > 0 {
        queued += &format!(", and {} more in named queues", grouped(bridge.jobs));
    }
    if let Some(millis) = bridge.oldest_ms {
        queued += &format!(", the oldest for {}", span(millis / 1000));
    }
    block.detail("queued", queued);

    let rare = [
        ("dead letters", ledger.dead_letters_once()),
        ("expired", ledger.expired),
        ("purged", ledger.purged),
        ("moved out", ledger.moved_out),
        ("superseded", ledger.superseded),
    ];
    for (label, count) in rare.into_iter().filter(|(_, count)| *count > 0) {
        block.detail(label, grouped(count));
    }
    for (code, count) in ledger.dropped.iter().filter(|(_, count)| **count > 0) {
        block.detail("dropped", format!("{} ({})", grouped(*count), drop_cause(code)));
    }
}

fn drop_cause(code: &str) -> String {
    match code {
        "qos0_offline" => "QoS 0, offline".to_owned(),
        "qos0_congested" => "QoS 0, uplink too slow".to_owned(),
        "qos0_refused" => "QoS 0, rejected".to_owned(),
        "qos0_disk_full" => "QoS 0, disk full".to_owned(),
        "no_rule" => "rule removed".to_owned(),
        "refused" => "rejected".to_owned(),
        "denied" => "denied by the ACL".to_owned(),
        other => cause(other).replace('_', " "),
    }
}

/// Who shares the topics of a bridge, and what a changed list waits for.
fn sharding(sharding: &UpstreamsStatus, now: u64) -> Vec<String> {
    let since = span(now.saturating_sub(sharding.since) / 1000);
    let mut lines = vec![format!("{}, for {since}", brokers(&sharding.brokers))];
    if !sharding.next.is_empty() {
        let when = match sharding.messages {
            0..=CHANGE_MESSAGES_MAX => {
                "the backlog of an offline broker is sent, or in a few minutes".to_owned()
            }
            many => format!("at most {} are queued (now {})", grouped(CHANGE_MESSAGES_MAX), grouped(many)),
        };
        lines.push(format!("next {}, as soon as {when}", brokers(&sharding.next)));
    }
    if sharding.pauses {
        lines.push("new messages stay queued until those from before the last change are sent".to_owned());
    }
    lines
}

fn brokers(list: &[BrokerShare]) -> String {
    let one = |broker: &BrokerShare| match (broker.name.as_str(), broker.weight) {
        ("", _) => "the previous single broker".to_owned(),
        (name, 1) => short_name(name),
        (name, weight) => format!("{} (weight {weight})", short_name(name)),
    };
    list.iter().map(one).collect::<Vec<_>>().join(", ")
}

/// A sentence, with its command, for each bridge that is about to resend the retained messages.
pub(super) fn pending_resends(overview: &Overview) -> impl Iterator<Item = Remedy> {
    overview.bridges.iter().filter_map(|bridge| {
        let time = span(bridge.retained_resend_ms?.div_ceil(1000));
        let name = short_name(&bridge.name);
        let plan = format!("All retained messages are resent to {name} in {time}.");
        Some(Remedy::from(plan).run("To resend them now", "tidegate retained resend"))
    })
}

/// What a metered bridge has used. `None`: it has neither a budget nor packs.
fn metered(bridge: &BridgeView) -> Option<String> {
    let usage = bridge.usage.as_ref()?;
    let name = short_name(&bridge.name);
    let used = volume(usage.period_bytes);
    let today = volume(usage.today_bytes);
    match usage.budget {
        Some(budget) => {
            let total = volume(budget.total_bytes());
            let left = span(usage.period_left_ms / 1000);
            Some(format!("{name}: {used} of {total} used, {today} today, renews in {left}"))
        }
        None if bridge.sends_packs => Some(format!("{name}: {used} this month, {today} today")),
        None => None,
    }
}

/// How long a bridge was offline in the last 24 hours. `None`: hardly longer than in the present outage.
fn outages(overview: &Overview) -> Option<String> {
    let history = overview.history.as_ref()?;
    let seconds: u64 = history.offline_s.iter().map(|seconds| u64::from(*seconds)).sum();
    let offline = overview.links.iter().filter(|link| link.is_offline());
    let present = offline.map(|link| overview.now.saturating_sub(link.since) / 1000).max().unwrap_or(0);
    (seconds >= present + EARLIER_OUTAGES_SECS_MIN)
        .then(|| format!("in the last 24 h, a bridge was offline for {} in all", span(seconds)))
}
