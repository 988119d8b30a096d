//! A central broker quotes the bridge's password to a test or to a probe.

use super::upstream::Upstream;
use super::*;
use crate::config::Secret;
use crate::io::diagnose::{BridgeProbe, ProbeClientId, ProbeStep};
use crate::io::health_check::HealthChecker;
use crate::io::meter::ByteMeter;
use crate::targets::HealthCheckDepth;

const PASSWORD: &str = "sesame-4711";
const BAD_PASSWORD: u8 = 0x86;

/// A bridge whose central broker rejects the login, with the password in its reason string.
async fn rejected() -> LinkConfig {
    let upstream = Upstream::start(MqttVersion::V5).await;
    let config = LinkConfig {
        username: Some("gw".into()),
        password: Some(Secret(PASSWORD.into())),
        connect_timeout_millis: 10_000,
        ..config(MqttVersion::V5, upstream.port())
    };
    let said = format!("{PASSWORD} is no good");
    let reason = [&[0x1f, 0, said.len() as u8], said.as_bytes()].concat();
    tokio::spawn(async move {
        let mut peer = upstream.accept().await;
        peer.expect(1).await;
        peer.connack(BAD_PASSWORD, &reason, false).await;
        while peer.read().await.is_some() {}
    });
    config
}

fn assert_redacted(why: &str) {
    assert!(why.contains("*** is no good") && !why.contains(PASSWORD), "{why}");
}

#[tokio::test]
async fn a_test_of_the_bridge_does_not_repeat_a_password_that_the_central_broker_quotes() {
    let test = BridgeProbe::new(&rejected().await, 0, ProbeClientId::Test, None);
    let failure = test.run(&mut |_| {}).await.unwrap_err();
    assert_eq!(failure.step, ProbeStep::Login, "{}", failure.why);
    assert_redacted(&failure.why);
}

#[tokio::test]
async fn a_probe_from_the_standby_does_not_repeat_a_password_that_the_central_broker_quotes() {
    let prober =
        HealthChecker::new(Arc::new(rejected().await), system_lookup(), ByteMeter::default(), clock());
    let (_, result) = Box::new(prober).start(HealthCheckDepth::Login, &[]).await;
    assert_redacted(&result.unwrap_err().to_string());
}
