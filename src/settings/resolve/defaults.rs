//! The defaults of the limits that follow the machine's memory.
//!
//! The built-in defaults are for machines with more than 1 GiB. On a smaller one they are halved in *steps*,
//! which alternate between `sessions_max` and the other limits, until their sum *fits*: it takes at most half
//! of the memory. Configured values are never changed.
//!
//! Invariant: no default is lower than that of an empty file, because a lower limit would hide retained messages
//! or reject devices at the next start. So a limit that is set lower leaves room for the others, and one that is
//! set higher takes none. Only connections are an exception: TLS and WebSocket make each so dear that a small
//! board would run out of memory. Their handshakes and session state follow them.

use tidegate_model::BrokerConfig;
use tidegate_model::limits::unpack;
use tidegate_model::text::units::Count;

use super::KeyCheck;
use super::memory::{handshakes_within, not_fitted, three_quarters};
use crate::Listener;
use crate::raw::{MIB, RawConfig, RawLimits};
use crate::show::{memory_parts, memory_sum, tls_sessions_bytes};

/// Machines with more memory have the built-in defaults.
const SMALL_MACHINE_BYTES_MAX: u64 = 1024 * MIB;
/// From this memory on, queue memory, outboxes and read buffers keep their built-in defaults. They are small,
/// and a few large messages fill them.
const WHOLE_BUFFERS_BYTES_MIN: u64 = 300 * MIB;
/// The last step leaves a sixteenth of the sessions, and an eighth of the other limits.
const STEPS_MAX: u32 = 7;
/// More than any limit may be, so that sums stay in range.
const BYTES_MAX: u64 = 1 << 40;
/// The least that `limits.session_state_max` is if it was not set.
const SESSION_STATE_BYTES_MIN: u64 = 4 * MIB;

/// The defaults on a machine with `memory` bytes. On a large one, an unpacker gets more connections.
pub(super) fn choose(
    raw: &RawConfig,
    memory: Option<u64>,
    listeners: &[Listener],
    check: &KeyCheck<'_>,
) -> BrokerConfig {
    match memory.filter(|memory| *memory <= SMALL_MACHINE_BYTES_MAX) {
        Some(memory) => of_small_machine(&raw.limits, memory, listeners, check),
        None if raw.unpack.is_empty() => BrokerConfig::default(),
        None => with_connections(BrokerConfig::default(), unpack::CONNECTIONS_DEFAULT),
    }
}

/// Takes back the further connections that an unpacker gets by default, and the session state for them.
pub(super) fn without_further_connections(
    raw: &mut RawLimits,
    limits: &mut BrokerConfig,
    check: &KeyCheck<'_>,
) {
    let usual = BrokerConfig::default();
    if limits.connections_max <= usual.connections_max || check.origins.is_set("limits.connections_max") {
        return;
    }
    *raw = filled(raw, &usual, check);
    limits.connections_max = usual.connections_max;
    limits.session_state_bytes_max = raw.session_state_max.0;
}

/// The configured `limits`, with `defaults` for those that follow the machine and were not set.
pub(super) fn filled(limits: &RawLimits, defaults: &BrokerConfig, check: &KeyCheck<'_>) -> RawLimits {
    let fill = |key: &str, value: &mut u64, default: u64| {
        if !check.origins.is_set(key) {
            *value = default;
        }
    };
    let if_set =
        |key: &str, count: Count| if check.origins.is_set(key) { count.0.min(u16::MAX.into()) } else { 0 };
    let mut all = limits.clone();

    fill("limits.connections_max", &mut all.connections_max.0, defaults.connections_max.into());
    fill("limits.sessions_max", &mut all.sessions_max.0, defaults.sessions_max.into());
    let subscriptions = defaults.subscriptions_bytes_max;
    fill("limits.subscriptions_memory_max", &mut all.subscriptions_memory_max.0, subscriptions);
    fill("limits.retained_memory_max", &mut all.retained_memory_max.0, defaults.retained_bytes_max);

    // Keep each total at least as large as the single item that must fit into it.
    let queues = defaults.queue_memory_bytes_max.max(limits.queue_window_max.0);
    let outboxes = defaults.outboxes_bytes_max.max(limits.outbox_max.0);
    let buffers = defaults.read_buffers_bytes_max.max(limits.packet_max.0);
    fill("limits.queue_memory_max", &mut all.queue_memory_max.0, queues.min(limits.queue_memory_max.0));
    fill("limits.outboxes_max", &mut all.outboxes_max.0, outboxes.min(limits.outboxes_max.0));
    fill("limits.read_buffers_max", &mut all.read_buffers_max.0, buffers.min(limits.read_buffers_max.0));

    let window = if_set("limits.inflight_messages_max", limits.inflight_messages_max)
        .max(if_set("limits.receive_max", limits.receive_max));
    let state = session_state(all.connections_max.0, window);
    fill("limits.session_state_max", &mut all.session_state_max.0, state);
    all
}

/// The defaults on a machine with at most [`SMALL_MACHINE_BYTES_MAX`].
fn of_small_machine(
    limits: &RawLimits,
    memory: u64,
    listeners: &[Listener],
    check: &KeyCheck<'_>,
) -> BrokerConfig {
    let fitted_with = |listeners: &[Listener]| {
        first_fitting(memory, |step| {
            let configured = in_force(&filled(limits, step, check));
            fitted_sum(&lower_of(&configured, step), listeners)
        })
    };
    let beside_listeners = fitted_with(listeners);
    let mut defaults = with_connections(fitted_with(&[]), beside_listeners.connections_max);

    // Size the handshakes by the unconfigured limits. Handshakes are brief, so they may use up to 3/4 of the memory.
    let step_of_listeners = first_fitting(memory, |step| fitted_sum(step, listeners));
    // Add the TLS sessions to the ceiling, so that they lower no default, as in `not_fitted`.
    let ceiling = three_quarters(memory) + tls_sessions_bytes(&step_of_listeners, listeners);
    defaults.handshakes_max = handshakes_within(ceiling, &step_of_listeners, &[], listeners);

    if memory >= WHOLE_BUFFERS_BYTES_MIN {
        let whole = BrokerConfig::default();
        defaults.queue_memory_bytes_max = whole.queue_memory_bytes_max;
        defaults.outboxes_bytes_max = whole.outboxes_bytes_max;
        defaults.read_buffers_bytes_max = whole.read_buffers_bytes_max;
    }
    defaults
}

/// The first step whose `sum` fits a machine with `memory` bytes, or else the last step.
fn first_fitting(memory: u64, sum: impl Fn(&BrokerConfig) -> u64) -> BrokerConfig {
    let fitting = (0..STEPS_MAX).map(halved).find(|step| sum(step) <= memory / 2);
    fitting.unwrap_or_else(|| halved(STEPS_MAX))
}

/// The built-in defaults after so many steps.
fn halved(steps: u32) -> BrokerConfig {
    let times = steps / 2;
    let large = BrokerConfig::default();
    let connections = large.connections_max >> times;
    let small = BrokerConfig {
        sessions_max: large.sessions_max >> steps.div_ceil(2),
        subscriptions_bytes_max: large.subscriptions_bytes_max >> times,
        retained_bytes_max: large.retained_bytes_max >> times,
        queue_memory_bytes_max: large.queue_memory_bytes_max >> times,
        outboxes_bytes_max: large.outboxes_bytes_max >> times,
        read_buffers_bytes_max: large.read_buffers_bytes_max >> times,
        ..large
    };
    with_connections(small, connections)
}

/// `limits` with so many connections, and the session state for them.
fn with_connections(limits: BrokerConfig, connections_max: u32) -> BrokerConfig {
    let session_state_bytes_max = session_state(connections_max.into(), 0);
    BrokerConfig { connections_max, session_state_bytes_max, ..limits }
}

/// The default of `limits.session_state_max`: room for a will of each connection, and for a configured `window`
/// of messages in flight.
fn session_state(connections: u64, window: u64) -> u64 {
    let bytes = connections.saturating_mul(2 << 10).max(window * (20 << 10));
    bytes.clamp(SESSION_STATE_BYTES_MIN, BYTES_MAX).next_multiple_of(MIB)
}

/// The part of the memory sum that has to fit, in bytes.
fn fitted_sum(limits: &BrokerConfig, listeners: &[Listener]) -> u64 {
    memory_sum(&memory_parts(limits, &[], listeners)) - not_fitted(limits, listeners)
}

/// The limits that decide the step. Their ranges are not checked yet, so large values are capped.
fn in_force(limits: &RawLimits) -> BrokerConfig {
    let count = |count: Count| u32::try_from(count.0).unwrap_or(u32::MAX);
    BrokerConfig {
        connections_max: count(limits.connections_max),
        sessions_max: count(limits.sessions_max),
        session_state_bytes_max: limits.session_state_max.0.min(BYTES_MAX),
        subscriptions_bytes_max: limits.subscriptions_memory_max.0.min(BYTES_MAX),
        retained_bytes_max: limits.retained_memory_max.0.min(BYTES_MAX),
        queue_memory_bytes_max: limits.queue_memory_max.0.min(BYTES_MAX),
        outboxes_bytes_max: limits.outboxes_max.0.min(BYTES_MAX),
        read_buffers_bytes_max: limits.read_buffers_max.0.min(BYTES_MAX),
        store_queue_bytes_max: limits.store_queue_max.0.min(BYTES_MAX),
        ..BrokerConfig::default()
    }
}

/// For each limit of [`in_force`], the lower of the two values.
fn lower_of(a: &BrokerConfig, b: &BrokerConfig) -> BrokerConfig {
    BrokerConfig {
        connections_max: a.connections_max.min(b.connections_max),
        sessions_max: a.sessions_max.min(b.sessions_max),
        session_state_bytes_max: a.session_state_bytes_max.min(b.session_state_bytes_max),
        subscriptions_bytes_max: a.subscriptions_bytes_max.min(b.subscriptions_bytes_max),
        retained_bytes_max: a.retained_bytes_max.min(b.retained_bytes_max),
        queue_memory_bytes_max: a.queue_memory_bytes_max.min(b.queue_memory_bytes_max),
        outboxes_bytes_max: a.outboxes_bytes_max.min(b.outboxes_bytes_max),
        read_buffers_bytes_max: a.read_buffers_bytes_max.min(b.read_buffers_bytes_max),
        store_queue_bytes_max: a.store_queue_bytes_max.min(b.store_queue_bytes_max),
        ..BrokerConfig::default()
    }
}
