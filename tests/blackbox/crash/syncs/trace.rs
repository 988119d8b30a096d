//! The program's writes, syncs and renames in their real order, as strace reports them.
//!
//! strace starts the program, which any user may do. Only root may attach to one that runs.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use crate::harness::{PATIENCE, eventually, needs, program_word, shell_word, write_script};

/// With `-D` the program keeps its process ID, so signals reach it. `-y` gives the path of each descriptor.
const OPTIONS: &str = "-D -f -q -y -s 4096 -e 'trace=/^(p?write|send|ftruncate|f(data)?sync|rename|link)'";

/// Records one run of the program.
pub struct Tracer {
    folder: TempDir,
}

impl Tracer {
    /// `None`: the test is skipped.
    pub fn new() -> Option<Self> {
        let strace = needs::program("strace").inspect_err(|missing| needs::lack(missing)).ok()?;
        if !Command::new(&strace).arg("true").output().unwrap().status.success() {
            needs::lack("this system lets no process trace its children");
            return None;
        }

        let tracer = Self { folder: tempfile::tempdir().unwrap() };
        let command = format!("{} {OPTIONS} -o {}", shell_word(&strace), shell_word(&tracer.output()));
        write_script(&tracer.program(), &format!("#!/bin/sh\nexec {command} {} \"$@\"\n", program_word()));
        Some(tracer)
    }

    /// Starts the program under test, traced.
    pub fn program(&self) -> PathBuf {
        self.folder.path().join("tidegate")
    }

    fn output(&self) -> PathBuf {
        self.folder.path().join("calls")
    }

    /// The calls of the process `pid`, which has ended.
    pub fn finish(self, pid: u32) -> Trace {
        let is_end = |line: &str| line.starts_with(&format!("{pid} ")) && line.contains("+++ exited");
        eventually("the end of the trace", PATIENCE, || {
            let text = std::fs::read_to_string(self.output()).unwrap();
            if text.lines().any(is_end) {
                Ok(Trace::parse(&text))
            } else {
                Err(format!("{} bytes", text.len()))
            }
        })
    }
}

/// What a call does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Changes the content or the length of a file, or sends to a socket.
    Write,
    Sync,
    /// Gives a file a new name, instead of the old one or beside it.
    Name,
}

/// A call that has succeeded.
#[derive(Debug)]
pub struct Call {
    pub kind: Kind,
    pub thread: u32,
    /// The file at the time of the call. For [`Kind::Name`], its old name.
    pub file: PathBuf,
    /// The line of the trace at which the call began.
    pub begun: usize,
    /// The line at which it returned. Calls of other threads may lie in between.
    pub ended: usize,
    /// Without its result.
    text: String,
}

impl Call {
    /// `text` is such as `pwrite64(3</data/tidegate.db>, "...", 4096, 8192) = 4096`.
    fn parse(thread: u32, text: &str, begun: usize, ended: usize) -> Option<Self> {
        let (text, result) = text.rsplit_once(" = ")?;
        if !result.starts_with(|first: char| first.is_ascii_digit()) {
            return None;
        }

        let (name, arguments) = text.split_once('(')?;
        let of_descriptor = arguments.split(['<', '>']).nth(1);
        let (kind, file) = match name {
            "fsync" | "fdatasync" => (Kind::Sync, of_descriptor?),
            _ if name.starts_with("rename") || name.starts_with("link") => {
                (Kind::Name, text.split('"').nth(1)?)
            }
            _ => (Kind::Write, of_descriptor?),
        };
        Some(Self { kind, thread, file: file.into(), begun, ended, text: text.trim_end().to_owned() })
    }

    /// Whether the call writes `data`, in which a byte that is not printable is an octal escape.
    pub fn writes(&self, data: &str) -> bool {
        self.kind == Kind::Write && self.text.contains(data)
    }

    /// The offset in the file, if the call writes at one.
    pub fn offset(&self) -> Option<u64> {
        let arguments = self.text.strip_prefix("pwrite64(")?.strip_suffix(')')?;
        arguments.rsplit(' ').next()?.parse().ok()
    }

    /// The name that a call of [`Kind::Name`] gives.
    pub fn new_name(&self) -> Option<&Path> {
        if self.kind == Kind::Name { self.text.split('"').nth(3).map(Path::new) } else { None }
    }
}

/// The calls of all threads, in the order in which they began.
pub struct Trace(Vec<Call>);

impl Trace {
    fn parse(text: &str) -> Self {
        let mut calls = Vec::new();
        let mut unfinished = HashMap::new();
        for (at, line) in text.lines().enumerate() {
            let (thread, call) = line.split_once(' ').unwrap();
            let thread: u32 = thread.parse().unwrap();
            let call = call.trim_start();

            if let Some(head) = call.strip_suffix(" <unfinished ...>") {
                unfinished.insert(thread, (at, head));
            } else if let Some(resumed) = call.strip_prefix("<... ") {
                let (_, tail) = resumed.split_once('>').unwrap();
                let (begun, head) = unfinished.remove(&thread).unwrap();
                calls.extend(Call::parse(thread, &format!("{head}{}", tail.trim_start()), begun, at));
            } else {
                calls.extend(Call::parse(thread, call, at, at));
            }
        }
        calls.sort_by_key(|call| call.begun);
        Self(calls)
    }

    pub fn calls(&self) -> impl DoubleEndedIterator<Item = &Call> {
        self.0.iter()
    }

    pub fn writes_to(&self, file: &Path) -> impl DoubleEndedIterator<Item = &Call> {
        self.calls().filter(move |call| call.kind == Kind::Write && call.file == file)
    }

    /// The next call of the thread that has made `call`.
    pub fn next_of_thread(&self, call: &Call) -> Option<&Call> {
        self.calls().find(|next| next.thread == call.thread && next.begun > call.ended)
    }

    /// Whether a sync of `file` began after the line `after`, and returned before the line `before`.
    pub fn is_synced_between(&self, file: &Path, after: usize, before: usize) -> bool {
        let mut syncs = self.calls().filter(|call| call.kind == Kind::Sync && call.file == file);
        syncs.any(|sync| after < sync.begun && sync.ended < before)
    }

    /// Whether all that was written to `file` before the line `at` is durable there.
    ///
    /// # Panics
    /// If nothing was written.
    pub fn is_durable_at(&self, file: &Path, at: usize) -> bool {
        let ends = self.writes_to(file).filter(|write| write.begun < at).map(|write| write.ended);
        let last = ends.max().unwrap_or_else(|| panic!("nothing was written to {}", file.display()));
        self.is_synced_between(file, last, at)
    }
}
