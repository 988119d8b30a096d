//! Logins of operators to the web UI. They have no connection here, but pass the same checks and rate limit
//! as clients.
//!
//! [`Logins::check_operator`] returns a number, and [`Logins::take_operator_result`] later returns the
//! result, once. [`Logins::forget_operator`] cancels the login. Bound: [`OPERATOR_LOGINS_MAX`].

use std::collections::HashMap;

use tidegate_access::logins::{BeginOutcome, LoginResult};
use tidegate_access::roles::WebUiUsers;
use tidegate_access::{Login, LoginDenial};
use tidegate_model::Mono;

use super::Logins;

/// Concurrent logins of operators.
const OPERATOR_LOGINS_MAX: usize = 16;
/// The low half of an operator's number. No connection has this slot index.
const NO_SLOT: u64 = u32::MAX as u64;

/// The operator logins in progress, and their results until the driver takes them.
#[derive(Debug, Default)]
pub(super) struct OperatorLogins {
    asked: u32,
    results: HashMap<u64, Option<LoginResult>>,
}

impl OperatorLogins {
    /// Stores the result of the login `number`, if that is a pending operator login.
    pub(super) fn decide(&mut self, number: u64, result: LoginResult) {
        if let Some(place) = self.results.get_mut(&number) {
            *place = Some(result);
        }
    }
}

impl Logins {
    /// The current roles, users and groups.
    pub fn operators(&self) -> WebUiUsers {
        self.operators.clone()
    }

    /// Starts an operator's login. The driver then runs login jobs, as for clients.
    pub fn check_operator(&mut self, login: Login, now: Mono) -> u64 {
        let operator_logins = &mut self.operator_logins;
        operator_logins.asked = operator_logins.asked.wrapping_add(1);
        let number = u64::from(operator_logins.asked) << 32 | NO_SLOT;
        let result = match operator_logins.results.len() {
            OPERATOR_LOGINS_MAX.. => Some(Err(LoginDenial::Busy)),
            _ => match self.gate.begin_operator(number, login, now) {
                BeginOutcome::Done(result) => Some(result),
                BeginOutcome::Wait => None,
            },
        };
        self.operator_logins.results.insert(number, result);
        number
    }

    /// Takes the result of the operator login `number`; `None` while it is being checked.
    pub fn take_operator_result(&mut self, number: u64) -> Option<LoginResult> {
        let result = self.operator_logins.results.get_mut(&number)?.take()?;
        self.operator_logins.results.remove(&number);
        Some(result)
    }

    /// Cancels an operator's login.
    pub fn forget_operator(&mut self, number: u64) {
        if self.operator_logins.results.remove(&number).is_some() {
            self.gate.forget(number);
        }
    }
}
