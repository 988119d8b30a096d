//! A pack whose topic leaves no room for that of its receipt.

use tidegate_model::Qos;
use tidegate_model::message::MessageId;
use tidegate_model::pack::{MessageToPack, PACK_BYTES_MAX, PackHead, PackSequence, Writer};

use crate::harness::{GatewayOptions, Login, Message, Version};

const TOPIC_NAME_INVALID: u8 = 0x90;

/// A pack with one reading that asks for a receipt, on a topic of `topic_bytes`.
fn pack(topic_bytes: usize) -> Message {
    let parent = "p".repeat(topic_bytes - "/pack".len());
    let sequence = Some(PackSequence { stream: 1, number: 0, first: true, last: false });
    let mut writer = Writer::new(&PackHead { queue: "dc".into(), sequence, ..PackHead::default() });
    let topic = format!("{parent}/a");
    let id = Some(MessageId { run: 1, number: 1 });
    let reading = MessageToPack {
        topic: &topic,
        payload: b"21.5",
        qos: Qos::AtLeastOnce,
        id,
        ..MessageToPack::default()
    };
    writer.push(&reading).unwrap();
    Message::new(&format!("{parent}/pack"), writer.finish(PACK_BYTES_MAX).unwrap().bytes, 1)
}

#[test]
fn an_unpacker_takes_a_pack_only_if_the_topic_of_its_receipt_fits_a_message() {
    let config = "limits.topic_max = '65535B'\n[[unpack]]\nfilter = '+/pack'\n";
    let unpacker = GatewayOptions::new().config(config).start();
    let mut reader = Login::fresh(Version::V5, "reader").open(unpacker.address()).unwrap();
    reader.subscribe("+/a", 1).unwrap();
    let mut site = Login::fresh(Version::V5, "site").open(unpacker.address()).unwrap();
    site.subscribe("+/pack/receipt", 0).unwrap();

    for topic_bytes in [65_528, 65_535] {
        assert_eq!(site.publish(&pack(topic_bytes)).unwrap(), TOPIC_NAME_INVALID);
    }
    assert_eq!(site.publish(&pack(65_527)).unwrap(), 0);

    assert_eq!(site.message().unwrap().topic.len(), 65_535);
    assert_eq!(reader.message().unwrap().text(), "21.5");
}
