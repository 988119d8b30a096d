//! Fields of rows. Numbers are varints; texts and lists begin with their lengths.

use tidegate_model::varint::{put_varint, take_bytes, take_varint};

pub(crate) fn put_list<T>(out: &mut Vec<u8>, items: &[T], put: impl Fn(&mut Vec<u8>, &T)) {
    put_varint(out, items.len() as u64);
    for item in items {
        put(out, item);
    }
}

pub(crate) fn take_list<T>(input: &mut &[u8], take: impl Fn(&mut &[u8]) -> Option<T>) -> Option<Vec<T>> {
    (0..take_varint(input)?).map(|_| take(input)).collect()
}

pub(crate) fn take_text(input: &mut &[u8]) -> Option<Box<str>> {
    std::str::from_utf8(take_bytes(input)?).ok().map(Box::from)
}
