//! LZ4 for the cold tier's segments: a backlog of sensor readings is mostly repetition.
//!
//! ```text
//! compressed segment   1 u8 | plain length varint | LZ4 block
//! plain segment      begins with 0: no message is settled before the first one of a segment
//! ```
//! A segment is compressed if that saves at least a sixteenth of it: what every message has beside its
//! payload (time, topic) is worth it even where payloads are noise. Its plain form is never longer than
//! [`VALUE_BYTES_MAX`], so a reader's memory is bounded as without. The WAL is not compressed: its records
//! are written while a publisher waits.
//!
//! An outage therefore wears the disk only 1.05 to 1.55 times as much as the WAL alone. A segment must fill
//! a page of the disk; the previous segment's ratio predicts how many messages do that, so most are
//! compressed once.

use std::borrow::Cow;

use lz4_flex::block::{CompressTable, compress_into_with_table, decompress_into, get_maximum_output_size};
use tidegate_model::message::BadRecord;
use tidegate_model::varint::{put_varint, take_varint};

use super::segment::{FILL_BYTES, VALUE_BYTES_MAX};

/// The first byte of a compressed segment.
const COMPRESSED: u8 = 1;
/// Shorter segments stay plain.
const PLAIN_BYTES_MIN: usize = 256;
/// Compression must save at least a segment's size divided by this number.
const SAVED_MIN_DIVISOR: usize = 16;
/// The most attempts to find the number of entries that fills a page when compressed.
const ATTEMPTS_MAX: usize = 3;

/// A guess leaves a margin of the page size divided by this number, as the next messages may compress less
/// well.
const MARGIN_DIVISOR: usize = 64;

/// Compresses segments, and keeps its working memory between them.
pub(crate) struct Compressor {
    table: CompressTable,
    value: Vec<u8>,
    /// Bytes of the last segment before and after compressing. The next one is likely to shrink as much.
    last: Option<(usize, usize)>,
    /// Plain bytes of all attempts.
    #[cfg(test)]
    read_bytes: usize,
}

impl Default for Compressor {
    fn default() -> Self {
        Self {
            table: CompressTable::small(),
            value: Vec::new(),
            last: None,
            #[cfg(test)]
            read_bytes: 0,
        }
    }
}

impl Compressor {
    /// Compresses as many entries of `plain` as fill a page well; `ends` are their end offsets. Returns their
    /// number and the value, or `None` if too little is saved.
    pub(crate) fn fill(&mut self, plain: &[u8], ends: &[usize]) -> Option<(usize, &[u8])> {
        if !(PLAIN_BYTES_MIN..=VALUE_BYTES_MAX).contains(&plain.len()) {
            return None;
        }
        let count = self.fill_by_guess(plain, ends).or_else(|| self.fill_by_trial(plain, ends));
        self.last = count.map(|count| (ends[count - 1], self.value.len()));
        Some((count?, &self.value))
    }

    /// Compresses only as many entries as would fill a page at the last segment's ratio, and returns their
    /// number. `None` if there is no such guess, or it was wrong.
    fn fill_by_guess(&mut self, plain: &[u8], ends: &[usize]) -> Option<usize> {
        let (before, after) = self.last?;
        let target = better_page(plain.len() * after / before)?;
        let wanted = (target - target / MARGIN_DIVISOR) * before / after;
        let count = ends.partition_point(|end| *end <= wanted).max(1);
        let size = self.compress(&plain[..ends[count - 1]])?;
        // Count the page as filled if one more average entry would fill it: large entries always leave a gap.
        let one_more = size / count;
        let fills = size <= target && is_filled(size + one_more, target);
        (fills && saves_enough(ends[count - 1], size)).then_some(count)
    }

    /// Compresses all entries, and then fewer if they fill a smaller page better. Returns their number.
    fn fill_by_trial(&mut self, plain: &[u8], ends: &[usize]) -> Option<usize> {
        let whole = plain.len();
        let mut size = self.compress(plain).filter(|size| saves_enough(whole, *size))?;
        let mut count = ends.len();
        if let Some(target) = better_page(size) {
            let mut wanted = whole * target / size;
            for _ in 0..ATTEMPTS_MAX {
                count = ends.partition_point(|end| *end <= wanted).max(1);
                size = self.compress(&plain[..ends[count - 1]])?;
                if size <= target || count == 1 {
                    break;
                }
                wanted = wanted * target / size - wanted / 64;
            }
        }
        Some(count)
    }

    fn compress(&mut self, plain: &[u8]) -> Option<usize> {
        #[cfg(test)]
        {
            self.read_bytes += plain.len();
        }
        self.value.clear();
        self.value.push(COMPRESSED);
        put_varint(&mut self.value, plain.len() as u64);
        let head = self.value.len();
        self.value.resize(head + get_maximum_output_size(plain.len()), 0);
        let size = compress_into_with_table(plain, &mut self.value[head..], &mut self.table).ok()?;
        self.value.truncate(head + size);
        Some(self.value.len())
    }
}

fn saves_enough(plain: usize, compressed: usize) -> bool {
    compressed <= plain - plain / SAVED_MIN_DIVISOR
}

/// Whether `size` bytes leave at most a twentieth of the `page` empty.
fn is_filled(size: usize, page: usize) -> bool {
    size * 20 >= page * 19
}

/// The next smaller page size, if a value of `size` bytes would leave more than a twentieth of its page
/// empty.
fn better_page(size: usize) -> Option<usize> {
    let [.., smallest] = FILL_BYTES;
    let page = FILL_BYTES.into_iter().rev().find(|page| size <= *page)?;
    if page == smallest || is_filled(size, page) {
        return None;
    }
    FILL_BYTES.into_iter().find(|fill| *fill < size)
}

/// The plain form of a segment.
///
/// # Errors
/// [`BadRecord`] when the value is damaged.
pub fn plain(value: &[u8]) -> Result<Cow<'_, [u8]>, BadRecord> {
    let Some((&COMPRESSED, mut input)) = value.split_first() else { return Ok(Cow::Borrowed(value)) };
    let bad = BadRecord("compressed segment");
    let length = take_varint(&mut input).and_then(|length| usize::try_from(length).ok());
    let length = length.filter(|length| *length <= VALUE_BYTES_MAX).ok_or(bad)?;
    let mut plain = vec![0; length];
    match decompress_into(input, &mut plain) {
        Ok(found) if found == length => Ok(Cow::Owned(plain)),
        _ => Err(bad),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn readings(count: usize) -> (Vec<u8>, Vec<usize>) {
        let mut plain = Vec::new();
        let ends = (0..count).map(|n| {
            let value = (n * 7919) % 1000;
            plain.extend_from_slice(
                format!("\0plant/7/line/3 {{\"temperature\":{value},\"n\":{n}}}").as_bytes(),
            );
            plain.len()
        });
        let ends = ends.collect();
        (plain, ends)
    }

    #[test]
    fn what_was_compressed_comes_back_and_fills_its_page() {
        let mut compressor = Compressor::default();
        for count in [8, 20, 100, 300, 700, 1000, 1200] {
            let (text, ends) = readings(count);
            let (taken, value) = compressor.fill(&text, &ends).unwrap();
            assert_eq!(*plain(value).unwrap(), text[..ends[taken - 1]]);
            assert!(value.len() < ends[taken - 1] / 2, "{count}: {} of {}", value.len(), text.len());
            let page = FILL_BYTES.into_iter().rev().find(|page| value.len() <= *page).unwrap();
            assert!(page == 4_050 || value.len() * 8 > page * 7, "{count}: {} of a page", value.len());
        }
    }

    /// Makes segments of all entries. Returns the bytes of their pages.
    fn pages_of(compressor: &mut Compressor, text: &[u8], ends: &[usize], guesses: bool) -> usize {
        let mut first = 0;
        let mut at = 0;
        let mut pages = 0;
        while first < ends.len() {
            let own = ends[first..].iter().map(|end| end - at).take_while(|end| *end <= VALUE_BYTES_MAX);
            let own: Vec<usize> = own.collect();
            let whole = &text[at..at + own[own.len() - 1]];
            if !guesses {
                compressor.last = None;
            }
            let (taken, value) = compressor.fill(whole, &own).unwrap_or((own.len(), whole));
            assert_eq!(*plain(value).unwrap(), whole[..own[taken - 1]]);
            pages += FILL_BYTES.into_iter().rev().find(|page| value.len() <= *page).unwrap();
            first += taken;
            at += own[taken - 1];
        }
        pages
    }

    /// Entries of `len` bytes. `noise` says how many of them are random, for each entry.
    fn partly_noise(count: usize, len: usize, noise: impl Fn(usize) -> usize) -> (Vec<u8>, Vec<usize>) {
        let mut random = tidegate_model::Random(7);
        let mut text = vec![0; count * len];
        for (n, entry) in text.chunks_mut(len).enumerate() {
            entry[len - noise(n)..].fill_with(|| random.number() as u8);
        }
        (text, (1..=count).map(|n| n * len).collect())
    }

    #[test]
    fn a_long_backlog_is_compressed_about_once_and_takes_hardly_more_pages_for_it() {
        let kinds = [(128, 80), (300, 100), (1024, 700), (4000, 2500)];
        let mixed = kinds.map(|(len, noise)| partly_noise((4 << 20) / len, len, |_| noise));
        for (text, ends) in mixed.into_iter().chain([readings(80_000)]) {
            let mut compressor = Compressor::default();
            let pages = pages_of(&mut compressor, &text, &ends, true);
            let without = pages_of(&mut Compressor::default(), &text, &ends, false);
            let times = compressor.read_bytes as f64 / text.len() as f64;
            assert!(times < 1.15, "entries of {} bytes: compressed {times:.2} times", ends[0]);
            assert!(pages * 100 <= without * 102, "entries of {} bytes: {pages} for {without}", ends[0]);
        }
    }

    #[test]
    fn a_backlog_that_shrinks_unevenly_is_compressed_less_often_than_without_guesses() {
        let (text, ends) = partly_noise(30_000, 128, |_| 40);
        let [with, without] = [true, false].map(|guesses| {
            let mut compressor = Compressor::default();
            pages_of(&mut compressor, &text, &ends, guesses);
            compressor.read_bytes
        });
        assert!(with < without, "{with} bytes for {without}");
    }

    #[test]
    fn a_wrong_guess_wastes_no_pages() {
        let (text, ends) = partly_noise(30_000, 128, |n| [80, 10, 127, 50, 0, 100][n / 700 % 6]);
        let [with, without] =
            [true, false].map(|guesses| pages_of(&mut Compressor::default(), &text, &ends, guesses));
        assert!(with * 100 <= without * 103, "{with} bytes of pages for {without}");
    }

    #[test]
    fn noise_stays_as_it_is() {
        let mut random = tidegate_model::Random(7);
        let noise: Vec<u8> = (0..8000).flat_map(|_| random.number().to_le_bytes()).collect();
        assert!(Compressor::default().fill(&noise, &[noise.len()]).is_none());
    }

    #[test]
    fn a_damaged_value_is_an_error_and_takes_no_memory_for_a_length_that_it_claims() {
        let (text, ends) = readings(100);
        let mut compressor = Compressor::default();
        let value = compressor.fill(&text, &ends).unwrap().1.to_vec();
        for cut in 1..value.len() {
            assert!(plain(&value[..cut]).is_err());
        }
        let mut claim = vec![COMPRESSED];
        put_varint(&mut claim, u64::MAX >> 1);
        claim.extend_from_slice(&value[3..]);
        assert!(plain(&claim).is_err());
    }
}
