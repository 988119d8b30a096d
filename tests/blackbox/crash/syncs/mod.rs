//! The real program makes its syncs, and makes them in the order that a power cut needs.
//!
//! No other test sees that: a kill keeps the page cache, and a simulated power cut replaces the real file.

mod last_good;
mod trace;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::harness::{Gateway, GatewayOptions, Login, Message, Version};
use trace::{Call, Kind, Trace, Tracer};

const CONFIG: &str = "
[store]
ring = '1MiB'
[limits]
packet_max = '64KiB'
store_queue_max = '1MiB'
[[backlog]]
name = 'card'
file = '{backlog}'
[[queue_def]]
name = 'images'
backlog = 'card'
[[queue_def]]
name = 'orders'
";

const STORE: &str = "data/tidegate.db";
const BACKLOG: &str = "card/backlog.db";
const PASSWORDS: &str = "data/passwords";
const BACKUP: &str = "backup.db";

const MESSAGES: usize = 12;
/// The first two bytes of a PUBACK, at the beginning of a write.
const PUBACK: &str = r#""@\2\0"#;

/// The offsets of the two superblocks.
const SUPERBLOCKS: [u64; 2] = [0, 4096];
/// The offsets of the two copies of the database's first page. The write of one commits a checkpoint.
const FIRST_PAGE_COPIES: [u64; 2] = [8192, 16384];

/// A gateway with a backlog file, and without consumers.
struct Site {
    gateway: Gateway,
    /// Without symbolic links, as strace names files.
    folder: PathBuf,
}

impl Site {
    fn new() -> Self {
        let folder = tempfile::tempdir_in(std::env::temp_dir().canonicalize().unwrap()).unwrap();
        let path = folder.path().to_owned();
        std::fs::create_dir(path.join("card")).unwrap();
        let config = CONFIG.replace("{backlog}", path.join(BACKLOG).to_str().unwrap());
        Self { gateway: GatewayOptions::new().config(&config).prepare_in(folder), folder: path }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.join(name)
    }

    /// Starts the gateway, does `work`, and stops it. `None`: the test is skipped.
    fn trace(&mut self, work: impl FnOnce(&Self)) -> Option<Trace> {
        let tracer = Tracer::new()?;
        self.gateway.use_program(Some(tracer.program()));
        self.gateway.restart();
        let pid = self.gateway.pid().as_raw_nonzero().get().unsigned_abs();

        work(self);

        assert!(self.gateway.stop().success());
        Some(tracer.finish(pid))
    }

    /// Two clients publish by turns, to both queues and to a retained topic. Each awaits its PUBACK.
    fn publish(&self) {
        let login = |id| Login::fresh(Version::V311, id).open(self.gateway.address()).unwrap();
        let mut devices = ["first", "second"].map(login);
        for n in 0..MESSAGES {
            let message = match n % 3 {
                0 => Message::new("$queue/images", payload(n), 1),
                1 => Message::new("$queue/orders", payload(n), 1),
                _ => Message::retained("state", payload(n), 1),
            };
            devices[n % 2].publish(&message).unwrap();
        }
    }

    fn command(&self, arguments: &[&str]) {
        let done = self.gateway.run(arguments);
        assert!(done.status.success(), "{arguments:?}: {}", done.output);
    }

    /// Publishes, and makes a backup, which begins with a checkpoint.
    fn back_up(&self) {
        self.publish();
        self.command(&["store", "backup", self.path(BACKUP).to_str().unwrap()]);
    }

    /// The line at which the checkpoint of [`back_up`](Self::back_up) has ended.
    fn end_of_checkpoint(&self, trace: &Trace) -> usize {
        let unfinished = self.path(&format!("{BACKUP}.tmp"));
        trace.writes_to(&unfinished).next().expect("the backup is written").begun
    }
}

fn payload(n: usize) -> String {
    format!("reading-{n}.")
}

fn pubacks(trace: &Trace) -> Vec<&Call> {
    let is_socket = |call: &Call| call.file.to_str().unwrap().starts_with("socket:");
    let pubacks: Vec<_> = trace.calls().filter(|call| is_socket(call) && call.writes(PUBACK)).collect();
    assert_eq!(pubacks.len(), MESSAGES);
    pubacks
}

fn is_at(write: &Call, offsets: [u64; 2]) -> bool {
    write.offset().is_some_and(|offset| offsets.contains(&offset))
}

/// The thread that has made `call` syncs `file` next. So the sync is not one that another thread makes by chance.
fn assert_synced_next(trace: &Trace, call: &Call, file: &Path) {
    let next = trace.next_of_thread(call).map(|next| (next.kind, next.file.as_path()));
    assert_eq!(next, Some((Kind::Sync, file)), "after line {} of the trace", call.ended);
}

/// A new file gets the name `name` when its content is durable, and the name is made durable too.
fn assert_renamed_durably(trace: &Trace, temporary_suffix: &str, name: &Path) {
    let temporary = PathBuf::from(format!("{}{temporary_suffix}", name.display()));
    let rename = trace.calls().find(|call| call.file == temporary && call.new_name() == Some(name));
    let rename = rename.unwrap_or_else(|| panic!("{} is not renamed", temporary.display()));

    assert!(trace.is_durable_at(&temporary, rename.begun), "{} is renamed unsynced", temporary.display());
    assert_synced_next(trace, rename, name.parent().unwrap());
}

#[test]
fn a_puback_follows_the_sync_of_its_message() {
    let mut site = Site::new();
    let Some(trace) = site.trace(Site::publish) else { return };

    let store = site.path(STORE);
    for (n, puback) in pubacks(&trace).into_iter().enumerate() {
        let write = trace.writes_to(&store).find(|write| write.writes(&payload(n))).unwrap();
        assert!(trace.is_synced_between(&store, write.ended, puback.begun), "message {n}");
    }
}

#[test]
fn a_checkpoint_is_synced_before_it_counts_as_done() {
    let mut site = Site::new();
    let Some(trace) = site.trace(Site::back_up) else { return };

    let store = site.path(STORE);
    let checkpoint = pubacks(&trace)[MESSAGES - 1].ended..site.end_of_checkpoint(&trace);
    let mut writes = trace.writes_to(&store).filter(|write| checkpoint.contains(&write.begun));
    let commit = writes.rfind(|write| is_at(write, FIRST_PAGE_COPIES)).expect("a checkpoint");
    let last =
        trace.writes_to(&store).rfind(|write| write.thread == commit.thread && write.begun < checkpoint.end);
    assert!(trace.is_synced_between(&store, last.unwrap().ended, checkpoint.end));
}

#[test]
fn a_header_is_synced_before_anything_relies_on_it() {
    let mut site = Site::new();
    let Some(trace) = site.trace(Site::back_up) else { return };

    let store = site.path(STORE);
    for offsets in [SUPERBLOCKS, FIRST_PAGE_COPIES] {
        let writes: Vec<_> = trace.writes_to(&store).filter(|write| is_at(write, offsets)).collect();
        // The start writes both superblocks, and the first reference to a backlog file a third one.
        assert!(writes.len() >= 3, "{} writes at {offsets:?}", writes.len());
        for write in writes {
            assert_synced_next(&trace, write, &store);
        }
    }
}

#[test]
fn a_backlog_file_is_synced_before_the_main_file_refers_to_it() {
    let mut site = Site::new();
    let Some(trace) = site.trace(Site::back_up) else { return };

    let store = site.path(STORE);
    let backlog = site.path(BACKLOG);
    let checkpoint = pubacks(&trace)[MESSAGES - 1].ended..site.end_of_checkpoint(&trace);
    let moved = trace.writes_to(&backlog).rfind(|write| checkpoint.contains(&write.begun));
    let moved = moved.expect("the checkpoint writes to the backlog file");
    let commit =
        trace.writes_to(&store).find(|write| is_at(write, FIRST_PAGE_COPIES) && write.begun > moved.ended);
    let commit = commit.unwrap();
    assert!(checkpoint.contains(&commit.begun), "the main file comes last");
    assert!(trace.is_durable_at(&backlog, commit.begun));
}

#[test]
fn new_files_and_a_backup_get_their_names_durably() {
    let mut site = Site::new();
    let Some(trace) = site.trace(Site::back_up) else { return };

    for name in [STORE, BACKLOG, BACKUP] {
        assert_renamed_durably(&trace, ".tmp", &site.path(name));
    }
}

#[test]
fn the_copies_of_a_compaction_get_their_names_durably() {
    let mut site = Site::new();
    let compact = |site: &Site| {
        site.publish();
        site.command(&["store", "compact"]);
    };
    let Some(trace) = site.trace(compact) else { return };

    for name in [STORE, BACKLOG] {
        assert_renamed_durably(&trace, ".compact", &site.path(name));
    }
}

#[test]
fn restored_files_get_their_names_durably() {
    let Some(tracer) = Tracer::new() else { return };
    let mut site = Site::new();
    site.gateway.restart();
    std::fs::write(site.path(PASSWORDS), "# set in the web UI\n").unwrap();
    site.back_up();
    assert!(site.gateway.stop().success());

    let mut restore = Command::new(tracer.program());
    restore.args(["store", "restore", "--replace-passwords"]).arg(site.path(BACKUP));
    restore.arg("--data-dir").arg(site.path("data")).arg("--config").arg(site.path("tidegate.toml"));
    let restore = restore.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let pid = restore.id();
    let done = restore.wait_with_output().unwrap();
    assert!(done.status.success(), "{done:?}");
    let trace = tracer.finish(pid);

    for name in [STORE, PASSWORDS] {
        assert_renamed_durably(&trace, ".tmp", &site.path(name));
    }
    for name in [STORE, PASSWORDS, BACKLOG] {
        let kept = site.path(&format!("{name}.replaced-1"));
        let keep = trace.calls().find(|call| call.new_name() == Some(&kept)).expect("the old file is kept");
        assert_synced_next(&trace, keep, kept.parent().unwrap());
    }
}

/// The process before may have ended between a rename and the sync of its folder.
#[test]
fn a_start_syncs_the_names_of_its_files_before_it_writes_to_them() {
    let mut site = Site::new();
    site.gateway.restart();
    site.publish();
    site.gateway.kill();
    let Some(trace) = site.trace(Site::publish) else { return };

    for file in [site.path(STORE), site.path(BACKLOG)] {
        let first_write = trace.writes_to(&file).next().unwrap();
        let mut before = trace.calls().filter(|call| call.ended < first_write.begun);
        assert!(before.any(|call| call.kind == Kind::Sync && file.parent() == Some(&call.file)), "{file:?}");
    }
}
