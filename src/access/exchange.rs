//! Extended authentication at the login: the challenge, and the check of the response.
//!
//! An unknown user, or one without SCRAM, gets a challenge too, with a salt derived from its name and a
//! secret. The same hashes are computed for everybody, so neither responses nor timing reveal who exists.
//! Bounds: those of the [`LoginGate`], which counts waiting logins and exchanges together.

use std::sync::Arc;

use hashbrown::HashMap;
use ring::hmac;
use tidegate_model::Mono;

use crate::logins::LoginGate;
use crate::scram::{self, BadExchange, ClientFirst, Exchange, NONCE_BYTES, Verifier};
use crate::{AddressKey, AuthMethod, AuthStart, Identity, LoginDenial};

/// The memory of an open exchange without its texts, in bytes.
const ENTRY_BYTES: usize = size_of::<OpenExchange>() + size_of::<u64>();

/// A client that has been challenged.
#[derive(Debug)]
pub(crate) struct OpenExchange {
    user: Arc<str>,
    exchange: Exchange,
    address: AddressKey,
    bytes: usize,
    since: Mono,
}

/// All clients that have been challenged and have not responded.
#[derive(Debug, Default)]
pub(crate) struct OpenExchanges {
    open: HashMap<u64, OpenExchange>,
    bytes: usize,
    /// The number of challenges so far, from which each nonce is derived, so that none is used twice.
    count: u64,
}

impl OpenExchanges {
    pub(crate) fn len(&self) -> usize {
        self.open.len()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn take(&mut self, id: u64) -> Option<OpenExchange> {
        let open = self.open.remove(&id)?;
        self.bytes -= open.bytes;
        Some(open)
    }

    fn put(&mut self, id: u64, open: OpenExchange) {
        self.bytes += open.bytes;
        let before = self.open.insert(id, open);
        assert!(before.is_none(), "a client has one exchange at a time");
    }
}

impl LoginGate {
    /// Starts extended authentication for the client `id`, which has no exchange in progress, and returns the
    /// challenge. Its connection holds `kept_bytes` meanwhile.
    ///
    /// # Errors
    /// If the login is denied without a challenge.
    pub fn open_exchange(
        &mut self,
        id: u64,
        opening: &AuthStart,
        kept_bytes: usize,
        now: Mono,
    ) -> Result<Vec<u8>, LoginDenial> {
        let iterations = self.policy.users.as_ref().and_then(|users| users.scram_iterations());
        let (Some(users), Some(iterations)) = (&self.policy.users, iterations) else {
            return Err(LoginDenial::Method);
        };
        if *opening.method != *scram::METHOD {
            return Err(LoginDenial::Method);
        }
        if !self.limiter.allows(opening.address, now) {
            return Err(LoginDenial::TooManyFailures);
        }
        let first = ClientFirst::parse(&opening.message).map_err(LoginDenial::Exchange)?;
        let user = first.user().map_err(LoginDenial::Exchange)?;
        if opening.user.as_ref().is_some_and(|expected| **expected != *user) {
            return Err(LoginDenial::OtherUser);
        }
        let secret = users.decoy_secret().map(|secret| hmac::Key::new(hmac::HMAC_SHA256, secret));
        let decoy = Verifier::decoy(secret.as_ref().unwrap_or(&self.key), &user, iterations);
        let verifier = users.verifier(&user).cloned().unwrap_or(decoy);
        let exchange = Exchange::open(&first, verifier, &self.nonce());
        let challenge = exchange.challenge().to_vec();
        let bytes = ENTRY_BYTES + user.len() + exchange.kept_bytes() + kept_bytes;
        if !self.has_room(bytes) {
            return Err(LoginDenial::Busy);
        }
        let open = OpenExchange { user: user.into(), exchange, address: opening.address, bytes, since: now };
        self.exchanges.put(id, open);
        Ok(challenge)
    }

    /// Checks the client's response. Returns its identity and the server's final message; `None` if it was
    /// not challenged.
    pub fn close_exchange(
        &mut self,
        id: u64,
        message: &[u8],
        now: Mono,
    ) -> Option<Result<(Identity, Vec<u8>), LoginDenial>> {
        let OpenExchange { user, exchange, address, .. } = self.exchanges.take(id)?;
        let verifier = exchange.verifier().clone();
        let closed = exchange.close(message);
        // Reject a valid proof if the user's verifier has changed since the challenge.
        let current = self.policy.users.as_ref().and_then(|users| users.verifier(&user));
        let closed = match closed {
            Ok(_) if current != Some(&verifier) => Err(BadExchange::Proof),
            closed => closed,
        };
        Some(match closed {
            Ok(last) => {
                Ok((Identity { user: Some(user), method: AuthMethod::Scram, ..Identity::default() }, last))
            }
            Err(bad) => {
                self.limiter.failed(address, now);
                Err(LoginDenial::Exchange(bad))
            }
        })
    }

    /// When the client was challenged; `None` if it has no open challenge.
    pub fn challenged_since(&self, id: u64) -> Option<Mono> {
        self.exchanges.open.get(&id).map(|open| open.since)
    }

    /// Clients that have been challenged and have not responded.
    pub fn challenged(&self) -> usize {
        self.exchanges.len()
    }

    /// The next server nonce. As a keyed hash of a counter, it is unique and unpredictable.
    fn nonce(&mut self) -> [u8; NONCE_BYTES] {
        self.exchanges.count += 1;
        let mut context = hmac::Context::with_key(&self.key);
        context.update(b"nonce ");
        context.update(&self.exchanges.count.to_be_bytes());
        let mut nonce = [0; NONCE_BYTES];
        nonce.copy_from_slice(&context.sign().as_ref()[..NONCE_BYTES]);
        nonce
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU32;

    use super::*;
    use crate::logins::{LoginPolicy, WAITING_MAX};
    use crate::password::{PasswordHash, SALT_BYTES};
    use crate::scram::client_response;
    use crate::users::Users;

    const DECOYS: &str = "$decoy$AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=\n";

    fn verifier(password: &[u8]) -> Verifier {
        Verifier::create(password, &[3; SALT_BYTES], NonZeroU32::new(4096).unwrap())
    }

    fn policy(lines: &str) -> LoginPolicy {
        let users = Some(Arc::new(Users::parse(lines).unwrap()));
        LoginPolicy { users, failures_per_minute: 2, ..LoginPolicy::default() }
    }

    fn gate() -> LoginGate {
        let argon2 = PasswordHash::create(b"right", &[3; SALT_BYTES]);
        let lines = format!("{DECOYS}ann:{}\nold:{argon2}\n", verifier(b"right"));
        LoginGate::new(policy(&lines), &[0; 32])
    }

    fn opening(user: &str) -> AuthStart {
        AuthStart {
            method: scram::METHOD.into(),
            message: format!("n,,n={user},r=abc").into_bytes().into(),
            user: None,
            address: AddressKey(Some(7)),
        }
    }

    fn prove(gate: &mut LoginGate, user: &str, password: &str) -> Result<Identity, LoginDenial> {
        let challenge = gate.open_exchange(1, &opening(user), 0, Mono(0))?;
        let answer = client_response(&opening(user).message, &challenge, password.as_bytes());
        gate.close_exchange(1, answer.as_bytes(), Mono(0)).unwrap().map(|(identity, _)| identity)
    }

    const WRONG: LoginDenial = LoginDenial::Exchange(BadExchange::Proof);

    #[test]
    fn a_right_proof_lets_in_and_a_wrong_one_counts_as_a_failure_of_its_address() {
        let mut gate = gate();
        let identity = prove(&mut gate, "ann", "right").unwrap();
        assert_eq!((identity.user.as_deref(), identity.method), (Some("ann"), AuthMethod::Scram));
        for user in ["ann", "old"] {
            assert_eq!(prove(&mut gate, user, "wrong"), Err(WRONG));
        }
        assert_eq!(prove(&mut gate, "ann", "right"), Err(LoginDenial::TooManyFailures));
        assert_eq!(gate.close_exchange(1, b"", Mono(0)), None, "nobody has asked");
    }

    #[test]
    fn who_is_not_there_is_challenged_like_everybody_and_with_the_same_salt_each_time() {
        let salt_of = |gate: &mut LoginGate, user: &str| {
            let challenge = gate.open_exchange(9, &opening(user), 0, Mono(0)).unwrap();
            gate.forget(9);
            String::from_utf8(challenge).unwrap().split_once(",s=").unwrap().1.to_owned()
        };
        let mut one = gate();
        let mut other = LoginGate::new(one.policy().clone(), &[1; 32]);
        assert_eq!(salt_of(&mut one, "ann"), salt_of(&mut other, "ann"));
        for user in ["nobody", "old"] {
            let salt = salt_of(&mut one, user);
            assert_eq!(salt, salt_of(&mut other, user), "after a restart too");
            assert_eq!(salt.len(), salt_of(&mut one, "ann").len());
            assert_ne!(salt, salt_of(&mut one, "ann"));
        }
        assert_eq!(prove(&mut one, "nobody", "right"), Err(WRONG));
        assert_eq!(
            prove(&mut one, "old", "right"),
            Err(WRONG),
            "its password is right, but stored for something else"
        );
    }

    #[test]
    fn other_methods_and_files_without_scram_are_not_offered() {
        let mut gate = gate();
        let other = AuthStart { method: "SCRAM-SHA-1".into(), ..opening("ann") };
        assert_eq!(gate.open_exchange(1, &other, 0, Mono(0)), Err(LoginDenial::Method));
        let hash = PasswordHash::create(b"right", &[3; SALT_BYTES]);
        for policy in [policy(&format!("ann:{hash}\n")), LoginPolicy::default()] {
            gate.set_policy(policy);
            assert_eq!(gate.open_exchange(1, &opening("ann"), 0, Mono(0)), Err(LoginDenial::Method));
        }
    }

    #[test]
    fn somebody_else_than_the_user_of_the_certificate_or_connection_is_refused() {
        let mut gate = gate();
        let opening = |user: &str| AuthStart { user: Some(user.into()), ..opening("ann") };
        assert_eq!(gate.open_exchange(1, &opening("bob"), 0, Mono(0)), Err(LoginDenial::OtherUser));
        assert!(gate.open_exchange(1, &opening("ann"), 0, Mono(0)).is_ok());
    }

    #[test]
    fn a_password_that_changes_during_the_exchange_ends_it_and_nonces_are_never_the_same() {
        let mut gate = gate();
        let first = gate.open_exchange(1, &opening("ann"), 0, Mono(0)).unwrap();
        assert_ne!(gate.open_exchange(2, &opening("ann"), 0, Mono(0)).unwrap(), first);
        gate.set_policy(policy(&format!("ann:{}\n", verifier(b"other"))));
        let answer = client_response(&opening("ann").message, &first, b"right");
        let closed = gate.close_exchange(1, answer.as_bytes(), Mono(0));
        assert_eq!(closed, Some(Err(WRONG)));
    }

    #[test]
    fn exchanges_are_bounded_and_leave_nothing_when_their_clients_go() {
        let mut gate = gate();
        for id in 0..WAITING_MAX as u64 {
            assert!(gate.open_exchange(id, &opening("ann"), 0, Mono(id)).is_ok());
        }
        assert_eq!(gate.challenged_since(5), Some(Mono(5)));
        assert_eq!(gate.open_exchange(99_999, &opening("ann"), 0, Mono(0)), Err(LoginDenial::Busy));
        for id in 0..WAITING_MAX as u64 {
            gate.forget(id);
        }
        assert_eq!((gate.challenged(), gate.exchanges.bytes()), (0, 0));
        assert_eq!(gate.open_exchange(1, &opening("ann"), 8 << 20, Mono(0)), Err(LoginDenial::Busy));
    }
}
