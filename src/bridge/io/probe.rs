//! Looks at home beside the connection in use.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;

use super::LinkClock;
use super::connect::Lookup;
use super::dial::Dialer;
use super::secrets::credentials;
use super::socket::{Socket, Turn, Wire};
use crate::config::LinkConfig;
use crate::targets::ProbeDepth;
use crate::upstream::probe::{LoginProbe, ProbeResult};

/// Ways to log in that one look tries.
const LOGINS_MAX: usize = 6;
/// Time to take leave of an upstream.
const PARTING_MAX: Duration = Duration::from_secs(1);

/// A look that goes on. It gives back who looked, and what it has shown.
pub type Looking = Pin<Box<dyn Future<Output = (Box<Watcher>, Result<(), String>)> + Send>>;

/// Looks at home, one look at a time.
pub struct Watcher {
    config: Arc<LinkConfig>,
    dialer: Dialer,
    login_probe: LoginProbe,
    clock: LinkClock,
}

impl Watcher {
    /// For this link.
    pub fn new(config: Arc<LinkConfig>, lookup: Lookup, clock: LinkClock) -> Self {
        // A lookup that hangs must not hold up the link itself.
        let dialer = Dialer::new(config.clone(), lookup);
        Self { login_probe: LoginProbe::new(&config), dialer, config, clock }
    }

    /// A look has found no session of the link at home.
    pub fn take_lost_session(&mut self) -> bool {
        self.login_probe.take_lost_session()
    }

    /// Has a look.
    pub fn look(mut self: Box<Self>, how: ProbeDepth) -> Looking {
        Box::pin(async move {
            let seen = self.see(how).await;
            (self, seen)
        })
    }

    async fn see(&mut self, how: ProbeDepth) -> Result<(), String> {
        for _ in 0..LOGINS_MAX {
            let stream = self.dialer.reach(0).await?;
            if how == ProbeDepth::Knock {
                return Ok(());
            }
            let patience = Duration::from_millis(self.config.connect_timeout_millis);
            let answer = timeout(patience, self.log_in(stream)).await;
            match answer.map_err(|_| format!("no answer to the login within {} ms", patience.as_millis()))? {
                ProbeResult::Welcome => return Ok(()),
                ProbeResult::TryAgain => {}
                ProbeResult::No(why) => return Err(why),
            }
        }
        Err("the upstream takes no way to log in".to_owned())
    }

    async fn log_in(&mut self, stream: Box<dyn Wire>) -> ProbeResult {
        let Self { config, login_probe, clock, .. } = self;
        let now = || clock.now().mono;
        let mut socket = Socket::new(stream);
        let entered =
            credentials(config).and_then(|login| login_probe.enter(login, now(), &mut socket.output));
        if let Err(why) = entered {
            return ProbeResult::No(why);
        }
        loop {
            let Socket { input, output, .. } = &mut socket;
            if let Some(answer) = login_probe.receive(input, now(), output) {
                part(socket).await;
                return answer;
            }
            match socket.turn(true).await {
                Ok(Turn::Read | Turn::Written) => {}
                Ok(Turn::Closed) => {
                    return login_probe.lost("the upstream closed the connection".to_owned(), now());
                }
                Err(e) => return login_probe.lost(format!("the connection broke: {e}"), now()),
            }
        }
    }
}

/// Has everything that was written arrive, and ends the connection.
pub async fn part(socket: Socket) {
    // A peer that is gone needs no goodbye.
    drop(timeout(PARTING_MAX, socket.part()).await);
}
