//! `tidegate init --unpacker`: the datacenter's side of `--metered`.
//!
//! The unpacker runs beside the central broker, often on its machine. So its listener is a Unix socket, and
//! its web UI gets a port that is free.

use std::net::{Ipv4Addr, TcpListener};
use std::ops::RangeInclusive;
use std::os::unix::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::Context;

use super::InitArgs;
use super::prompt::Prompter;
use super::questions::{self, BridgeOwner, BridgeSetup, InitReplies};
use super::summary::StartMethod;

/// The unpacker's default name, and so its default client ID.
pub const NAME: &str = "unpacker";
/// The listener's socket in the runtime folder that systemd creates for the service.
const SERVICE_SOCKET: &str = "/run/tidegate/mqtt.sock";
/// The ports to try for the web UI. They begin above a gateway's port, so that both can run on one machine.
const WEB_UI_PORTS: RangeInclusive<u16> = 9884..=9983;

/// Where an unpacker listens.
#[derive(Debug)]
pub struct UnpackerEndpoints {
    pub socket: PathBuf,
    pub web_ui_port: u16,
}

/// Asks for the central broker and the login there.
pub fn ask(
    args: &InitArgs,
    prompt: &Prompter,
    folder: &Path,
    start: StartMethod,
) -> anyhow::Result<InitReplies> {
    let given_name = args.name.as_deref().or(Some(NAME));
    let name = prompt.text("Name", "--name", given_name, NAME, &questions::check_gateway_name)?;
    let url = questions::central_broker(prompt, BridgeOwner::Unpacker, args.upstream.as_deref(), "")?;
    let ca = args.upstream_ca.as_deref().map(questions::read_ca).transpose()?;
    let login = questions::login(prompt, BridgeOwner::Unpacker, args.upstream_user.as_deref(), "none")?;
    let bridge = BridgeSetup { url, login, ca, ..BridgeSetup::default() };
    let unpacker = UnpackerEndpoints { socket: socket(folder, start)?, web_ui_port: free_port()? };
    let replies = InitReplies { name, devices: None, bridge: Some(bridge), unpacker: Some(unpacker) };
    questions::reject_unused_flags(args, &replies)?;
    Ok(replies)
}

/// Matches the packs of all gateways whose names have as many levels as `name`.
pub fn pack_filter(name: &str) -> String {
    "+/".repeat(name.split('/').count()) + "pack"
}

/// The path of the listener's socket. It depends on `start`, because the service may not write to its
/// configuration folder, and another user may not write below `/run`.
fn socket(folder: &Path, start: StartMethod) -> anyhow::Result<PathBuf> {
    let in_folder = std::path::absolute(folder.join("mqtt.sock")).context("the working directory is gone")?;
    let is_short_enough = SocketAddr::from_pathname(&in_folder).is_ok();
    Ok(if start == StartMethod::ByHand && is_short_enough { in_folder } else { SERVICE_SOCKET.into() })
}

fn free_port() -> anyhow::Result<u16> {
    let is_free = |port: &u16| TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok();
    WEB_UI_PORTS.into_iter().find(is_free).with_context(|| {
        let (first, last) = WEB_UI_PORTS.into_inner();
        format!("the web UI needs a free port of 127.0.0.1 from {first} to {last}; nothing was written")
    })
}
