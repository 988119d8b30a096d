//! Random password files, with reloads, kills and stops between them. Nobody logs in whom an undamaged file on
//! disk does not admit, and a damaged file changes nothing.

use std::collections::BTreeSet;
use std::fs;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::digest;

use super::{cut_power, shows_failure, with_refusals, write};
use crate::broker::access::Place;
use crate::harness::{Ca, Far, Gateway, Login, Random, Tunnel, Version, free_port, run_program};

const USERS: [&str; 4] = ["panel", "pump", "valve", "hall light"];
/// These also have a certificate.
const CERTIFIED: [&str; 2] = ["pump", "valve"];
const PASSWORDS: [&str; 2] = ["old", "new"];
const CERTIFICATE: &str = "its certificate";
const ROUNDS: usize = 30;

/// Users, each with a password or with [`CERTIFICATE`].
type Logins = BTreeSet<(&'static str, &'static str)>;

/// A password file that is not damaged.
struct SoundFile {
    text: String,
    has_malformed_line: bool,
    /// The users whose valid line is followed by another.
    with_second_line: Vec<&'static str>,
}

/// A gateway, and a way to its TLS listener for each of [`CERTIFIED`].
struct Site {
    gateway: Gateway,
    tunnels: [Tunnel; 2],
}

/// Mosquitto's oldest kind of hash, which is quick to check.
fn hash(password: &str) -> String {
    const SALT: &str = "twelve bytes";
    let sum = digest::digest(&digest::SHA512, format!("{password}{SALT}").as_bytes());
    format!("$6${}${}", STANDARD.encode(SALT), STANDARD.encode(sum))
}

fn draw_sound_file(random: &mut Random) -> SoundFile {
    let mut file =
        SoundFile { text: "# users\n".into(), has_malformed_line: false, with_second_line: Vec::new() };
    for user in USERS {
        let password = PASSWORDS[random.below(2) as usize];
        let valid = format!("{user}:{}\n", hash(password));
        let removed = [String::new(), format!("# {valid}"), format!("{user}:!\n")];
        let invalid = [
            format!("{user}:*\n"),
            format!("{user}:{password}\n"),
            format!("{}\n", &valid[..valid.len() - 9]),
            format!("{valid}{user}:*\n"),
            format!("{user}:*\n{valid}"),
            format!("{valid}{user}:{}\n", hash("another")),
            format!("{user}:! stolen\n{valid}"),
            format!("a stray line\n{user}:!\n"),
        ];

        match random.below(5) {
            0 => file.text += &removed[random.below(removed.len() as u64) as usize],
            1 => {
                let lines = &invalid[random.below(invalid.len() as u64) as usize];
                file.text += lines;
                if lines.starts_with(&valid) {
                    file.with_second_line.push(user);
                } else {
                    file.has_malformed_line = true;
                }
            }
            _ => file.text += &valid.repeat(1 + random.below(2) as usize),
        }
    }
    file
}

fn damage(gateway: &Gateway, random: &mut Random) {
    let text = draw_sound_file(random).text;
    let cut_hash = &hash("old")[..1 + random.below(80) as usize];
    match random.below(5) {
        0 => write(gateway, "passwords", ""),
        1 => write(gateway, "passwords", &format!("{text}\0\0\0")),
        2 => write(gateway, "passwords", &format!("{text}meter:{cut_hash}")),
        3 => write(gateway, "passwords", "a block of another file\n"),
        _ => fs::remove_file(gateway.folder().join("passwords")).unwrap(),
    }
}

/// A password counts if all lines of its user have its hash. A certificate counts then too, and without any line.
fn admitted_by(text: &str) -> Logins {
    let mut logins = Logins::new();
    for user in USERS {
        let lines = Vec::from_iter(text.lines().filter(|line| line.split(':').next() == Some(user)));
        let has_only =
            |password: &&str| lines.iter().all(|line| *line == format!("{user}:{}", hash(password)));
        let Some(password) = PASSWORDS.into_iter().find(has_only) else { continue };
        if !lines.is_empty() {
            logins.insert((user, password));
        }
        if CERTIFIED.contains(&user) {
            logins.insert((user, CERTIFICATE));
        }
    }
    logins
}

impl Site {
    fn start() -> Self {
        let url = format!("mqtts://127.0.0.1:{}", free_port());
        let (options, folder) = Place::new().file("passwords", "# nobody\n").options();
        let at = folder.path().display();
        let options = options.config(&format!(
            "[access]\nfailures_per_minute = 0\npassword_file = 'passwords'\n[[listener]]\nurl = '{url}'\n\
             cert_file = '{at}/server.pem'\nkey_file = '{at}/server.key'\nclient_ca_file = '{at}/ca.pem'\nuser_from_cert = 'cn'"
        ));

        let ca = Ca::new("tidegate test authority");
        ca.sign("server", folder.path());
        ca.write(&folder.path().join("ca.pem"));
        let port = url.rsplit(':').next().unwrap().parse().unwrap();
        let tunnel = |user| Tunnel::to(Far::Tls(port, ca.client(Some(&ca.sign(user, folder.path())))));
        let tunnels = CERTIFIED.map(tunnel);

        let gateway = with_refusals(options).listen(&url).start_in(folder);
        gateway.status();
        Self { gateway, tunnels }
    }

    fn admitted(&self) -> Logins {
        // Each login has its own ID, since the gateway may not yet have seen the last one's connection end.
        let device = |user: &str, proof: &str| Login::fresh(Version::V5, &format!("{user} with {proof}"));
        let gets_in = |login: Login, address| login.ask(address).unwrap().connack.reason == 0;

        let all = USERS.into_iter().flat_map(|user| PASSWORDS.map(|password| (user, password)));
        let address = self.gateway.address();
        let by_password =
            all.filter(|(user, password)| gets_in(device(user, password).user(user, password), address));
        let certified = CERTIFIED.into_iter().zip(&self.tunnels);
        let by_certificate =
            certified.filter(|(user, tunnel)| gets_in(device(user, CERTIFICATE), tunnel.address()));
        by_password.chain(by_certificate.map(|(user, _)| (user, CERTIFICATE))).collect()
    }

    /// Cuts a file at any byte. It is then refused as damaged, or counts as it is. Returns who logs in afterwards.
    fn cut(&mut self, random: &mut Random, before: Logins) -> Logins {
        let mut text = draw_sound_file(random).text;
        text.truncate(random.below(text.len() as u64) as usize);
        write(&self.gateway, "passwords", &text);
        if random.below(2) == 0 {
            cut_power(&mut self.gateway);
        } else {
            self.gateway.run(&["reload"]);
        }

        let after = self.admitted();
        assert!(after == before || after == admitted_by(&text), "{text:?} admits {after:?}");
        after
    }
}

#[test]
fn exactly_the_users_of_the_last_undamaged_password_file_log_in() {
    let mut random = Random::for_test("password_files");
    let mut site = Site::start();
    let mut in_force = admitted_by("");

    for round in 0..ROUNDS {
        if random.below(4) == 0 {
            in_force = site.cut(&mut random, in_force);
            continue;
        }

        let gateway = &mut site.gateway;
        let mut file = draw_sound_file(&mut random);
        write(gateway, "passwords", &file.text);
        if random.below(3) == 0 {
            let user = USERS[random.below(USERS.len() as u64) as usize];
            let path = gateway.folder().join("passwords");
            let done = run_program(&["passwd", "-D", path.to_str().unwrap(), user], gateway.folder());
            assert_eq!(done.status.success(), !file.has_malformed_line, "{}", done.output);
            if done.status.success() {
                file.text += &format!("{user}:!\n");
                file.with_second_line.retain(|other| *other != user);
            }
        }

        let is_damaged = random.below(4) == 0;
        if is_damaged {
            damage(gateway, &mut random);
        } else {
            in_force = admitted_by(&file.text);
        }
        let has_mistake = is_damaged || file.has_malformed_line || !file.with_second_line.is_empty();
        let on_disk = fs::read_to_string(gateway.folder().join("passwords"));
        let scene = format!("round {round}: {on_disk:?}");

        match random.below(4) {
            0 => cut_power(gateway),
            1 => {
                assert!(gateway.stop().success());
                if is_damaged {
                    assert_eq!(gateway.second_process().status.code(), Some(1), "{scene}");
                }
                gateway.restart();
            }
            _ => {
                for command in ["check", "reload"] {
                    let done = gateway.run(&[command]);
                    assert_eq!(done.status.success(), !has_mistake, "{scene}: {}", done.output);
                    assert!(!has_mistake || done.output.contains("/passwords:"), "{}", done.output);
                }
            }
        }
        assert_eq!(shows_failure(gateway), has_mistake, "{scene}");
        assert_eq!(site.admitted(), in_force, "{scene}");
    }
}

#[test]
fn check_and_why_name_the_line_that_locks_a_user_out() {
    let site = Site::start();
    write(&site.gateway, "passwords", &format!("pump:{}\npump:{}\n", hash("old"), hash("new")));
    let checked = site.gateway.run(&["check"]).output;
    assert!(checked.contains("passwords:2") && checked.contains("cannot log in"), "{checked}");

    site.gateway.run(&["reload"]);
    assert_eq!(site.admitted(), [("valve", CERTIFICATE)].into());
    let why = site.gateway.run(&["why", "pump"]).output.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(why.contains("line 2 of the password file") && !why.contains("deleted"), "{why}");
}
