//! Catches redb's panics over damaged pages.
//!
//! Any other panic is a bug and aborts the process: recovery after an abort is the tested path of every
//! `kill -9`. But a panic over a damaged page would repeat at every start, so it becomes an error.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use redb::Database;

use crate::cold::damaged;
use crate::error::StoreError;

/// Which panics of a thread are caught.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Guard {
    Nothing,
    /// Only panics inside redb.
    Redb,
    Everything,
}

thread_local! {
    static GUARD: Cell<Guard> = const { Cell::new(Guard::Nothing) };
}

/// Whether a panic of this thread in this source file will be caught. The panic hook then neither reports it
/// nor aborts.
pub fn panic_is_caught(file: &str) -> bool {
    match GUARD.get() {
        Guard::Nothing => false,
        Guard::Redb => is_of_redb(file),
        Guard::Everything => true,
    }
}

/// Whether this source file belongs to redb. Its folder has a version in Cargo's registry, and none after
/// `cargo vendor`.
fn is_of_redb(file: &str) -> bool {
    file.split('/').any(|folder| folder == "redb" || folder.starts_with("redb-"))
}

/// Runs `work`, and returns `None` if it panics.
pub fn guarded<T>(work: impl FnOnce() -> T) -> Option<T> {
    guarded_by(Guard::Everything, work)
}

/// Runs `work` on an open database. A panic inside redb becomes [`StoreError::Damaged`]; any other panic
/// aborts the process.
pub(crate) fn guard_pages<T>(work: impl FnOnce() -> Result<T, StoreError>) -> Result<T, StoreError> {
    guarded_by(Guard::Redb, work).unwrap_or_else(|| Err(damaged("a page of the database")))
}

/// Drops a database without its closing commit, as a kill would. redb skips that commit while its thread
/// unwinds.
pub fn abandon(database: Database) {
    guarded(move || {
        let _dropped_on_the_way = database;
        // Unwind with `resume_unwind`, which bypasses the panic hook, to drop the database without a commit.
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
    fn redb_is_recognized_wherever_cargo_has_put_it() {
        for folder in
            ["/registry/redb-5.0.1", "/build/vendor/redb", "vendor/redb", "/git/redb-1f0c/9a2b", "redb"]
        {
            assert!(is_of_redb(&format!("{folder}/src/db.rs")), "{folder}");
        }
        assert!(!is_of_redb("src/store/cold/redb.rs"));
    }

    #[test]
    fn a_panic_is_caught_inside_the_guard_and_nowhere_else() {
        let ours = "src/store/hot.rs";
        let redbs = "/registry/redb-5.0.1/src/db.rs";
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
