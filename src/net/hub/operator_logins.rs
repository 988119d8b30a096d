//! Logins of people at the web UI. The gate of the clients checks them, with the same limit of tries, but
//! they have no connection here.
//!
//! [`Hub::check_person`] gives a number; [`Hub::take_verdict`] has the answer for it after a while, once.
//! Whoever does not want to wait for it calls [`Hub::forget_person`]. Bound: [`OPERATOR_LOGINS_MAX`].

use std::collections::HashMap;

use tidegate_access::logins::{Begin, Verdict};
use tidegate_access::roles::Operators;
use tidegate_access::{Denied, Login};
use tidegate_model::time::Mono;

use super::Hub;

/// People who log in at a time.
pub const OPERATOR_LOGINS_MAX: usize = 16;
/// The numbers of connections end in their places, which are far below this.
const NO_PLACE: u64 = u32::MAX as u64;

/// Who logs in, and the verdicts that nobody has taken yet.
#[derive(Debug, Default)]
pub(super) struct OperatorLogins {
    asked: u32,
    verdicts: HashMap<u64, Option<Verdict>>,
}

impl OperatorLogins {
    /// Keeps a verdict, if it is for somebody here.
    pub(super) fn decide(&mut self, number: u64, verdict: Verdict) {
        if let Some(place) = self.verdicts.get_mut(&number) {
            *place = Some(verdict);
        }
    }
}

impl Hub {
    /// Who may come, as it is in force.
    #[must_use]
    pub fn operators(&self) -> Operators {
        self.logins.operators.clone()
    }

    /// Somebody who is no client wants to log in. The driver has jobs done afterwards, as for clients.
    pub fn check_person(&mut self, login: Login, now: Mono) -> u64 {
        let operator_logins = &mut self.logins.operator_logins;
        operator_logins.asked = operator_logins.asked.wrapping_add(1);
        let number = u64::from(operator_logins.asked) << 32 | NO_PLACE;
        let verdict = match operator_logins.verdicts.len() {
            OPERATOR_LOGINS_MAX.. => Some(Err(Denied::Busy)),
            _ => match self.logins.gate.begin_operator(number, login, now) {
                Begin::Done(verdict) => Some(verdict),
                Begin::Wait => None,
            },
        };
        self.logins.operator_logins.verdicts.insert(number, verdict);
        number
    }

    /// The verdict, if there is one by now. It is forgotten.
    pub fn take_verdict(&mut self, number: u64) -> Option<Verdict> {
        let verdict = self.logins.operator_logins.verdicts.get_mut(&number)?.take()?;
        self.logins.operator_logins.verdicts.remove(&number);
        Some(verdict)
    }

    /// Nobody waits for the verdict any more.
    pub fn forget_person(&mut self, number: u64) {
        if self.logins.operator_logins.verdicts.remove(&number).is_some() {
            self.logins.gate.forget(number);
        }
    }
}
