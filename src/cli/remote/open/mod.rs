//! `tidegate open`: prints a one-time login link for the web UI.

mod container;
pub(crate) mod lan;

use std::net::{Ipv4Addr, SocketAddr};
use std::process::ExitCode;

use anyhow::Context;
use clap::Args;
use qrcodegen::{QrCode, QrCodeEcc};
use tidegate_admin::client;
use tidegate_admin::http::login::OneTimeLoginKey;
use tidegate_files::container::is_in_container;

use super::local::LocalArgs;
use super::via_upstream::AdminClient;
use crate::advice::{AdviceFormatter, GatewayConfigSource, path_word};
use crate::remote::decode;
use crate::{EXIT_FAILURE, say, text};

/// The address that is advised for the web UI.
const USUAL_ADDRESS: &str = "127.0.0.1:9883";

/// The gateway whose web UI is opened.
#[derive(Clone, Debug, Args)]
pub struct OpenArgs {
    #[command(flatten)]
    local: LocalArgs,
}

/// Gets a key from the running gateway and prints the links.
pub fn open(args: &OpenArgs) -> anyhow::Result<ExitCode> {
    let socket = args.local.socket()?;
    let body = client::post(&socket, "/api/v1/open")?;
    let opened: OneTimeLoginKey = decode(&body)?;
    let Some(url) = &opened.url else {
        let advice = AdviceFormatter::new(&args.local.settings(), &AdminClient::Local(socket));
        let steps = if is_in_container() {
            container::how_to_enable()
        } else {
            how_to_enable(advice.configuration())
        };
        say(&steps)?;
        return Ok(ExitCode::from(EXIT_FAILURE));
    };
    let place = UiAddress::of(url).context("the gateway's response is not compatible with this version")?;
    if is_in_container() {
        say(&container::instructions(&opened, &place))?;
        return Ok(ExitCode::SUCCESS);
    }
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    say(&instructions(&opened, &place, &lan::addresses(), &host))?;
    Ok(ExitCode::SUCCESS)
}

fn how_to_enable(configuration: &GatewayConfigSource) -> String {
    let section = format!("[admin]\n  http = \"{USUAL_ADDRESS}\"");
    let (step, lines) = match configuration {
        GatewayConfigSource::Defaults => {
            ("Restart the gateway with this flag:".to_owned(), format!("--set admin.http={USUAL_ADDRESS}"))
        }
        GatewayConfigSource::Toml(file) => {
            let file = path_word(file, "the configuration");
            (
                format!(
                    "Add this to {file}, or set the key if it has that section, and restart the gateway:"
                ),
                section,
            )
        }
        GatewayConfigSource::Mosquitto { conf_d } => {
            let file = path_word(&conf_d.join("admin.toml"), "conf.d/admin.toml");
            let place = "Its keys go into conf.d/*.toml, not into the mosquitto.conf.";
            (
                format!(
                    "{place} Write these lines to {file} (create the folder if needed), \
                     and restart the gateway:"
                ),
                section,
            )
        }
    };
    format!(
        "The web UI is disabled, or its port is in use (then choose another).\n{}\n  {lines}\n",
        text::wrapped(&step, 0)
    )
}

/// Where the web UI is served.
struct UiAddress<'a> {
    scheme: &'a str,
    address: SocketAddr,
}

impl<'a> UiAddress<'a> {
    fn of(url: &'a str) -> Option<Self> {
        let (scheme, address) = url.split_once("://")?;
        Some(Self { scheme, address: address.parse().ok()? })
    }

    /// The web UI's `host:port` for a browser on this machine.
    fn local_address(&self) -> String {
        let port = self.address.port();
        match self.address.ip() {
            ip if ip.is_unspecified() => format!("127.0.0.1:{port}"),
            _ => self.address.to_string(),
        }
    }

    /// Each `host:port` under which other machines reach the web UI. `own` are this machine's addresses.
    fn remote_addresses(&self, own: &[Ipv4Addr]) -> Vec<String> {
        match self.address.ip() {
            ip if ip.is_loopback() => Vec::new(),
            ip if ip.is_unspecified() => {
                own.iter().map(|ip| format!("{ip}:{}", self.address.port())).collect()
            }
            _ => vec![self.address.to_string()],
        }
    }
}

fn instructions(opened: &OneTimeLoginKey, place: &UiAddress<'_>, own: &[Ipv4Addr], host: &str) -> String {
    let url = |address: &str| format!("{}://{address}/#key={}", place.scheme, opened.key);
    let here = place.local_address();
    let there = place.remote_addresses(own);
    let mut text = format!("Open this address in a browser on this machine:\n\n  {}\n\n", url(&here));
    match there.first() {
        None => {
            let port = place.address.port();
            text += &text::wrapped(
                "From another computer, start this tunnel there and open the same address:",
                0,
            );
            text += &format!("\n  ssh -L {port}:{here} USER@{host}\n\n");
        }
        Some(first) => {
            text += "On a phone or a computer in the same network:\n\n";
            for address in &there {
                text += &format!("  {}\n", url(address));
            }
            // Put the QR code first: it is almost a screen high, and the addresses must stay in view.
            text = format!("{}{text}\n", qr_code(&url(first)));
            if place.scheme == "https" {
                text += &text::wrapped(
                    "The browser warns if the certificate of this gateway does not list that address.",
                    0,
                );
            }
        }
    }
    text + &key_hint(opened)
}

fn key_hint(opened: &OneTimeLoginKey) -> String {
    let good_for = tidegate_model::text::span(opened.good_for_s);
    text::wrapped(&format!("The key works once and expires in {good_for}. Do not share it."), 0)
}

/// The width of the light border that scanners need around a QR code, in modules.
const BORDER: i32 = 2;

/// Draws `text` as a QR code, two rows of modules in each line. The terminal's background is assumed to be
/// dark, so the light modules are drawn.
fn qr_code(text: &str) -> String {
    let Ok(code) = QrCode::encode_text(text, QrCodeEcc::Low) else { return String::new() };
    let places = -BORDER..code.size() + BORDER;
    let mut out = String::new();
    for y in places.clone().step_by(2) {
        let halves = places.clone().map(|x| match (code.get_module(x, y), code.get_module(x, y + 1)) {
            (false, false) => '█',
            (false, true) => '▀',
            (true, false) => '▄',
            (true, true) => ' ',
        });
        out.extend("  ".chars().chain(halves).chain(['\n']));
    }
    out + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(url: &str) -> String {
        let opened = OneTimeLoginKey { key: "ab12".into(), good_for_s: 600, url: None };
        instructions(&opened, &UiAddress::of(url).unwrap(), &[Ipv4Addr::new(192, 168, 1, 20)], "gateway-17")
    }

    #[test]
    fn the_address_can_be_copied_and_the_way_from_another_computer_too() {
        let text = shown("http://127.0.0.1:9883");
        for part in [
            "\n  http://127.0.0.1:9883/#key=ab12\n",
            "\n  ssh -L 9883:127.0.0.1:9883 USER@gateway-17\n",
            "expires in 10 min",
        ] {
            assert!(text.contains(part), "{part} is missing in\n{text}");
        }
    }

    #[test]
    fn a_page_that_others_reach_is_shown_with_their_address_and_as_a_code() {
        let text = shown("https://0.0.0.0:9883");
        for part in
            ["\n  https://127.0.0.1:9883/#key=ab12\n", "\n  https://192.168.1.20:9883/#key=ab12\n", "█▀"]
        {
            assert!(text.contains(part), "{part} is missing in\n{text}");
        }
        assert!(!text.contains("ssh"), "{text}");
        assert!(text.lines().all(|line| line.chars().count() <= 80), "{text}");
        assert!(shown("https://[2001:db8::7]:1").contains("  https://[2001:db8::7]:1/#key=ab12\n"));
    }
}
