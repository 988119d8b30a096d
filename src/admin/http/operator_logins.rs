//! People at the page: the broker knows who may come, and checks their passwords as it checks those of
//! clients, with the same limit of tries.
//!
//! Bounds: `WAITING_MAX` questions, `ANSWER_MILLIS_MAX` for an answer.

use std::time::Duration;

use tidegate_access::logins::Verdict;
use tidegate_access::roles::Operators;
use tidegate_access::{Denied, Login};
use tokio::sync::{mpsc, oneshot};

/// Logins that may wait for the broker.
const WAITING_MAX: usize = 8;
/// Milliseconds for an answer. A hash takes tens of them, and others may be before it.
const ANSWER_MILLIS_MAX: u64 = 20_000;

/// What is asked.
#[derive(Debug)]
pub enum PersonRequest {
    /// Whether a login is good.
    Login(Login, oneshot::Sender<Verdict>),
    /// Who may come now.
    Operators(oneshot::Sender<Operators>),
}

/// Has the broker check passwords. Cheap to clone.
#[derive(Clone, Debug)]
pub struct OperatorLogins {
    requests: mpsc::Sender<PersonRequest>,
}

/// Makes both ends.
#[must_use]
pub fn operator_login_channel() -> (OperatorLogins, mpsc::Receiver<PersonRequest>) {
    let (requests, receiver) = mpsc::channel(WAITING_MAX);
    (OperatorLogins { requests }, receiver)
}

impl OperatorLogins {
    /// Whether the password is right. Too late an answer is none: [`Denied::Busy`].
    pub(crate) async fn check(&self, login: Login) -> Verdict {
        self.ask(|answer| PersonRequest::Login(login, answer)).await.unwrap_or(Err(Denied::Busy))
    }

    /// Who may come now; nobody, if the broker does not answer.
    pub(crate) async fn operators(&self) -> Operators {
        self.ask(PersonRequest::Operators).await.unwrap_or_default()
    }

    async fn ask<T>(&self, request: impl FnOnce(oneshot::Sender<T>) -> PersonRequest) -> Option<T> {
        let (sender, answer) = oneshot::channel();
        let ask = async {
            self.requests.send(request(sender)).await.ok()?;
            answer.await.ok()
        };
        tokio::time::timeout(Duration::from_millis(ANSWER_MILLIS_MAX), ask).await.ok().flatten()
    }
}
