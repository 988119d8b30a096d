//! Passwords from a command or a device key, and tokens that are renewed before they expire.

use std::path::Path;

use tidegate_files::system_clock::date;

use super::upstream::{Peer, Upstream};
use super::*;
use crate::status::{LinkStage, LinkState};

/// Each login gets the content of `file`, through `cat`.
fn with_command(port: u16, file: &Path) -> LinkConfig {
    LinkConfig {
        username: Some("gw".into()),
        password_command: vec!["cat".into(), file.display().to_string()],
        connect_timeout_millis: 10_000,
        ack_timeout_millis: 60_000,
        ..config(MqttVersion::V5, port)
    }
}

/// Writes a token that expires in so many seconds, and returns it.
fn write_token(file: &Path, secs: u64) -> String {
    let token = format!("SharedAccessSignature sr=hub&sig=x&se={}", date().0 / 1000 + secs);
    std::fs::write(file.with_extension("new"), &token).unwrap();
    std::fs::rename(file.with_extension("new"), file).unwrap();
    token
}

/// Accepts the next login, and returns its CONNECT as text.
async fn login(upstream: &Upstream) -> (Peer, String) {
    let mut peer = upstream.accept().await;
    let connect = String::from_utf8_lossy(&peer.expect(1).await.body).into_owned();
    peer.connack(0, &[], false).await;
    (peer, connect)
}

#[tokio::test]
async fn a_failing_command_is_a_named_step_and_runs_again_for_each_login() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("token");
    let upstream = Upstream::start(MqttVersion::V5).await;
    let link = Running::start(with_command(upstream.port(), &file));
    let failed = link.until("a failure", |s| s.state == LinkState::Backoff).await;
    assert_eq!(failed.stage, Some(LinkStage::Credentials));
    assert!(failed.last_error.unwrap().starts_with("password_command: cat failed (exit status: 1)"));
    let mut open = None;
    for secs in [3600, 7200] {
        let token = write_token(&file, secs);
        drop(open.take());
        let (peer, connect) = login(&upstream).await;
        assert!(connect.ends_with(&token), "{connect}");
        link.until("up", |s| s.state == LinkState::Up && s.token_expires.is_some()).await;
        open = Some(peer);
    }
    link.stop().await;
}

#[tokio::test]
async fn a_newer_token_is_used_once_everything_in_flight_is_acknowledged() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("token");
    write_token(&file, 1);
    let upstream = Upstream::start(MqttVersion::V5).await;
    let config = with_command(upstream.port(), &file);
    let link = Running::start(LinkConfig {
        password_command: Vec::new(),
        password_file: Some(file.clone()),
        ..config
    });
    let (mut old, _) = login(&upstream).await;
    link.broker.enqueue_numbers(0..1);
    let in_flight = old.publish().await;

    std::fs::remove_file(&file).unwrap();
    let seen = link.until("a failed renewal", |s| !s.remarks.is_empty()).await;
    assert!(seen.state == LinkState::Up && seen.remarks[0].contains("cannot be renewed"), "{seen:?}");

    let token = write_token(&file, 3600);
    let early = old.read_within(Duration::from_secs(1)).await;
    assert!(early.is_none_or(|packet| packet.kind != 14), "a message is in flight");
    old.puback(in_flight.id).await;
    old.expect(14).await;
    link.broker.enqueue_numbers(1..2);
    let (mut new, connect) = login(&upstream).await;
    assert!(connect.ends_with(&token), "{connect}");
    assert_eq!(new.serve(1).await[0].topic, "up/1");
    let seen = link.until("both acknowledged", |s| s.counters.acked == 2).await;
    assert_eq!((seen.counters.failures, seen.counters.resent, seen.remarks.len()), (0, 0, 0));
    link.stop().await;
}

#[tokio::test]
async fn a_file_without_a_token_ends_no_connection() {
    for content in ["", "null\n"] {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("token");
        write_token(&file, 1);
        let upstream = Upstream::start(MqttVersion::V5).await;
        let link = Running::start(LinkConfig {
            password_command: Vec::new(),
            password_file: Some(file.clone()),
            ..with_command(upstream.port(), &file)
        });
        let (mut old, _) = login(&upstream).await;
        std::fs::write(&file, content).unwrap();
        link.until("a failed renewal", |s| s.remarks.iter().any(|it| it.contains("not a token"))).await;
        link.broker.enqueue_numbers(0..1);
        assert_eq!(old.serve(1).await[0].topic, "up/0");

        let token = write_token(&file, 3600);
        let (_new, connect) = login(&upstream).await;
        assert!(connect.ends_with(&token), "{connect}");
        link.until("a clean status", |s| s.state == LinkState::Up && s.remarks.is_empty()).await;
        link.stop().await;
    }
}

#[tokio::test]
async fn a_device_key_signs_a_token_for_a_day() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("key");
    std::fs::write(&file, "no key").unwrap();
    let upstream = Upstream::start(MqttVersion::V4).await;
    let link = Running::start(LinkConfig {
        username: Some("hub/gw/?api-version=2021-04-12".into()),
        azure_key_file: Some(file.clone()),
        connect_timeout_millis: 10_000,
        ..config(MqttVersion::V4, upstream.port())
    });
    let error = link.until("a failure", |s| s.last_error.is_some()).await.last_error.unwrap();
    assert!(error.contains("neither a device key"), "{error}");
    std::fs::write(&file, "c2VjcmV0\n").unwrap();
    let (_peer, connect) = login(&upstream).await;
    assert!(connect.contains("SharedAccessSignature sr=hub%2Fdevices%2Fgw&sig="), "{connect}");
    let up = link.until("up", |s| s.state == LinkState::Up).await;
    assert_eq!((up.token_expires.unwrap() - up.token_since.unwrap()).div_ceil(3_600_000), 24);
    link.stop().await;
}
