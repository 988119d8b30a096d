//! How much a pass over a long queue of expired messages reads from the real store.

use tidegate_model::{AckHold, BrokerConfig, ConnId, SessionExpiry};

use crate::kit::core::Core;

/// Messages that expire, and those behind them that do not.
const EXPIRING: u64 = 100_000;
const OTHERS: u64 = 2_000;
/// A pass is never due within ten minutes.
const LIFE_SECS: u64 = 1_200;
const DEVICE: ConnId = ConnId(2);

#[test]
#[ignore = "slow"]
fn a_pass_over_a_hundred_thousand_expired_messages_reads_hardly_more_than_it_settles() {
    let limits = BrokerConfig { hold: AckHold::OFF, ..BrokerConfig::default() };
    let mut core = Core::new(&limits);
    core.leave_subscribed(ConnId(1), "absent", "plant/#");
    core.connect(DEVICE, "device", SessionExpiry::WithConnection, 10);
    for n in 0..EXPIRING + OTHERS {
        let life_secs = if n < EXPIRING { LIFE_SECS } else { 100 * LIFE_SECS };
        core.publish(DEVICE, "plant/a", format!("reading {n}").as_bytes(), Some(life_secs));
        if n % 500 == 499 {
            core.run();
            core.take_events();
        }
    }
    assert_eq!((core.loaded, core.broker.gauges().queued), (0, EXPIRING + OTHERS));
    core.pass(LIFE_SECS * 1_000);
    core.run();
    println!("{} rows read for {} that have expired", core.loaded, core.broker.stats().dropped_expired);
    assert_eq!((core.broker.stats().dropped_expired, core.broker.gauges().queued), (EXPIRING, OTHERS));
    assert!(core.loaded * 100 <= EXPIRING * 101, "{} rows read", core.loaded);
}
