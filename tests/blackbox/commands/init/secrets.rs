//! What the commands that set up a gateway keep from other people.

use std::net::TcpListener;

use super::*;

#[test]
fn init_asks_before_its_test_sends_a_password_unencrypted() {
    let Some(()) = needs::terminal() else { return };
    let folder = tempfile::tempdir().unwrap();
    let central = TcpListener::bind("127.0.0.1:0").unwrap();
    central.set_nonblocking(true).unwrap();
    // To `init` this is the name of another machine, and to the resolver it is 127.0.0.1.
    let url = format!("mqtt://127.1:{}", central.local_addr().unwrap().port());
    let flags =
        format!("--name a --listen mqtt://127.0.0.1:1 --devices d --upstream {url} --upstream-user a");
    let mut desk =
        Desk::run(&format!("{} init --output {} {flags}", program_word(), folder.path().display()));

    desk.shows(&["Password there"]);
    desk.press("secret\n");
    desk.shows(&["unencrypted", "to test the bridge? [no]: "]);
    desk.press("\n");
    assert!(desk.end().contains("NOT TESTED"));
    assert_eq!(central.accept().unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
}

#[test]
fn no_folder_is_writable_for_others_whatever_the_umask() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("old.conf"), "listener 1883 127.0.0.1\nallow_anonymous true\n")
        .unwrap();
    let line = format!(
        "umask 0 && {0} init --output init/site --yes --name a --tls-names gw --upstream none && \
         {0} cert --dir init/site device pump --output cert/pump && {0} import-mosquitto old.conf --output new/site",
        program_word()
    );
    let done = Command::new("sh").args(["-c", &line]).current_dir(folder.path()).output().unwrap();
    assert!(done.status.success(), "{}", said(&done));
    for name in ["init", "init/site", "cert", "cert/pump", "new", "new/site"] {
        let mode = std::fs::metadata(folder.path().join(name)).unwrap().permissions().mode();
        assert_eq!(mode & 0o022, 0, "{name}: {mode:o}");
    }
}
