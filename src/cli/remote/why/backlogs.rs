//! Bridges and queues, with the figures and the problems that `status` and `queue list` show.

use tidegate_admin::Overview;
use tidegate_admin::report::overview::{
    BridgeView, LinkView, Problem, QueueConsumerView, QueueKind, QueueView,
};
use tidegate_admin::report::table::bytes;
use tidegate_model::SharedSort;
use tidegate_model::bridge::queue_names::BridgeQueueSelector;
use tidegate_model::rejections::text::{grouped, word};
use tidegate_model::text::remedy::Remedy;
use tidegate_model::text::{cause, counted, name, span};

use super::{expired, shown};
use crate::advice::AdviceFormatter;
use crate::remote::clients;
use crate::remote::decode;
use crate::remote::queue::list::{called, consumers_in_words};
use crate::remote::via_upstream::AdminClient;
use crate::text::wrapped;

/// The most consumers that a sentence names. `queue show` has more.
const CONSUMERS_NAMED_MAX: usize = 8;

/// A paragraph for each bridge and queue that is called `wanted`. That of a session belongs to its client,
/// and has one here only for the messages that it has rejected.
pub(super) fn describe(
    wanted: &str,
    reach: &AdminClient,
    advice: &AdviceFormatter,
) -> anyhow::Result<Vec<String>> {
    let queues = called(reach, wanted)?;
    let is_session = |queue: &QueueView| queue.queue_kind() == QueueKind::Session;
    let delays_of_session = queues.iter().filter(|queue| is_session(queue)).flat_map(|queue| {
        let sentences = [delays(queue), awaiting_subscribe(queue)].into_iter().flatten();
        sentences.map(|sentence| wrapped(&format!("In the queue of {}, {sentence}", shown(queue.label())), 0))
    });
    // Return early if only sessions match, to save a metered uplink the request for the overview.
    if !queues.is_empty() && queues.iter().all(is_session) {
        return Ok(delays_of_session.collect());
    }
    let overview: Overview = decode(&reach.get("/api/v1/overview?history=0")?)?;

    // Reduce the queue name of one central broker, or of one priority, to the name of its link.
    let link = BridgeQueueSelector::parse(wanted).map_or(wanted, |queues| queues.link);
    let is_called = |bridge: &&BridgeView| {
        let links = overview.links_of(bridge).map(|link| &link.name);
        links.chain([&bridge.name]).any(|name| QueueKind::Bridge.is_called(name, link))
    };
    let bridges = overview.bridges.iter().filter(is_called);
    let local = queues.iter().filter(|queue| !is_session(queue) && queue.queue_kind() != QueueKind::Bridge);

    let bridges = bridges.map(|one| bridge(one, &overview, advice));
    Ok(bridges.chain(local.map(|one| queue(one, &overview, advice))).chain(delays_of_session).collect())
}

fn bridge(bridge: &BridgeView, overview: &Overview, advice: &AdviceFormatter) -> String {
    let mut links: Vec<&LinkView> = overview.links_of(bridge).collect();
    links.shared_sort_by_key(|link| !link.is_offline());
    let mut sentences: Vec<String> = links.iter().map(|link| connection(link, overview)).collect();
    if links.is_empty() {
        sentences.push(format!("Bridge {} is no longer in the configuration.", name(&bridge.name)));
    }
    sentences.push(queued(bridge.queued(), None, bridge.oldest_ms));
    if bridge.held > 0 {
        sentences.push(format!("{} for an unmetered link.", tidegate_model::text::waiting(bridge.held)));
    }
    sentences.extend(expired(bridge.ledger.expired));
    let mut out = wrapped(&sentences.join(" "), 0);

    if links.iter().any(|link| link.is_offline()) {
        let bridge = argument(&bridge.name, "BRIDGE");
        let remedy = Remedy::new()
            .run("Test each step", format!("tidegate bridge test {bridge}"))
            .run("Try now", format!("tidegate queue retry {bridge}"));
        out += &advice.remedy(&remedy, 2);
    }

    let is_about_bridge = |problem: &&Problem| {
        let is_already_shown = links.iter().any(|link| problem.is_outage_of(&link.name));
        !is_already_shown
            && (problem.subject == bridge.name || links.iter().any(|link| link.name == problem.subject))
    };
    out + &problems(overview.health.problems.iter().filter(is_about_bridge), advice)
}

/// The state of the connection to one central broker.
fn connection(link: &LinkView, overview: &Overview) -> String {
    let (shown, url) = (name(&link.name), cause(&link.url));
    if !link.is_offline() {
        let time = span(overview.now.saturating_sub(link.since) / 1000);
        return format!("Bridge {shown} has been connected to {url} for {time}.");
    }

    let outage = overview.health.problems.iter().find(|problem| problem.is_outage_of(&link.name));
    let Some(outage) = outage else { return format!("Bridge {shown} is connecting to {url}.") };
    match link.next_try_ms {
        Some(millis) => format!("{} It tries {url} again in {}.", outage.text, span(millis.div_ceil(1000))),
        None => format!("{} It is trying {url} again.", outage.text),
    }
}

fn queue(queue: &QueueView, overview: &Overview, advice: &AdviceFormatter) -> String {
    let label = shown(queue.label());
    let kind = match queue.queue_kind() {
        QueueKind::DeadLetters => "dead-letter queue",
        kind => kind.name(),
    };
    let consumers = consumers_in_words(queue).map(|consumers| format!(": {consumers}")).unwrap_or_default();
    let mut sentences = vec![format!("{label} is a {kind}{consumers}.")];
    sentences.push(queued(queue.messages, Some(queue.bytes), queue.oldest_ms));
    if let Some(in_flight) =
        queue.activity.map(|activity| activity.in_flight).filter(|in_flight| *in_flight > 0)
    {
        sentences
            .push(format!("Consumers hold {} of them in flight, not yet acknowledged.", grouped(in_flight)));
    }
    sentences.extend(in_flight_by_consumer(queue));
    sentences.extend(delays(queue));
    sentences.extend(queue.activity.and_then(|activity| expired(activity.expired)));
    if queue.dropped > 0 {
        let dropped = counted(queue.dropped, "message was", "messages were");
        sentences.push(format!("{dropped} dropped for lack of room."));
    }

    let show = advice.command(&["tidegate", "queue", "show", &argument(&queue.name, "QUEUE")]);
    let subjects = [queue.name.clone(), queue.queue_kind().broker_name(queue.label())];
    let own_problems = overview.health.problems.iter().filter(|problem| subjects.contains(&problem.subject));
    format!("{}  All figures:  {show}\n{}", wrapped(&sentences.join(" "), 0), problems(own_problems, advice))
}

/// `Of these, worker-1 holds 10, worker-2 holds 1.`, or only the names if none has a message in flight.
fn in_flight_by_consumer(queue: &QueueView) -> Option<String> {
    let named = || queue.holders.iter().take(CONSUMERS_NAMED_MAX);
    let name = |consumer: &QueueConsumerView| {
        shown(&clients::label(&consumer.client, consumer.stomp_client_id.as_deref()))
    };
    let listed: u64 = named().map(|consumer| consumer.in_flight).sum();
    if listed == 0 {
        let mut names: Vec<String> = named().map(|consumer| name(consumer).into()).collect();
        let others = (queue.holders.len() - names.len()) as u64 + queue.holders_omitted;
        names.extend((others > 0).then(|| format!("{} more", grouped(others))));
        return (!names.is_empty()).then(|| format!("Its consumers: {}.", names.join(", ")));
    }

    let mut parts: Vec<String> =
        named().map(|consumer| format!("{} holds {}", name(consumer), grouped(consumer.in_flight))).collect();
    let others = queue.activity?.in_flight.saturating_sub(listed);
    if others > 0 {
        parts.push(format!("others hold {}", grouped(others)));
    }
    Some(format!("Of these, {}.", parts.join(", ")))
}

/// How many rejected messages a durable subscription does not get again on its present connection.
fn awaiting_subscribe(queue: &QueueView) -> Option<String> {
    let count = queue.activity?.awaiting_subscribe;
    (count > 0).then(|| {
        format!(
            "{} for its next SUBSCRIBE, because memory was short. With a redelivery_delay in its [[queue_def]], \
             rejected messages come again without that.",
            counted(count, "rejected message waits", "rejected messages wait")
        )
    })
}

/// How many messages wait for their `redelivery_delay`, and whether they pause the queue.
fn delays(queue: &QueueView) -> Option<String> {
    let delayed = counted(queue.delayed, "message is", "messages are");
    let pause = match queue.paused {
        true => " They fill the queue's share of memory, so it is paused until a delay ends.",
        false => "",
    };
    (queue.delayed > 0).then(|| format!("{delayed} delayed after a failure.{pause}"))
}

/// `66 messages are queued (2 KiB), the oldest for 29 s.`
fn queued(count: u64, size: Option<u64>, oldest_ms: Option<u64>) -> String {
    if count == 0 {
        return "No message is queued.".to_owned();
    }
    let size = size.map(|size| format!(" ({})", bytes(size))).unwrap_or_default();
    let oldest = oldest_ms.map(|millis| format!(", the oldest for {}", span(millis / 1000)));
    format!("{} queued{size}{}.", counted(count, "message is", "messages are"), oldest.unwrap_or_default())
}

/// A paragraph for each problem, with its remedy.
fn problems<'a>(problems: impl Iterator<Item = &'a Problem>, advice: &AdviceFormatter) -> String {
    let mut out = String::new();
    for problem in problems {
        out += &format!("\n{}{}", wrapped(&problem.text, 0), advice.remedy(&problem.remedy(), 2));
    }
    out
}

/// A name as one word of a command, or `placeholder` if it cannot be typed.
fn argument(name: &str, placeholder: &str) -> String {
    word(&shown(name), placeholder)
}
