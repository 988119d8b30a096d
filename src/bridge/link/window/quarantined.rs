//! The [quarantined](crate::link::poison::quarantine) deliveries of a window. They keep their slots, so that
//! they go first when they are released.

use super::{Entry, Window};
use crate::orders::Tag;

impl Window {
    /// Quarantines a delivery that is in flight.
    pub fn quarantine(&mut self, tag: Tag) {
        let Some(entry) = self.sent(tag) else { return };
        (entry.is_quarantined, entry.was_deferred, entry.duplicate) = (true, true, true);
        self.quarantined += 1;
        self.put_back(tag);
    }

    /// Deliveries that are quarantined.
    #[must_use]
    pub fn quarantined(&self) -> usize {
        self.quarantined
    }

    /// These deliveries, oldest first.
    pub fn quarantined_entries(&self) -> impl Iterator<Item = (Tag, &Entry)> {
        let all = (self.base..).zip(&self.slots).filter_map(|(tag, slot)| Some((Tag(tag), slot.as_ref()?)));
        all.filter(|(_, entry)| entry.is_quarantined).take(self.quarantined)
    }

    /// A quarantined delivery is the next one to be sent.
    pub fn release(&mut self, tag: Tag) -> Option<&mut Entry> {
        let index = self.index(tag.0);
        let entry = self.slots.get_mut(index)?.as_mut().filter(|entry| entry.is_quarantined)?;
        entry.is_quarantined = false;
        self.quarantined -= 1;
        self.next = self.next.min(tag.0);
        Some(entry)
    }

    /// Takes a quarantined delivery out of the window.
    pub fn take_quarantined(&mut self, tag: Tag) -> Option<Entry> {
        let index = self.index(tag.0);
        let entry = self.slots.get_mut(index)?.take_if(|entry| entry.is_quarantined)?;
        self.quarantined -= 1;
        self.unsettled[entry.priority as usize] -= 1;
        self.waiting[entry.priority as usize] -= 1;
        self.trim();
        Some(entry)
    }
}
