//! The unsynced changes of a simulated medium, and how they reach its image: whole, by pages, or torn.

use super::faults::PowerCutStyle;

pub(super) const PAGE: u64 = 4096;

#[derive(Clone, Debug)]
pub(super) enum UnsyncedChange {
    Write { offset: u64, data: Vec<u8> },
    SetLen(u64),
}

/// Copies the pages that `change` touches from `now` to `image`, if `is_written` selects them.
pub(super) fn copy_pages(
    image: &mut Vec<u8>,
    now: &[u8],
    change: &UnsyncedChange,
    is_written: impl Fn(u64) -> bool,
) {
    let UnsyncedChange::Write { offset, data } = change else { return apply(image, change) };
    for page in offset / PAGE..(offset + data.len() as u64).div_ceil(PAGE) {
        let from = (page * PAGE) as usize;
        let to = ((page + 1) * PAGE) as usize;
        // Copy only the part of the page that still exists: a later truncation may have removed it.
        if let Some(there) = now.get(from..to.min(now.len()))
            && is_written(page)
        {
            let there = UnsyncedChange::Write { offset: page * PAGE, data: there.to_vec() };
            apply(image, &there);
        }
    }
}

pub(super) fn apply(image: &mut Vec<u8>, change: &UnsyncedChange) {
    match change {
        UnsyncedChange::SetLen(len) => image.resize(*len as usize, 0),
        UnsyncedChange::Write { offset, data } => {
            let at = *offset as usize;
            if image.len() < at + data.len() {
                image.resize(at + data.len(), 0);
            }
            image[at..at + data.len()].copy_from_slice(data);
        }
    }
}

pub(super) fn apply_part(
    image: &mut Vec<u8>,
    offset: u64,
    data: &[u8],
    style: PowerCutStyle,
    random: &mut dyn FnMut() -> u64,
) {
    let end = offset + data.len() as u64;
    let mut at = offset;
    while at < end {
        let next = ((at / style.grain + 1) * style.grain).min(end);
        if random().is_multiple_of(2) {
            let part = &data[(at - offset) as usize..(next - offset) as usize];
            apply(image, &UnsyncedChange::Write { offset: at, data: part.to_vec() });
        } else if style.garbage && random().is_multiple_of(8) {
            let page = (at / PAGE * PAGE) as usize;
            let page_end = (page + PAGE as usize).min(image.len());
            for byte in image.get_mut(page..page_end).into_iter().flatten() {
                *byte = random() as u8;
            }
        }
        at = next;
    }
}
