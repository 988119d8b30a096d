//! Selectors on queued messages, which have redelivery headers too.

use crate::api;
use crate::message::fields::DatedMessage;
use crate::message::skip_condition::SegmentSkipCondition;
use crate::selector::{Field, Fields, Selector};

/// A message in a queue, with how often it came back.
struct Queued<'m> {
    message: DatedMessage<'m>,
    redeliveries: u32,
}

impl Fields for Queued<'_> {
    fn field(&self, name: &str) -> Option<Field<'_>> {
        match name {
            "redelivery-count" => Some(Field::Number(i64::from(self.redeliveries))),
            "redelivered" | "JMSRedelivered" => Some(Field::Bool(self.redeliveries > 0)),
            "JMSXDeliveryCount" => Some(Field::Number(i64::from(self.redeliveries) + 1)),
            _ => self.message.field(name),
        }
    }
}

impl api::Selector for Selector {
    fn wants(&self, message: DatedMessage<'_>, redeliveries: u32) -> bool {
        self.selects(&Queued { message, redeliveries })
    }

    fn memory(&self) -> usize {
        Selector::memory(self)
    }

    fn skip_condition(&self) -> Option<SegmentSkipCondition> {
        Selector::skip_condition(self)
    }
}

#[cfg(test)]
mod tests {
    use crate::message::skip_condition::QUEUE_HEADERS;
    use crate::message::{Message, MessageHead};
    use crate::time::Calendar;

    use super::*;

    #[test]
    fn what_only_the_queue_knows_is_never_looked_for_in_a_summary_of_messages() {
        let message = Message::new("t", b"", MessageHead::default());
        let calendar = Calendar::default();
        let queued = Queued { message: DatedMessage(&message, &calendar), redeliveries: 1 };
        for name in QUEUE_HEADERS {
            assert!(queued.field(name).is_some() && message.field(name).is_none(), "{name}");
            let selector = Selector::parse(&format!("{name} = 1")).unwrap();
            assert_eq!(selector.skip_condition(), None, "{name}");
        }
    }
}
