//! When clients last connected or published, for detecting silent ones.
//!
//! Bound: [`LOGINS_MAX`] logins between two calls of [`LastSeen::take`].

use std::sync::Arc;

use tidegate_model::{ConnId, Mono};

const LOGINS_MAX: usize = 1024;
/// Once their names take so many bytes, only short ones are added.
const NAMES_BYTES_MAX: usize = 128 << 10;

/// Activity since the last call. Times are in seconds since the start.
#[derive(Debug, Default)]
pub(super) struct LastSeen {
    logins: Vec<(Box<str>, u32)>,
    taken_s: u32,
}

impl LastSeen {
    /// Notes the login of a client, if it has its own client identifier.
    pub(super) fn note_login(&mut self, client: &str, now: Mono) {
        let names_bytes = || self.logins.iter().map(|(name, _)| name.len()).sum::<usize>();
        let fits =
            client.len() <= NAMES_BYTES_MAX / LOGINS_MAX || names_bytes() + client.len() <= NAMES_BYTES_MAX;
        if self.logins.len() < LOGINS_MAX && !client.is_empty() && fits {
            self.logins.push((client.into(), seconds(now)));
        }
    }

    /// The logins since the last call, and those of `published` whose last message came since then.
    pub(super) fn take(
        &mut self,
        published: impl Iterator<Item = (ConnId, u32)>,
        client_id: impl Fn(ConnId) -> Option<Arc<str>>,
        now: Mono,
    ) -> Vec<(Box<str>, u32)> {
        let mut seen = std::mem::take(&mut self.logins);
        let since = std::mem::replace(&mut self.taken_s, seconds(now)).max(1);
        let recent = published.filter(|(_, at)| *at >= since);
        seen.extend(recent.filter_map(|(id, at)| Some(((*client_id(id)?).into(), at))));
        seen
    }
}

fn seconds(now: Mono) -> u32 {
    (now.as_millis() / 1000) as u32
}
