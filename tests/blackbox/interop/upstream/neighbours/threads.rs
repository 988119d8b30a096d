//! Clients that repeat a step, each on its own thread, until they are stopped together.

use std::cell::RefCell;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

#[derive(Default)]
pub struct Threads {
    is_stopped: Arc<AtomicBool>,
    running: RefCell<Vec<JoinHandle<io::Result<()>>>>,
}

impl Threads {
    /// Calls `step` once in each period, with the time at which that was due. Late steps are made up for.
    pub fn every(&self, period: Duration, mut step: impl FnMut(Instant) -> io::Result<()> + Send + 'static) {
        let is_stopped = Arc::clone(&self.is_stopped);
        self.running.borrow_mut().push(std::thread::spawn(move || {
            let mut due = Instant::now();
            loop {
                step(due)?;
                due += period;
                std::thread::sleep(due.saturating_duration_since(Instant::now()));
                if is_stopped.load(Ordering::SeqCst) {
                    return Ok(());
                }
            }
        }));
    }

    /// Waits for the running steps. Panics if any step has failed.
    pub fn stop(&self) {
        self.is_stopped.store(true, Ordering::SeqCst);
        for thread in self.running.take() {
            thread.join().unwrap().expect("each client is served");
        }
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::SeqCst);
    }
}
