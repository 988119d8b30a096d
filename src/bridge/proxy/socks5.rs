//! SOCKS5 (RFC 1928) with user name and password (RFC 1929).

use std::net::IpAddr;

use tidegate_model::text::url::authority;

use super::{ProxyError, ProxyReply};
use crate::config::proxy::ProxyLogin;

const VERSION: u8 = 5;
/// The version of the exchange of user name and password.
const LOGIN_VERSION: u8 = 1;
const WITHOUT_LOGIN: u8 = 0;
const WITH_PASSWORD: u8 = 2;
const NO_METHOD: u8 = 0xff;
const CONNECT: u8 = 1;
const IPV4: u8 = 1;
const NAME: u8 = 3;
const IPV6: u8 = 4;
/// Longest name, user name and password, in bytes: each has a length of one byte.
pub const TEXT_BYTES_MAX: usize = 255;

/// Which response comes next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Method,
    Login,
    Connect,
}

/// The handshake with a SOCKS5 proxy.
#[derive(Debug)]
pub struct Socks5Handshake {
    stage: Stage,
    login: Option<ProxyLogin>,
    /// The central broker's host and port, encoded for the CONNECT request.
    address: Vec<u8>,
    by_name: bool,
    target: String,
}

impl Socks5Handshake {
    /// Appends the greeting to `out`.
    pub fn new(
        login: Option<ProxyLogin>,
        host: &str,
        port: u16,
        out: &mut Vec<u8>,
    ) -> Result<Self, ProxyError> {
        let mut address = Vec::new();
        let by_name = match host.parse() {
            Ok(IpAddr::V4(ip)) => {
                address.push(IPV4);
                address.extend(ip.octets());
                false
            }
            Ok(IpAddr::V6(ip)) => {
                address.push(IPV6);
                address.extend(ip.octets());
                false
            }
            Err(_) => {
                address.push(NAME);
                put_text("the central broker's name", host, &mut address)?;
                true
            }
        };
        address.extend(port.to_be_bytes());
        match &login {
            Some(_) => out.extend([VERSION, 2, WITHOUT_LOGIN, WITH_PASSWORD]),
            None => out.extend([VERSION, 1, WITHOUT_LOGIN]),
        }
        Ok(Self { stage: Stage::Method, login, address, by_name, target: authority(host, port) })
    }

    /// Parses the response at the start of `input`, and appends the next request to `out`.
    pub fn receive(&mut self, input: &[u8], out: &mut Vec<u8>) -> Result<ProxyReply, ProxyError> {
        let version = if self.stage == Stage::Login { LOGIN_VERSION } else { VERSION };
        match input {
            [first, ..] if *first != version => Err(not_socks(*first)),
            [_, response, ..] if self.stage != Stage::Connect => {
                self.on_response(*response, out)?;
                Ok(ProxyReply::Intermediate(2))
            }
            [_, code, ..] if *code != 0 => Err(self.no_connection(*code)),
            _ => Ok(reply_length(input).map_or(ProxyReply::Incomplete, ProxyReply::Open)),
        }
    }

    fn on_response(&mut self, response: u8, out: &mut Vec<u8>) -> Result<(), ProxyError> {
        match (self.stage, response, &self.login) {
            (Stage::Method, WITHOUT_LOGIN, _) | (Stage::Login, 0, _) => self.request_connect(out),
            (Stage::Method, WITH_PASSWORD, Some(login)) => {
                out.push(LOGIN_VERSION);
                put_text("proxy_username", &login.username, out)?;
                put_text("the proxy's password", &login.password.0, out)?;
                self.stage = Stage::Login;
            }
            (Stage::Login, ..) => return Err(ProxyError::LoginRejected(None)),
            (_, _, None) => return Err(ProxyError::LoginRequired(None)),
            (_, NO_METHOD, _) => return Err(ProxyError::NoAcceptableMethod),
            _ => return Err(ProxyError::UnofferedMethod),
        }
        Ok(())
    }

    fn request_connect(&mut self, out: &mut Vec<u8>) {
        out.extend([VERSION, CONNECT, 0]);
        out.extend_from_slice(&self.address);
        self.stage = Stage::Connect;
    }

    fn no_connection(&self, code: u8) -> ProxyError {
        match code {
            2 => ProxyError::SocksForbidden(self.target.clone()),
            8 if self.by_name => ProxyError::NamesUnsupported,
            _ => ProxyError::SocksUnreachable(self.target.clone(), code),
        }
    }
}

/// The length of the last response, which ends with the address that the proxy connects from.
fn reply_length(input: &[u8]) -> Option<usize> {
    let address = match *input.get(3)? {
        IPV4 => 4,
        IPV6 => 16,
        // Any other address type is a domain name, which begins with its length byte.
        _ => 1 + usize::from(*input.get(4)?),
    };
    let length = 4 + address + 2;
    (input.len() >= length).then_some(length)
}

fn put_text(field: &'static str, text: &str, out: &mut Vec<u8>) -> Result<(), ProxyError> {
    let length = u8::try_from(text.len()).map_err(|_| ProxyError::FieldTooLong(field))?;
    out.push(length);
    out.extend_from_slice(text.as_bytes());
    Ok(())
}

fn not_socks(first: u8) -> ProxyError {
    let hint = match first {
        b'H' => "it speaks HTTP: write http:// in `proxy`",
        0x15 | 0x16 => "it speaks TLS",
        0 | 4 => "it speaks SOCKS4, which has no names and no logins",
        _ => "check the address and the port in `proxy`",
    };
    ProxyError::WrongProtocol { expected: "SOCKS5", hint }
}
