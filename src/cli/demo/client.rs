//! Moves the bytes of a simulated client: connects, connects again after a jittered pause, keeps the
//! connection alive.
//!
//! Bounds: [`BUFFER_BYTES_MAX`] for each direction's buffer (nothing is read while more waits to be written),
//! [`CONNECT_MILLIS_MAX`] for a connection attempt, [`SILENCE_MILLIS_MAX`] without a sign of the peer.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, bail};
use tidegate_model::Random;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};

use super::device::{SimulatedClient, write_ping};

/// Bytes that wait in one direction.
pub(crate) const BUFFER_BYTES_MAX: usize = 64 << 10;

/// Milliseconds for a connection attempt.
pub(crate) const CONNECT_MILLIS_MAX: u64 = 2000;

/// Idle timeout in milliseconds. A ping is sent after half of it.
pub(crate) const SILENCE_MILLIS_MAX: u64 = 10_000;

/// Shortest and longest pause between two attempts, in milliseconds.
const PAUSE_MILLIS: std::ops::Range<u64> = 50..500;

/// Timer interval of a client that does not publish, in milliseconds.
const IDLE_TICK_MILLIS: u64 = 100;

/// Shortest timer interval in milliseconds.
const TICK_MILLIS_MIN: u64 = 5;

/// How fast a simulated device publishes, and until when.
#[derive(Clone, Debug)]
pub struct PublishRate {
    /// Messages per second.
    pub per_second: u32,
    /// The device publishes only while this is `true`.
    pub publishing: watch::Receiver<bool>,
}

/// Counts how many messages are due.
struct Pacer {
    rate: Option<PublishRate>,
    start: Instant,
    published: u64,
}

impl Pacer {
    fn due(&mut self, now: Instant) -> u64 {
        let Some(rate) = &self.rate else {
            return 0;
        };
        if !*rate.publishing.borrow() {
            return 0;
        }
        let micros = u64::try_from(now.duration_since(self.start).as_micros()).unwrap_or(u64::MAX);
        let target = micros.saturating_mul(u64::from(rate.per_second)) / 1_000_000;
        let due = target.saturating_sub(self.published);
        self.published += due;
        due
    }

    fn tick(&self) -> Duration {
        let millis =
            self.rate.as_ref().map_or(IDLE_TICK_MILLIS, |rate| 1000 / u64::from(rate.per_second.max(1)));
        Duration::from_millis(millis.clamp(TICK_MILLIS_MIN, IDLE_TICK_MILLIS))
    }
}

/// Runs `client` against `address` until the task is aborted. `seed` spreads clients over time.
pub async fn run(
    address: SocketAddr,
    mut client: impl SimulatedClient,
    rate: Option<PublishRate>,
    seed: u64,
) {
    let mut jitter = Random(seed);
    let first = Duration::from_millis(jitter.below(50));
    let mut pacer = Pacer { rate, start: Instant::now() + first, published: 0 };
    let mut out = Vec::new();
    sleep(first).await;
    loop {
        out.clear();
        if let Err(error) = connection(address, &mut client, &mut pacer, &mut out).await {
            tracing::debug!(%address, %error, "a simulated client lost its connection");
        }
        // Pause with jitter before reconnecting. Messages that fall due meanwhile are published afterwards.
        sleep(Duration::from_millis(jitter.between(PAUSE_MILLIS.start, PAUSE_MILLIS.end - 1))).await;
    }
}

async fn connection(
    address: SocketAddr,
    client: &mut impl SimulatedClient,
    pacer: &mut Pacer,
    out: &mut Vec<u8>,
) -> anyhow::Result<()> {
    let mut stream = timeout(Duration::from_millis(CONNECT_MILLIS_MAX), TcpStream::connect(address))
        .await
        .context("the connection attempt took too long")?
        .and_then(|stream| stream.set_nodelay(true).map(|()| stream))?;
    let (mut reader, mut writer) = stream.split();
    client.open(out);
    let mut ticker = interval(pacer.tick());
    ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut input = Vec::with_capacity(BUFFER_BYTES_MAX);
    let mut silence = Silence::new();
    loop {
        tokio::select! {
            read = reader.read_buf(&mut input), if out.len() < BUFFER_BYTES_MAX => {
                if read? == 0 {
                    bail!("the peer closed the connection");
                }
                silence = Silence::new();
                let taken = client.receive(&input, out)?;
                input.drain(..taken);
                if input.len() >= BUFFER_BYTES_MAX {
                    bail!("the peer sent a packet that is too large");
                }
            }
            written = writer.write(out), if !out.is_empty() => {
                let written = written?;
                out.drain(..written);
            }
            _ = ticker.tick() => {
                client.publish(pacer.due(Instant::now()), out);
                silence.check(out)?;
            }
        }
    }
}

/// Time since the last packet from the peer.
struct Silence {
    since: Instant,
    pinged: bool,
}

impl Silence {
    fn new() -> Self {
        Self { since: Instant::now(), pinged: false }
    }

    fn check(&mut self, out: &mut Vec<u8>) -> anyhow::Result<()> {
        let silent = self.since.elapsed();
        if silent > Duration::from_millis(SILENCE_MILLIS_MAX) {
            bail!("the peer does not answer");
        }
        if silent > Duration::from_millis(SILENCE_MILLIS_MAX / 2) && !self.pinged {
            self.pinged = true;
            write_ping(out);
        }
        Ok(())
    }
}
