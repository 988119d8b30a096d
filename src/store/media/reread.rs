//! A card can return wrong bytes once, and the right ones next time. So nothing counts as damaged before the
//! disk itself, and not the page cache, has been asked again.

use std::io;

use super::Media;

/// Fills `buffer` from `offset` on, and once more if it is not sound. Returns whether it is sound in the end.
pub(crate) fn read_checked(
    media: &dyn Media,
    offset: u64,
    buffer: &mut [u8],
    mut is_sound: impl FnMut(&[u8]) -> bool,
) -> io::Result<bool> {
    media.read_at(offset, buffer)?;
    if is_sound(buffer) {
        return Ok(true);
    }
    media.forget_cached(offset + buffer.len() as u64);
    media.read_at(offset, buffer)?;
    let has_recovered = is_sound(buffer);
    if has_recovered {
        tracing::warn!(offset, "the disk has returned wrong bytes, and the right ones at a second read");
    }
    Ok(has_recovered)
}
