//! The web UI from outside: who gets in, and what a foreign page cannot do.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::harness::{Gateway, GatewayOptions, Login, Message, PATIENCE, Version, eventually, free_port};

/// A gateway with its page.
pub(crate) struct Site {
    pub(crate) gateway: Gateway,
    pub(crate) port: u16,
    /// Speaks TLS to it.
    pub(crate) tls: Option<Arc<ClientConfig>>,
}

/// An answer: status code, head, body.
pub(crate) type Answer = (u16, String, String);

/// A connection, with TLS or without.
pub(crate) trait Stream: Read + Write {}
impl<S: Read + Write> Stream for S {}

impl Site {
    fn start(config: &str) -> Self {
        Self::start_in(GatewayOptions::new().config(config), tempfile::tempdir().unwrap(), None)
    }

    pub(crate) fn start_in(options: GatewayOptions, folder: TempDir, tls: Option<Arc<ClientConfig>>) -> Self {
        let port = free_port();
        let scheme = if tls.is_some() { "https" } else { "http" };
        let gateway = options.set(&format!("admin.http={scheme}://127.0.0.1:{port}")).start_in(folder);
        let site = Self { gateway, port, tls };
        site.await_page();
        site
    }

    pub(crate) fn await_page(&self) {
        eventually("the page", PATIENCE, || {
            TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)).map_err(|error| error.to_string())
        });
    }

    pub(crate) fn connect(&self) -> Box<dyn Stream> {
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        let Some(config) = &self.tls else { return Box::new(stream) };
        let name = ServerName::try_from("localhost").unwrap();
        Box::new(StreamOwned::new(ClientConnection::new(Arc::clone(config), name).unwrap(), stream))
    }

    /// A request with these lines in its head.
    pub(crate) fn ask(&self, request: &str, head: &[&str], body: &str) -> Answer {
        let mut stream = self.connect();
        let host = format!("Host: 127.0.0.1:{}", self.port);
        let host =
            if head.iter().any(|line| line.starts_with("Host:")) { String::new() } else { host + "\r\n" };
        let lines: String = head.iter().map(|line| format!("{line}\r\n")).collect();
        let length = body.len();
        let kind = "Content-Type: application/json";
        write!(stream, "{request} HTTP/1.1\r\n{host}{lines}{kind}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}")
            .unwrap();
        stream.flush().unwrap();
        let mut answer = String::new();
        // The end of a connection with TLS may come without its goodbye.
        let end = stream.read_to_string(&mut answer);
        assert!(end.is_ok() || self.tls.is_some(), "{end:?}");
        let (head, body) = answer.split_once("\r\n\r\n").unwrap();
        (head.split(' ').nth(1).unwrap().parse().unwrap(), head.to_owned(), body.to_owned())
    }

    pub(crate) fn key(&self) -> String {
        let shown = self.gateway.run(&["open"]).output;
        let (_, rest) = shown.split_once("#key=").unwrap_or_else(|| panic!("no key in {shown}"));
        rest.split_whitespace().next().unwrap().to_owned()
    }

    /// The line that makes a request one of an operator.
    pub(crate) fn log_in(&self) -> String {
        self.log_in_with(&json!({ "key": self.key() }))
    }

    pub(crate) fn log_in_with(&self, presented: &Value) -> String {
        let (code, head, body) = self.ask("POST /api/v1/login", &[OURS], &presented.to_string());
        assert_eq!(code, 200, "{body}");
        let cookie =
            head.lines().find(|line| line.to_lowercase().starts_with("set-cookie:")).unwrap().to_owned();
        assert!(cookie.contains("HttpOnly") && cookie.contains("SameSite=Strict"), "{cookie}");
        format!("Cookie:{}", cookie.split_once(':').unwrap().1.split(';').next().unwrap())
    }
}

/// What our page sends with whatever changes something.
pub(crate) const OURS: &str = "X-Tidegate: 1";

#[test]
fn without_a_login_a_loopback_peer_learns_no_name_whether_or_not_it_is_a_proxy() {
    let bridge =
        format!("url = 'mqtt://127.0.0.1:{}'\nclient_id = 'gw'\nout = [{{ filter = '#' }}]", free_port());
    let site = Site::start(&format!("[[queue_def]]\nname = 'door-codes'\n[[bridge]]\nname = 'dc'\n{bridge}"));
    let _pump = Login::persistent(Version::V5, "pump-of-mrs-miller").open(site.gateway.address()).unwrap();
    let session = site.log_in();
    for head in ["Accept: */*", "X-Forwarded-For: 192.0.2.7", "Host: site-7"] {
        for path in ["/status", "/api/v1/overview", "/api"] {
            let (code, _, body) = site.ask(&format!("GET {path}"), &[head], "");
            assert!(
                code == 401 && body.contains("admin.viewers") && body.contains("socket"),
                "{path}: {body}"
            );
        }
        for path in ["/health", "/health/live", "/health/ready"] {
            let (code, _, body) = site.ask(&format!("GET {path}"), &[head], "");
            assert_eq!((code, body.as_str()), (200, ""), "{path}, {head}");
        }

        let (code, _, metrics) = site.ask("GET /metrics", &[head], "");
        assert!(code == 200 && metrics.contains("tidegate_link_up{link=\"dc\"} 0"), "{metrics}");
        assert!(
            ["door-codes", "miller", "127.0.0.1"].iter().all(|name| !metrics.contains(name)),
            "{metrics}"
        );
    }

    for path in ["/metrics", "/status"] {
        assert!(site.ask(&format!("GET {path}"), &[&session], "").2.contains("door-codes"), "{path}");
        assert!(site.gateway.get(path).1.contains("door-codes"), "the socket needs no login");
    }
}

#[test]
fn the_cookie_of_another_program_voids_no_login() {
    let site = Site::start("# defaults\n");
    let cookies = site.log_in().replace("Cookie:", "Cookie: room=Küche;");
    assert_eq!(site.ask("GET /api/v1/clients", &[&cookies], "").0, 200);
}

#[test]
fn the_files_of_the_page_are_open_and_its_data_needs_a_session() {
    let site = Site::start("# defaults\n");
    for path in ["/", "/app.js"] {
        assert_eq!(site.ask(&format!("GET {path}"), &[], "").0, 200, "{path}");
    }
    for path in ["clients", "clients/x", "refused", "queues", "queues/x", "queues/x/messages", "live"] {
        let (code, _, body) = site.ask(&format!("GET /api/v1/{path}"), &[], "");
        assert_eq!(code, 401, "{path}: {body}");
        assert!(body.contains("tidegate open"), "{body}");
    }
    for path in ["/store/stats", "/queues", "/reload", "/api/v1/open"] {
        assert_eq!(site.ask(&format!("GET {path}"), &[], "").0, 404, "{path} is for the socket alone");
    }
    let (_, head, _) = site.ask("GET /", &[], "");
    let head = head.to_lowercase();
    assert!(
        head.contains("content-security-policy: default-src 'none'") && head.contains("nosniff"),
        "{head}"
    );
}

#[test]
fn what_a_foreign_page_sends_is_refused_with_a_session_too() {
    let site = Site::start("# defaults\n");
    let session = site.log_in();
    let own = format!("Origin: http://127.0.0.1:{}", site.port);
    let purge = "POST /api/v1/queues/x/purge";
    let body = json!({ "name": "x" }).to_string();
    let cases: [(&[&str], u16); 6] = [
        (&[&session], 403),
        (&[&session, OURS, "Origin: http://evil.example"], 403),
        (&[&session, OURS, "Origin: null"], 403),
        (&[&session, OURS, "Host: evil.example"], 403),
        (&[OURS, &own], 401),
        (&[&session, OURS, &own], 409),
    ];
    for (head, expected) in cases {
        let (code, _, answer) = site.ask(purge, head, &body);
        assert_eq!(code, expected, "{head:?}: {answer}");
    }
    assert_eq!(site.ask("GET /api/v1/clients", &[&session, "Host: evil.example"], "").0, 403);
    assert_eq!(site.ask("POST /api/v1/logout", &[&session, OURS], "").0, 200);
    assert_eq!(site.ask("GET /api/v1/clients", &[&session], "").0, 401, "the session is over");
}

#[test]
fn a_key_is_good_once_and_a_wrong_one_never() {
    let site = Site::start("# defaults\n");
    let key = json!({ "key": site.key() }).to_string();
    assert_eq!(site.ask("POST /api/v1/login", &[OURS], &key).0, 200);
    for key in [key.as_str(), r#"{"key":""}"#, r#"{"key":"é"}"#] {
        let (code, _, body) = site.ask("POST /api/v1/login", &[OURS], key);
        assert_eq!((code, body.contains("tidegate open")), (401, true), "{body}");
    }
}

#[test]
fn an_operator_deletes_what_was_seen_and_the_log_says_who_did_what() {
    let site = Site::start("[[queue_def]]\nname = 'jobs'\nbind = ['jobs']\n");
    let session = site.log_in();
    let head = [session.as_str(), OURS];
    let mut sender = Login::fresh(Version::V5, "sender").open(site.gateway.address()).unwrap();
    for job in 0..3 {
        assert!(sender.publish(&Message::new("jobs", job.to_string(), 1)).unwrap() < 0x80);
    }

    let (_, _, body) = site.ask("GET /api/v1/queues/jobs/messages", &head, "");
    let found: Value = serde_json::from_str(&body).unwrap();
    assert_eq!((&found["waiting"], &found["messages"][0]["text"]), (&3.into(), &"0".into()));
    let (_, _, body) = site.ask("GET /api/v1/queues/jobs", &head, "");
    assert_eq!(serde_json::from_str::<Value>(&body).unwrap()["queue"]["messages"], 3, "{body}");

    let purge = |wish: Value| site.ask("POST /api/v1/queues/jobs/purge", &head, &wish.to_string());
    assert_eq!(purge(json!({ "seen": 3 })).0, 409, "without the name");
    assert_eq!(purge(json!({ "name": "jobs", "seen": 2 })).0, 409, "one more has come");
    let (code, _, body) = purge(json!({ "name": "jobs", "seen": 3 }));
    assert_eq!((code, body.as_str()), (200, r#"{"api":1,"deleted":3,"left":0}"#));
    site.gateway.await_line(&[" INFO ", "an operator in a browser has deleted 3 messages of $queue/jobs"]);

    assert_eq!(site.ask("POST /api/v1/clients/sender/disconnect", &head, "").0, 200);
    site.gateway.await_line(&[" INFO ", "has disconnected sender"]);
    sender.closed().unwrap();
    assert_eq!(site.ask("POST /api/v1/clients/sender/disconnect", &head, "").0, 404);
}

#[test]
fn viewers_hear_of_the_gateway_every_two_seconds_from_one_answer_that_goes_on() {
    let site = Site::start("# defaults\n");
    let session = site.log_in();
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, site.port)).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    write!(stream, "GET /api/v1/live HTTP/1.1\r\nHost: localhost:{}\r\n{session}\r\n\r\n", site.port)
        .unwrap();
    let mut heard = String::new();
    let mut chunk = [0; 4096];
    while heard.matches("event: ").count() < 2 {
        let count = stream.read(&mut chunk).unwrap();
        assert!(count > 0, "the answer has ended: {heard}");
        heard += &String::from_utf8_lossy(&chunk[..count]);
    }
    assert!(
        heard.contains("event: sample\ndata: {\"api\":1") && heard.contains("event: overview\n"),
        "{heard}"
    );
}
