//! Wakes one task of the same thread. Each read wakes the flusher, and tokio's `EventNotifier` takes three locks for
//! that.

use std::cell::Cell;
use std::future::poll_fn;
use std::task::{Poll, Waker};

/// A wake-up signal that any task may send, and for which only one task may wait. Several wake-ups count as
/// one, and none is lost.
#[derive(Default)]
pub struct TaskWaker {
    is_woken: Cell<bool>,
    sleeper: Cell<Option<Waker>>,
}

impl TaskWaker {
    /// Wakes the task that waits, or ends its next wait.
    pub(crate) fn wake(&self) {
        self.is_woken.set(true);
        if let Some(sleeper) = self.sleeper.take() {
            sleeper.wake();
        }
    }

    /// Returns whether a wake-up is pending, and consumes it.
    pub fn take(&self) -> bool {
        self.is_woken.take()
    }

    /// Waits for a wake-up, and consumes it.
    pub fn wait(&self) -> impl Future<Output = ()> {
        poll_fn(|cx| {
            if self.take() {
                return Poll::Ready(());
            }
            self.sleeper.set(Some(cx.waker().clone()));
            Poll::Pending
        })
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::Arc;
    use std::sync::atomic::AtomicU32;
    use std::sync::atomic::Ordering::Relaxed;
    use std::task::{Context, Wake};

    use super::*;

    #[derive(Default)]
    struct Wakes(AtomicU32);

    impl Wake for Wakes {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Relaxed);
        }
    }

    fn is_heard(woken: &TaskWaker, waker: &Waker) -> bool {
        pin!(woken.wait()).poll(&mut Context::from_waker(waker)).is_ready()
    }

    #[test]
    fn rings_before_the_wait_count_as_one() {
        let woken = TaskWaker::default();
        woken.wake();
        woken.wake();
        assert!(is_heard(&woken, Waker::noop()));
        assert!(!is_heard(&woken, Waker::noop()));
    }

    #[test]
    fn each_wait_is_woken_once() {
        let woken = TaskWaker::default();
        let wakes = Arc::new(Wakes::default());
        let waker = Waker::from(Arc::clone(&wakes));
        for waits in 1..=3 {
            assert!(!is_heard(&woken, &waker));
            woken.wake();
            woken.wake();
            assert_eq!(wakes.0.load(Relaxed), waits);
            assert!(is_heard(&woken, &waker));
        }
    }
}
