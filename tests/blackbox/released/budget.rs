//! The recipe of a store with the count of a data budget and a grant, and the check that both are still there.
//!
//! A count belongs to a month, so both run on the same day of the calendar. The harness shifts dates on
//! x86-64 only.

use serde_json::Value;
use tidegate_files::system_clock::date;

use super::surfaces::{Surface, assert_offered};
use super::{folder_with, image, newest_release, record, recorded_store, releases_since};
use crate::harness::{Gateway, GatewayOptions, Login, Message, Version, free_port};

/// The oldest release that writes such a store.
const FIRST_RELEASE: &str = "0.1.0-4";
const FILES: [&str; 2] = ["budget.lz4", "budget-surfaces.txt"];

/// The date of the recipe in seconds since the Unix epoch: 10 December 2026, far from a renewal.
const RECIPE_DATE: i64 = 1_796_860_800;
const CHECK_DATE: i64 = RECIPE_DATE + 3_600;
const PICTURE_BYTES: u64 = 900_000;
const GRANT_BYTES: u64 = 5_000_000;

/// The bridge leads to `central`, a port of 127.0.0.1.
fn options(central: u16) -> GatewayOptions {
    GatewayOptions::new().standby().config(&format!(
        "[store]\nring = '4MiB'\n\
         [[bridge]]\nname = 'central'\nurl = 'mqtt://127.0.0.1:{central}'\nclient_id = 'gateway'\n\
         keep_alive = '1h'\nbudget = {{ bytes = '2MB' }}\nout = [{{ filter = 'plant/#', priority = 'high' }}]\n"
    ))
}

fn start_on(gateway: &mut Gateway, date_seconds: i64) {
    gateway.start_with_date(date_seconds - (date().0 / 1000) as i64);
}

fn usage(gateway: &Gateway) -> Value {
    gateway.await_status("the count", |status| {
        let usage = &status["links"][0]["usage"];
        usage["budget"].is_object().then(|| usage.clone())
    })
}

fn recipe() -> Vec<u8> {
    let central = Gateway::start();
    let mut gateway = options(central.address().port()).prepare();
    start_on(&mut gateway, RECIPE_DATE);
    let mut camera = Login::fresh(Version::V5, "camera").open(gateway.address()).unwrap();
    camera.publish(&Message::new("plant/picture", vec![b'x'; PICTURE_BYTES as usize], 1)).unwrap();
    gateway.await_status("the picture has left", |status| (status["links"][0]["acked"] == 1).then_some(()));
    assert!(gateway.run(&["bridge", "grant", "central", "5MB"]).status.success());
    assert!(gateway.stop().success());
    std::fs::read(gateway.store_file()).unwrap()
}

/// Returns the figures of the gateway that has passed.
fn check(store: &[u8]) -> Surface {
    let mut gateway = options(free_port()).prepare();
    std::fs::rename(folder_with(store).path().join("data"), gateway.folder().join("data")).unwrap();
    start_on(&mut gateway, CHECK_DATE);
    gateway.await_failed_link("central");
    let usage = usage(&gateway);
    assert_eq!(usage["budget"]["granted_bytes"], GRANT_BYTES);
    let counted = usage["period_bytes"].as_u64().unwrap();
    assert!((PICTURE_BYTES..PICTURE_BYTES * 3 / 2).contains(&counted), "{usage}");
    Surface::figures_of(&gateway)
}

#[test]
fn what_the_recipe_leaves_is_what_the_check_wants() {
    let store = recipe();
    let figures = check(&store);
    record(FILES[0], image::compress(&store));
    record(FILES[1], figures.to_string());
}

#[test]
fn the_budget_of_every_release_keeps_its_count_and_its_grant() {
    for release in releases_since(FIRST_RELEASE) {
        eprintln!("--- release {release}");
        let figures = check(&recorded_store(release, FILES[0]));
        if release == newest_release() {
            assert_offered(FILES[1], &figures);
        }
    }
}
