//! The history that the charts show.

use super::*;

#[test]
fn a_day_of_history_is_small_and_an_outage_stays_visible() {
    let mut watch = OverviewSampler::default();
    for minute in 0..3000 {
        let mut status = at(minute);
        if minute == 2500 {
            status.links[0].connected_since = None;
            status.links[0].progress.offline_ms = Some(12_000);
            wait(&mut status, 999, 0);
        }
        watch.record_minute(&status);
    }
    let history = watch.history(START + 3000 * MINUTE);
    assert_eq!((history.step_s, history.waiting.len()), (600, 144));
    assert_eq!(history.waiting.iter().max(), Some(&999));
    assert_eq!(history.up.iter().filter(|up| **up == 0).count(), 1);
    assert_eq!(history.offline_s.iter().sum::<u32>(), 12);
    assert!(serde_json::to_string(&history).unwrap().len() < 4000);
}

#[test]
fn minutes_that_were_missed_are_filled_in() {
    let mut watch = OverviewSampler::default();
    watch.record_minute(&at(1));
    watch.record_minute(&at(1));
    watch.record_minute(&at(5));
    assert_eq!(watch.history(START + 5 * MINUTE).known, [1; 6]);
    watch.record_minute(&at(1_000_000));
    assert_eq!(watch.history(START + 1_000_000 * MINUTE).waiting.len(), 144);
}

#[test]
fn a_restart_keeps_the_history_and_no_forecast_is_made_of_it() {
    let mut watch = OverviewSampler::default();
    let mut stored = std::collections::BTreeMap::new();
    for minute in 0..300 {
        let mut status = at(minute);
        status.links[0].connected_since = (minute < 200).then_some(START);
        wait(&mut status, minute.saturating_sub(200), 0);
        watch.record_minute(&status);
        stored.extend(watch.take_rows(&status));
    }
    let mut watch = OverviewSampler::new(&stored.into_iter().collect::<Vec<_>>(), START + 300 * MINUTE);
    watch.record_minute(&Status { started_wall: START + 300 * MINUTE, ..at(0) });
    let history = watch.history(START + 300 * MINUTE);
    assert!((290..=360).contains(&(history.step_s * history.waiting.len() as u64 / 60)), "{history:?}");
    assert!(history.waiting.iter().any(|waiting| *waiting >= 90), "{history:?}");
    assert!(history.up.contains(&0) && history.up[0] == 1, "{history:?}");
    assert_eq!(watch.full_in_s(Some(1 << 30)), None);
    assert_eq!(watch.month().step_s, 3600);
}
