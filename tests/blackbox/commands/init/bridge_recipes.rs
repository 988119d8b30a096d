//! Each recipe of the manual, pasted onto the tutorial's site while a backlog waits.
//!
//! A *recipe* is a block of TOML, or a diff of the bridge, with the paragraph that says where it goes, and
//! whether a reload or a restart follows. A new block is tested without a change here, unless it needs a line
//! in one of the lists.
//!
//! | module | owns |
//! |---|---|
//! | `recipe` | finding the recipes, and what their pages say |
//! | `paste` | the edits of a reader |
//! | `site` | the gateway, its central brokers and its unpacker |
//! | `checks` | what must hold afterwards |

mod checks;
mod paste;
mod recipe;
mod site;

use std::panic::catch_unwind;

use crate::harness::{manual_block, needs};
use crate::interop::tools;
use recipe::{Place, Recipe};
use site::{Site, Uplink};

/// The blocks that are left out: their page, a part of their text, and why.
const LEFT_OUT: [(&str, &str, &str); 17] = [
    ("README.md", "gateway-data", "a whole file, for a checkout"),
    ("docs/configuration.md", "# The configuration of this gateway", "the generated file itself"),
    ("docs/work-queue.md", "[[listener]]", "it sets up a new machine, as `walkthroughs` does"),
    (
        "docs/complete-record.md",
        "[[expect]]",
        "its states join the queue that is counted; see `walkthroughs`",
    ),
    ("docs/battery-devices.md", "$queue/", "its commands join a named queue; see `walkthroughs`"),
    ("docs/device-commands.md", "deadline_property", "a key of the page's rule; see `walkthroughs`"),
    ("docs/device-commands.md", "%g-firmware", "a second bridge; see `walkthroughs`"),
    ("docs/bridges.md", "last_value_only", "a second bridge; see `walkthroughs`"),
    ("docs/monitoring.md", "[presence]", "only the gateway publishes on its topics; see `walkthroughs`"),
    ("docs/unpacker.md", "", "the files of an unpacker, not of a site"),
    ("docs/cluster.md", "spread", "they need the clusters of the campaign `clusters`"),
    ("docs/central-brokers.md", "stomps://", "Mosquitto has no STOMP; see `interop/upstream/peers`"),
    ("docs/central-brokers.md", "nats+tls://", "Mosquitto has no streams; see `interop/upstream/peers`"),
    ("docs/cloud-services.md", "cert_file", "logins by certificate, which `manual/clouds` imitates"),
    ("docs/cloud-services.md", "azure_key_file", "its own login and topic, which `manual/clouds` imitates"),
    ("docs/cloud-services.md", "ACCESS_TOKEN", "its own login and topic, which `manual/clouds` imitates"),
    ("docs/cloud-services.md", "cumulocity", "its own login and topic, which `manual/clouds` imitates"),
];

/// The topics that do not begin with the site's name on purpose, and why.
const OWN_TOPICS: [(&str, &str); 2] =
    [("spBv1.0/", "Sparkplug prescribes its topics"), ("devices/", "the service accepts no other topic")];

/// The tutorial's ACL, with the lines that the manual adds to it for this block.
fn central_acl(block: &str) -> String {
    let tutorial = manual_block("docs/tutorial.md", "mosquitto/acl");
    let mut acl = tutorial.split("EOF").nth(1).unwrap().trim_start_matches('\'').to_owned();
    for (part, lines) in [
        ("", manual_block("docs/device-commands.md", "user sender")),
        ("", "user unpacker\ntopic readwrite #".to_owned()),
        ("[fleet]", manual_block("docs/fleet.md", "%u/health")),
        ("spBv1.0/", manual_block("docs/devices.md", "pattern ")),
        ("remote_topic", "pattern write devices/%u/#".to_owned()),
    ] {
        if block.contains(part) {
            acl += &format!("{lines}\n");
        }
    }
    acl
}

/// Tries all of them, and then names those that have failed.
fn check_recipes(uplink: Uplink, is_chosen: impl Fn(&Recipe) -> bool) {
    let Some(_) = tools::mosquitto() else { return };
    let chosen: Vec<Recipe> = recipe::all().into_iter().filter(is_chosen).collect();
    assert!(!chosen.is_empty());
    let mut failed = Vec::new();
    for recipe in &chosen {
        eprintln!("--- {uplink:?}: {recipe}");
        if catch_unwind(|| checks::paste_during_an_outage(recipe, uplink)).is_err() {
            failed.push(recipe.to_string());
        }
    }
    assert!(failed.is_empty(), "{} of {} have failed:\n{}", failed.len(), chosen.len(), failed.join("\n"));
}

/// `TIDEGATE_RECIPES` is `all`, or a part of the name of a page.
#[test]
fn every_recipe_keeps_a_plain_and_a_metered_site_working() {
    let Some(pages) = needs::campaign("TIDEGATE_RECIPES") else { return };
    for uplink in [Uplink::Plain, Uplink::Metered] {
        check_recipes(uplink, |recipe| pages == "all" || recipe.page.contains(&pages));
    }
}

#[test]
#[ignore = "slow"]
fn each_recipe_with_rules_has_its_effect_and_keeps_the_site_working() {
    check_recipes(Uplink::Plain, Recipe::has_rules);
}

#[test]
#[ignore = "slow"]
fn each_recipe_that_replaces_tables_keeps_the_site_working() {
    check_recipes(Uplink::Plain, |recipe| recipe.place == Place::Tables);
}

#[test]
#[ignore = "slow"]
fn each_recipe_with_rules_has_its_effect_on_a_metered_site() {
    check_recipes(Uplink::Metered, Recipe::has_rules);
}

#[test]
fn a_reload_prints_the_warnings_of_check() {
    let Some(_) = tools::mosquitto() else { return };
    let site = Site::start("", Uplink::Plain);
    assert!(!site.run("reload").contains("warning"));
    site.write_config(&(site.config() + "[[bridge.in]]\nfilter = 'commands/#'"));
    let printed = site.run("reload");
    assert!(printed.contains("remove mark_path = false"), "{printed}");
}
