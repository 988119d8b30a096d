use tidegate_model::QueueDef;
use tidegate_model::api::SavedStateKind;

use super::*;

const LINK: &str = "$bridge/up";

impl Rig {
    /// A bridge that watches `cmd/#`.
    fn watcher(&mut self, name: &str) -> ConnId {
        let link = self.connect_with(name, |request| request.kind = SessionKind::Bridge);
        self.watch(link);
        link
    }

    fn watch(&mut self, link: ConnId) {
        self.send(link, ClientCommand::Link(LinkCommand::Watch { filters: ["cmd/#".into()].into() }));
    }

    /// The answer to the last question, if there is one; asks again.
    fn wanted(&mut self, link: ConnId) -> Option<Option<Vec<String>>> {
        let answers = self.heard(link).into_iter().filter_map(|event| match event {
            ClientEvent::Wanted { filters } => Some(filters),
            _ => None,
        });
        let answers: Vec<_> = answers.collect();
        assert!(answers.len() <= 1, "one answer for each question");
        let answer = answers.into_iter().next()?;
        self.watch(link);
        Some(answer[0].as_ref().map(|names| names.iter().map(ToString::to_string).collect()))
    }
}

fn some(names: &[&str]) -> Option<Option<Vec<String>>> {
    Some(Some(names.iter().map(ToString::to_string).collect()))
}

#[test]
fn a_link_hears_what_clients_and_queues_want_and_nothing_of_other_links() {
    let jobs = QueueDef { name: "jobs".into(), bind: ["cmd/jobs/+".into()].into(), ..QueueDef::default() };
    let mut rig = Rig::with(BrokerConfig { queue_defs: vec![jobs], ..BrokerConfig::default() });
    let (away, _) = rig.durable("away");
    rig.subscribe(away, "+/valve", Qos::AtLeastOnce);
    rig.lose(away);
    let other = rig.connect_with("$bridge/other", |request| request.kind = SessionKind::Bridge);
    rig.subscribe(other, "#", Qos::AtLeastOnce);
    let link = rig.watcher(LINK);
    assert_eq!(rig.wanted(link), some(&["cmd/jobs/+", "cmd/valve"]));
    assert_eq!(rig.wanted(link), None, "there is no news");

    let device = rig.transient("device");
    rig.subscribe(device, "data/x", Qos::AtLeastOnce);
    assert_eq!(rig.wanted(link), None, "that is not below the filter");
    rig.subscribe(device, "$share/group/cmd/pump", Qos::AtLeastOnce);
    assert_eq!(rig.wanted(link), some(&["cmd/jobs/+", "cmd/pump", "cmd/valve"]));
    rig.subscribe(device, "cmd/pump", Qos::AtLeastOnce);
    rig.send(
        device,
        ClientCommand::Unsubscribe { tag: ReplyTag(1), filters: vec!["$share/group/cmd/pump".into()] },
    );
    assert_eq!(rig.wanted(link), None, "somebody still wants it");
    rig.lose(device);
    assert_eq!(rig.wanted(link), some(&["cmd/jobs/+", "cmd/valve"]));
}

#[test]
fn too_many_filters_are_not_named_until_few_are_left() {
    let mut rig = Rig::new();
    let link = rig.watcher(LINK);
    assert_eq!(rig.wanted(link), some(&[]));
    let device = rig.transient("device");
    for n in 0..70 {
        rig.subscribe(device, &format!("cmd/{n}"), Qos::AtMostOnce);
        rig.wanted(link);
    }
    rig.lose(link);
    let link = rig.watcher(LINK);
    assert_eq!(rig.wanted(link), Some(None));
    let mut answers = Vec::new();
    for n in 0..69 {
        let filters = vec![format!("cmd/{n}").into()];
        rig.send(device, ClientCommand::Unsubscribe { tag: ReplyTag(1), filters });
        answers.extend(rig.wanted(link));
    }
    assert_eq!(answers.first().unwrap().as_ref().unwrap().len(), 32);
    assert_eq!(answers.last().unwrap().as_ref().unwrap(), &["cmd/69"]);
}

#[test]
fn what_a_link_has_noted_is_known_after_a_kill_and_goes_with_the_link() {
    let mut rig = Rig::new();
    let remember = |kind: SavedStateKind, texts: &[&str]| {
        ClientCommand::Link(LinkCommand::SaveState {
            kind,
            texts: texts.iter().map(|text| (*text).into()).collect(),
        })
    };
    let link = rig.watcher(LINK);
    rig.send(link, remember(SavedStateKind::Subscriptions, &["site/cmd/a", "site/cmd/b"]));
    rig.send(link, remember(SavedStateKind::SeparateSessions, &["first"]));
    rig.kill_and_restart(1);
    assert_eq!(
        rig.broker.bridge_services().saved_state().of(SavedStateKind::Subscriptions, LINK),
        ["site/cmd/a", "site/cmd/b"]
    );
    let link = rig.watcher(LINK);
    rig.send(link, remember(SavedStateKind::Subscriptions, &[]));
    rig.send(link, remember(SavedStateKind::SeparateSessions, &["second"]));
    rig.kill_and_restart(1);
    assert!(rig.broker.bridge_services().saved_state().of(SavedStateKind::Subscriptions, LINK).is_empty());
    assert_eq!(
        rig.broker.bridge_services().saved_state().of(SavedStateKind::SeparateSessions, LINK),
        ["second"]
    );
    let now = rig.now();
    assert!(rig.broker.delete_session(LINK, now));
    // Takes the change to the disk with it.
    rig.watcher("$bridge/other");
    rig.kill_and_restart(1);
    assert!(rig.broker.bridge_services().saved_state().of(SavedStateKind::SeparateSessions, LINK).is_empty());
}
