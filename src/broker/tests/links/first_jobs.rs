//! A bridge logs in while its jobs are only on disk.

use super::*;

const SYNC: ClientCommand = ClientCommand::Sync { tag: ReplyTag(1) };

fn ask_for_jobs(rig: &mut Rig) -> ConnId {
    let link = rig.link();
    rig.send(link, ClientCommand::Link(LinkCommand::TakeJobs { is_up: true }));
    rig.send(link, SYNC);
    link
}

/// After a restart with one job. The test serves the pages.
fn restarted() -> Rig {
    let mut rig = Rig::new();
    let sessions = [session(UP, &["$queue/orders"])];
    rig.prepare(&sessions);
    rig.publish_to(&["$queue/orders"]);
    rig.auto = false;
    rig.kill_and_restart(1);
    rig.prepare(&sessions);
    rig
}

/// The deliveries and answers to `SYNC` that `conn` gets until all is durable.
fn answers(rig: &mut Rig, conn: ConnId) -> Vec<&'static str> {
    rig.turn();
    while rig.commit(usize::MAX) {
        rig.turn();
    }
    let name = |event| match event {
        ClientEvent::Deliver(_) => Some("job"),
        ClientEvent::Synced { .. } => Some("synced"),
        _ => None,
    };
    rig.heard(conn).into_iter().filter_map(name).collect()
}

#[test]
fn the_sync_is_answered_behind_the_job_and_no_other_client_waits() {
    let mut rig = restarted();
    let link = ask_for_jobs(&mut rig);
    assert_eq!(answers(&mut rig, link), [""; 0]);
    let (other, _) = rig.durable("other");
    rig.send(other, SYNC);
    assert_eq!(answers(&mut rig, other), ["synced"]);
    assert!(rig.serve_page());
    assert_eq!(answers(&mut rig, link), ["job", "synced"]);
    rig.send(link, SYNC);
    assert_eq!(answers(&mut rig, link), ["synced"]);
}

#[test]
fn a_read_that_hangs_holds_the_answer_for_a_second_and_a_lost_link_leaves_none_behind() {
    let mut rig = restarted();
    let lost = ask_for_jobs(&mut rig);
    rig.lose(lost);
    let link = ask_for_jobs(&mut rig);
    assert_eq!(answers(&mut rig, link), [""; 0]);
    rig.advance_secs(1);
    assert_eq!(answers(&mut rig, link), ["synced"]);
    rig.settle_store();
    assert_eq!(answers(&mut rig, link), ["job"]);
}
