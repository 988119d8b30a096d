//! Logins and their revocation on a mosquitto.conf: both brokers decide alike on the same files.

use super::*;
use crate::harness::Message;

/// Of the empty password, as mosquitto_passwd writes it.
const EMPTY_HASH: &str = "$7$101$s21YNeSDCqY6GTsf$BdIGiSwtqQ02Y0Jzk52WgmuBnRJIYbtxoZJBhhEdq8kAqXmkWB+xj/x8oNmNTec9QamPTl2FhcqovIfqR1iuow==";

/// Starts one of the two brokers on the text of a mosquitto.conf.
type Start = fn(&Site, &str) -> Process;

impl Site {
    fn tidegate_on_conf(&self, config: &str) -> Process {
        self.write("run.conf", config);
        let mut command = Command::new(program());
        command
            .arg("run")
            .arg("--config")
            .arg(self.path("run.conf"))
            .arg("--data-dir")
            .arg(self.path("data"));
        Process::start(&mut command, &self.path("tidegate.txt"))
    }

    fn mosquitto_passwd(&self, arguments: &[&str]) {
        let mut command = Command::new(self.mosquitto[1].with_file_name("mosquitto_passwd"));
        let done = command.current_dir(self.folder.path()).args(arguments).output().unwrap();
        assert!(done.status.success(), "{done:?}");
    }
}

fn gets_in(address: SocketAddr, user: Option<&str>, password: Option<&str>) -> bool {
    let user = user.map(str::to_owned);
    let password = password.map(|password| password.as_bytes().to_vec());
    Login { user, password, ..Login::fresh(Version::V5, "device") }.open(address).is_ok()
}

#[test]
fn an_empty_password_never_matches_and_an_empty_user_name_is_anonymous() {
    assert_empty_credentials(Site::tidegate_on_conf);
}

#[test]
#[ignore = "peer version"]
fn the_installed_mosquitto_treats_empty_credentials_alike() {
    assert_empty_credentials(Site::mosquitto);
}

fn assert_empty_credentials(start: Start) {
    let Some(site) = Site::find() else { return };
    for allows_anonymous in [false, true] {
        let address = loopback();
        let config = format!(
            "listener {} 127.0.0.1\nallow_anonymous {allows_anonymous}\npassword_file {}\n",
            address.port(),
            site.shown("passwd")
        );
        site.write("passwd", &format!("ann:{HASH}\nlocked:{EMPTY_HASH}\n"));
        let broker = start(&site, &config);
        drop(open(address, &login("ann")));

        let seen = [Some("locked"), Some("ann"), Some(""), None]
            .map(|user| [Some("secret"), Some(""), None].map(|password| gets_in(address, user, password)));
        let anonymous = [allows_anonymous; 3];
        assert_eq!(seen, [[false; 3], [true, false, false], anonymous, anonymous], "{config}");
        broker.stop();
    }
}

#[test]
fn a_reload_locks_out_the_last_user_of_a_password_file() {
    assert_last_user_is_locked_out(Site::tidegate_on_conf);
}

#[test]
#[ignore = "peer version"]
fn the_installed_mosquitto_locks_out_its_last_user_too() {
    assert_last_user_is_locked_out(Site::mosquitto);
}

fn assert_last_user_is_locked_out(start: Start) {
    let Some(site) = Site::find() else { return };
    let address = loopback();
    let config = format!("listener {} 127.0.0.1\npassword_file {}\n", address.port(), site.shown("passwd"));
    site.passwords("passwd", &["ann"]);
    let broker = start(&site, &config);
    let mut ann = open(address, &login("ann"));

    site.mosquitto_passwd(&["-D", "passwd", "ann"]);
    broker.hang_up();
    ann.closed().unwrap();
    assert!(!gets_in(address, Some("ann"), Some("secret")));
    broker.stop();
}

#[test]
fn a_reload_gives_one_listener_an_acl_and_its_connected_clients_the_rights_of_their_users() {
    let Some(site) = Site::find() else { return };
    let [local, guarded] = [loopback(), loopback()];
    let block = |at: SocketAddr| format!("listener {} 127.0.0.1\nallow_anonymous true\n", at.port());
    let config = format!("per_listener_settings true\n{}{}", block(local), block(guarded));
    site.write("aclfile", "topic read #\nuser ann\ntopic read public/#\n");
    site.write("mosquitto.conf", &config);
    let [file, data] = [site.shown("mosquitto.conf"), site.shown("data")];
    let place = ["--config", &file, "--data-dir", &data];
    let tidegate = Process::start(Command::new(program()).arg("run").args(place), &site.path("tidegate.txt"));
    let mut ann = open(guarded, &login("ann"));
    let mut logger = open(local, &Login::fresh(Version::V311, "logger"));
    ann.subscribe("#", 1).unwrap();
    logger.subscribe("#", 1).unwrap();

    site.write("mosquitto.conf", &format!("{config}acl_file aclfile\n"));
    let done = run_program(&[&["reload"], &place[..]].concat(), site.folder.path());
    assert!(done.status.success() && !done.output.contains("restart"), "{}", done.output);
    let mut writer = open(local, &Login::fresh(Version::V311, "writer"));
    writer.publish(&Message::new("plant/a", "secret", 1)).unwrap();
    writer.publish(&Message::new("public/a", "end", 1)).unwrap();
    assert_eq!(ann.messages_until("end").unwrap().len(), 0);
    assert_eq!(logger.messages_until("end").unwrap().len(), 1);
    tidegate.stop();
}

#[test]
fn a_reload_that_removes_a_listener_is_refused_only_while_the_acl_depends_on_listeners() {
    let Some(site) = Site::find() else { return };
    let block = |at: SocketAddr| format!("listener {} 127.0.0.1\nallow_anonymous true\n", at.port());
    let [local, guarded] = [loopback(), loopback()];
    let one = format!("per_listener_settings true\n{}", block(local));
    let two = format!("{one}{}", block(guarded));
    site.write("aclfile", "topic read public/#\n");
    site.write("mosquitto.conf", &two);
    let [file, data] = [site.shown("mosquitto.conf"), site.shown("data")];
    let place = ["--config", &file, "--data-dir", &data];
    let tidegate = Process::start(Command::new(program()).arg("run").args(place), &site.path("tidegate.txt"));
    drop(open(guarded, &anonymous()));
    let reloads = |config: &str| {
        site.write("mosquitto.conf", config);
        let said = run_program(&[&["reload"], &place[..]].concat(), site.folder.path()).output;
        assert_ne!(said.contains("reloaded: "), said.contains("that the ACL depends on"), "{said}");
        said.contains("reloaded: ")
    };
    assert!(reloads(&one));
    assert!(reloads(&format!("{two}acl_file aclfile\n")));
    assert!(!reloads(&one), "the open listener would lose its ACL");
    assert!(
        reloads(&format!("{two}acl_file aclfile\n{}", block(loopback()))),
        "a new listener waits for a restart"
    );
    tidegate.stop();
}
