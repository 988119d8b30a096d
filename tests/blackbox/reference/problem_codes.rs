//! `problem-codes.md` is not generated, so its tables are compared with the codes of the product.

use std::collections::BTreeSet;
use std::fs;

use tidegate_model::DropCause;
use tidegate_model::rejections::RejectionCause;

use super::{path, read};

const PAGE: &str = "docs/reference/problem-codes.md";
/// Every problem is made in this folder, since `Diagnosis::new` is private to it.
const SOURCES: &str = "src/admin/report/overview/problems";
/// Strings there that only look like a code. Any other counts as one, however it reaches its problem.
const OTHER_WORDS: &str = "access bridge client clients deletion deletions device devices every hour listener \
                           messages minute password_command password_file queue queue_full_oldest queues \
                           second site sites time timedatectl times unset was were";

/// The words in snake case that stand alone between two `quote`s.
fn quoted_words(text: &str, quote: char) -> impl Iterator<Item = String> {
    let is_snake_case =
        |part: &&str| part.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'));
    text.split(quote).filter(|part| !part.is_empty()).filter(is_snake_case).map(str::to_owned)
}

fn product_codes() -> BTreeSet<String> {
    let mut codes = BTreeSet::new();
    let mut unread = vec![path(SOURCES)];
    while let Some(next) = unread.pop() {
        if next.is_dir() {
            let entries = fs::read_dir(next).unwrap().map(|entry| entry.unwrap().path());
            unread.extend(entries.filter(|entry| !entry.ends_with("tests.rs")));
            continue;
        }
        let source = fs::read_to_string(next).unwrap();
        let without_tests = source.split("#[cfg(test)]\nmod tests {").next().unwrap();
        codes.extend(quoted_words(without_tests, '"'));
    }
    for word in OTHER_WORDS.split(' ') {
        codes.remove(word);
    }
    codes
}

/// The codes in all columns with this heading. Elsewhere on the page, the same word can mean something else.
fn listed_under(heading: &str) -> BTreeSet<String> {
    let mut codes = BTreeSet::new();
    for table in read(PAGE).split("\n\n") {
        let mut rows = table.lines().map(|row| row.split('|'));
        let column = rows.next().and_then(|mut head| head.position(|cell| cell.trim() == heading));
        let Some(column) = column else { continue };
        codes.extend(rows.flat_map(|mut row| quoted_words(row.nth(column).unwrap(), '`')));
    }
    codes
}

#[test]
fn the_reference_has_exactly_the_problem_codes_of_the_product() {
    let made = product_codes();
    let listed = listed_under("problem code");
    let missing = &made - &listed;
    assert!(missing.is_empty(), "{PAGE} needs rows for {missing:?}. What is no code belongs in OTHER_WORDS");
    let unknown = &listed - &made;
    assert!(unknown.is_empty(), "{PAGE} lists {unknown:?}, which nothing in {SOURCES} makes");
}

#[test]
fn the_reference_has_exactly_the_causes_of_drops_and_rejections() {
    let drops = BTreeSet::from(DropCause::ALL.map(|cause| cause.code().to_owned()));
    let rejections = RejectionCause::ALL.iter().map(|cause| cause.code().to_owned()).collect();
    for (heading, made) in [("cause", drops), ("`cause`", rejections)] {
        let different = &made ^ &listed_under(heading);
        assert!(different.is_empty(), "only one of {PAGE} and the product has {different:?}");
    }
}
