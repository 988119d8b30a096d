//! Invariant I9: a bad client costs only itself.
//!
//! A site with the files of `init` has *probes*: well-behaved clients whose messages are timed. A *scene* adds
//! one kind of bad neighbour, which leaves again before the probes end.
//!
//! `TIDEGATE_NEIGHBOUR_SCENES` is `all`, or names of scenes with commas between them.

mod probes;
mod scenes;
mod site;
mod threads;

use std::time::Duration;

use crate::harness::needs;
use crate::interop::tools::Tools;
use probes::Outcome;
use scenes::{SCENES, Scene};
use site::Site;

const DELAY_MAX: Duration = Duration::from_secs(5);
/// Long enough for the site's traffic to fill a stalled client's window, and then its queue's memory.
const SCENE_TIME: Duration = Duration::from_secs(20);
/// How long the probes go on after the neighbour has left.
const TIME_AFTERWARDS: Duration = Duration::from_secs(2);

fn play(tools: &Tools, scene: &Scene, time: Duration) -> Vec<Outcome> {
    let site = Site::start(tools, scene);
    let idle_clients = (scene.begin)(&site);
    site.start_probes();
    std::thread::sleep(time);
    drop(idle_clients);
    site.neighbour.stop();
    std::thread::sleep(TIME_AFTERWARDS);
    site.finish()
}

#[test]
#[ignore = "slow"]
fn no_probe_is_lost_beside_a_retired_device() {
    let Some(tools) = Tools::find() else { return };
    for outcome in play(&tools, scenes::named("retired-device"), Duration::ZERO) {
        assert!(outcome.is_complete(), "{outcome}");
    }
}

#[test]
fn no_probe_is_lost_or_late_beside_any_bad_neighbour() {
    let Some(names) = needs::campaign("TIDEGATE_NEIGHBOUR_SCENES") else { return };
    let Some(tools) = Tools::find() else { return };
    let chosen: Vec<_> = match &*names {
        "all" => SCENES.iter().collect(),
        names => names.split(',').map(scenes::named).collect(),
    };
    let mut harm = Vec::new();
    for scene in chosen {
        let outcomes = play(&tools, scene, SCENE_TIME);
        let slowest = outcomes.iter().max_by_key(|outcome| outcome.longest).unwrap();
        println!("{}: the slowest of {} probes is {slowest}", scene.name, outcomes.len());
        let harmed = outcomes.iter().filter(|outcome| !outcome.is_complete() || outcome.longest > DELAY_MAX);
        harm.extend(harmed.map(|outcome| format!("{}: {outcome}", scene.name)));
    }
    assert!(harm.is_empty(), "{}", harm.join("\n"));
}
