//! Hands work to another thread's event loop.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::runtime::Handle;
use tokio::task::JoinHandle;

/// A thread with an event loop.
#[derive(Clone, Debug)]
pub struct RuntimeThread(Handle);

/// The threads of one link. They may be the same.
#[derive(Clone, Debug)]
pub struct LinkThreads {
    /// Handles the link's messages. Its socket belongs to this thread, because a socket wakes the thread that
    /// has connected it.
    pub link: RuntimeThread,
    /// Does all that may block.
    pub background: RuntimeThread,
}

/// Work in progress on a [`RuntimeThread`]. Dropping it cancels the work at its next await, without waiting for that.
pub(super) struct ThreadJob<T>(Option<JoinHandle<T>>);

impl RuntimeThread {
    /// The caller's thread.
    pub fn current() -> Self {
        Self(Handle::current())
    }

    /// Starts `work` on this thread.
    pub(super) fn run<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> ThreadJob<T> {
        ThreadJob(Some(self.0.spawn(work)))
    }
}

impl LinkThreads {
    /// The caller's thread for both jobs.
    pub fn current() -> Self {
        Self { link: RuntimeThread::current(), background: RuntimeThread::current() }
    }
}

impl<T> Future for ThreadJob<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        let Some(task) = &mut self.0 else { return Poll::Pending };
        let ended = ready!(Pin::new(task).poll(cx));
        self.0 = None;
        match ended {
            Ok(result) => Poll::Ready(result),
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            // Stay pending if the task was cancelled: its event loop has ended, so the process is shutting down.
            Err(_) => Poll::Pending,
        }
    }
}

impl<T> Drop for ThreadJob<T> {
    fn drop(&mut self) {
        if let Some(task) = &self.0 {
            task.abort();
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn dropping_a_job_drops_what_its_work_holds() {
        let (held, released) = oneshot::channel::<()>();
        let job = RuntimeThread::current().run(async move {
            std::future::pending::<()>().await;
            drop(held);
        });
        drop(job);
        assert!(released.await.is_err());
    }

    #[tokio::test]
    #[should_panic = "a bug in the work"]
    async fn a_panic_in_a_job_is_one_of_the_task_that_awaits_it() {
        RuntimeThread::current().run(async { panic!("a bug in the work") }).await
    }
}
