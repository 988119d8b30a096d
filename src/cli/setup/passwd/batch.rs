//! The input of `tidegate passwd --batch`: lines `USER:PASSWORD`, as editors and spreadsheets save them.

use std::collections::HashMap;
use std::io::Read;

use anyhow::{Context, anyhow};
use tidegate_access::password::NewPassword;
use tidegate_access::users::check_name;
use tidegate_files::text;
use tidegate_settings::ACCESS_FILE_BYTES_MAX;

use super::check_password;

#[derive(Debug, Default)]
pub struct BatchLogins {
    /// Users and their passwords.
    pub logins: Vec<(String, NewPassword)>,
    /// The numbers of the lines whose password had blanks around it.
    pub trimmed: Vec<usize>,
}

/// Validates all lines before anything is changed. Skips blank lines and comments. Drops blanks around user
/// names and, without `keep_blanks`, around passwords.
pub fn batch(input: impl Read, keep_blanks: bool) -> anyhow::Result<BatchLogins> {
    let text = text::read_from(input, ACCESS_FILE_BYTES_MAX).context("standard input")?;
    let mut batch = BatchLogins::default();
    let mut seen: HashMap<&str, usize> = HashMap::new();
    let is_entry = |line: &str| !line.trim().is_empty() && !line.trim_start().starts_with('#');
    for (number, line) in (1..).zip(text.lines()) {
        if !is_entry(line) {
            continue;
        }
        let wrong = |what: String| anyhow!("standard input, line {number}: {what}; nothing was changed");
        let (user, typed) = line.split_once(':').ok_or_else(|| wrong("expected USER:PASSWORD".into()))?;
        let user = user.trim();
        let password = if keep_blanks { typed } else { typed.trim() };
        check_name(user).map_err(|error| wrong(error.to_string()))?;
        check_password(password).map_err(|error| wrong(error.to_string()))?;
        if let Some(earlier) = seen.insert(user, number) {
            return Err(wrong(format!("user \"{user}\" stands in line {earlier} already; remove one")));
        }
        if password != typed {
            batch.trimmed.push(number);
        }
        batch.logins.push((user.to_owned(), NewPassword::typed(password.to_owned())));
    }
    Ok(batch)
}

#[cfg(test)]
mod tests {
    use std::io;

    use tidegate_access::password::PASSWORD_BYTES_MAX;

    use super::*;

    #[test]
    fn blanks_around_names_and_passwords_are_dropped_unless_they_are_wanted() {
        let text = "# devices\r\n ann : one \r\n \t\r\nbob:t w o\r\ncarl:three\u{a0}\t\r\n".as_bytes();
        let joined = |batch: &BatchLogins| -> Vec<String> {
            batch.logins.iter().map(|(user, password)| format!("{user}:{}", password.text())).collect()
        };
        let trimmed = batch(text, false).unwrap();
        assert_eq!(joined(&trimmed), ["ann:one", "bob:t w o", "carl:three"]);
        assert_eq!(trimmed.trimmed, [2, 5]);
        let kept = batch(text, true).unwrap();
        assert_eq!(joined(&kept), ["ann: one ", "bob:t w o", "carl:three\u{a0}\t"]);
        assert!(kept.trimmed.is_empty());
    }

    #[test]
    fn what_is_wrong_in_a_batch_is_said_with_its_line_and_nothing_is_taken() {
        let long = format!("ann:{}", "x".repeat(PASSWORD_BYTES_MAX + 1));
        for (text, said) in [
            ("ann:x\nbob\n", "line 2: expected USER:PASSWORD"),
            ("ann:x\n\nbob:\n", "line 3: the password is empty"),
            (&long, "line 1: the password is longer than 4096 bytes"),
            ("ann:x\nbob:y\nann:z\n", "line 3: user \"ann\" stands in line 1 already"),
            (":x", "line 1: the user name is empty"),
        ] {
            let error = batch(text.as_bytes(), false).unwrap_err().to_string();
            assert!(error.contains(said) && error.ends_with("nothing was changed"), "{error}");
        }
        let endless = io::repeat(b'x');
        let error = format!("{:#}", batch(endless, false).unwrap_err());
        assert!(error.contains("standard input: is larger than"), "{error}");
    }
}
