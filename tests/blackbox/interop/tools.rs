//! The programs of others that the tests need. Each lookup returns `None` when the test is not to run; see
//! [`needs`].

use std::ffi::OsString;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use crate::harness::needs::{self, peer, program};

/// Mosquitto's broker and publisher.
#[derive(Clone, Debug)]
pub struct Tools {
    pub mosquitto: PathBuf,
    pub mosquitto_pub: PathBuf,
}

impl Tools {
    pub fn find() -> Option<Self> {
        mosquitto().map(|[mosquitto, mosquitto_pub]| Self { mosquitto, mosquitto_pub })
    }
}

/// Python and node, with their client libraries for MQTT and STOMP.
#[derive(Debug)]
pub struct Clients {
    pub python: OsString,
    pub node: PathBuf,
}

impl Clients {
    pub fn find() -> Option<Self> {
        peer(|| {
            let python = python();
            let node = program("node")?;
            works(Command::new(&python).args(["-c", "import paho.mqtt.client"]), "paho-mqtt for Python")?;
            works(Command::new(&python).args(["-c", "import stomp"]), "stomp.py for Python")?;
            for package in ["mqtt", "stompit", "@stomp/stompjs"] {
                let asked = format!("require('{package}')");
                works(Command::new(&node).args(["-e", &asked]), &format!("the package {package} for node"))?;
            }
            Ok(Self { python, node })
        })
    }
}

/// The two programs of [`Tools`].
pub fn mosquitto() -> Option<[PathBuf; 2]> {
    needs::mosquitto(|| Ok([program("mosquitto")?, program("mosquitto_pub")?]))
}

pub fn mosquitto_sub() -> Option<PathBuf> {
    needs::mosquitto(|| program("mosquitto_sub"))
}

/// That node has the old package `stompjs`. Its parser needs no optional dependency, unlike its main file.
pub fn has_stompjs(clients: &Clients) -> bool {
    let require = "require('stompjs/lib/stomp.js')";
    peer(|| works(Command::new(&clients.node).args(["-e", require]), "the package stompjs for node"))
        .is_some()
}

/// That node has rx-stomp.
pub fn has_rx_stomp(clients: &Clients) -> bool {
    let require = "require.resolve('@stomp/rx-stomp')";
    peer(|| works(Command::new(&clients.node).args(["-e", require]), "the package @stomp/rx-stomp for node"))
        .is_some()
}

/// That Python has stompman.
pub fn has_stompman(clients: &Clients) -> bool {
    peer(|| {
        works(
            Command::new(&clients.python).args(["-c", "import stompman"]),
            "the package stompman for Python",
        )
    })
    .is_some()
}

/// A Ruby that has the gem stomp.
pub fn ruby_with_stomp() -> Option<PathBuf> {
    peer(|| {
        let ruby = program("ruby")?;
        works(Command::new(&ruby).args(["-e", "require 'stomp'"]), "ruby-stomp")?;
        Ok(ruby)
    })
}

/// That Python has pysparkplug, in the folder `sparkplug` of its environment.
pub fn has_sparkplug(clients: &Clients) -> bool {
    let import = "import sys; sys.path.insert(0, sys.prefix + '/sparkplug'); import pysparkplug";
    peer(|| works(Command::new(&clients.python).args(["-c", import]), "pysparkplug for Python")).is_some()
}

pub fn chromium() -> Option<PathBuf> {
    let known = ["chromium", "chromium-browser", "google-chrome"];
    peer(|| known.iter().find_map(|name| program(name).ok()).ok_or("chromium is missing".to_owned()))
}

pub fn nginx() -> Option<PathBuf> {
    peer(|| program("nginx"))
}

pub fn promtool() -> Option<PathBuf> {
    peer(|| program("promtool"))
}

/// A Python with the validators of OpenAPI.
pub fn openapi_python() -> Option<OsString> {
    let import = ["-c", "import jsonschema, openapi_spec_validator, yaml"];
    peer(|| works(Command::new(python()).args(import), "openapi-spec-validator for Python"))?;
    Some(python())
}

/// A bundle for browsers, in a package that node finds.
pub fn bundle(node: &PathBuf, package: &str, file: &str) -> String {
    let find = format!(
        "const at = module.paths.concat(process.env.NODE_PATH.split(':')).map((d) => require('path').join(d, '{package}', '{file}'));\
         console.log(at.find((f) => require('fs').existsSync(f)))"
    );
    let output = Command::new(node).args(["-e", &find]).output().expect("node runs");
    let path = String::from_utf8(output.stdout).expect("a path");
    std::fs::read_to_string(path.trim()).expect("the package holds its bundle for browsers")
}

/// Publisher and subscriber of Eclipse Paho for C.
pub fn paho_c() -> Option<(PathBuf, PathBuf)> {
    peer(|| Ok((program("paho_c_pub")?, program("paho_c_sub")?)))
}

/// A node that finds the package node-red.
pub fn node_red() -> Option<PathBuf> {
    peer(|| {
        let node = program("node")?;
        works(
            Command::new(&node).args(["-e", "require.resolve('node-red')"]),
            "the package node-red for node",
        )?;
        Ok(node)
    })
}

/// Compiles a C program with mbedTLS into `folder`.
pub fn with_mbedtls(source: &Path, folder: &Path) -> Option<PathBuf> {
    let header = ["-E", "-include", "mbedtls/ssl.h", "-xc", "/dev/null"];
    peer(|| works(Command::new("cc").args(header), "libmbedtls-dev"))?;
    let program = folder.join("device");
    let libraries = ["-lmbedtls", "-lmbedx509", "-lmbedcrypto"];
    let built = Command::new("cc").arg(source).arg("-o").arg(&program).args(libraries).output().unwrap();
    assert!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr));
    Some(program)
}

fn python() -> OsString {
    std::env::var_os("TIDEGATE_PYTHON").unwrap_or_else(|| "python3".into())
}

fn works(command: &mut Command, what: &str) -> Result<(), String> {
    let status = command.stdout(Stdio::null()).stderr(Stdio::null()).status();
    if status.is_ok_and(|status| status.success()) { Ok(()) } else { Err(format!("{what} is missing")) }
}

pub fn openssl() -> Option<PathBuf> {
    peer(|| program("openssl"))
}

pub fn openssl_and_curl() -> Option<[PathBuf; 2]> {
    peer(|| Ok([program("openssl")?, program("curl")?]))
}

/// What runs a command with a network and mounts of its own; `None` where that cannot be had, or the programs
/// that it needs there.
pub fn apart() -> Option<Command> {
    let build = || {
        let mut command = Command::new("unshare");
        command.args(["--net", "--mount"]);
        if !rustix::process::geteuid().is_root() {
            command.args(["--user", "--map-root-user"]);
        }
        command
    };
    let all = || {
        for name in ["ip", "openssl", "mosquitto_pub", "stdbuf"] {
            program(name)?;
        }
        works(build().arg("true"), "a network and mounts of its own (unshare --net --mount)")?;
        Ok(build())
    };
    peer(all)
}

/// Starts a script with its own pipe for errors, which is copied to ours. Node.js makes an inherited pipe
/// non-blocking, and the test program would then fail to print a long report.
pub fn spawn_script(command: &mut Command) -> Child {
    let mut child = command.stderr(Stdio::piped()).spawn().unwrap();
    let errors = child.stderr.take().unwrap();
    std::thread::spawn(move || {
        for line in BufReader::new(errors).lines().map_while(Result::ok) {
            eprintln!("{line}");
        }
    });
    child
}
