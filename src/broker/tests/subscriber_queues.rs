//! Operators read and purge the queues of sessions and shared subscriptions.

use super::*;
use crate::entry::operate::{OperateError, SearchAction, SearchCondition, SearchRange, SearchResult};

const SHARED: &str = "$share/g/cmd";

impl Rig {
    /// One step of a search without conditions.
    pub(super) fn search_step(
        &mut self,
        name: &str,
        action: SearchAction<'_>,
        range: SearchRange,
    ) -> Result<SearchResult, OperateError> {
        let call = |_| {
            let found = self.broker.search(name, &SearchCondition::default(), action, range, self.now());
            self.turn();
            found.transpose()
        };
        (0..2).find_map(call).expect("the second call has the page")
    }

    /// Purges a short queue. Returns how many messages are deleted, and how many spared.
    pub(super) fn purge_by_search(&mut self, name: &str) -> Result<(u64, u64), OperateError> {
        let found = self.search_step(
            name,
            SearchAction::Purge,
            SearchRange { count: 100, ..SearchRange::default() },
        )?;
        Ok((found.done, found.stay.map_or(0, |(count, _)| count)))
    }
}

/// A subscriber that has got the command `sent`, and has no room for the two behind it.
fn with_commands(filter: &str, qos: Qos, expiry: SessionExpiry) -> (Rig, ConnId) {
    let mut rig = Rig::new();
    let pump = rig.connect_with("pump", |request| {
        request.receive_max = 1;
        request.expiry = expiry;
    });
    rig.subscribe(pump, filter, qos);
    let office = rig.transient("office");
    for (tag, command) in (1..).zip(["sent", "second", "third"]) {
        rig.publish(office, "cmd", command, qos, tag);
    }
    (rig, pump)
}

#[test]
fn a_purge_spares_what_is_in_flight() {
    for (name, filter, expiry) in [
        ("$client/pump", "cmd", SessionExpiry::Never),
        (SHARED, SHARED, SessionExpiry::Never),
        (SHARED, SHARED, SessionExpiry::WithConnection),
    ] {
        let (mut rig, pump) = with_commands(filter, Qos::AtLeastOnce, expiry);
        assert_eq!(rig.peek(name), ["sent", "second", "third"]);
        assert_eq!(rig.purge_by_search(name), Ok((2, 1)));
        rig.publish(pump, "cmd", "later", Qos::AtLeastOnce, 1);
        assert_eq!(rig.drain(pump), ["sent", "later"]);
    }
}

#[test]
fn a_purge_spares_what_awaits_a_resend() {
    for (qos, is_killed) in [(Qos::AtLeastOnce, false), (Qos::ExactlyOnce, false), (Qos::ExactlyOnce, true)] {
        let (mut rig, pump) = with_commands("cmd", qos, SessionExpiry::Never);
        let sent = rig.deliveries(pump).remove(0);
        rig.lose(pump);
        if is_killed {
            rig.kill_and_restart(1);
        }
        assert_eq!(rig.purge_by_search("$client/pump"), Ok((2, 1)));

        let (pump, _) = rig.durable("pump");
        let [resent] = &rig.deliveries(pump)[..] else { panic!("one message is left") };
        assert_eq!((resent.id, resent.duplicate), (sent.id, true));
    }
}

#[test]
fn the_backlog_behind_a_message_that_awaits_a_resend_is_purged_unread() {
    let (mut rig, pump) = with_commands("cmd", Qos::AtLeastOnce, SessionExpiry::Never);
    rig.lose(pump);
    let before = rig.read;
    assert_eq!((rig.purge_by_search("$client/pump"), rig.read), (Ok((2, 1)), before));

    rig.kill_and_restart(1);
    let (pump, _) = rig.durable("pump");
    assert_eq!(rig.drain(pump), ["sent"]);
}

#[test]
fn after_a_restart_a_sent_message_of_qos_1_can_be_purged() {
    let (mut rig, _) = with_commands("cmd", Qos::AtLeastOnce, SessionExpiry::Never);
    rig.kill_and_restart(1);
    assert_eq!(rig.purge_by_search("$client/pump"), Ok((3, 0)));
}

#[test]
fn a_clean_session_is_refused_as_such() {
    let (mut rig, pump) = with_commands("cmd", Qos::AtLeastOnce, SessionExpiry::WithConnection);
    assert_eq!(rig.purge_by_search("$client/pump"), Err(OperateError::NotPersistent));
    assert_eq!(rig.drain(pump).len(), 3);
}

#[test]
fn a_purge_without_a_cursor_goes_on_after_the_messages_are_renumbered() {
    let (mut rig, _) = with_commands(SHARED, Qos::AtLeastOnce, SessionExpiry::WithConnection);
    let office = rig.transient("office");
    for _ in 0..600 {
        rig.publish(office, "cmd", "more", Qos::AtLeastOnce, 1);
    }
    assert!(rig.request(SHARED, SearchAction::Purge, usize::MAX).unwrap().left > 0);
    let persistent = rig.connect_with("persistent", |request| request.receive_max = 1);
    rig.subscribe(persistent, SHARED, Qos::AtLeastOnce);

    assert_eq!(rig.request(SHARED, SearchAction::Purge, usize::MAX).unwrap().left, 0);
}

#[test]
fn a_search_does_not_go_on_among_renumbered_messages() {
    let (mut rig, _) = with_commands(SHARED, Qos::AtLeastOnce, SessionExpiry::WithConnection);
    let first = SearchRange { count: 1, ..SearchRange::default() };
    let found = rig.search_step(SHARED, SearchAction::Show, first).unwrap();
    let persistent = rig.connect_with("persistent", |request| request.receive_max = 1);
    rig.subscribe(persistent, SHARED, Qos::AtLeastOnce);

    let rest = SearchRange { from: found.next.unwrap(), end: found.end, ..first };
    assert_eq!(rig.search_step(SHARED, SearchAction::Show, rest).err(), Some(OperateError::Renumbered));
    assert_eq!(rig.peek(SHARED), ["sent", "second", "third"]);
}
