//! What a message keeps of its gateway when it comes out of a pack, or out of an export.

use super::{Message, MessageId};
use crate::text::url;
use crate::time::{Calendar, Wall};

/// The site, ID, time and priority that a message had in its pack. An imported message has only the time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GatewayOrigin {
    /// The length of the pack topic's parent, with which the message's topic begins.
    pub site_bytes: u16,
    /// The gateway's ID. A site can claim any, so it counts only together with the site.
    pub id: Option<MessageId>,
    /// The date at which the gateway received the message. `None`: the gateway did not know the date.
    pub time: Option<Wall>,
    /// Whether the message left the gateway with high priority.
    pub is_high: bool,
}

impl GatewayOrigin {
    /// The stored form: `9,4xq0m7c2ktb9e-1207,1798104902007,1`. An unknown field is empty.
    pub(super) fn text(&self) -> String {
        let id = self.id.map(|id| id.to_string()).unwrap_or_default();
        let time = self.time.map(|time| time.0.to_string()).unwrap_or_default();
        format!("{},{id},{time},{}", self.site_bytes, u8::from(self.is_high))
    }

    pub(super) fn text_len(&self) -> usize {
        let digits = |number: u64| 1 + number.checked_ilog10().unwrap_or(0) as usize;
        digits(self.site_bytes.into())
            + self.id.map_or(0, MessageId::text_len)
            + self.time.map_or(0, |time| digits(time.0))
            + ",,,1".len()
    }

    /// Reads what [`text`](Self::text) writes.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut fields = text.split(',');
        Some(Self {
            site_bytes: fields.next()?.parse().ok()?,
            id: MessageId::parse(fields.next()?),
            time: fields.next()?.parse().ok().map(Wall),
            is_high: fields.next()? == "1",
        })
    }
}

impl Message {
    /// The date at which the message first reached a gateway; `None`: that gateway did not know the date.
    #[inline]
    pub fn received(&self, calendar: &Calendar, now: Wall) -> Option<Wall> {
        self.source().map_or_else(|| calendar.true_date(self.published(), now), |source| source.time)
    }

    /// The message's origin, if it was unpacked from a pack, or imported.
    #[inline]
    pub fn source(&self) -> Option<&GatewayOrigin> {
        self.properties()?.source.as_deref()
    }

    /// The gateway's ID after its site, `sites/17/4xq0m7c2ktb9e-1207`. Every unpacker makes the same one, and
    /// no other site can. The levels are percent-encoded, so that it fits into any header.
    pub fn source_id(&self) -> Option<String> {
        let source = self.source()?;
        let levels = self.topic().get(..source.site_bytes.into())?.split('/').map(url::encode);
        Some(format!("{}{}", levels.collect::<Vec<_>>().join("/"), source.id?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{MessageHead, Properties};

    const ID: MessageId = MessageId { run: 33, number: 10 };

    fn message(topic: &str, properties: Properties) -> Message {
        Message::new(topic, b"x", MessageHead::default()).with_properties(properties)
    }

    #[test]
    fn a_source_is_stored_and_no_user_property_can_pass_for_one() {
        let full = GatewayOrigin { site_bytes: 10, id: Some(ID), time: Some(Wall(u64::MAX)), is_high: true };
        for source in [None, Some(GatewayOrigin::default()), Some(full)] {
            for (id, name) in [(None, "$tg"), (Some(ID), "$tg"), (None, "$pack"), (Some(ID), "$pack")] {
                let user = vec![(name.into(), full.text().into())];
                let source = source.map(Box::new);
                let stored = message("a", Properties { user, id, source, ..Properties::default() });
                let mut record = Vec::new();
                stored.encode(&mut record);
                assert_eq!(Message::decode(&record.into()).unwrap().properties(), stored.properties());
            }
        }
    }

    #[test]
    fn the_same_id_from_two_sites_gives_two_ids() {
        let id = |site: &str| {
            let source =
                GatewayOrigin { site_bytes: site.len() as u16, id: Some(ID), ..GatewayOrigin::default() };
            let properties = Properties { source: Some(Box::new(source)), ..Properties::default() };
            message(&format!("{site}a/b"), properties).source_id().unwrap()
        };
        assert_eq!(id("sites/17/"), "sites/17/0000000000011-10");
        assert_eq!(id("sites/ü 1/"), "sites/%C3%BC%201/0000000000011-10");
        assert_ne!(id("sites/ /"), id("sites/%20/"));
    }
}
