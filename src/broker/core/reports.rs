//! Connects the path of a message with its [delivery reports](crate::state::delivery_reports).

use tidegate_model::bridge::BRIDGE_PREFIX;
use tidegate_model::delivery_report::{Reason, Recipient};
use tidegate_model::{Message, Now, Outflow, SessionKey};

use super::publish::PlannedCopy;
use crate::core::Dispatcher;
use crate::core::classes::is_memory_group;
use crate::state::delivery_reports::NewCopy;
use crate::state::delivery_reports::copy::CommandCopy;
use crate::state::origin::MessageOrigin;
use crate::state::router::Sink;

/// The most expiries and reports that one turn serves.
const PER_TURN_MAX: usize = 256;

/// Hands the copies of a command to the delivery reports, after they have joined their queues and before they are
/// sent.
#[inline(never)]
pub(super) fn track(
    d: &mut Dispatcher,
    command: &Message,
    digest: &Message,
    plan: &[PlannedCopy],
    origin: MessageOrigin<'_>,
    now: Now,
) {
    // Count a retained command as one that may arrive in any case, at the next subscription.
    let for_nobody =
        CommandCopy { digest: digest.clone(), to: Recipient::default(), may_arrive: command.retain() };
    let mut copies: Vec<_> = plan.iter().map(|it| copy_for(d, it, command, for_nobody.clone())).collect();
    if copies.is_empty() && origin.is_late(command) {
        copies.push((CommandCopy { may_arrive: false, ..for_nobody }, Err(Reason::Expired)));
    } else if copies.is_empty() {
        copies.push((for_nobody, Err(Reason::NoSubscriber)));
    }

    // Let the rows take no more of a full disk than the states of expected devices: the rest is for alarms.
    if d.disk.admit_new_row(u64::from(digest.size()) * copies.len() as u64, false, &mut d.journal) {
        d.reports.on_command(copies, &d.queues, &mut d.journal, now);
    } else {
        d.reports.count_lost(copies.len());
    }
}

/// Gives `copy` the recipient of the `planned` one, and finds out what has become of it.
fn copy_for(d: &Dispatcher, planned: &PlannedCopy, command: &Message, mut copy: CommandCopy) -> NewCopy {
    let of_session = |key: SessionKey| Recipient {
        name: (**d.sessions[key].client_id()).into(),
        user: d.access.known_user(&d.sessions[key]).cloned(),
    };
    copy.to = match planned.sink {
        Sink::Session(key) => of_session(key),
        Sink::Group(key) => {
            let group = &d.groups[key];
            // Count a job that expires as one that may arrive, if an operator can move its dead letter back.
            copy.may_arrive |= group.def().is_some_and(|def| def.dead_letter_expired);
            match group.members().first() {
                Some(owner) if is_memory_group(group) => of_session(owner.session),
                _ => Recipient { name: group.name().into(), user: None },
            }
        }
    };

    let place = if !planned.queued {
        Err(if d.planner().reaches_somebody(planned) { Reason::NoAck } else { Reason::Offline })
    } else if !planned.joined() {
        let cause = planned.skipped_for.unwrap_or_else(|| d.queues[planned.queue].drop_cause(command));
        Err(Outflow::Dropped(cause).into())
    } else if copy.to.name.starts_with(BRIDGE_PREFIX) {
        Err(Reason::Forwarded)
    } else {
        Ok((planned.queue, planned.seq))
    };
    (copy, place)
}

/// Reports the copies that have expired, and publishes the waiting reports.
#[inline(never)]
pub(crate) fn tick(d: &mut Dispatcher, now: Now) {
    for _ in 0..PER_TURN_MAX {
        if d.must_defer() {
            break;
        }
        if d.reports.poll_expired(&mut d.journal, now.mono).is_none() {
            let Some((number, report)) = d.reports.next_report(&d.calendar, now) else { break };
            // Send the report only after the commit, or a crash could undo what it says.
            d.atomically(|d| match d.distribute(&report, report.topic(), MessageOrigin::Report, now) {
                Ok(_) => d.reports.on_published(number, &mut d.journal),
                Err(_) => d.reports.on_no_room(now.mono),
            });
        }
        d.journal.split_point();
    }
}
