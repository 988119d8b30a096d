//! The network between a bridge and its central broker. It reads the bridge's login from the wire, so that
//! both programs are awaited in the same way.

use std::net::SocketAddr;
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use crate::harness::{PATIENCE, Proxy, Witness};

const CONNACK: u8 = 0x20;
const SUBSCRIBE: u8 = 0x82;
const SUBACK: u8 = 0x90;

pub struct Uplink {
    proxy: Proxy,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    handshake: Mutex<Handshake>,
    changed: Condvar,
}

/// How far the newest connection has come.
#[derive(Default)]
struct Handshake {
    accepted: bool,
    /// The body of each SUBSCRIBE, in which its filters stand as text.
    subscribes: Vec<String>,
    subacks: usize,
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

    /// Returns when the bridge has logged in.
    pub fn mend(&self) {
        *self.shared.handshake.lock().unwrap() = Handshake::default();
        self.proxy.mend();
        assert!(self.reaches(PATIENCE, |handshake| handshake.accepted), "the bridge does not log in");
    }

    /// Whether the central broker confirms all these filters within `wait`.
    pub fn subscribes(&self, filters: &[String], wait: Duration) -> bool {
        self.reaches(wait, |handshake| {
            let confirmed = || handshake.subscribes.iter().take(handshake.subacks);
            filters.iter().all(|filter| confirmed().any(|body| body.contains(filter)))
        })
    }

    fn reaches(&self, wait: Duration, goal: impl Fn(&Handshake) -> bool) -> bool {
        let handshake = self.shared.handshake.lock().unwrap();
        let (handshake, _) =
            self.shared.changed.wait_timeout_while(handshake, wait, |now| !goal(now)).unwrap();
        goal(&handshake)
    }
}

fn witness(shared: Arc<Shared>) -> Witness {
    let mut unread = Vec::new();
    Box::new(move |bytes| {
        unread.extend_from_slice(bytes);
        while let Some((first_byte, body)) = take_packet(&mut unread) {
            let mut handshake = shared.handshake.lock().unwrap();
            match first_byte {
                CONNACK => *handshake = Handshake { accepted: body[1] == 0, ..Handshake::default() },
                SUBSCRIBE => handshake.subscribes.push(String::from_utf8_lossy(&body).into_owned()),
                SUBACK => handshake.subacks += 1,
                _ => continue,
            }
            shared.changed.notify_all();
        }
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
