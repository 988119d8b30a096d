//! A subscriber with a kept session that reads for as long as the test runs.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use crate::harness::{Deadline, Ledger, Login, PATIENCE, SHORT, Taken, Version, eventually};

/// Pause between two tries to connect.
const RETRY: Duration = Duration::from_millis(10);

/// Longest time without a new message at the end.
const STALL: Duration = PATIENCE.saturating_mul(2);

/// Runs in a thread of its own.
#[derive(Debug)]
pub struct Reader {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Debug)]
struct Shared {
    address: SocketAddr,
    login: Login,
    /// The broker says that a session is resumed.
    says_resumed: bool,
    /// Its filter, if it subscribes after each login.
    subscribes_again: Option<String>,
    over: AtomicBool,
    ledger: Mutex<Ledger>,
    new: AtomicU64,
    repeated: AtomicU64,
    /// How its connection is, for whoever looks into a failure.
    state: Mutex<String>,
}

impl Reader {
    /// Subscribes before it returns.
    pub fn start(address: SocketAddr, filter: &str, qos: u8) -> Self {
        Self::subscribe(Login::persistent(Version::V311, "reader"), address, (filter, qos), (true, false))
    }

    /// At level 1 as somebody who is known to the broker, which may not say that it resumes a session.
    ///
    /// Some brokers let clients in while they still start. Such a connection gets nothing of what was
    /// subscribed before, for as long as it lives. So this reader subscribes after each login.
    pub fn start_as(login: Login, address: SocketAddr, filter: &str, says_resumed: bool) -> Self {
        Self::subscribe(login, address, (filter, 1), (says_resumed, true))
    }

    fn subscribe(
        login: Login,
        address: SocketAddr,
        filter: (&str, u8),
        (says_resumed, subscribes_again): (bool, bool),
    ) -> Self {
        let mut client = login.open(address).unwrap();
        client.subscribe(filter.0, filter.1).unwrap();
        client.disconnect().unwrap();
        let shared = Arc::new(Shared {
            address,
            login,
            says_resumed,
            subscribes_again: subscribes_again.then(|| filter.0.to_owned()),
            over: AtomicBool::new(false),
            ledger: Mutex::new(Ledger::new("reader")),
            new: AtomicU64::new(0),
            repeated: AtomicU64::new(0),
            state: Mutex::default(),
        });
        let thread = {
            let shared = Arc::clone(&shared);
            std::thread::spawn(move || shared.run())
        };
        Self { shared, thread: Some(thread) }
    }

    /// Waits until each stream has so many messages; the number of repetitions.
    ///
    /// # Panics
    /// A fault in the streams, or no progress for too long.
    pub fn await_all(mut self, streams: &[(&str, u64)]) -> u64 {
        self.await_streams(streams);
        self.stop();
        self.shared.repeated.load(Ordering::SeqCst)
    }

    /// The same, and goes on reading.
    pub fn await_streams(&self, streams: &[(&str, u64)]) {
        let mut moved = (0, Deadline::after(STALL));
        eventually("all messages", STALL.saturating_mul(20), || {
            let new = self.shared.new.load(Ordering::SeqCst);
            if new != moved.0 {
                moved = (new, Deadline::after(STALL));
            }
            let ended = self.thread.as_ref().is_none_or(JoinHandle::is_finished);
            assert!(!ended, "the reader has failed; its message is above");
            let ledger = self.shared.ledger.lock().unwrap();
            let missing: Vec<_> =
                streams.iter().filter(|(name, count)| ledger.count(name) < *count).collect();
            if missing.is_empty() && ledger.is_settled() {
                return Ok(());
            }
            let counts: Vec<_> = streams.iter().map(|(name, _)| (*name, ledger.count(name))).collect();
            let state = &self.shared.state.lock().unwrap();
            assert!(
                !moved.1.is_over(),
                "nothing new for {STALL:?}: {counts:?} of {streams:?}; reader: {state}"
            );
            Err(format!("{counts:?}"))
        });
    }

    fn stop(&mut self) {
        self.shared.over.store(true, Ordering::SeqCst);
        if let Some(Err(fault)) = self.thread.take().map(JoinHandle::join)
            && !std::thread::panicking()
        {
            std::panic::resume_unwind(fault);
        }
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.stop();
    }
}

impl Shared {
    fn run(&self) {
        while !self.over.load(Ordering::SeqCst) {
            // The error is a broken connection; there will be another one.
            if let Err(error) = self.read() {
                *self.state.lock().unwrap() = error.to_string();
            }
            std::thread::sleep(RETRY);
        }
    }

    fn read(&self) -> std::io::Result<()> {
        let mut client = self.login.open(self.address)?;
        assert!(client.connack.session_present || !self.says_resumed, "the reader's session is lost");
        *self.state.lock().unwrap() =
            format!("connected, session present: {}", client.connack.session_present);
        if let Some(filter) = &self.subscribes_again {
            client.subscribe(filter, 1)?;
        }
        while !self.over.load(Ordering::SeqCst) {
            let Some(packet) = client.poll(SHORT)? else { continue };
            match self.ledger.lock().unwrap().take(&mut client, packet)? {
                Taken::New => self.new.fetch_add(1, Ordering::SeqCst),
                Taken::Again => self.repeated.fetch_add(1, Ordering::SeqCst),
                Taken::Nothing => 0,
            };
        }
        Ok(())
    }
}
