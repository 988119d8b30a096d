//! The network between a bridge and its central broker. It reads the bridge's login from the wire, so that
//! both programs are awaited in the same way.

use std::net::SocketAddr;
use std::sync::{Arc, Condvar, Mutex};
use std::time::{Duration, Instant};

use crate::harness::{PATIENCE, Proxy, Witness};

const CONNACK: u8 = 0x20;
const PUBACK: u8 = 0x40;
const SUBSCRIBE: u8 = 0x82;
const SUBACK: u8 = 0x90;
const UNSUBSCRIBE: u8 = 0xa2;
/// A command and an UNSUBSCRIBE that the test sees so far apart may still meet at a busy central broker.
const GAP_MARGIN: Duration = Duration::from_millis(250);
/// A bridge that has sent nothing for so long holds its messages back. It is longer than a pack waits.
const SEND_GRACE: Duration = Duration::from_secs(2);

pub struct Uplink {
    proxy: Proxy,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    progress: Mutex<Progress>,
    changed: Condvar,
    /// When each UNSUBSCRIBE has passed, on any connection.
    unsubscribed_at: Mutex<Vec<Instant>>,
}

/// How far the newest connection has come.
#[derive(Default)]
struct Progress {
    /// Accepted logins since the uplink was mended.
    logins: usize,
    has_puback: bool,
    /// The body of each SUBSCRIBE, in which its filters stand as text.
    subscribes: Vec<String>,
    subacks: usize,
    /// Until the uplink stalls, in both directions together.
    bytes_left: usize,
}

impl Uplink {
    /// It begins cut.
    pub fn to(central: SocketAddr) -> Self {
        let shared = Arc::new(Shared::default());
        let watched = Arc::clone(&shared);
        let proxy = Proxy::watched(central, move || [(); 2].map(|()| witness(Arc::clone(&watched)))).unwrap();
        proxy.cut();
        Self { proxy, shared }
    }

    pub fn address(&self) -> SocketAddr {
        self.proxy.address()
    }

    pub fn cut(&self) {
        self.proxy.cut();
    }

    /// Passes so many more bytes, and then loses all without telling either end.
    pub fn stall_after(&self, bytes: usize) {
        self.shared.progress.lock().unwrap().bytes_left = bytes;
        self.proxy.swallow_after(bytes);
    }

    /// Returns when nothing passes any more, also if the bridge sends fewer bytes than were left.
    pub fn await_stall(&self) {
        self.reaches(SEND_GRACE, |progress| progress.bytes_left == 0);
        self.proxy.swallow();
    }

    /// Returns when the bridge has logged in.
    pub fn mend(&self) {
        *self.shared.progress.lock().unwrap() = Progress::default();
        self.proxy.mend();
        assert!(self.reaches(PATIENCE, |progress| progress.logins > 0), "the bridge does not log in");
    }

    /// Returns when the bridge uses a login: its online state or a subscription is acknowledged. The result
    /// is the number of logins that it has left unused.
    pub fn await_use(&self) -> usize {
        let is_used = self.reaches(PATIENCE, |progress| progress.has_puback || progress.subacks > 0);
        assert!(is_used, "the bridge does not use its login");
        self.shared.progress.lock().unwrap().logins - 1
    }

    /// Whether the central broker confirms all these filters within `wait`.
    pub fn subscribes(&self, filters: &[String], wait: Duration) -> bool {
        self.reaches(wait, |progress| {
            let confirmed = || progress.subscribes.iter().take(progress.subacks);
            filters.iter().all(|filter| confirmed().any(|body| body.contains(filter)))
        })
    }

    /// Whether the bridge has ended a subscription at about this time.
    pub fn has_gap_near(&self, time: Instant) -> bool {
        let is_near = |at: &Instant| time.max(*at) - time.min(*at) <= GAP_MARGIN;
        self.shared.unsubscribed_at.lock().unwrap().iter().any(is_near)
    }

    fn reaches(&self, wait: Duration, goal: impl Fn(&Progress) -> bool) -> bool {
        let progress = self.shared.progress.lock().unwrap();
        let (progress, _) = self.shared.changed.wait_timeout_while(progress, wait, |now| !goal(now)).unwrap();
        goal(&progress)
    }
}

fn witness(shared: Arc<Shared>) -> Witness {
    let mut unread = Vec::new();
    Box::new(move |bytes| {
        let mut progress = shared.progress.lock().unwrap();
        progress.bytes_left = progress.bytes_left.saturating_sub(bytes.len());
        unread.extend_from_slice(bytes);
        while let Some((first_byte, body)) = take_packet(&mut unread) {
            match first_byte {
                CONNACK if body[1] == 0 => {
                    *progress = Progress { logins: progress.logins + 1, ..Progress::default() }
                }
                PUBACK => progress.has_puback = true,
                SUBSCRIBE => progress.subscribes.push(String::from_utf8_lossy(&body).into_owned()),
                SUBACK => progress.subacks += 1,
                UNSUBSCRIBE => shared.unsubscribed_at.lock().unwrap().push(Instant::now()),
                _ => {}
            }
        }
        shared.changed.notify_all();
    })
}

/// Removes a whole packet of any MQTT version. Returns its first byte and its body.
fn take_packet(unread: &mut Vec<u8>) -> Option<(u8, Vec<u8>)> {
    let start = 2 + unread.iter().skip(1).position(|byte| byte & 0x80 == 0)?;
    let length = unread[1..start].iter().rfold(0, |sum, byte| sum * 128 + usize::from(byte & 0x7f));
    let packet = (unread[0], unread.get(start..start + length)?.to_vec());
    unread.drain(..start + length);
    Some(packet)
}
