//! The HTTP API with long lists, and behind nginx as the manual describes it.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command};

use serde_json::{Value, json};

use crate::admin::web_access::{OURS, Site};
use crate::harness::{
    Gateway, GatewayOptions, Login, Message, PATIENCE, Version, eventually, free_port, pages,
};

/// The values of `field` on all pages of a list.
fn walk(gateway: &Gateway, path: &str, list: &str, field: &str) -> Vec<String> {
    let mut names = Vec::new();
    let mut after = String::new();
    loop {
        let (code, body) = gateway.get(&format!("/api/v1/{path}{after}"));
        assert_eq!(code, 200, "{path}{after}: {body}");
        let page: Value = serde_json::from_str(&body).unwrap();
        let entries = page[list].as_array().unwrap_or_else(|| panic!("no {list} in {body}"));
        names.extend(entries.iter().map(|entry| entry[field].as_str().unwrap().to_owned()));
        let Some(next) = page["next"].as_str() else { return names };
        assert!(names.len() < 10_000, "{path} has no end");
        after = format!("&after={next}");
    }
}

#[test]
#[ignore = "slow"]
fn lists_page_beyond_a_thousand_entries() {
    const COUNT: usize = 1_100;
    let gateway = Gateway::start();
    let mut publisher = Login::fresh(Version::V311, "publisher").open(gateway.address()).unwrap();
    for n in 0..COUNT {
        let login = Login::persistent(Version::V311, &format!("n{n}"));
        login.open(gateway.address()).unwrap().disconnect().unwrap();
        publisher.send(&Message::new(&format!("$queue/n{n}"), "x".repeat(1 + n % 7), 0)).unwrap();
        publisher.send(&Message::retained(&format!("n{n}"), "x", 0)).unwrap();
    }
    publisher.ping().unwrap();
    for (path, list, field, prefix) in [
        ("queues?limit=1000", "queues", "name", "n"),
        ("queues?limit=300&sort=name", "queues", "name", "$client/n"),
        ("clients?limit=1000", "clients", "client", "n"),
        ("clients?limit=300&sort=name", "clients", "client", "n"),
        ("retained?filter=%23&limit=1000", "retained", "topic", "n"),
    ] {
        let mut names = walk(&gateway, path, list, field);
        names.retain(|name| name.starts_with(prefix));
        assert_eq!((names.len(), names.iter().collect::<BTreeSet<_>>().len()), (COUNT, COUNT), "{path}");
    }
    let (code, body) = gateway.get("/api/v1/queues/%24client%2Fn999");
    assert_eq!(code, 200, "an empty queue is found behind a thousand larger ones: {body}");
    let (code, body) = gateway.get("/api/v1/queues?after=gone");
    assert!(code != 200 && body.contains("sort=name"), "{code}: {body}");
}

/// One process of nginx, which is killed at the end.
struct Nginx(Child);

impl Nginx {
    fn start(program: &Path, folder: &Path, port: u16, location: &str) -> Self {
        let kinds = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
        let temporary: String = kinds.map(|kind| format!("{kind}_temp_path {kind};\n")).concat();
        let config = format!(
            "daemon off;\nmaster_process off;\npid nginx.pid;\nevents {{}}\n\
             http {{\naccess_log off;\n{temporary}server {{\nlisten 127.0.0.1:{port};\n{location}\n}}\n}}\n"
        );
        std::fs::write(folder.join("nginx.conf"), config).unwrap();
        let mut command = Command::new(program);
        Self(command.args(["-e", "stderr", "-c", "nginx.conf", "-p"]).arg(folder).spawn().unwrap())
    }
}

impl Drop for Nginx {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn login_and_live_view_work_behind_nginx_as_the_manual_sets_it_up() {
    let Some(nginx) = crate::interop::tools::nginx() else { return };
    let options = GatewayOptions::new().config("admin.names = ['gateway.example.com']\n");
    let mut site = Site::start_in(options, tempfile::tempdir().unwrap(), None);
    let manual = pages();
    let block = manual.iter().flat_map(|page| page.blocks()).find(|block| block.language == "nginx").unwrap();
    let location = block.text.replace(":8080", &format!(":{}", site.port));
    let folder = tempfile::tempdir().unwrap();
    site.port = free_port();
    let _nginx = Nginx::start(&nginx, folder.path(), site.port, &location);
    site.await_page();
    let host = format!("Host: gateway.example.com:{}", site.port);
    let origin = format!("Origin: http://gateway.example.com:{}", site.port);
    for host in [&host, "Host: localhost"] {
        for path in ["/status", "/api/v1/overview"] {
            assert_eq!(site.ask(&format!("GET {path}"), &[host], "").0, 401, "{path}, {host}");
        }
        let (code, _, body) = site.ask("GET /health", &[host], "");
        assert_eq!((code, body.as_str()), (200, ""));
    }
    assert_eq!(site.ask("GET /api/v1/clients", &[&host], "").0, 401);

    let key = json!({ "key": site.key() }).to_string();
    let (code, head, body) = site.ask("POST /api/v1/login", &[&host, &origin, OURS], &key);
    assert_eq!(code, 200, "{body}");
    let cookie = head.split([' ', ';']).find(|word| word.starts_with("tidegate")).unwrap();
    let open = |path: &str| {
        let mut stream = eventually("nginx", PATIENCE, || {
            TcpStream::connect(("127.0.0.1", site.port)).map_err(|error| error.to_string())
        });
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        write!(stream, "GET {path} HTTP/1.1\r\n{host}\r\nCookie: {cookie}\r\n\r\n").unwrap();
        // A buffering proxy would hold back even the head, until kilobytes have come.
        let mut lines = BufReader::new(stream).lines().map(Result::unwrap);
        assert!(lines.next().unwrap().contains("200"), "{path}");
        lines
    };
    let mut watch = open("/api/v1/watch?filter=a");
    let mut live = open("/api/v1/live");
    let mut client = Login::fresh(Version::V311, "sensor").open(site.gateway.address()).unwrap();
    client.publish(&Message::new("a", "one small event", 1)).unwrap();
    assert!(watch.any(|line| line.contains("one small event")));
    for event in ["event: sample", "event: overview"] {
        assert!(live.any(|line| line.ends_with(event)), "{event}");
    }
}
