use tidegate_model::Overflow;

use super::*;
use crate::core::queues::owners::fixture::Tables;

const MEGA: u32 = 1 << 20;

/// A disk of 100 MiB with a reserve of 8, of which `percent` are in use.
fn reviewed(limits: &BrokerConfig, percent: u64, tables: &Tables) -> DiskSpace {
    let mut disk = DiskSpace::new(limits);
    let room = MessageSpace { used: percent << 20, total: 100 << 20, reserve: 8 << 20 };
    disk.set_room(None, Some(room), &mut MemoryBudget::new(0));
    disk.begin_review(&tables.queues, tables.owners(), Mono(0));
    disk.end_review(&tables.queues, tables.owners());
    disk
}

fn ask(
    disk: &DiskSpace,
    key: QueueKey,
    claim: DiskClaim,
    tables: &Tables,
) -> Option<(ShortageCause, DisplacementTiming)> {
    let shortage = disk.shortage(key, claim, &tables.queues, tables.owners());
    shortage.map(|shortage| (shortage.cause, shortage.displacing))
}

#[test]
fn a_filling_disk_turns_down_offline_sessions_then_bridges_then_queues_that_keep_up() {
    let mut tables = Tables::new();
    let (_, offline) = tables.add("offline", Overflow::Reject, MEGA);
    let (_, bridge) = tables.add("$bridge/dc", Overflow::Reject, MEGA);
    let (session, served) = tables.add("served", Overflow::Reject, 0);
    tables.connect(session);
    let causes = |percent| {
        let disk = reviewed(&BrokerConfig::default(), percent, &tables);
        [offline, bridge, served].map(|key| ask(&disk, key, DiskClaim::new(1, None), &tables).map(|no| no.0))
    };
    assert_eq!(causes(94), [None; 3]);
    assert_eq!(causes(95), [Some(ShortageCause::Unserved), None, None]);
    assert_eq!(causes(100), [Some(ShortageCause::Full), Some(ShortageCause::Full), None]);
    assert_eq!(causes(108), [Some(ShortageCause::Exhausted); 3]);
}

#[test]
fn the_longest_backlog_with_drop_head_makes_room_until_its_pending_drops_reach_their_bound() {
    let mut tables = Tables::new();
    let (_, own) = tables.add("$bridge/dc", Overflow::Reject, 50 * MEGA);
    tables.add("short", Overflow::DropHead, MEGA);
    let (_, long) = tables.add("long", Overflow::DropHead, 20 * MEGA);
    let mut disk = reviewed(&BrokerConfig::default(), 100, &tables);
    assert_eq!(
        ask(&disk, own, DiskClaim::new(1, None), &tables),
        Some((ShortageCause::Full, DisplacementTiming::Now))
    );
    assert_eq!(disk.backlog_to_shorten(own, false, &tables.queues, tables.owners()), Some(long));
    disk.schedule_drop(long, &tables.queues[long], 4 << 20, false);
    assert_eq!(
        ask(&disk, own, DiskClaim::new(1, None), &tables),
        Some((ShortageCause::Full, DisplacementTiming::Soon))
    );
}

#[test]
fn an_offline_session_gives_way_from_95_percent_if_that_is_configured_and_its_queue_does_not_block() {
    let stalled = Some((ShortageCause::Stalled, DisplacementTiming::Never));
    let unserved = Some((ShortageCause::Unserved, DisplacementTiming::Never));
    for (gives_way, overflow, percent, expected) in [
        (true, Overflow::Reject, 94, None),
        (true, Overflow::Reject, 95, stalled),
        (true, Overflow::Block, 95, unserved),
        (false, Overflow::Reject, 95, unserved),
    ] {
        let mut tables = Tables::new();
        let (_, key) = tables.add("offline", overflow, 90 * MEGA);
        let limits = BrokerConfig { stalled_sessions_give_way: gives_way, ..BrokerConfig::default() };
        assert_eq!(
            ask(&reviewed(&limits, percent, &tables), key, DiskClaim::new(1, None), &tables),
            expected
        );
    }
}

#[test]
fn what_leftovers_have_borrowed_counts_as_free_for_kept_qos_0_and_for_a_disk_part() {
    let limits = BrokerConfig { stalled_sessions_give_way: true, ..BrokerConfig::default() };
    let kept = DiskClaim { is_kept: true, ..DiskClaim::new(1, None) };
    for (bridge_mib, expected) in [
        (10, [None, None]),
        (25, [None, Some(ShortageCause::Part)]),
        (35, [Some(ShortageCause::Qos0), Some(ShortageCause::Part)]),
    ] {
        let mut tables = Tables::new();
        tables.add("laptop", Overflow::Reject, (96 - bridge_mib) * MEGA);
        let (_, bridge) = tables.add("$bridge/dc", Overflow::Reject, bridge_mib * MEGA);
        let disk = reviewed(&limits, 96, &tables);
        let causes = [kept, DiskClaim::new(1, Some(70))]
            .map(|claim| ask(&disk, bridge, claim, &tables).map(|no| no.0));
        assert_eq!(causes, expected, "{bridge_mib}");
    }
}

#[test]
fn drops_for_waiting_publishers_stop_at_half_of_the_largest_room() {
    let limits = BrokerConfig { stalled_sessions_give_way: true, ..BrokerConfig::default() };
    for (used_mib, expected) in [(60, DisplacementTiming::Soon), (40, DisplacementTiming::Never)] {
        let mut tables = Tables::new();
        tables.add("laptop", Overflow::Reject, (used_mib - 1) * MEGA);
        let (_, bridge) = tables.add("$bridge/dc", Overflow::Reject, MEGA);
        let mut disk = reviewed(&limits, used_mib.into(), &tables);

        // Another program has taken all free space.
        let room = MessageSpace { used: u64::from(used_mib) << 20, total: 30 << 20, reserve: 8 << 20 };
        disk.set_room(None, Some(room), &mut MemoryBudget::new(0));
        disk.end_review(&tables.queues, tables.owners());
        assert_eq!(
            ask(&disk, bridge, DiskClaim::new(1, None), &tables),
            Some((ShortageCause::Exhausted, expected))
        );
    }
}
