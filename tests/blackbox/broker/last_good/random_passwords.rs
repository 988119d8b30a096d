//! Random password files, with reloads, kills and stops between them. Nobody logs in whom an undamaged file on
//! disk does not admit, and a damaged file changes nothing.

use std::collections::BTreeSet;
use std::fs;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::digest;

use super::{cut_power, shows_failure, with_refusals, write};
use crate::broker::access::Place;
use crate::harness::{Gateway, Login, Random, Version};

const USERS: [&str; 4] = ["panel", "pump", "valve", "hall light"];
const PASSWORDS: [&str; 2] = ["old", "new"];
const ROUNDS: usize = 30;

/// Users, each with a password.
type Logins = BTreeSet<(&'static str, &'static str)>;

/// A password file that is not damaged.
struct SoundFile {
    text: String,
    admitted: Logins,
    has_invalid_line: bool,
}

/// Mosquitto's oldest kind of hash, which is quick to check.
fn hash(password: &str) -> String {
    const SALT: &str = "twelve bytes";
    let sum = digest::digest(&digest::SHA512, format!("{password}{SALT}").as_bytes());
    format!("$6${}${}", STANDARD.encode(SALT), STANDARD.encode(sum))
}

fn draw_sound_file(random: &mut Random) -> SoundFile {
    let mut file = SoundFile { text: "# users\n".into(), admitted: Logins::new(), has_invalid_line: false };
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
            format!("a stray line\n{user}:!\n"),
        ];

        match random.below(5) {
            0 => file.text += &removed[random.below(removed.len() as u64) as usize],
            1 => {
                file.text += &invalid[random.below(invalid.len() as u64) as usize];
                file.has_invalid_line = true;
            }
            _ => {
                file.text += &valid;
                file.admitted.insert((user, password));
            }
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

fn admitted(gateway: &Gateway) -> Logins {
    let all = USERS.into_iter().flat_map(|user| PASSWORDS.map(|password| (user, password)));
    all.filter(|(user, password)| {
        let login = Login::fresh(Version::V5, "device").user(user, password);
        login.ask(gateway.address()).unwrap().connack.reason == 0
    })
    .collect()
}

#[test]
fn exactly_the_users_of_the_last_undamaged_password_file_log_in() {
    let mut random = Random::for_test("password_files");
    let mut in_force = Logins::new();
    let place = Place::new().file("passwords", "# nobody\n").config("password_file = 'passwords'\n");
    let (options, folder) = place.options();
    let mut gateway = with_refusals(options).start_in(folder);
    gateway.status();

    for round in 0..ROUNDS {
        let file = draw_sound_file(&mut random);
        write(&gateway, "passwords", &file.text);
        let is_damaged = random.below(4) == 0;
        if is_damaged {
            damage(&gateway, &mut random);
        } else {
            in_force = file.admitted;
        }
        let has_mistake = is_damaged || file.has_invalid_line;
        let on_disk = fs::read_to_string(gateway.folder().join("passwords"));
        let scene = format!("round {round}: {on_disk:?}");

        match random.below(4) {
            0 => cut_power(&mut gateway),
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
        assert_eq!(admitted(&gateway), in_force, "{scene}");
        assert_eq!(shows_failure(&gateway), has_mistake, "{scene}");
    }
}
