//! A message that fits into no pack leaves singly.

use super::*;
use crate::config::pack::PackConfig;
use crate::requests::MessageRejection;

fn deliver_on(link: &mut Link, n: u16, topic: &str, now: u64) {
    let delivery = delivery(n, Message::new(topic, b"x", MessageHead::default()));
    link.handle_event(Priority::Normal, ClientEvent::Deliver(delivery), at(now)).unwrap();
}

/// Answers all that is sent now. The central broker rejects the topic `rejected` with a vague error.
fn answer(link: &mut Link, rejected: Option<&str>, now: u64) {
    while let sent @ [_, ..] = &sends(link, now)[..] {
        for out in sent {
            let tag = out.tag.unwrap();
            let outcome = if rejected == Some(&out.topic) {
                UpstreamOutcome::Rejected { tag, how: MessageRejection::Unspecified, why: "no".into() }
            } else {
                UpstreamOutcome::Acknowledged(tag)
            };
            link.handle_outcome(outcome, at(now));
        }
    }
}

#[test]
fn a_quarantined_message_is_not_lost_when_another_fits_into_no_pack() {
    let pack =
        Some(PackConfig { topic: "s/pack".into(), bytes_max: 512, receipts: false, ..PackConfig::default() });
    let mut link = attached(LinkConfig { pack, ..config(1, false) });
    bring_up(&mut link, 0);

    // Quarantine a message that travels singly, and let its timed retries fail too.
    deliver_on(&mut link, 1, "bad", 0);
    deliver_on(&mut link, 2, "good", 0);
    for second in 0..10 {
        answer(&mut link, Some("bad"), second * SECOND);
    }
    assert_eq!((link.window.quarantined(), settled(&mut link)), (1, vec![(2, true)]));

    let levels: String = (0..1_000u32).map(|n| format!("{:x}", n.wrapping_mul(2_654_435_761))).collect();
    deliver_on(&mut link, 3, &format!("s/{levels}"), 10 * SECOND);
    answer(&mut link, None, 11 * SECOND);
    assert_eq!(settled(&mut link), [(1, true), (3, true)]);
}
