//! redb may panic over pages that hold nothing of its own. Where a damaged file is read, that is an answer
//! and no bug: it must not end the process, or the next one would end at the same place.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use redb::Database;

use crate::cold::damaged;
use crate::error::StoreError;

/// Which panics of a thread are caught.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Guard {
    Nothing,
    /// Those inside redb.
    Redb,
    Everything,
}

thread_local! {
    static GUARD: Cell<Guard> = const { Cell::new(Guard::Nothing) };
}

/// A panic of this thread in this source file will be caught: nobody need report it or end the process.
#[must_use]
pub fn panic_is_caught(file: &str) -> bool {
    match GUARD.get() {
        Guard::Nothing => false,
        Guard::Redb => file.contains("/redb-"),
        Guard::Everything => true,
    }
}

/// Does `work`; `None` when it panics.
pub fn guarded<T>(work: impl FnOnce() -> T) -> Option<T> {
    guarded_by(Guard::Everything, work)
}

/// Works in a database that is in use. If redb panics over a page, that is an error like others. A panic of
/// ours ends the process.
///
/// # Errors
/// Those of `work`, and damage.
pub fn guard_pages<T>(work: impl FnOnce() -> Result<T, StoreError>) -> Result<T, StoreError> {
    guarded_by(Guard::Redb, work).unwrap_or_else(|| Err(damaged("a page of the database")))
}

/// Lets go of a database as a kill would. redb commits once more when it is dropped, but not while its thread
/// unwinds.
pub fn abandon(database: Database) {
    guarded(move || {
        let _dropped_on_the_way = database;
        // No hook hears of this.
        resume_unwind(Box::new(()));
    });
}

fn guarded_by<T>(guard: Guard, work: impl FnOnce() -> T) -> Option<T> {
    let outer = GUARD.replace(guard);
    let result = catch_unwind(AssertUnwindSafe(work));
    GUARD.set(outer);
    result.ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_is_an_answer_inside_and_nowhere_else() {
        let (ours, redbs) = ("src/store/hot.rs", "/registry/redb-4.6.0/src/db.rs");
        assert_eq!(guarded(|| panic_is_caught(ours)), Some(true));
        assert!(
            guard_pages(|| Ok((panic_is_caught(ours), panic_is_caught(redbs)))).unwrap() == (false, true)
        );
        assert!(
            guard_pages(|| -> Result<(), _> { std::panic::panic_any("a page") }).unwrap_err().is_damage()
        );
        assert_eq!(guarded(|| -> u8 { std::panic::panic_any("a page of another kind") }), None);
        assert!(!panic_is_caught(redbs));
    }
}
