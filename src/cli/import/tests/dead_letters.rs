//! The limits of the dead-letter queue.

use tidegate_model::glob::pattern_matches;
use tidegate_model::limits::DEAD_LETTERS;

use super::*;
use crate::import::conf_texts::ConfTextCache;

const LIMITS: &str = "max_queued_messages 80\nmax_queued_bytes 5000\n";
const BRIDGE: &str = "connection c\naddress h\nremote_clientid site\ntopic # out 1\n";

fn run_directly(conf: &str, overrides: &str) -> LoadedConfig {
    let folder = tempfile::tempdir().unwrap();
    let file = written(folder.path(), "mosquitto.conf", conf);
    let conf_d = tempfile::Builder::new().prefix("conf.d").rand_bytes(0).tempdir_in(&folder).unwrap();
    let _overrides = written(conf_d.path(), "own.toml", overrides);
    let flags = FlagOverrides { data_dir: Some(folder.path().into()), ..FlagOverrides::default() };
    direct::load(file.path(), &ConfTextCache::default(), &Environment::default(), &flags).unwrap()
}

fn limits_of(queue: &str, loaded: &LoadedConfig) -> (Option<u64>, Option<u64>) {
    let limits = &loaded.settings.limits;
    let def = limits.queue_defs.iter().find(|def| pattern_matches(&def.name, queue));
    let own = def.map_or(limits.queue, |def| def.limits);
    (own.messages_max, own.bytes_max)
}

#[test]
fn only_the_dead_letters_of_a_gateway_with_a_bridge_are_exempt() {
    let limited = (Some(100), Some(5000));
    for (bridge, expected) in [(BRIDGE, (None, None)), ("", limited)] {
        let conf = format!("{LIMITS}{bridge}");
        for loaded in [imported(&conf).1, run_directly(&conf, "# none")] {
            assert_eq!(limits_of(DEAD_LETTERS, &loaded), expected);
            assert_eq!(limits_of("jobs", &loaded), limited);
        }
    }
}

#[test]
fn each_form_of_override_wins() {
    for (overrides, expected) in [
        ("[[queue_def]]\nname = 'dead-letters'\nmessages_max = 7", (Some(7), None)),
        ("[[queue_def]]\nname = '*'\nbytes_max = 2000", (None, Some(2000))),
        ("[[queue_def]]\nname = '*'\nredeliveries_max = 3", (None, None)),
        ("[[queue_def]]\nname = 'jobs'\nmessages_max = 7", (None, None)),
        ("[queue]\nmessages_max = 7", (Some(7), None)),
    ] {
        let loaded = run_directly(&format!("{LIMITS}{BRIDGE}"), overrides);
        assert_eq!(limits_of(DEAD_LETTERS, &loaded), expected, "{overrides}");
    }
}
