//! Limits the rate of failed logins for each address.
//!
//! A device with an old password sends the same one again and again. That guesses nothing new, so it counts
//! once, and the other devices behind the same router can still log in.
//!
//! Bounds: [`ADDRESSES_MAX`] and [`WRONG_PASSWORDS_MAX`]; beyond them the oldest failure is evicted.

use std::collections::VecDeque;

use hashbrown::HashMap;
use tidegate_model::Mono;

use crate::AddressKey;
use crate::logins::CacheKey;

/// Addresses that are remembered for their failures.
pub const ADDRESSES_MAX: usize = 4096;

/// Wrong passwords that are recognized when their address sends them again.
const WRONG_PASSWORDS_MAX: usize = 1024;

const MINUTE_MILLIS: u64 = 60_000;

/// The leaky bucket of one address.
#[derive(Clone, Copy, Debug)]
struct Failures {
    /// The bucket's level at `at_millis`, in thousandths of a failure.
    weight: u64,
    at_millis: u64,
}

/// Counts failures by address.
#[derive(Debug)]
pub(crate) struct FailedLoginLimiter {
    per_minute: u32,
    failures: HashMap<AddressKey, Failures>,
    /// The wrong passwords that were counted, oldest first.
    wrong_passwords: VecDeque<(AddressKey, CacheKey)>,
}

impl FailedLoginLimiter {
    /// Allows each address `per_minute` failed logins a minute; 0 means no limit.
    pub(crate) fn new(per_minute: u32) -> Self {
        Self { per_minute, failures: HashMap::new(), wrong_passwords: VecDeque::new() }
    }

    /// Changes the limit, and keeps the failures counted so far.
    pub(crate) fn set_per_minute(&mut self, per_minute: u32) {
        self.per_minute = per_minute;
    }

    /// Whether the address may try a password.
    pub(crate) fn allows(&self, address: AddressKey, now: Mono) -> bool {
        let left = self.failures.get(&address).map_or(0, |failures| self.weight(failures, now));
        !self.limits(address) || left + 1000 <= u64::from(self.per_minute) * 1000
    }

    /// Whether the address has sent this user and password before, and they were wrong.
    pub(crate) fn is_repeated(&self, address: AddressKey, password: CacheKey) -> bool {
        self.wrong_passwords.contains(&(address, password))
    }

    /// Counts a wrong password, unless the address has sent it before.
    pub(crate) fn wrong_password(&mut self, address: AddressKey, password: CacheKey, now: Mono) {
        if !self.limits(address) || self.is_repeated(address, password) {
            return;
        }
        if self.wrong_passwords.len() >= WRONG_PASSWORDS_MAX {
            self.wrong_passwords.pop_front();
        }
        self.wrong_passwords.push_back((address, password));
        self.failed(address, now);
    }

    /// Forgets which passwords were wrong, because a change of the users may have made one right.
    pub(crate) fn forget_wrong_passwords(&mut self) {
        self.wrong_passwords.clear();
    }

    /// Counts a failed login of the address.
    pub(crate) fn failed(&mut self, address: AddressKey, now: Mono) {
        if !self.limits(address) {
            return;
        }
        if self.failures.len() >= ADDRESSES_MAX && !self.failures.contains_key(&address) {
            self.forget(now);
        }
        let before = self.failures.get(&address).map_or(0, |failures| self.weight(failures, now));
        self.failures.insert(address, Failures { weight: before + 1000, at_millis: now.as_millis() });
    }

    fn limits(&self, address: AddressKey) -> bool {
        self.per_minute > 0 && address.0.is_some()
    }

    fn weight(&self, failures: &Failures, now: Mono) -> u64 {
        let passed = now.as_millis().saturating_sub(failures.at_millis);
        let regained = passed.saturating_mul(u64::from(self.per_minute) * 1000) / MINUTE_MILLIS;
        failures.weight.saturating_sub(regained)
    }

    /// Evicts all empty buckets, or else the one with the oldest failure.
    fn forget(&mut self, now: Mono) {
        let mut failures = std::mem::take(&mut self.failures);
        failures.retain(|_, entry| self.weight(entry, now) > 0);
        if failures.len() >= ADDRESSES_MAX
            && let Some(oldest) =
                failures.iter().min_by_key(|(_, entry)| entry.at_millis).map(|(address, _)| *address)
        {
            failures.remove(&oldest);
        }
        self.failures = failures;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Mono {
        Mono(millis * 1000)
    }

    #[test]
    fn an_address_that_fails_too_often_has_to_wait_and_others_do_not() {
        let bad = AddressKey(Some(1));
        let good = AddressKey(Some(2));
        let mut limiter = FailedLoginLimiter::new(6);
        for _ in 0..6 {
            assert!(limiter.allows(bad, at(0)));
            limiter.failed(bad, at(0));
        }
        assert!(!limiter.allows(bad, at(9_999)));
        assert!(limiter.allows(good, at(0)));
        assert!(limiter.allows(bad, at(10_000)));
        limiter.failed(bad, at(10_000));
        assert!(!limiter.allows(bad, at(10_001)));
        assert!(limiter.allows(AddressKey(None), at(0)));
    }

    #[test]
    #[ignore = "slow"]
    fn the_number_of_remembered_addresses_is_bounded() {
        let mut limiter = FailedLoginLimiter::new(1);
        for address in 0..2 * ADDRESSES_MAX as u128 {
            limiter.failed(AddressKey(Some(address)), at(address as u64));
        }
        assert_eq!(limiter.failures.len(), ADDRESSES_MAX);
        assert!(limiter.allows(AddressKey(Some(0)), at(0)));
        assert!(
            !limiter.allows(AddressKey(Some(2 * ADDRESSES_MAX as u128 - 1)), at(2 * ADDRESSES_MAX as u64))
        );
    }

    #[test]
    fn a_wrong_password_counts_once_for_each_address_until_newer_ones_evict_it() {
        let home = AddressKey(Some(1));
        let other = AddressKey(Some(2));
        let mut limiter = FailedLoginLimiter::new(2);
        for _ in 0..10 {
            limiter.wrong_password(home, [1; 32], at(0));
        }
        assert!(limiter.allows(home, at(0)));
        assert!(limiter.is_repeated(home, [1; 32]) && !limiter.is_repeated(other, [1; 32]));
        limiter.wrong_password(home, [2; 32], at(0));
        assert!(!limiter.allows(home, at(0)));
        for address in 0..WRONG_PASSWORDS_MAX as u128 {
            limiter.wrong_password(AddressKey(Some(10 + address)), [1; 32], at(0));
        }
        assert_eq!(limiter.wrong_passwords.len(), WRONG_PASSWORDS_MAX);
        assert!(!limiter.is_repeated(home, [1; 32]));
    }
}
