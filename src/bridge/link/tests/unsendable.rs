//! Messages that the protocol cannot encode.

use tidegate_model::{DropCause, Outflow};

use super::*;

#[test]
fn an_unsendable_qos_0_message_counts_as_dropped_though_another_command_follows_its_report() {
    let mut link = attached(config(1, false));
    bring_up(&mut link, 0);

    // A retained value that leaves without RETAIN is reported as overtaken, behind the ledger report.
    let message = Message::new("t", b"x", MessageHead { retain: true, ..MessageHead::default() });
    link.handle_event(Priority::Normal, ClientEvent::Deliver(delivery(0, message)), at(0)).unwrap();
    let out = sends(&mut link, 0).remove(0);
    link.handle_unsendable(&out, "too large".into(), at(0));

    let reports = locals(&mut link).into_iter().filter_map(|command| match command {
        ClientCommand::Link(LinkCommand::ReportOutflow(report)) => Some((report.outflow, report.messages)),
        _ => None,
    });
    assert_eq!(reports.collect::<Vec<_>>(), [(Outflow::Dropped(DropCause::Qos0Rejected), 1)]);
}
