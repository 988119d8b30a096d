//! A central program that copies the properties of a reading into its commands, as a flow of Node-RED does.
//!
//! Such a command carries the site's own path mark. The model follows it as any other, and excuses none.

use std::collections::BTreeMap;

use super::model::Kind;
use super::setup::Setup;
use super::world::World;
use super::{FIXED, no_room, run_all};
use crate::kit::Random;
use crate::kit::mqtt::Publish;
use crate::kit::scripted::Protocol;

/// The name of this module in the tally.
const WITH_COPIED_MARK: &str = "commands with a copied mark";

/// By site, the properties of the last reading that a consumer has got.
#[derive(Default)]
pub struct Flow(BTreeMap<usize, Vec<u8>>);

impl Flow {
    /// The flow of a run, if it has one.
    pub fn draw(seed: u64, setup: &Setup) -> Option<Self> {
        // A queue with `bytes_max` has room only for the commands without properties.
        let has_room = setup.sites.iter().all(|site| !site.has_inbox_bytes_max);
        let may_copy = no_room::may_be_drawn(seed) && setup.protocol() == Protocol::Mqtt && has_room;
        (may_copy && Random(seed ^ (43 << 32)).one_in(3)).then(Self::default)
    }

    pub fn copy_into(&self, command: &mut Publish, site: usize) {
        command.properties = self.0.get(&site).cloned().unwrap_or_default();
    }
}

impl World {
    /// A consumer has got `publish`.
    pub fn feed_flow(&mut self, publish: &Publish) {
        let Some(flow) = &mut self.flow else { return };
        let message = self.model.identify(&publish.payload).map(|number| &self.model.messages[number]);
        if let Some(reading) = message.filter(|message| message.kind == Kind::Reading) {
            flow.0.insert(reading.site, publish.properties.clone());
        }
    }

    /// Counts a command that has arrived, if it carries the mark of a site.
    pub fn count_copied_mark(&mut self, command: &Publish) {
        let properties = String::from_utf8_lossy(&command.properties);
        if self.setup.sites.iter().any(|site| properties.contains(&format!("{}#", site.host))) {
            self.tally.count(WITH_COPIED_MARK, 1);
        }
    }
}

#[test]
#[ignore = "slow"]
fn commands_arrive_although_they_carry_the_mark_of_a_reading() {
    let has_flow = |seed: &u64| World::new(*seed).flow.is_some();
    run_all((FIXED.end..).filter(has_flow).take(8)).require(&[WITH_COPIED_MARK]);
}
