//! A second disk with a backlog file, such as an SD card.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};

use tidegate_store::simulation::{BacklogLocation, MediaInitializer, SimMedia};
use tidegate_store::{BacklogOptions, Media, StoreError};

#[derive(Debug, Default)]
struct Inside {
    is_mounted: bool,
    file: Option<Arc<SimMedia>>,
}

/// The mount point where the gateway looks for its file.
#[derive(Debug)]
pub struct Slot {
    inside: Mutex<Inside>,
    /// The power fails on all disks at once.
    power: Arc<SimMedia>,
}

impl Slot {
    fn inside(&self) -> MutexGuard<'_, Inside> {
        self.inside.lock().unwrap()
    }

    pub fn file(&self) -> Option<Arc<SimMedia>> {
        self.inside().file.clone()
    }

    pub fn put(&self, is_mounted: bool, file: Option<Arc<SimMedia>>) {
        if let Some(file) = &file {
            file.share_power_of(&self.power);
            file.put_in_place(true);
        }
        *self.inside() = Inside { is_mounted, file };
    }
}

impl BacklogLocation for Slot {
    fn path(&self) -> PathBuf {
        "/card/backlog.db".into()
    }

    fn find(&self) -> Result<Option<Arc<dyn Media>>, StoreError> {
        Ok(self.file().map(|file| file as Arc<dyn Media>))
    }

    fn make(&self, fill: MediaInitializer<'_>) -> Result<Arc<dyn Media>, StoreError> {
        let made = Arc::new(SimMedia::default());
        made.share_power_of(&self.power);
        let media: Arc<dyn Media> = made.clone();
        fill(&media)?;
        // It has its name only once it is complete.
        media.sync_data().map_err(|source| StoreError::Io { what: "give the file its name", source })?;
        self.inside().file = Some(made);
        Ok(media)
    }

    fn replace(&self, fill: MediaInitializer<'_>) -> Result<PathBuf, StoreError> {
        self.make(fill).map(|_| "/card/backlog.db.damaged-1".into())
    }

    fn is_elsewhere(&self) -> bool {
        self.inside().is_mounted
    }
}

pub struct Card {
    pub slot: Arc<Slot>,
    /// The file that the gateway used last, which holds its messages.
    pub right: Option<Arc<SimMedia>>,
    /// An older copy of it.
    pub copy: Option<Arc<SimMedia>>,
    pub disk_bytes_max: Option<u64>,
    capacity: Option<u64>,
}

impl Card {
    pub fn new(power: &Arc<SimMedia>) -> Self {
        let slot = Arc::new(Slot { inside: Mutex::default(), power: power.clone() });
        slot.put(true, None);
        Self { slot, right: None, copy: None, disk_bytes_max: None, capacity: None }
    }

    pub fn options(&self) -> BacklogOptions {
        BacklogOptions { name: "card".into(), place: self.slot.clone(), disk_bytes_max: self.disk_bytes_max }
    }

    /// Prepares the card for the next process: `left` gives what survives of each file.
    pub fn renew(&mut self, power: &Arc<SimMedia>, mut left: impl FnMut(&SimMedia) -> SimMedia) {
        let Inside { is_mounted, file } = std::mem::take(&mut *self.slot.inside());
        let is_right = is_same(file.as_ref(), self.right.as_ref());
        let mut renewed = |file: &Arc<SimMedia>| Arc::new(left(file));
        self.right = self.right.as_ref().map(&mut renewed);
        let file = if is_right { self.right.clone() } else { file.as_ref().map(&mut renewed) };
        self.slot = Arc::new(Slot { inside: Mutex::default(), power: power.clone() });
        self.slot.put(is_mounted, file);
        self.set_capacity(self.capacity);
    }

    pub fn set_capacity(&mut self, capacity: Option<u64>) {
        self.capacity = capacity;
        if let Some(file) = self.slot.file() {
            file.set_capacity(capacity);
        }
    }

    /// The gateway has opened the file in the slot.
    pub fn note_opened(&mut self) {
        let file = self.slot.file();
        if !is_same(file.as_ref(), self.right.as_ref())
            && let Some(other) = std::mem::replace(&mut self.right, file)
        {
            // The replaced file may be put back later.
            self.copy = Some(other);
        }
    }

    pub fn is_there(&self) -> bool {
        is_same(self.slot.file().as_ref(), self.right.as_ref())
    }

    /// Replaces the file in the slot.
    pub fn put(&mut self, is_mounted: bool, file: Option<Arc<SimMedia>>) {
        if let Some(before) = self.slot.file() {
            before.put_in_place(false);
        }
        self.slot.put(is_mounted, file);
    }

    /// The right file is back, with room on its disk, and nothing fails there.
    pub fn bring_back(&mut self) {
        if !self.is_there() {
            self.put(true, self.right.clone());
        }
        self.set_capacity(None);
        if let Some(file) = self.slot.file() {
            file.stop_failing();
        }
    }
}

fn is_same(one: Option<&Arc<SimMedia>>, other: Option<&Arc<SimMedia>>) -> bool {
    match (one, other) {
        (Some(one), Some(other)) => Arc::ptr_eq(one, other),
        (one, other) => one.is_none() && other.is_none(),
    }
}
