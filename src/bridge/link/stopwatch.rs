//! Adds up time over several connections.

use tidegate_model::Mono;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Stopwatch {
    /// The time that the stopwatch had counted when it was last stopped.
    counted_millis: u64,
    /// When the stopwatch was started. `None` while it is stopped.
    started_at: Option<Mono>,
}

impl Stopwatch {
    pub(super) fn stopped_at(counted_millis: u64) -> Self {
        Self { counted_millis, started_at: None }
    }

    pub(super) fn started(now: Mono) -> Self {
        Self { counted_millis: 0, started_at: Some(now) }
    }

    /// Starts or resumes the stopwatch, unless it runs already.
    pub(super) fn start(&mut self, now: Mono) {
        self.started_at.get_or_insert(now);
    }

    pub(super) fn stop(&mut self, now: Mono) {
        *self = Self::stopped_at(self.millis(now));
    }

    pub(super) fn millis(&self, now: Mono) -> u64 {
        self.counted_millis.saturating_add(self.started_at.map_or(0, |at| now.millis_since(at)))
    }

    pub(super) fn millis_at_last_stop(&self) -> u64 {
        self.counted_millis
    }

    /// When the stopwatch shows `millis`. `None`: it is stopped.
    pub(super) fn reaches(&self, millis: u64) -> Option<Mono> {
        Some(self.started_at?.plus_millis(millis.saturating_sub(self.counted_millis)))
    }
}
