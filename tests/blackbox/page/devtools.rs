//! A headless Chromium that is driven over its DevTools protocol.

use std::net::{Ipv4Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use base64::Engine;
use serde_json::{Value, json};
use tempfile::TempDir;
use tungstenite::{Message, WebSocket};

use crate::harness::{PATIENCE, eventually};

/// The process, ended with the test.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        // It may have ended by itself.
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

/// A browser with one page.
pub struct Browser {
    _process: Process,
    _profile: TempDir,
    socket: WebSocket<TcpStream>,
    last: u64,
    /// What the page and the browser have complained about.
    pub complaints: Vec<String>,
}

impl Browser {
    pub fn start(program: PathBuf) -> Self {
        let profile = tempfile::tempdir().unwrap();
        let process = Process(
            Command::new(program)
                .args(["--headless", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage"])
                .args(["--no-first-run", "--disable-background-networking", "--disable-component-update"])
                .args(["--disable-sync", "--disable-quic", "--hide-scrollbars", "--remote-debugging-port=0"])
                .arg(format!("--user-data-dir={}", profile.path().display()))
                .envs([("HOME", profile.path().as_os_str()), ("TZ", "UTC".as_ref())])
                .stdin(Stdio::null())
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .spawn()
                .unwrap(),
        );
        let look = || new_page(profile.path()).ok_or("it does not listen yet".to_owned());
        let (port, path) = eventually("the browser", PATIENCE, look);
        let socket = connect(port, &path);
        let mut browser = Self { _process: process, _profile: profile, socket, last: 0, complaints: vec![] };
        for domain in ["Page.enable", "Runtime.enable", "Log.enable"] {
            browser.call(domain, json!({}));
        }
        browser
    }

    /// Calls a method and gives its result.
    pub fn call(&mut self, method: &str, parameters: Value) -> Value {
        self.last += 1;
        let call = json!({ "id": self.last, "method": method, "params": parameters });
        self.socket.send(Message::text(call.to_string())).unwrap();
        loop {
            let Message::Text(text) = self.socket.read().unwrap() else { continue };
            let mut heard: Value = serde_json::from_str(&text).unwrap();
            if heard["id"] == self.last {
                assert!(heard["error"].is_null(), "{method}: {heard}");
                return heard["result"].take();
            }
            let entry = &heard["params"]["entry"];
            if heard["method"] == "Runtime.exceptionThrown" || entry["level"] == "error" {
                self.complaints.push(heard.to_string());
            }
        }
    }

    /// The value of an expression in the page.
    pub fn value(&mut self, expression: &str) -> Value {
        let asked = json!({ "expression": expression, "returnByValue": true, "awaitPromise": true });
        self.call("Runtime.evaluate", asked)["result"]["value"].take()
    }

    /// Waits until an expression is true.
    pub fn until(&mut self, expression: &str) {
        eventually(expression, PATIENCE, || match self.value(expression) {
            Value::Bool(true) => Ok(()),
            _ => Err(self.value("document.body.innerText").to_string()),
        });
    }

    pub fn open(&mut self, url: &str) {
        self.call("Page.navigate", json!({ "url": url }));
        self.until("document.readyState === 'complete'");
    }

    /// The size of the window and the colours that the system prefers.
    pub fn look(&mut self, width: u32, height: u32, scheme: &str) {
        let size = json!({ "width": width, "height": height, "deviceScaleFactor": 1, "mobile": false });
        self.call("Emulation.setDeviceMetricsOverride", size);
        let scheme = json!({ "features": [{ "name": "prefers-color-scheme", "value": scheme }] });
        self.call("Emulation.setEmulatedMedia", scheme);
    }

    /// A picture of the window.
    pub fn picture(&mut self, to: &Path) {
        let data = self.call("Page.captureScreenshot", json!({ "format": "png" }));
        let bytes = base64::engine::general_purpose::STANDARD.decode(data["data"].as_str().unwrap()).unwrap();
        std::fs::write(to, bytes).unwrap();
    }
}

/// The address of a new page, once the browser has written into its profile where it listens.
fn new_page(profile: &Path) -> Option<(u16, String)> {
    let text = std::fs::read_to_string(profile.join("DevToolsActivePort")).ok()?;
    let (port, path) = text.trim().split_once('\n')?;
    let port = port.parse().ok()?;
    let mut socket = connect(port, path);
    let wish = json!({ "id": 1, "method": "Target.createTarget", "params": { "url": "about:blank" } });
    socket.send(Message::text(wish.to_string())).unwrap();
    loop {
        let heard: Value = serde_json::from_str(socket.read().unwrap().to_text().unwrap()).unwrap();
        if heard["id"] == 1 {
            return Some((port, format!("/devtools/page/{}", heard["result"]["targetId"].as_str().unwrap())));
        }
    }
}

fn connect(port: u16, path: &str) -> WebSocket<TcpStream> {
    let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    tungstenite::client(format!("ws://127.0.0.1:{port}{path}"), stream).unwrap().0
}
