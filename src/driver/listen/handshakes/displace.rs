//! Which handshake gives way to a new connection at `handshakes_max`.

use std::net::IpAddr;
use std::time::Duration;

use tidegate_net::hub::choose_displaced;

/// How long a small device may need to compute its first message.
const FIRST_BYTE_TIME: Duration = Duration::from_secs(2);
/// How long a slow device may need for its whole handshake.
const HANDSHAKE_TIME: Duration = Duration::from_secs(20);
/// The most new connections that are spared, since every client is silent for a moment.
const SPARED_MAX: usize = 16;
/// The spared ones never get more than all places divided by this number.
const SPARED_DIVISOR: usize = 16;
/// The candidates among which the address with the most is sought. More would slow down accepting.
const COMPARED_MAX: usize = 128;

/// How a handshake is doing, in the order in which handshakes give way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum HandshakeProgress {
    /// The peer has sent nothing in [`FIRST_BYTE_TIME`].
    Silent,
    /// The peer has not finished in [`HANDSHAKE_TIME`].
    Stalled,
    /// The peer has just connected, and has sent nothing yet.
    New,
    Active,
}

impl HandshakeProgress {
    pub(super) fn of(has_sent: bool, age: Duration) -> Self {
        match has_sent {
            false if age >= FIRST_BYTE_TIME => Self::Silent,
            false => Self::New,
            true if age >= HANDSHAKE_TIME => Self::Stalled,
            true => Self::Active,
        }
    }
}

/// The index of the handshake to end. Among those of the worst standing, the address with the most loses its
/// oldest. The older half of the active ones is safe: otherwise a crowd of devices would end each handshake
/// just before it is done.
pub(super) fn choose(oldest_first: &[(HandshakeProgress, Option<IpAddr>)]) -> Option<usize> {
    let with = |standing| oldest_first.iter().enumerate().filter(move |(_, (its, _))| *its == standing);
    let mut worst = oldest_first.iter().map(|(standing, _)| *standing).min()?;
    let spared = SPARED_MAX.min(oldest_first.len() / SPARED_DIVISOR);
    if worst == HandshakeProgress::New && with(worst).count() <= spared {
        worst = HandshakeProgress::Active;
    }
    let safe = if worst == HandshakeProgress::Active { with(worst).count() / 2 } else { 0 };
    choose_displaced(with(worst).skip(safe).take(COMPARED_MAX).map(|(at, (_, address))| (at, *address)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each handshake has whether its peer has sent anything, its age in seconds, and its host.
    fn chosen(handshakes: [(bool, u64, u8); 3]) -> Option<usize> {
        choose(&handshakes.map(|(has_sent, age, host)| {
            (HandshakeProgress::of(has_sent, Duration::from_secs(age)), Some([10, 0, 0, host].into()))
        }))
    }

    #[test]
    fn silence_gives_way_first_but_a_stalled_handshake_before_a_new_connection() {
        assert_eq!(chosen([(true, 3, 1), (true, 1, 1), (false, 0, 2)]), Some(2));
        assert_eq!(chosen([(true, 60, 1), (false, 5, 2), (false, 0, 3)]), Some(1));
        assert_eq!(chosen([(true, 60, 1), (true, 50, 2), (false, 0, 3)]), Some(0));
    }

    #[test]
    fn in_a_crowd_neither_the_oldest_nor_the_newest_gives_way() {
        let mut crowd = vec![(HandshakeProgress::Active, None); 100];
        crowd.push((HandshakeProgress::New, None));
        assert_eq!(choose(&crowd), Some(50));
        crowd.extend([(HandshakeProgress::New, None); 10]);
        assert_eq!(choose(&crowd), Some(100));
    }
}
