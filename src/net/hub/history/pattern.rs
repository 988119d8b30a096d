//! How regularly a client connects or publishes. Times are seconds since the start.

/// A device counts as regular after this many similar intervals.
const REGULAR: u8 = 20;
/// Messages closer together than this count as one.
const SAME_S: u32 = 30;
/// Tolerance for the minute between two samples.
const SLACK_S: u32 = 60;
/// A client counts as silent after at least this many of its usual pauses.
const PAUSES: u32 = 3;
/// After this long a device counts as removed.
pub(super) const GONE_S: u32 = 7 * 86_400;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SendPattern {
    /// When the client last connected or published; `None` if it never has.
    last_s: Option<u32>,
    /// The usual pause.
    pause_s: u32,
    /// The number of consecutive pauses of about `pause_s`.
    times: u8,
}

impl SendPattern {
    /// Records that the client connected or published at `at_s`. A time before the last one changes nothing.
    pub(super) fn record(&mut self, at_s: u32) {
        let pause = self.last_s.map_or(0, |last_s| at_s.saturating_sub(last_s));
        self.last_s = self.last_s.max(Some(at_s));
        if pause < SAME_S {
            return;
        }
        // A much longer pause than usual breaks the pattern, which is then learned anew.
        if self.pause_s > 0 && pause > self.pause_s * 2 + SLACK_S {
            *self = Self { last_s: self.last_s, ..Self::default() };
            return;
        }
        self.pause_s = if self.pause_s == 0 { pause } else { (self.pause_s * 3 + pause) / 4 };
        self.times = self.times.saturating_add(1);
    }

    pub(super) fn last_s(&self) -> Option<u32> {
        self.last_s
    }

    pub(super) fn is_regular(&self) -> bool {
        self.times >= REGULAR
    }

    /// The length of the client's silence and its usual pause, in seconds. `None` unless the client was
    /// regular and has been silent for at least `after_s`.
    pub(super) fn silence(&self, after_s: u32, now_s: u32) -> Option<(u32, u32)> {
        let for_s = now_s.saturating_sub(self.last_s?);
        let silent = after_s.max(self.pause_s.saturating_mul(PAUSES))..GONE_S;
        (self.is_regular() && silent.contains(&for_s)).then_some((for_s, self.pause_s))
    }
}
