//! Rejections that last, and what ends the long pause after them.

use super::*;
use crate::status::LinkStage;

/// Waits until the bridge pauses for minutes.
async fn until_long_pause(link: &Running, stage: LinkStage) -> u64 {
    let is_long = |s: &LinkSnapshot| s.next_attempt > s.address_since.map(|since| since + 600_000);
    let status = link.until("the long pause", is_long).await;
    assert_eq!((status.rejected, status.failed_stage), (true, Some(stage)), "{status:?}");
    status.counters.failures
}

/// A central broker that accepts every client with a certificate, and the password `right` or none.
async fn serve(acceptor: TlsAcceptor) -> u16 {
    let upstream = Upstream::start(MqttVersion::V5).await;
    let port = upstream.port();
    tokio::spawn(async move {
        // They stay open, so that the bridge reads an alert before any reset.
        let mut peers = Vec::new();
        let mut rejected = Vec::new();
        while let Ok((stream, _)) = upstream.listener.accept().await {
            match acceptor.accept(stream).into_fallible().await {
                Ok(stream) => {
                    let mut peer = Peer::new(stream, MqttVersion::V5);
                    let is_wrong = peer.expect(1).await.body.ends_with(b"wrong");
                    peer.connack(if is_wrong { 0x86 } else { 0 }, &[], false).await;
                    peers.push(peer);
                }
                Err((_, stream)) => rejected.push(stream),
            }
        }
    });
    port
}

#[tokio::test]
async fn a_rejected_certificate_or_password_pauses_the_bridge_until_its_file_changes() {
    let ca = Ca::new();
    let other = Ca::new();
    let write_identity = |signer: &Ca| {
        let (certificate, key) = signer.sign("edge");
        std::fs::write(ca.file("both.new"), certificate.pem() + &key.serialize_pem()).unwrap();
        std::fs::rename(ca.file("both.new"), ca.file("both.pem")).unwrap();
    };
    let replace = |name: &str, content: &str| {
        std::fs::write(ca.file("new"), content).unwrap();
        std::fs::rename(ca.file("new"), ca.file(name)).unwrap();
    };
    write_identity(&other);
    replace("ca.pem", &other.issuer.pem());
    replace("password", "wrong");
    let both = Some(ca.file("both.pem"));
    let tls = TlsConfig { cert_file: both.clone(), key_file: both, ..ca.trust() };
    let link = Running::start(LinkConfig {
        username: Some("gw".into()),
        password_file: Some(ca.file("password")),
        rejected_backoff_millis: 900_000,
        ..tls_config(MqttVersion::V5, serve(ca.acceptor("127.0.0.1", true)).await, tls)
    });
    let mut failures = until_long_pause(&link, LinkStage::Tls).await;
    let steps: [(&dyn Fn(), _, _); 3] = [
        (&|| link.status.on_reload(), LinkStage::Tls, "signed by an unknown CA"),
        (&|| replace("ca.pem", &ca.issuer.pem()), LinkStage::Tls, "check `cert_file`"),
        (&|| write_identity(&ca), LinkStage::Login, "(0x86)"),
    ];
    for (change, stage, why) in steps {
        change();
        let status = link.until("another attempt", |s| s.counters.failures > failures).await;
        assert!(status.last_error.as_ref().is_some_and(|error| error.contains(why)), "{status:?}");
        failures += 1;
        assert_eq!(until_long_pause(&link, stage).await, failures);
    }
    replace("password", "right");
    link.until("the login", |s| s.state == LinkState::Up).await;
    link.stop().await;
}

#[tokio::test]
async fn a_second_address_that_is_down_does_not_hide_a_rejected_certificate() {
    let ours = Ca::new();
    let theirs = Ca::new();
    let port = serve(theirs.acceptor("central.invalid", false)).await;
    let mut config = tls_config(MqttVersion::V5, port, ours.trust());
    config.addresses[0].host = "central.invalid".into();
    let lookup: Lookup = Arc::new(|_, port| Ok([1, 2].map(|host| ([127, 0, 0, host], port).into()).to_vec()));
    let link = Running::start_with(config, lookup);
    let names_it = |s: &LinkSnapshot| s.last_error.as_ref().is_some_and(|error| error.contains("unknown CA"));
    let status = link.until("the certificate's error", names_it).await;
    assert_eq!((status.failed_stage, status.rejected), (Some(LinkStage::Tls), false));
    std::fs::write(ours.file("ca.pem"), theirs.issuer.pem()).unwrap();
    link.until("the login", |s| s.state == LinkState::Up).await;
    link.stop().await;
}
