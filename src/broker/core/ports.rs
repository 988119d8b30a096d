//! A *port* lists all that one part may do to the core. The part takes the port, and never the [`Dispatcher`].
//!
//! The port of the expected devices and the presence is in [`states`](super::publish::states).

use tidegate_model::{Durability, Message, Now};

use super::{CoreView, Dispatcher, Timers};
use crate::core::publish::AcceptedPublish;
use crate::core::publish::rejection::PublishRejection;
use crate::state::journal::Journal;
use crate::state::origin::MessageOrigin;

/// What every port has: a part reads the core, stores its own rows, and sets its own timers.
pub(crate) trait Port {
    fn view(&self) -> CoreView<'_>;
    fn journal(&mut self) -> &mut Journal;
    fn timers(&mut self) -> &mut Timers;
}

/// The port of the wills.
pub(crate) trait WillPort: Port {
    /// Whether the broker is saturated, so that a will must be left for a later turn.
    fn must_defer(&self) -> bool;

    /// The durability that the topic rules give to this topic.
    fn durability_of(&mut self, topic: &str) -> Durability;

    /// Publishes and counts a will. After an error nobody has got it.
    fn publish_will(&mut self, will: &Message, now: Now) -> Result<AcceptedPublish, PublishRejection>;

    /// Counts a will that its owner may no longer publish.
    fn count_denied_will(&mut self);
}

impl Port for Dispatcher {
    #[inline(always)]
    fn view(&self) -> CoreView<'_> {
        Self::view(self)
    }

    fn journal(&mut self) -> &mut Journal {
        &mut self.journal
    }

    fn timers(&mut self) -> &mut Timers {
        &mut self.timers
    }
}

impl WillPort for Dispatcher {
    fn must_defer(&self) -> bool {
        Self::must_defer(self)
    }

    fn durability_of(&mut self, topic: &str) -> Durability {
        self.classes.durability_of(topic, &mut self.router)
    }

    fn publish_will(&mut self, will: &Message, now: Now) -> Result<AcceptedPublish, PublishRejection> {
        let accepted = self.distribute(will, will.topic(), MessageOrigin::Internal, now)?;
        self.stats.wills += 1;
        Ok(accepted)
    }

    fn count_denied_will(&mut self) {
        self.stats.denied_publishes += 1;
    }
}
