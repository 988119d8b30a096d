//! Wakes one task of the same thread. Each read rings for the flusher, and tokio's `Notify` takes three locks for that.

use std::cell::Cell;
use std::future::poll_fn;
use std::task::{Poll, Waker};

/// Anybody may ring. Only one task may wait. Several rings count as one, and none is lost.
#[derive(Default)]
pub struct Bell {
    has_rung: Cell<bool>,
    sleeper: Cell<Option<Waker>>,
}

impl Bell {
    /// Wakes the task that waits, or ends its next wait.
    pub fn ring(&self) {
        self.has_rung.set(true);
        if let Some(sleeper) = self.sleeper.take() {
            sleeper.wake();
        }
    }

    /// Says whether somebody has rung, and forgets it.
    pub fn take(&self) -> bool {
        self.has_rung.take()
    }

    /// Waits until somebody has rung, and forgets it.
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

    fn is_heard(bell: &Bell, waker: &Waker) -> bool {
        pin!(bell.wait()).poll(&mut Context::from_waker(waker)).is_ready()
    }

    #[test]
    fn rings_before_the_wait_count_as_one() {
        let bell = Bell::default();
        bell.ring();
        bell.ring();
        assert!(is_heard(&bell, Waker::noop()));
        assert!(!is_heard(&bell, Waker::noop()));
    }

    #[test]
    fn each_wait_is_woken_once() {
        let (bell, wakes) = (Bell::default(), Arc::new(Wakes::default()));
        let waker = Waker::from(Arc::clone(&wakes));
        for waits in 1..=3 {
            assert!(!is_heard(&bell, &waker));
            bell.ring();
            bell.ring();
            assert_eq!(wakes.0.load(Relaxed), waits);
            assert!(is_heard(&bell, &waker));
        }
    }
}
