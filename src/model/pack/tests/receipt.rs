use crate::pack::{
    MESSAGES_MAX, MessageToPack, PACK_BYTES_MAX, PackHead, PackSequence, RECEIPT_BYTES_MAX, Receipt,
    ReceiptOutcome, RejectedMessages, Writer, read,
};
use crate::time::Wall;

fn receipt(outcome: ReceiptOutcome) -> Receipt {
    Receipt { stream: 7, number: 2, outcome }
}

#[test]
fn each_outcome_has_its_documented_form() {
    let rejected = vec![RejectedMessages { messages: vec![0, 3], reason: "ACL".into() }];
    for (outcome, rest) in [
        (ReceiptOutcome::Taken(Vec::new()), r#""taken""#),
        (ReceiptOutcome::Taken(rejected), r#""taken","rejected":[{"messages":[0,3],"reason":"ACL"}]"#),
        (ReceiptOutcome::NotNow("full".into()), r#""later","reason":"full""#),
        (ReceiptOutcome::OutOfSequence, r#""gap""#),
        (ReceiptOutcome::StartAgain, r#""restart""#),
    ] {
        let receipt = receipt(outcome);
        let text = format!(r#"{{"stream":7,"number":2,"result":{rest}}}"#);
        assert_eq!(receipt.encode(), text.as_bytes());
        assert_eq!(Receipt::decode(text.as_bytes()), Some(receipt));
    }
}

#[test]
fn a_receipt_that_rejects_every_message_for_another_reason_is_within_the_limit() {
    let mut list = Vec::new();
    for index in 0..MESSAGES_MAX {
        RejectedMessages::add(&mut list, index, &format!("{index}{}", "\"".repeat(300)));
    }
    let decoded =
        Receipt::decode(&receipt(ReceiptOutcome::Taken(list)).encode()).expect("it is within the limit");
    let ReceiptOutcome::Taken(list) = decoded.outcome else { panic!("{decoded:?}") };
    assert_eq!(list.iter().map(|rejected| rejected.messages.len()).sum::<usize>(), MESSAGES_MAX);
}

#[test]
fn a_malformed_receipt_is_none_and_a_reason_is_made_plain() {
    let decode =
        |rest: &str| Receipt::decode(format!(r#"{{"stream":7,"number":2,"result":{rest}}}"#).as_bytes());
    assert_eq!(Receipt::decode(br#"[7,2,"taken"]"#), None);
    assert_eq!(decode(r#""other""#), None);
    assert_eq!(decode(r#""taken","rejected":[{"messages":[4096],"reason":""}]"#), None);
    assert_eq!(decode(&format!(r#""later","reason":"{}""#, "x".repeat(RECEIPT_BYTES_MAX))), None);
    assert_eq!(
        decode(r#""later","new":1,"reason":"a\nb""#),
        Some(receipt(ReceiptOutcome::NotNow("a?b".into())))
    );
}

#[test]
fn the_head_keeps_its_sequence_and_time() {
    for first in [false, true] {
        let sequence = Some(PackSequence { stream: 1 << 52, number: 0, first, last: first });
        let head = PackHead { sequence, time: Some(Wall(5)), ..PackHead::default() };
        let mut writer = Writer::new(&head);
        writer.push(&MessageToPack { topic: "a/b", ..MessageToPack::default() }).expect("it fits");
        let packed = writer.finish(PACK_BYTES_MAX).expect("it fits");
        assert_eq!(read(&packed.bytes).expect("it is whole").head, head);
    }
}
