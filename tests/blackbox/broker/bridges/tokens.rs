//! Short-lived tokens from `password_command`, at a central broker that disconnects when one expires.

use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::harness::{GatewayOptions, Login, Message, PATIENCE, Proxy, Version, eventually};

/// `TIDEGATE_TOKEN_SECONDS`: the lifetime of a token. `TIDEGATE_TOKEN_RENEWALS`: how often it is replaced.
fn number(variable: &str, default: u64) -> u64 {
    std::env::var(variable).map_or(default, |text| text.parse().expect("a number"))
}

/// What the central broker has seen.
#[derive(Default)]
struct Seen {
    logins: u64,
    /// The number of the next new message.
    next: u64,
    duplicates: u64,
    /// Messages that came before an earlier one.
    early: u64,
}

fn read_packet(stream: &mut TcpStream) -> io::Result<(u8, Vec<u8>)> {
    let mut head = [0; 2];
    stream.read_exact(&mut head)?;
    assert!(head[1] < 0x80, "all packets here are short");
    let mut body = vec![0; head[1].into()];
    stream.read_exact(&mut body)?;
    Ok((head[0] >> 4, body))
}

/// Serves MQTT 3.1.1 until the expiry with which the password ends.
fn serve(mut stream: TcpStream, seen: &Mutex<Seen>) -> io::Result<()> {
    let connect = String::from_utf8_lossy(&read_packet(&mut stream)?.1).into_owned();
    let expiry = UNIX_EPOCH + Duration::from_millis(connect.rsplit('@').next().unwrap().parse().unwrap());
    if expiry <= SystemTime::now() {
        return stream.write_all(&[0x20, 2, 0, 4]);
    }
    seen.lock().unwrap().logins += 1;
    stream.write_all(&[0x20, 2, 0, 0])?;
    stream.set_nodelay(true)?;
    while let Ok(left) = expiry.duration_since(SystemTime::now()) {
        stream.set_read_timeout(Some(left))?;
        match read_packet(&mut stream)? {
            (3, body) => {
                let (id, payload) = body[2 + usize::from(body[1])..].split_at(2);
                let number: u64 = str::from_utf8(payload).unwrap().parse().unwrap();
                let mut seen = seen.lock().unwrap();
                seen.duplicates += u64::from(number < seen.next);
                seen.early += u64::from(number > seen.next);
                seen.next += u64::from(number == seen.next);
                stream.write_all(&[0x40, 2, id[0], id[1]])?;
            }
            (12, _) => stream.write_all(&[0xd0, 0])?,
            _ => break,
        }
    }
    Ok(())
}

/// `prefix` comes before the expiry in the token, and may use it in whole seconds as `$se`.
fn run(what: &str, prefix: &str) {
    let seconds = number("TIDEGATE_TOKEN_SECONDS", 2);
    let renewals = number("TIDEGATE_TOKEN_RENEWALS", 3);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let uplink = Proxy::to(listener.local_addr().unwrap()).unwrap();
    let seen = Arc::new(Mutex::new(Seen::default()));
    let central = Arc::clone(&seen);
    std::thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            let seen = Arc::clone(&central);
            // An error is the expiry, a cut, or the end of the test.
            std::thread::spawn(move || drop(serve(stream, &seen)));
        }
    });
    let script = format!("se=$(($(date +%s) + {seconds})); echo \"{prefix}@${{se}}000\"");
    let config = format!(
        "[[bridge]]\nname = 'dc'\nurl = 'mqtt://{}'\nclient_id = 'gw'\nusername = 'gw'\nprotocol = 4\n\
         password_command = ['sh', '-c', '{script}']\nbackoff_min = '100ms'\nbackoff_max = '1s'\n\
         stable_after = '500ms'\nout = [{{ filter = 'plant/#' }}]\n",
        uplink.address()
    );
    let gateway = GatewayOptions::new().config(&config).start();
    let mut device = Login::fresh(Version::V5, "device").open(gateway.address()).unwrap();
    let mut published = 0;
    let mut publish_until = |what: &str, is_done: &dyn Fn() -> bool| {
        eventually(what, PATIENCE, || {
            let batch = (published..published + 10).map(|n: u64| Message::new("plant/a", n.to_string(), 1));
            device.publish_all(batch, 10).unwrap();
            published += 10;
            is_done().then_some(()).ok_or_else(|| format!("{published} published"))
        });
    };
    for renewal in 1..=renewals {
        publish_until("the next login", &|| seen.lock().unwrap().logins > renewal);
        if renewal == renewals.div_ceil(2) {
            uplink.cut();
            let end = SystemTime::now() + Duration::from_secs(seconds + 1);
            publish_until("an outage longer than a token", &|| SystemTime::now() >= end);
            uplink.mend();
        }
    }
    let link = gateway.await_status("an empty queue", |status| {
        Some(status["links"][0].clone()).filter(|link| link["queue_messages"] == 0)
    });
    let Seen { logins, next, duplicates, early } = *seen.lock().unwrap();
    assert_eq!((next, early, &link["parked"]), (published, 0, &0.into()), "{link}");
    eprintln!("{what}: {logins} logins, {published} messages in order, 0 lost, {duplicates} duplicates");
}

#[test]
fn tokens_with_a_known_expiry_are_renewed_under_load_and_after_an_outage() {
    run("SAS tokens", "SharedAccessSignature sr=hub&se=$se&sig=");
}

#[test]
fn opaque_tokens_are_replaced_when_the_central_broker_disconnects() {
    run("opaque tokens", "opaque");
}

#[test]
fn a_failing_command_and_an_expiring_token_are_named_in_the_status() {
    let expiry =
        (SystemTime::now() + Duration::from_secs(3600)).duration_since(UNIX_EPOCH).unwrap().as_secs();
    let bridge = |name: &str, password: &str| {
        let url = format!("url = 'mqtt://127.0.0.1:{}'", crate::harness::free_port());
        format!(
            "[[bridge]]\nname = '{name}'\n{url}\nclient_id = 'gw'\n{password}\nout = [{{ filter = 'a' }}]\n"
        )
    };
    let config = bridge("command", "password_command = ['sh', '-c', 'echo not signed in >&2; exit 7']")
        + &bridge("token", &format!("password = 'SharedAccessSignature sr=hub&sig=x&se={expiry}'"));
    let gateway = GatewayOptions::new().config(&config).start();
    gateway.await_status("the step and the expiry", |status| {
        let [command, token] = [&status["links"][0], &status["links"][1]];
        let has_failed = command["stage"] == "credentials" && command["last_error"].is_string();
        (has_failed && token["token_expires"] == expiry * 1000).then_some(())
    });
    let said = gateway.run(&["status"]).output.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(said.contains("password_command: sh failed (exit status: 7): not signed in"), "{said}");
    gateway.assert_serves();
}
