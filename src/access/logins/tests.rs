//! The gate with real hashes, whose jobs the tests run by hand.

use super::*;
use crate::password::{PasswordHash, SALT_BYTES};

const HOUR: u64 = 3600;

fn policy() -> LoginPolicy {
    let users = format!("ann:{}\n", PasswordHash::create(b"right", &[3; SALT_BYTES]));
    let users = Some(Arc::new(Users::parse(&users).unwrap()));
    LoginPolicy { users, failures_per_minute: 2, ..LoginPolicy::default() }
}

fn login(user: &str, password: &str) -> Login {
    Login {
        user: Some(user.into()),
        password: Some(password.as_bytes().into()),
        certificate_user: None,
        address: AddressKey(Some(9)),
        anonymous_allowed: false,
    }
}

fn run(gate: &mut LoginGate, now: Mono) -> Option<(u64, LoginResult)> {
    let mut ready = Vec::new();
    let job = gate.next_job(&mut ready, now);
    match job {
        Some(job) => gate.finish(job.run(HOUR, &mut HashMemory::default()), now),
        None => ready.pop(),
    }
}

fn ann() -> LoginResult {
    Ok(by_password(&"ann".into()))
}

#[test]
fn a_right_password_is_checked_once_and_remembered() {
    let mut gate = LoginGate::new(policy(), &[0; 32]);
    let now = Mono(0);
    assert_eq!(gate.begin(1, login("ann", "right"), 0, now), BeginOutcome::Wait);
    assert_eq!(gate.begin(2, login("ann", "right"), 0, now), BeginOutcome::Wait);
    assert_eq!(run(&mut gate, now), Some((1, ann())));
    assert_eq!(run(&mut gate, now), Some((2, ann())), "the second one needs no job");
    assert_eq!(gate.begin(3, login("ann", "right"), 0, now), BeginOutcome::Done(ann()));
    assert_eq!(gate.begin(4, login("ann", "wrong"), 0, now), BeginOutcome::Wait);
    assert_eq!(run(&mut gate, now), Some((4, Err(LoginDenial::Credentials))));
}

#[test]
fn as_many_passwords_are_checked_at_a_time_as_threads_and_memory_allow() {
    let mut gate = LoginGate::new(policy(), &[0; 32]);
    let now = Mono(0);
    for id in 0..9 {
        assert_eq!(gate.begin(id, login("ann", &id.to_string()), 0, now), BeginOutcome::Wait);
    }
    let mut jobs = Vec::new();
    let mut take = |gate: &mut LoginGate| {
        let before = jobs.len();
        jobs.extend(std::iter::from_fn(|| gate.next_job(&mut Vec::new(), now)));
        jobs.len() - before
    };
    assert_eq!(take(&mut gate), 1, "one at a time unless more is said");
    gate.set_threads(4);
    assert_eq!(take(&mut gate), 0, "there is memory for one");
    gate.set_policy(LoginPolicy { hash_memory_bytes_max: 3 * (7168 << 10), ..policy() });
    assert_eq!((take(&mut gate), take(&mut gate)), (2, 0));
    gate.set_policy(LoginPolicy { hash_memory_bytes_max: u64::MAX, ..policy() });
    assert_eq!(take(&mut gate), 1, "as many as threads");
    let done = jobs.remove(0).run(HOUR, &mut HashMemory::default());
    gate.finish(done, now);
    assert!(gate.next_job(&mut Vec::new(), now).is_some());
}

#[test]
fn another_hash_forgets_what_was_remembered_and_a_job_in_flight_starts_over() {
    let mut gate = LoginGate::new(policy(), &[0; 32]);
    let now = Mono(0);
    gate.begin(1, login("ann", "right"), 0, now);
    run(&mut gate, now);
    gate.set_policy(gate.policy().clone());
    assert_eq!(
        gate.begin(2, login("ann", "right"), 0, now),
        BeginOutcome::Done(ann()),
        "nothing has changed"
    );
    gate.begin(3, login("ann", "wrong"), 0, now);
    let job = gate.next_job(&mut Vec::new(), now).unwrap();
    let users = format!("ann:{}\n", PasswordHash::create(b"wrong", &[4; SALT_BYTES]));
    let users = Some(Arc::new(Users::parse(&users).unwrap()));
    gate.set_policy(LoginPolicy { users, ..policy() });
    assert_eq!(gate.begin(4, login("ann", "right"), 0, now), BeginOutcome::Wait, "no longer remembered");
    assert_eq!(gate.finish(job.run(HOUR, &mut HashMemory::default()), now), None);
    assert_eq!(run(&mut gate, now), Some((3, ann())), "by the new file");
    assert_eq!(run(&mut gate, now), Some((4, Err(LoginDenial::Credentials))));
}

#[test]
fn an_address_with_too_many_wrong_passwords_waits_but_for_remembered_ones() {
    let mut gate = LoginGate::new(policy(), &[0; 32]);
    let now = Mono(0);
    gate.begin(1, login("ann", "right"), 0, now);
    run(&mut gate, now);
    for (id, user) in [(2, "ann"), (3, "nobody")] {
        assert_eq!(gate.begin(id, login(user, "wrong"), 0, now), BeginOutcome::Wait);
        assert_eq!(run(&mut gate, now), Some((id, Err(LoginDenial::Credentials))));
    }
    assert_eq!(
        gate.begin(4, login("ann", "wrong"), 0, now),
        BeginOutcome::Done(Err(LoginDenial::TooManyFailures))
    );
    assert_eq!(gate.begin(5, login("ann", "right"), 0, now), BeginOutcome::Done(ann()));
    assert_eq!(gate.begin(6, login("ann", "other"), 0, Mono(60_000_000)), BeginOutcome::Wait);
}

#[test]
fn who_presents_nothing_is_anonymous_where_that_is_allowed() {
    let nothing = |allowed| Login { user: None, password: None, anonymous_allowed: allowed, ..login("", "") };
    let mut gate = LoginGate::new(policy(), &[0; 32]);
    assert_eq!(gate.begin(1, nothing(true), 0, Mono(0)), BeginOutcome::Done(Ok(Identity::default())));
    assert_eq!(gate.begin(1, nothing(false), 0, Mono(0)), BeginOutcome::Done(Err(LoginDenial::Anonymous)));
    let with_certificate = Login { certificate_user: Some("unit".into()), ..nothing(false) };
    let BeginOutcome::Done(Ok(identity)) = gate.begin(1, with_certificate, 0, Mono(0)) else { panic!() };
    assert_eq!((identity.user.as_deref(), identity.method), (Some("unit"), AuthMethod::Certificate));
    let mut open = LoginGate::new(LoginPolicy::default(), &[0; 32]);
    let claimed = Login { anonymous_allowed: true, ..login("root", "whatever") };
    let unproven = open.begin(1, claimed, 0, Mono(0));
    assert_eq!(unproven, BeginOutcome::Done(Ok(Identity::default())), "a name that nobody checks is no name");
}

#[test]
fn a_disconnected_client_costs_no_hash_and_the_queue_is_bounded() {
    let mut gate = LoginGate::new(policy(), &[0; 32]);
    for id in 0..WAITING_MAX as u64 {
        assert_eq!(gate.begin(id, login("ann", &id.to_string()), 0, Mono(0)), BeginOutcome::Wait);
    }
    assert_eq!(gate.begin(9, login("ann", "x"), 0, Mono(0)), BeginOutcome::Done(Err(LoginDenial::Busy)));
    for id in 0..WAITING_MAX as u64 {
        gate.forget(id);
    }
    assert!(gate.next_job(&mut Vec::new(), Mono(0)).is_none());
}

#[test]
fn addresses_of_one_network_count_as_one() {
    let v6 = |last: u8, fourth: u8| {
        let mut octets = [0x20, 1, 0xd, 0xb8, 0, 0, 0, fourth, 0, 0, 0, 0, 0, 0, 0, 0];
        octets[15] = last;
        address_key(&octets)
    };
    assert_eq!(v6(1, 7), v6(2, 7));
    assert_ne!(v6(1, 7), v6(1, 8));
    assert_ne!(address_key(&[10, 0, 0, 1]), address_key(&[10, 0, 0, 2]));
    assert_eq!(address_key(&[]), AddressKey(None));
}

#[test]
fn a_remembered_password_is_exempt_only_from_an_address_that_has_used_it_and_never_in_the_web_ui() {
    let mut gate = LoginGate::new(policy(), &[0; 32]);
    let now = Mono(0);
    let from = |last, password| Login { address: address_key(&[10, 0, 0, last]), ..login("ann", password) };
    for last in [1, 2] {
        assert_eq!(
            gate.begin(1, from(last, "right"), 0, now),
            BeginOutcome::Wait,
            "it waits like a wrong one"
        );
        assert_eq!(run(&mut gate, now), Some((1, ann())));
    }
    assert_eq!(gate.begin_operator(2, from(1, "right"), now), BeginOutcome::Done(ann()));
    assert_eq!(gate.begin(3, from(3, "right"), 0, now), BeginOutcome::Wait);
    for last in [1, 1, 2, 2, 3, 3] {
        gate.limiter.failed(from(last, "").address, now);
    }
    let locked = Err(LoginDenial::TooManyFailures);
    assert_eq!(run(&mut gate, now), Some((3, locked.clone())), "it was in line when the bound was reached");
    assert_eq!(gate.begin(4, from(3, "right"), 0, now), BeginOutcome::Done(locked.clone()));
    for last in [1, 2] {
        assert_eq!(gate.begin(5, from(last, "right"), 0, now), BeginOutcome::Done(ann()));
        assert_eq!(gate.begin_operator(6, from(last, "right"), now), BeginOutcome::Done(locked.clone()));
    }
}

/// A gate with two threads, and memory for both.
fn roomy_gate() -> LoginGate {
    let mut gate = LoginGate::new(
        LoginPolicy { hash_memory_bytes_max: u64::MAX, failures_per_minute: 0, ..policy() },
        &[0; 32],
    );
    gate.set_threads(2);
    gate
}

fn finish(gate: &mut LoginGate, job: LoginJob) -> Option<(u64, LoginResult)> {
    gate.finish(job.run(HOUR, &mut HashMemory::default()), Mono(0))
}

#[test]
fn no_job_is_announced_while_the_memory_for_hashes_is_taken() {
    let mut gate = LoginGate::new(policy(), &[0; 32]);
    gate.set_threads(2);
    gate.begin(1, login("ann", "wrong"), 0, Mono(0));
    gate.begin(2, login("ann", "right"), 0, Mono(0));

    let job = gate.next_job(&mut Vec::new(), Mono(0)).unwrap();
    assert!(!gate.has_jobs());

    finish(&mut gate, job);
    assert!(gate.has_jobs());
    assert_eq!(run(&mut gate, Mono(0)), Some((2, ann())));
}

#[test]
fn a_login_that_waits_for_an_equal_one_holds_up_no_other() {
    let mut gate = roomy_gate();
    gate.begin(1, login("ann", "right"), 0, Mono(0));
    gate.begin(2, login("ann", "right"), 0, Mono(0));
    gate.next_job(&mut Vec::new(), Mono(0)).unwrap();
    assert!(!gate.has_jobs());

    gate.begin(3, login("bob", "other"), 0, Mono(0));
    assert_eq!(gate.next_job(&mut Vec::new(), Mono(0)).unwrap().id, 3);
}

#[test]
fn equal_logins_are_decided_in_their_order() {
    let mut gate = roomy_gate();
    for (id, user) in [(1, "ann"), (2, "bob"), (3, "ann"), (4, "eve"), (5, "ann")] {
        gate.begin(id, login(user, "right"), 0, Mono(0));
    }
    assert_eq!(run(&mut gate, Mono(0)), Some((1, ann())));
    assert_eq!(gate.begin(6, login("ann", "right"), 0, Mono(0)), BeginOutcome::Wait);

    let mut ready = Vec::new();
    assert_eq!(gate.next_job(&mut ready, Mono(0)).unwrap().id, 2);
    assert_eq!(ready, [(3, ann()), (5, ann()), (6, ann())]);
    assert_eq!(gate.begin(7, login("ann", "right"), 0, Mono(0)), BeginOutcome::Done(ann()));
}

#[test]
fn logins_on_a_unix_socket_keep_their_order_when_another_address_proves_their_password() {
    let local = || Login { address: AddressKey(None), ..login("ann", "right") };
    let mut gate = roomy_gate();
    gate.begin(1, local(), 0, Mono(0));
    gate.begin(2, login("ann", "right"), 0, Mono(0));
    let slow_job = gate.next_job(&mut Vec::new(), Mono(0)).unwrap();
    assert_eq!(run(&mut gate, Mono(0)), Some((2, ann())));

    assert_eq!(gate.begin(3, local(), 0, Mono(0)), BeginOutcome::Wait);
    assert_eq!(finish(&mut gate, slow_job), Some((1, ann())));
    assert_eq!(run(&mut gate, Mono(0)), Some((3, ann())));
}

#[test]
fn each_rejection_costs_about_as_much_as_the_costliest_hash() {
    let costly = PasswordHash::create(b"right", &[3; SALT_BYTES]);
    let cheap = crate::password::NewPassword::generate([5; 16]).argon2_hash(&[3; SALT_BYTES]);
    let mut text = format!("pump:{cheap}\nann:{costly}\n");
    for iterations in [101, 5_000, 17_000, 18_000, 30_000] {
        text += &format!("u{iterations}:$7${iterations}${}${}==\n", "A".repeat(16), "A".repeat(86));
    }
    let users = Users::parse(&text).unwrap();
    let costly = users.find("ann").unwrap();

    for user in users.names().into_iter().chain(["nobody"]) {
        let own = users.find(user);
        let rounds: u64 = own.into_iter().chain(users.decoy_after(own)).map(PasswordHash::rounds).sum();
        assert!(rounds.abs_diff(costly.rounds()) <= costly.rounds() / 2, "{user}: {rounds}");
    }
}

/// Made with the secret below, for "ann", and valid until 2100.
const TOKEN: &str = concat!(
    "eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJhbm4iLCJleHAiOjQxMDI0NDQ4MDB9.",
    "pYLz7ZzBYMIejdxASPg_PTkTG4ETkpgOqYJprnBGuGI"
);
const SECRET: &[u8] = b"a secret of thirty-two bytes, or more";

#[test]
fn a_wrong_token_is_denied_and_counts_as_a_failed_login() {
    let terms = crate::token::TokenClaimSettings { user_claim: "sub".into(), ..Default::default() };
    let tokens = Some(Arc::new(TokenKeys::new("HS256", SECRET, &terms).unwrap()));
    let mut gate = LoginGate::new(LoginPolicy { tokens, ..policy() }, &[0; 32]);
    let now = Mono(0);
    let mut log_in = |token: &str| {
        assert_eq!(gate.begin(1, login("bob", token), 0, now), BeginOutcome::Wait);
        let job = gate.next_job(&mut Vec::new(), now).unwrap();
        gate.finish(job.run(1_800_000_000, &mut HashMemory::default()), now).unwrap().1
    };
    let identity = log_in(TOKEN).unwrap();
    assert_eq!((identity.user.as_deref(), identity.method), (Some("ann"), AuthMethod::Token));

    let (claims, _) = TOKEN.rsplit_once('.').unwrap();
    for _ in 0..2 {
        let denied = log_in(&format!("{claims}.{}", "A".repeat(43)));
        assert_eq!(denied, Err(LoginDenial::Token(crate::token::BadToken::Signature)));
    }
    assert_eq!(
        gate.begin(1, login("bob", TOKEN), 0, now),
        BeginOutcome::Done(Err(LoginDenial::TooManyFailures))
    );
}

#[test]
fn a_repeated_wrong_password_is_denied_without_a_hash() {
    let mut gate = LoginGate::new(policy(), &[0; 32]);
    let now = Mono(0);
    for id in [1, 2] {
        assert_eq!(gate.begin(id, login("ann", "wrong"), 0, now), BeginOutcome::Wait);
    }
    assert_eq!(run(&mut gate, now), Some((1, Err(LoginDenial::Credentials))));

    let mut ready = Vec::new();
    assert!(gate.next_job(&mut ready, now).is_none());
    assert_eq!(ready, [(2, Err(LoginDenial::Credentials))]);
    assert_eq!(
        gate.begin(3, login("ann", "wrong"), 0, now),
        BeginOutcome::Done(Err(LoginDenial::Credentials))
    );
}

#[test]
fn a_login_that_cannot_be_right_is_denied_without_a_hash() {
    let mut gate = LoginGate::new(LoginPolicy { is_mosquitto_compatible: true, ..policy() }, &[0; 32]);
    for password in [String::new(), "x".repeat(LOGIN_BYTES_MAX)] {
        assert_eq!(
            gate.begin(1, login("ann", &password), 0, Mono(0)),
            BeginOutcome::Done(Err(LoginDenial::Credentials))
        );
    }
}

#[test]
fn the_oldest_remembered_password_gives_way_at_the_bound() {
    let mut gate = LoginGate::new(policy(), &[0; 32]);
    let key = |n: usize| std::array::from_fn(|at| n.to_le_bytes().get(at).copied().unwrap_or(0));
    for n in 0..=VERIFIED_MAX {
        gate.remember(key(n), &login("ann", "right"));
    }
    assert_eq!((gate.verified.len(), gate.order.len()), (VERIFIED_MAX, VERIFIED_MAX));
    assert!(!gate.verified.contains_key(&key(0)));
}
