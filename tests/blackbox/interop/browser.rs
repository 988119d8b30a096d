//! Pages in a headless Chromium: MQTT over WSS with MQTT.js, STOMP over WebSocket with @stomp/stompjs.
//!
//! The browser takes the gateway's certificate unseen: its CAs are no concern of these tests. A page
//! comes from 127.0.0.1, because a local listener admits no anonymous page with another origin.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use crate::harness::{Client, Gateway, Login, Message, PATIENCE, Version, eventually};
use crate::interop::tools::{Clients, bundle, chromium};
use crate::interop::transports::Webbed;

/// Messages in each direction.
const MESSAGES: usize = 50;

const MQTT_PAGE: &str = r#"<!DOCTYPE html><html><body><script src="library.js"></script><script>
const client = mqtt.connect('ADDRESS', { clientId: 'page', protocolVersion: 5, reconnectPeriod: 0 })
client.on('connect', () => client.subscribe('to/page', { qos: 1 }, () => client.publish('from/page', 'ready', { qos: 1 })))
client.on('message', (topic, payload) => {
  client.publish('from/page', 'echo ' + payload.toString(), { qos: 2 })
})
</script></body></html>"#;

/// Its sessions are clean, so each subscription shows a connected client.
const RETURNING_PAGE: &str = r#"<!DOCTYPE html><html><body><script src="library.js"></script><script>
for (const [protocolId, protocolVersion] of [['MQIsdp', 3], ['MQTT', 4], ['MQTT', 5]]) {
  mqtt.connect('ADDRESS', { protocolId, protocolVersion }).subscribe('to/page')
}
</script></body></html>"#;

/// Each answer is sent in a transaction, of which every other one is rolled back before.
const STOMP_PAGE: &str = r#"<!DOCTYPE html><html><body><script src="library.js"></script><script>
const client = new StompJs.Client({ brokerURL: 'ADDRESS', reconnectDelay: 0 })
const send = (body) => client.publish({ destination: '/topic/from/page', body })
const inTransaction = (body, commit) => {
  const transaction = client.begin()
  client.publish({ destination: '/topic/from/page', body, headers: { transaction: transaction.id } })
  commit ? transaction.commit() : transaction.abort()
}
client.onConnect = () => {
  client.subscribe('/topic/to/page', (message) => {
    inTransaction('rolled back', false)
    inTransaction('echo ' + message.body, true)
    message.ack()
  }, { ack: 'client-individual', receipt: 'subscribed' })
  client.watchForReceipt('subscribed', () => send('ready'))
}
client.activate()
</script></body></html>"#;

/// Serves the files of a folder over HTTP.
fn serve(folder: &Path) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let folder = folder.to_owned();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            // The browser opens connections in advance, on which it may never send a request.
            let folder = folder.clone();
            std::thread::spawn(move || answer(stream, &folder));
        }
    });
    address
}

fn answer(mut stream: TcpStream, folder: &Path) -> std::io::Result<()> {
    let lines = BufReader::new(&stream).lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let name = head.first().and_then(|line| line.split(' ').nth(1)).unwrap_or_default();
    let body = std::fs::read(folder.join(name.trim_start_matches('/')))?;

    let kind = if name.ends_with(".js") { "javascript" } else { "html" };
    write!(stream, "HTTP/1.0 200 OK\r\nContent-Type: text/{kind}; charset=utf-8\r\n\r\n")?;
    stream.write_all(&body)
}

/// A browser, ended with the test.
struct Browser(Child);

impl Browser {
    fn open(program: PathBuf, folder: &Path, library: &str, page: &str) -> Self {
        std::fs::write(folder.join("library.js"), library).unwrap();
        std::fs::write(folder.join("page.html"), page).unwrap();
        let child = Command::new(program)
            .args([
                "--headless",
                "--no-sandbox",
                "--disable-gpu",
                "--disable-dev-shm-usage",
                "--no-first-run",
            ])
            .args([
                "--disable-background-networking",
                "--disable-component-update",
                "--ignore-certificate-errors",
            ])
            .arg(format!("--user-data-dir={}", folder.join("profile").display()))
            .arg("--remote-debugging-port=0")
            .arg(format!("http://{}/page.html", serve(folder)))
            .env("HOME", folder)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(std::fs::File::create(folder.join("browser.txt")).unwrap())
            .spawn();
        Self(child.unwrap())
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // It may have ended by itself.
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

/// Talks to a page that says when it is ready and echoes what it gets.
fn talk(other: &mut Client) {
    let ready = other.message_within(PATIENCE.saturating_mul(2)).unwrap();
    assert_eq!(ready.map(|message| message.payload), Some(b"ready".to_vec()), "the page does not connect");
    for number in 0..MESSAGES {
        other.publish(&Message::new("to/page", number.to_string(), 1)).unwrap();
    }
    for number in 0..MESSAGES {
        let echo = String::from_utf8(other.message().unwrap().payload).unwrap();
        assert_eq!(echo, format!("echo {number}"));
    }
}

fn page_echoes(page: &str, package: &str, file: &str, url: impl Fn(&Webbed) -> String) {
    let (Some(clients), Some(browser)) = (Clients::find(), chromium()) else { return };
    let webbed = Webbed::start();
    let library = bundle(&clients.node, package, file);
    let page = page.replace("ADDRESS", &url(&webbed));
    let mut other = Login::fresh(Version::V5, "other").open(webbed.gateway.address()).unwrap();
    other.subscribe("from/page", 2).unwrap();
    let _browser = Browser::open(browser, webbed.files.path(), &library, &page);
    talk(&mut other);
}

#[test]
fn a_page_publishes_and_receives_over_wss() {
    page_echoes(MQTT_PAGE, "mqtt", "dist/mqtt.min.js", |webbed| webbed.wss.clone());
}

#[test]
fn a_page_speaks_stomp_over_websocket_with_transactions() {
    page_echoes(STOMP_PAGE, "@stomp/stompjs", "bundles/stomp.umd.min.js", |webbed| webbed.ws.clone());
}

#[test]
fn a_page_returns_after_a_restart_with_each_version_of_mqtt() {
    let (Some(clients), Some(browser)) = (Clients::find(), chromium()) else { return };
    let mut webbed = Webbed::start();
    let library = bundle(&clients.node, "mqtt", "dist/mqtt.min.js");
    let page = RETURNING_PAGE.replace("ADDRESS", &webbed.wss);
    let _browser = Browser::open(browser, webbed.files.path(), &library, &page);
    let await_page = |gateway: &Gateway| {
        eventually("three subscriptions", PATIENCE.saturating_mul(2), || {
            let count = gateway.status()["subscriptions"].clone();
            if count == 3 { Ok(()) } else { Err(count.to_string()) }
        });
    };
    await_page(&webbed.gateway);
    assert!(webbed.gateway.stop().success());
    webbed.gateway.restart();
    await_page(&webbed.gateway);
}
