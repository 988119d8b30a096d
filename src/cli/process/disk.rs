//! Rejects a new store that its configuration makes too large for its disk.
//!
//! A file keeps the sizes that it was made with, so lowering them afterwards would not bring the space back.

use tidegate_files::mounts::MissingDisk;
use tidegate_model::BrokerConfig;
use tidegate_settings::{LoadedConfig, SettingsError};
use tidegate_store::{EmptyStoreSize, room_for_new};

use crate::import::sizes::{WAL_BYTES_DEFAULT, wal_bytes_for};

const MIB: u64 = 1 << 20;

/// Checks that the disk has room for the new store, one packet of the largest size and `store.disk_reserve`.
/// An existing store passes. So does one of the default size, which works within whatever room there is.
///
/// # Errors
/// Names the line that has enlarged the store.
pub(crate) fn reject_oversized_store(loaded: &LoadedConfig) -> Result<(), SettingsError> {
    let settings = &loaded.settings;
    let limits = &settings.limits;
    let store = empty_store(limits);
    let mut default = empty_store(&BrokerConfig::default());
    if loaded.mosquitto_conf.is_some() {
        default.wal_bytes = WAL_BYTES_DEFAULT;
    }
    let awaits_disk = || MissingDisk::of(&settings.data_dir).is_some_and(|disk| !disk.is_used);
    if store.fixed_bytes() <= default.fixed_bytes() || awaits_disk() {
        return Ok(());
    }
    let packet_bytes = u64::from(limits.packet_bytes_max);
    let need = (store.fixed_bytes() + packet_bytes).saturating_add(limits.disk_reserve_bytes);
    let Some(free) = room_for_new(&settings.store_path).filter(|free| *free < need) else { return Ok(()) };
    let is_sized_by_import =
        loaded.mosquitto_conf.is_some() && store.wal_bytes == wal_bytes_for(packet_bytes);
    let (key, culprit) = if store.wal_bytes <= default.wal_bytes.max(store.queue_bytes_max / 2) {
        ("limits.store_queue_max", "this value")
    } else if is_sized_by_import {
        ("limits.packet_max", "the message_size_limit or max_packet_size of this line")
    } else {
        ("store.ring", "this value")
    };
    let what = format!(
        "a new store for this size needs {} MiB, including store.disk_reserve, and the disk of {} has {} MiB \
         free; lower {culprit}, or use a larger disk",
        need.div_ceil(MIB),
        settings.store_path.display(),
        free / MIB
    );
    Err(loaded.error(key, what))
}

fn empty_store(limits: &BrokerConfig) -> EmptyStoreSize {
    EmptyStoreSize { wal_bytes: limits.wal_bytes, queue_bytes_max: limits.store_queue_bytes_max }
}
