//! Answers of proxies, good and bad, cut in every way.

use crate::config::Secret;
use proptest::prelude::*;

use super::*;
use crate::config::proxy::Proxy;

fn login() -> ProxyLogin {
    ProxyLogin { username: "gw".into(), password: Secret("s:1".into()) }
}

fn http(with_login: bool) -> ProxyHandshake {
    ProxyHandshake::new(ProxyKind::Http, with_login.then(login), "broker.example.com", 8883).unwrap()
}

fn socks(with_login: bool) -> ProxyHandshake {
    ProxyHandshake::new(ProxyKind::Socks5, with_login.then(login), "broker.example.com", 8883).unwrap()
}

/// What becomes of a conversation in which the proxy says `answer`, byte by byte.
fn receive(mut handshake: ProxyHandshake, answer: &[u8]) -> Result<bool, ProxyError> {
    let mut is_open = false;
    for byte in answer {
        assert!(!is_open, "it opens with the last byte");
        is_open = handshake.receive(&[*byte])?;
    }
    Ok(is_open)
}

fn why(handshake: ProxyHandshake, answer: &[u8]) -> String {
    match receive(handshake, answer) {
        Err(error) => error.to_string(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn http_is_asked_for_the_name_with_a_login_and_a_tunnel_opens_behind_the_head() {
    let mut handshake = http(true);
    let request = String::from_utf8(handshake.take_output()).unwrap();
    assert_eq!(
        request,
        "CONNECT broker.example.com:8883 HTTP/1.1\r\nHost: broker.example.com:8883\r\n\
         Proxy-Authorization: Basic Z3c6czox\r\n\r\n"
    );
    assert_eq!(handshake.receive(b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.0 200 Connection est"), Ok(false));
    assert_eq!(handshake.receive(b"ablished\r\nProxy-agent: tinyproxy\r\n\r\n"), Ok(true));
    assert_eq!(receive(http(false), b"HTTP/1.1 200\r\n\r\n"), Ok(true), "without a reason");
    let six = ProxyHandshake::new(ProxyKind::Http, None, "fd00::1", 443).unwrap().take_output();
    assert!(six.starts_with(b"CONNECT [fd00::1]:443 HTTP/1.1\r\n"));
}

#[test]
fn each_refusal_of_an_http_proxy_names_its_remedy() {
    let wants = "HTTP/1.1 407 Proxy Authentication Required\r\nProxy-Authenticate: ";
    for (with_login, answer, part) in [
        (false, format!("{wants}Basic realm=\"x\"\r\n\r\n"), "set proxy_username"),
        (true, format!("{wants}Negotiate, Basic realm=\"x\"\r\n\r\n"), "the proxy rejects the login"),
        (true, format!("{wants}NTLM\r\n\r\n"), "unsupported authentication scheme"),
        (true, "HTTP/1.0 401 Unauthorized\r\nWWW-Authenticate: Basic\r\n\r\n".into(), "check proxy_username"),
        (true, "HTTP/1.1 407 No\r\n\r\n".into(), "check proxy_username"),
        (false, "HTTP/1.0 403 Access violation\r\n\r\n<html>".into(), "use port 443"),
        (false, "HTTP/1.1 503 Service Unavailable\r\n\r\n".into(), "cannot reach broker.example.com:8883"),
        (false, "HTTP/1.1 400 Bad\tRequest\r\n\r\n".into(), "(400 Bad Request)"),
        (false, "HTTP/1.1 400 Bad\x1b[31m\r\n\r\n".into(), "not HTTP"),
        (false, "HTTP/1.1 2000 x\r\n\r\n".into(), "not HTTP"),
        (false, "HTTP/1.1\r\n\r\n".into(), "not HTTP"),
        (false, "\u{5}\0".into(), "write socks5://"),
        (false, "SSH-2.0-x".into(), "does not speak HTTP"),
    ] {
        let said = why(http(with_login), answer.as_bytes());
        assert!(said.contains(part) && !said.contains(char::is_control), "{answer}: {said}");
    }
}

#[test]
fn socks5_logs_in_and_asks_for_the_name() {
    let mut handshake = socks(true);
    assert_eq!(handshake.take_output(), [5, 2, 0, 2]);
    assert_eq!(handshake.receive(&[5, 2]), Ok(false));
    assert_eq!(handshake.take_output(), [&[1, 2][..], b"gw", &[3], b"s:1"].concat());
    assert_eq!(handshake.receive(&[1, 0]), Ok(false));
    let asked = [&[5, 1, 0, 3, 18][..], b"broker.example.com", &8883_u16.to_be_bytes()].concat();
    assert_eq!(handshake.take_output(), asked);
    assert_eq!(handshake.receive(&[5, 0, 0, 1, 10, 0, 0, 1, 0]), Ok(false));
    assert_eq!(handshake.receive(&[80]), Ok(true));
    let bound_to_a_name = [5, 0, 5, 0, 0, 3, 2, b'g', b'w', 0, 80];
    assert_eq!(receive(socks(false), &bound_to_a_name), Ok(true));
    let bound_to_ipv6 = [&[5, 0, 5, 0, 0, 4][..], &[0; 18]].concat();
    assert_eq!(receive(socks(false), &bound_to_ipv6), Ok(true));
}

#[test]
fn each_refusal_of_a_socks5_proxy_names_its_remedy() {
    for (with_login, answer, part) in [
        (false, &[5, 0xff][..], "set proxy_username"),
        (false, &[5, 2], "set proxy_username"),
        (true, &[5, 0xff], "does not accept a login with user name and password"),
        (true, &[5, 1], "was not offered"),
        (true, &[5, 2, 1, 1], "the proxy rejects the login"),
        (false, &[5, 0, 5, 2], "use port 443"),
        (false, &[5, 0, 5, 4], "its name does not resolve there"),
        (false, &[5, 0, 5, 5], "the central broker refuses the connection"),
        (false, b"HTTP/1.1 400", "write http://"),
        (false, b"\x00\x5a", "SOCKS4"),
    ] {
        let said = why(socks(with_login), answer);
        assert!(said.contains(part), "{answer:?}: {said}");
    }
    assert_eq!(receive(socks(false), &[5, 0, 5, 8]), Err(ProxyError::NamesUnsupported));
    let by_address = ProxyHandshake::new(ProxyKind::Socks5, None, "192.0.2.1", 1883).unwrap();
    assert!(why(by_address, &[5, 0, 5, 8]).contains("this address type"));
}

#[test]
fn what_socks5_cannot_carry_is_said_before_it_is_sent() {
    let long = ProxyHandshake::new(ProxyKind::Socks5, None, &"n".repeat(256), 1).unwrap_err().to_string();
    assert!(long.contains("255 bytes"), "{long}");
}

#[test]
fn an_answer_without_an_end_and_bytes_behind_an_answer_end_the_conversation() {
    let mut endless = http(false);
    let flood = [b"HTTP/1.1 200 OK\r\nX: ".to_vec(), vec![b'x'; RESPONSE_BYTES_MAX]].concat();
    let said = endless.receive(&flood).unwrap_err().to_string();
    assert!(said.contains("is too long"), "{said}");
    let said = http(false).receive(b"HTTP/1.1 200 OK\r\n\r\n<html>").unwrap_err().to_string();
    assert!(said.contains("after its response"), "{said}");
}

#[test]
fn proxies_are_read_with_default_ports_and_bad_ones_refused_with_the_reason() {
    let read = |url: &str| Proxy::parse(url).map(|proxy| proxy.to_string());
    assert_eq!(read("http://proxy.plant").as_deref(), Ok("http://proxy.plant:3128"));
    assert_eq!(read("socks5://[fd00::1]").as_deref(), Ok("socks5://[fd00::1]:1080"));
    for (url, part) in [
        ("proxy:3128", "write http://host:port"),
        ("https://proxy", "TLS to a proxy"),
        ("socks4://proxy", "unknown"),
        ("http://u:p@proxy", "proxy_password_file"),
        ("http://proxy:x", "not a port"),
        ("http://proxy/path", "not a host name"),
    ] {
        let said = Proxy::parse(url).unwrap_err().to_string();
        assert!(said.contains(part), "{url}: {said}");
    }
}

proptest! {
    #![proptest_config(tidegate_model::testing::proptest_config())]

    #[test]
    fn random_answers_are_bounded_and_never_a_panic(
        start in prop_oneof![Just(&b"HTTP/1."[..]), Just(&[5, 0, 5, 0][..]), Just(&[][..])],
        bytes in proptest::collection::vec(any::<u8>(), 0..600), with_login: bool,
    ) {
        for mut handshake in [http(with_login), socks(with_login)] {
            let mut ended = handshake.receive(start).is_err();
            for piece in bytes.chunks(7) {
                ended = ended || !matches!(handshake.receive(piece), Ok(false));
                prop_assert!(handshake.input.len() < RESPONSE_BYTES_MAX);
            }
        }
    }
}
