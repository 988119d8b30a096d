//! Decides logins. What takes long is handed out as a [`LoginJob`] for another thread to do: as many at a time as
//! there are threads, and as fit into the memory for hashes.
//!
//! Extended authentication is decided in two steps that need no job: [`LoginGate::open_exchange`] and
//! [`LoginGate::close_exchange`].
//!
//! Call order: [`LoginGate::begin`] for each login; when it says [`BeginOutcome::Wait`], [`LoginGate::next_job`] hands out
//! work whenever another job may be in progress, and [`LoginGate::finish`] takes its result and names whom it is
//! for. [`LoginGate::forget`] when a waiting client disconnects.
//!
//! A password that was found right is remembered by a keyed hash, so that a thousand devices that come back
//! at a time do not wait for a thousand slow hashes. Wrong passwords are bounded for each address. Only a
//! client whose address has used the remembered password is exempt. From any other address it waits in line
//! like a wrong one, so the time of the response reveals nothing before the attempt is counted. Bounds:
//! [`WAITING_MAX`], [`WAITING_BYTES_MAX`], [`LOGIN_BYTES_MAX`], [`VERIFIED_MAX`].

mod queue;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::sync::Arc;

use hashbrown::HashMap;
use ring::hmac;
use tidegate_model::Mono;

use crate::exchange::OpenExchanges;
use crate::limiter::FailedLoginLimiter;
use crate::password::HashMemory;
use crate::token::{TokenKeys, is_jwt};
use crate::users::Users;
use crate::{AddressKey, AuthMethod, Identity, Login, LoginDenial};
use queue::{LoginKey, LoginQueue, WaitingLogin};

/// Logins that may wait for their turn.
pub const WAITING_MAX: usize = 4096;
/// Memory of the logins that wait, in bytes, with what their connections keep for them.
pub const WAITING_BYTES_MAX: usize = 4 << 20;
/// The most bytes of a user name and a password or token together.
pub(crate) const LOGIN_BYTES_MAX: usize = 16 << 10;
/// Size of the cache of verified passwords.
pub(crate) const VERIFIED_MAX: usize = 16_384;
/// Addresses that are remembered with each password.
const ADDRESSES_PER_PASSWORD: usize = 4;

/// What logins are checked against.
#[derive(Clone, Debug, Default)]
pub struct LoginPolicy {
    /// The users of the password file.
    pub users: Option<Arc<Users>>,
    /// The keys for tokens.
    pub tokens: Option<Arc<TokenKeys>>,
    /// Wrong passwords that one address may send in a minute; 0: any number.
    pub failures_per_minute: u32,
    /// The memory that all hashes in progress may use together, in bytes. One hash may always run.
    pub hash_memory_bytes_max: u64,
    /// Whether Mosquitto's rules apply: an empty password never matches, and a client without a user name is
    /// anonymous whatever password it sends.
    pub is_mosquitto_compatible: bool,
}

impl LoginPolicy {
    /// Whether the client claims to be somebody.
    fn has_credentials(&self, login: &Login) -> bool {
        let has_user = login.user.as_deref().is_some_and(|user| !user.is_empty());
        let Some(password) = &login.password else { return has_user };
        let is_token = self.tokens.is_some() && is_jwt(password);
        has_user || is_token || !self.is_mosquitto_compatible
    }

    /// Whether the login is wrong whatever the password file holds.
    fn rejects_unchecked(&self, login: &Login) -> bool {
        let has_no_password = login.password.as_deref().is_none_or(<[u8]>::is_empty);
        login_bytes(login) > LOGIN_BYTES_MAX || (self.is_mosquitto_compatible && has_no_password)
    }
}

/// The result of a login: the client's identity, or why it is denied.
pub type LoginResult = Result<Identity, LoginDenial>;

/// The result of [`LoginGate::begin`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BeginOutcome {
    /// The login was decided at once.
    Done(LoginResult),
    /// The login waits for a [`LoginJob`] to check it.
    Wait,
}

/// A login to be checked on another thread.
#[derive(Clone, Debug)]
pub struct LoginJob {
    id: u64,
    login: Login,
    cache_key: CacheKey,
    policy: LoginPolicy,
    policy_version: u32,
}

/// A job's result.
#[derive(Clone, Debug)]
pub struct LoginJobResult {
    job: LoginJob,
    found: CheckOutcome,
}

/// A job's finding. It holds no user name: a long-lived allocation between the hashing thread's large blocks
/// would keep their memory from being reused.
#[derive(Clone, Debug)]
enum CheckOutcome {
    Password,
    Token(Identity),
    Denied(LoginDenial),
}

/// A keyed hash of a user and a password.
pub(crate) type CacheKey = [u8; 32];

/// A cache entry for a password that was verified.
#[derive(Debug)]
struct VerifiedPassword {
    user: Arc<str>,
    /// The addresses that have logged in with the password, newest first; see [`folded`].
    addresses: [u64; ADDRESSES_PER_PASSWORD],
}

impl VerifiedPassword {
    fn was_used_from(&self, address: AddressKey) -> bool {
        address.0.is_none() || self.addresses.contains(&folded(address))
    }

    fn use_from(&mut self, address: AddressKey) -> Identity {
        if !self.was_used_from(address) {
            self.addresses.rotate_right(1);
            self.addresses[0] = folded(address);
        }
        by_password(&self.user)
    }
}

/// Shortens an address key to 64 bits, which suffice because an [`address_key`] uses only one of its halves.
fn folded(address: AddressKey) -> u64 {
    address.0.map_or(0, |key| (key >> 64) as u64 | key as u64)
}

/// Decides logins.
#[derive(Debug)]
pub struct LoginGate {
    pub(crate) policy: LoginPolicy,
    /// Counts changes of the policy.
    policy_version: u32,
    pub(crate) key: hmac::Key,
    verified: HashMap<CacheKey, VerifiedPassword>,
    /// The keys of `verified`, oldest first.
    order: VecDeque<CacheKey>,
    pub(crate) limiter: FailedLoginLimiter,
    queue: LoginQueue,
    pub(crate) exchanges: OpenExchanges,
    /// The number of threads that run jobs.
    threads: usize,
}

impl LoginGate {
    /// Creates a gate. `seed` keys the password cache and the nonces, and must be random and secret.
    pub fn new(policy: LoginPolicy, seed: &[u8; 32]) -> Self {
        Self {
            limiter: FailedLoginLimiter::new(policy.failures_per_minute),
            policy,
            policy_version: 0,
            key: hmac::Key::new(hmac::HMAC_SHA256, seed),
            verified: HashMap::new(),
            order: VecDeque::new(),
            queue: LoginQueue::default(),
            exchanges: OpenExchanges::default(),
            threads: 1,
        }
    }

    /// Replaces the policy. Cached passwords stay valid if their user's line is unchanged.
    pub fn set_policy(&mut self, policy: LoginPolicy) {
        let of = |policy: &LoginPolicy, user: &str| {
            policy.users.as_ref().and_then(|users| users.find(user).cloned())
        };
        let old = &self.policy;
        self.verified.retain(|_, VerifiedPassword { user, .. }| of(old, user) == of(&policy, user));
        let verified = &self.verified;
        self.order.retain(|cache_key| verified.contains_key(cache_key));
        self.limiter.set_per_minute(policy.failures_per_minute);
        self.limiter.forget_wrong_passwords();
        self.policy = policy;
        self.policy_version = self.policy_version.wrapping_add(1);
    }

    /// Sets how many jobs may run at a time, as far as the memory for hashes allows. The default is 1.
    pub fn set_threads(&mut self, threads: usize) {
        self.threads = threads.max(1);
    }

    fn may_start_job(&self) -> bool {
        let each = self.policy.users.as_ref().map_or(0, |users| users.memory()).max(1);
        let fitting = usize::try_from(self.policy.hash_memory_bytes_max / each).unwrap_or(usize::MAX);
        self.queue.jobs_running() < fitting.clamp(1, self.threads)
    }

    /// What clients are checked against.
    pub fn policy(&self) -> &LoginPolicy {
        &self.policy
    }

    /// Starts the login of the client `id`. `kept_bytes` is the memory that its connection holds while the
    /// login waits.
    pub fn begin(&mut self, id: u64, login: Login, kept_bytes: usize, now: Mono) -> BeginOutcome {
        if let Some(user) = &login.certificate_user {
            let user = Some(Arc::clone(user));
            return BeginOutcome::Done(Ok(Identity {
                user,
                method: AuthMethod::Certificate,
                ..Identity::default()
            }));
        }
        let checks = self.policy.users.is_some() || self.policy.tokens.is_some();
        if !checks || !self.policy.has_credentials(&login) {
            return BeginOutcome::Done(match login.anonymous_allowed {
                true => Ok(Identity::default()),
                false => Err(LoginDenial::Anonymous),
            });
        }
        if self.policy.rejects_unchecked(&login) {
            return BeginOutcome::Done(Err(LoginDenial::Credentials));
        }
        let cache_key = self.cache_key(&login);
        if let Some(verified) =
            self.verified.get(&cache_key).filter(|known| known.was_used_from(login.address))
            && !self.queue.contains(LoginKey { address: login.address, cache_key })
        {
            return BeginOutcome::Done(Ok(by_password(&verified.user)));
        }
        let bytes = login_bytes(&login) + kept_bytes;
        if !self.limiter.allows(login.address, now) {
            return BeginOutcome::Done(Err(LoginDenial::TooManyFailures));
        }
        if self.limiter.is_repeated(login.address, cache_key) {
            return BeginOutcome::Done(Err(LoginDenial::Credentials));
        }
        if !self.has_room(bytes) {
            return BeginOutcome::Done(Err(LoginDenial::Busy));
        }
        self.queue.push_back(WaitingLogin { id, login, cache_key, bytes });
        BeginOutcome::Wait
    }

    /// As [`begin`](Self::begin), for the web UI. There, the limit on failed logins applies even to a cached
    /// password.
    pub fn begin_operator(&mut self, id: u64, login: Login, now: Mono) -> BeginOutcome {
        if !self.limiter.allows(login.address, now) {
            return BeginOutcome::Done(Err(LoginDenial::TooManyFailures));
        }
        self.begin(id, login, 0, now)
    }

    /// Whether one more login that uses `bytes` of memory may wait.
    pub(crate) fn has_room(&self, bytes: usize) -> bool {
        self.queue.len() + self.exchanges.len() < WAITING_MAX
            && self.queue.bytes() + self.exchanges.bytes() + bytes <= WAITING_BYTES_MAX
    }

    /// Removes a client that disconnected while it waited or was challenged.
    pub fn forget(&mut self, id: u64) {
        if self.exchanges.take(id).is_some() {
            return;
        }
        self.queue.remove(id);
    }

    /// Logins that wait, without those that are being checked.
    pub fn waiting(&self) -> usize {
        self.queue.len()
    }

    /// Whether [`next_job`](Self::next_job) would take a login now. A driver that asked while all jobs are
    /// busy would spin.
    #[inline]
    pub fn has_jobs(&self) -> bool {
        self.waiting() > 0 && self.may_start_job() && self.queue.has_next()
    }

    /// The next login to check, if one more job may run. Waiting logins that can now be decided without a job
    /// are appended to `ready`.
    pub fn next_job(&mut self, ready: &mut Vec<(u64, LoginResult)>, now: Mono) -> Option<LoginJob> {
        while self.may_start_job()
            && let Some(waiting) = self.queue.take_next()
        {
            let source = waiting.source();
            let WaitingLogin { id, login, cache_key, .. } = waiting;
            if !self.limiter.allows(login.address, now) {
                ready.push((id, Err(LoginDenial::TooManyFailures)));
            } else if self.limiter.is_repeated(login.address, cache_key) {
                ready.push((id, Err(LoginDenial::Credentials)));
            } else if let Some(verified) = self.verified.get_mut(&cache_key) {
                ready.push((id, Ok(verified.use_from(login.address))));
                self.queue.promote(source);
            } else {
                self.queue.start_job(source);
                return Some(LoginJob {
                    id,
                    login,
                    cache_key,
                    policy: self.policy.clone(),
                    policy_version: self.policy_version,
                });
            }
        }
        None
    }

    /// Takes a job's result, and returns the login's ID and outcome. Returns `None` if the policy has changed
    /// meanwhile, so that the login is checked again.
    pub fn finish(&mut self, done: LoginJobResult, now: Mono) -> Option<(u64, LoginResult)> {
        let LoginJobResult { job, found } = done;
        let source = LoginKey { address: job.login.address, cache_key: job.cache_key };
        self.queue.end_job(source);
        if job.policy_version != self.policy_version {
            let LoginJob { id, login, cache_key, .. } = job;
            self.queue.push_front(WaitingLogin { id, login, cache_key, bytes: 0 });
            return None;
        }

        let verdict = match found {
            CheckOutcome::Password => {
                self.queue.promote(source);
                Ok(self.remember(job.cache_key, &job.login))
            }
            CheckOutcome::Token(identity) => Ok(identity),
            CheckOutcome::Denied(LoginDenial::Credentials) => {
                self.limiter.wrong_password(job.login.address, job.cache_key, now);
                Err(LoginDenial::Credentials)
            }
            // Count a bad token as a failure, but do not cache it: it may become valid when the clock is set.
            CheckOutcome::Denied(denied) => {
                self.limiter.failed(job.login.address, now);
                Err(denied)
            }
        };
        Some((job.id, verdict))
    }

    fn remember(&mut self, cache_key: CacheKey, login: &Login) -> Identity {
        debug_assert!(
            self.order.len() == self.verified.len(),
            "each cached password is in the eviction order"
        );
        if self.order.len() >= VERIFIED_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.verified.remove(&oldest);
        }
        let verified = self.verified.entry(cache_key).or_insert_with(|| {
            self.order.push_back(cache_key);
            let user = login.user.as_deref().unwrap_or_default().into();
            VerifiedPassword { user, addresses: [folded(login.address); ADDRESSES_PER_PASSWORD] }
        });
        verified.use_from(login.address)
    }

    fn cache_key(&self, login: &Login) -> CacheKey {
        let mut context = hmac::Context::with_key(&self.key);
        let user = login.user.as_deref().unwrap_or_default();
        context.update(&(user.len() as u64).to_be_bytes());
        context.update(user.as_bytes());
        context.update(login.password.as_deref().unwrap_or_default());
        let mut cache_key = [0; 32];
        cache_key.copy_from_slice(context.sign().as_ref());
        cache_key
    }
}

fn login_bytes(login: &Login) -> usize {
    login.user.as_deref().map_or(0, str::len) + login.password.as_deref().map_or(0, <[u8]>::len)
}

fn by_password(user: &Arc<str>) -> Identity {
    Identity { user: Some(Arc::clone(user)), method: AuthMethod::Password, ..Identity::default() }
}

impl LoginJob {
    /// Checks the login; `system_secs` is the system's clock in seconds since 1970. Takes tens of
    /// milliseconds.
    pub fn run(self, system_secs: u64, memory: &mut HashMemory) -> LoginJobResult {
        let found = self.check(system_secs, memory);
        LoginJobResult { job: self, found }
    }

    fn check(&self, system_secs: u64, memory: &mut HashMemory) -> CheckOutcome {
        let password = self.login.password.as_deref().unwrap_or_default();
        if let Some(tokens) = &self.policy.tokens
            && is_jwt(password)
        {
            let checked = tokens.check(password, system_secs);
            return checked
                .map_or_else(|bad| CheckOutcome::Denied(LoginDenial::Token(bad)), CheckOutcome::Token);
        }
        let user = self.login.user.as_deref().unwrap_or_default();
        let Some(users) = &self.policy.users else { return CheckOutcome::Denied(LoginDenial::Credentials) };
        let stored = users.find(user);
        if stored.is_some_and(|stored| stored.verify(password, memory)) {
            return CheckOutcome::Password;
        }

        if let Some(decoy) = users.decoy_after(stored) {
            std::hint::black_box(decoy.verify(password, memory));
        }
        CheckOutcome::Denied(LoginDenial::Credentials)
    }
}

/// The key of an address: an IPv6 network of 64 bits counts as one, as it belongs to one host or site.
pub fn address_key(octets: &[u8]) -> AddressKey {
    let mut key = [0; 16];
    match octets.len() {
        4 => key[12..].copy_from_slice(octets),
        16 => key[..8].copy_from_slice(&octets[..8]),
        _ => return AddressKey(None),
    }
    // Set a marker bit in the key of an IPv4 address, so that it never equals that of an IPv6 network.
    let ipv4_mark: u128 = if octets.len() == 4 { 1 << 40 } else { 0 };
    AddressKey(Some(u128::from_be_bytes(key) | ipv4_mark))
}
