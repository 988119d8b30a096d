//! Changes of a password file by the web UI: one line at a time, and everything else stays as it is.
//!
//! The page has a file of its own, whose lines win over those of the configured one
//! ([`Users::overrule`](crate::Users::overrule)). A user who stands in the configured file is taken out by a
//! line `USER:!`.

use crate::users::NO_PASSWORD;

/// What a new file begins with.
const HEAD: &str = "# Written by the page for operators. These lines win over access.password_file.\n";

/// What is to become of a user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change<'a> {
    /// Its password is stored like this.
    Set(&'a str),
    /// Its line goes.
    Remove,
    /// It cannot log in, whatever another file says.
    Bar,
}

/// The text of a file with another line for `user`.
#[must_use]
pub fn changed(text: &str, user: &str, change: Change<'_>) -> String {
    let line = match change {
        Change::Set(hash) => Some(format!("{user}:{hash}")),
        Change::Bar => Some(format!("{user}:{NO_PASSWORD}")),
        Change::Remove => None,
    };
    let mut line = line.as_deref();
    let mut out = if text.is_empty() { HEAD.to_owned() } else { String::with_capacity(text.len() + 128) };
    for old in text.lines() {
        let kept = if has(old, user) { line.take() } else { Some(old) };
        kept.into_iter().for_each(|kept| out.extend([kept, "\n"]));
    }
    line.into_iter().for_each(|line| out.extend([line, "\n"]));
    // An empty file counts as one that was lost.
    if out.is_empty() { HEAD.to_owned() } else { out }
}

/// Some line of the text is about the user.
#[must_use]
pub fn names(text: &str, user: &str) -> bool {
    text.lines().any(|line| has(line, user))
}

fn has(line: &str, user: &str) -> bool {
    line.split_once(':').is_some_and(|(name, _)| name == user)
}

/// 64 random bits as four words that can be read out to whoever stands at a device, such as
/// `lusab-babad-gutih-tugad`: consonants and vowels take turns (proquints).
#[must_use]
pub fn spoken(random: [u8; 8]) -> String {
    const CONSONANTS: &[u8; 16] = b"bdfghjklmnprstvz";
    const VOWELS: &[u8; 4] = b"aiou";
    let word = |pair: &[u8]| -> String {
        let bits = usize::from(pair[0]) << 8 | usize::from(pair[1]);
        let letters = [
            CONSONANTS[bits >> 12 & 15],
            VOWELS[bits >> 10 & 3],
            CONSONANTS[bits >> 6 & 15],
            VOWELS[bits >> 4 & 3],
            CONSONANTS[bits & 15],
        ];
        letters.into_iter().map(char::from).collect()
    };
    random.chunks(2).map(word).collect::<Vec<_>>().join("-")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_changed_where_it_stands_and_a_new_one_comes_last() {
        let text = changed("", "ann", Change::Set("$one"));
        assert_eq!(text, format!("{HEAD}ann:$one\n"));
        let text = changed("# people\nann:$one\nbob:$two\nann:$old", "ann", Change::Set("$new"));
        assert_eq!(text, "# people\nann:$new\nbob:$two\n");
        assert_eq!(changed(&text, "bob", Change::Remove), "# people\nann:$new\n");
        assert_eq!(changed(&text, "eve", Change::Bar), "# people\nann:$new\nbob:$two\neve:!\n");
        assert_eq!(changed("ann:$one\n", "ann", Change::Remove), HEAD);
        assert!(names(&text, "ann") && !names(&text, "an") && !names(&text, "# people"));
    }

    #[test]
    fn a_spoken_password_has_all_of_its_bits() {
        // The example of the scheme: 127.0.0.1 and 63.84.220.193.
        assert_eq!(spoken([127, 0, 0, 1, 63, 84, 220, 193]), "lusab-babad-gutih-tugad");
    }
}
