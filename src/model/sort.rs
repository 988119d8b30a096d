//! One copy of the sort algorithm for code that no message passes, and the order of names for people.
//!
//! The standard sort is compiled anew for each element type and comparison, at about 6 kB each. This one
//! sorts positions through a `dyn` comparison and then moves the elements. It is stable, and needs 16 bytes
//! of temporary memory for each element.

use std::cmp::Ordering;

/// As `sort`, `sort_by` and `sort_by_key` of a slice.
pub trait SharedSort<T> {
    /// Sorts by a comparison.
    fn shared_sort_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    /// Sorts by a key.
    fn shared_sort_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.shared_sort_by(|one, other| key(one).cmp(&key(other)));
    }

    /// Sorts in ascending order.
    fn shared_sort(&mut self)
    where
        T: Ord,
    {
        self.shared_sort_by(T::cmp);
    }
}

impl<T> SharedSort<T> for [T] {
    fn shared_sort_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        let sources = sorted_positions(self.len(), &mut |one, other| compare(&self[one], &self[other]));
        permute(sources, &mut |one, other| self.swap(one, other));
    }
}

/// Compares names with their runs of digits as numbers: `pump-2` comes before `pump-10`. Ties, such as `01`
/// and `1`, go by bytes. So only equal names are equal, and a name can be the cursor of a list.
pub fn natural_order(one: &str, other: &str) -> Ordering {
    let mut left = one.as_bytes();
    let mut right = other.as_bytes();
    while let ([a, left_rest @ ..], [b, right_rest @ ..]) = (left, right) {
        let order = if a.is_ascii_digit() && b.is_ascii_digit() {
            let a = take_number(&mut left);
            let b = take_number(&mut right);
            a.len().cmp(&b.len()).then_with(|| a.cmp(b))
        } else {
            left = left_rest;
            right = right_rest;
            a.cmp(b)
        };
        if order.is_ne() {
            return order;
        }
    }
    left.len().cmp(&right.len()).then_with(|| one.cmp(other))
}

/// Takes the digits off the front of `text`, and returns them without leading zeros.
fn take_number<'a>(text: &mut &'a [u8]) -> &'a [u8] {
    let (digits, rest) = text.split_at(text.iter().take_while(|byte| byte.is_ascii_digit()).count());
    *text = rest;
    &digits[digits.iter().take_while(|digit| **digit == b'0').count()..]
}

#[inline(never)]
fn sorted_positions(len: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Vec<usize> {
    let mut positions: Vec<usize> = (0..len).collect();
    positions.sort_by(|&one, &other| compare(one, other));
    positions
}

/// Brings the element at `sources[n]` to position `n`, one cycle of the permutation after the other.
#[inline(never)]
fn permute(mut sources: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for start in 0..sources.len() {
        let mut at = start;
        loop {
            let source = std::mem::replace(&mut sources[at], at);
            if source == start || source == at {
                break;
            }
            swap(at, source);
            at = source;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_of_any_length_sort_by_value_and_ties_by_bytes() {
        let huge = format!("p{}", "9".repeat(50));
        let sorted = ["", "1", "2", "10", "p", "p-3", "p01", "p1", "p1a", "p01b", "p2", "p10", &huge, "pa"];
        let mut names = sorted;
        names.reverse();
        names.shared_sort_by(|one, other| natural_order(one, other));
        assert_eq!(names, sorted);
    }

    proptest::proptest! {
        #![proptest_config(crate::testing::proptest_config())]

        #[test]
        fn the_natural_order_is_total(names in proptest::collection::btree_set("[-019aä]{0,5}", 0..30)) {
            let mut names = Vec::from_iter(names);
            names.shared_sort_by(|one, other| natural_order(one, other));
            for (at, one) in names.iter().enumerate() {
                for (other_at, other) in names.iter().enumerate() {
                    assert_eq!(natural_order(one, other), at.cmp(&other_at));
                }
            }
        }

        #[test]
        fn it_sorts_as_the_standard_stable_sort_does(mut pairs: Vec<(u8, u8)>) {
            let mut expected = pairs.clone();
            expected.sort_by_key(|pair| pair.0 % 8);
            pairs.shared_sort_by_key(|pair| pair.0 % 8);
            assert_eq!(pairs, expected);
        }
    }
}
