//! The topics below `$SYS/`: their names come from the code, and each must have a meaning here.

use tidegate_admin::report::sys_topics::{QUEUES_MAX, SysTopics};
use tidegate_model::bridge::state_topic;

use super::metrics::full_status;
use super::{hold, table};

const PREFIX: &str = "$SYS/broker/";
const SPANS: [&str; 3] = ["/1min", "/5min", "/15min"];

const MEANINGS: [(&str, &str); 42] = [
    ("version", "`tidegate version` and the version"),
    ("uptime", "Time since the start, as `310 seconds`"),
    ("clients/total", "Sessions, connected or offline"),
    ("clients/connected", "Connected sessions"),
    ("clients/active", "The same as `clients/connected`"),
    ("clients/disconnected", "Offline sessions"),
    ("clients/inactive", "The same as `clients/disconnected`"),
    ("clients/maximum", "Most sessions connected at a time"),
    ("clients/expired", "Sessions that expired while offline"),
    ("messages/received", "MQTT packets of any type received"),
    ("messages/sent", "MQTT packets of any type sent"),
    ("messages/stored", "Queued and retained messages"),
    ("messages/inflight", "Messages in flight"),
    ("store/messages/count", "The same as `messages/stored`"),
    ("store/messages/bytes", "Size of the queued and retained messages"),
    ("subscriptions/count", "Subscriptions"),
    ("shared_subscriptions/count", "Shared subscriptions; each group counts once"),
    ("retained messages/count", "Retained messages"),
    ("publish/messages/received", "Messages received"),
    ("publish/messages/sent", "Messages sent"),
    ("publish/messages/dropped", "Messages dropped, except those of QoS 0 for offline clients"),
    ("publish/bytes/received", "Bytes of topics and payloads received"),
    ("publish/bytes/sent", "Bytes of topics and payloads sent"),
    ("bytes/received", "Bytes read from clients"),
    ("bytes/sent", "Bytes written to clients"),
    ("heap/current", "Resident memory in bytes"),
    ("heap/maximum", "The highest `heap/current` published so far"),
    ("load/messages/received/SPAN", "Packets received per minute"),
    ("load/messages/sent/SPAN", "Packets sent per minute"),
    ("load/publish/received/SPAN", "Messages received per minute"),
    ("load/publish/sent/SPAN", "Messages sent per minute"),
    ("load/publish/dropped/SPAN", "Messages dropped per minute"),
    ("load/bytes/received/SPAN", "Bytes read per minute"),
    ("load/bytes/sent/SPAN", "Bytes written per minute"),
    ("load/sockets/SPAN", "Sockets accepted per minute"),
    ("load/connections/SPAN", "Sessions opened or resumed per minute"),
    ("queues/NAME/messages", "Messages queued or in flight"),
    ("queues/NAME/bytes", "Their size"),
    ("queues/NAME/inflight", "Messages in flight"),
    ("queues/NAME/dropped", "Messages dropped"),
    ("queues/NAME/oldest_age_seconds", "Age of the oldest message, if it is known"),
    ("connection/NAME/state", "Retained: `1` while the bridge `NAME` is connected, else `0`"),
];

#[test]
fn every_sys_topic_has_its_meaning() {
    let made = SysTopics::default().make(&full_status()).into_iter().map(|(topic, _)| topic);
    let general =
        |topic: String| SPANS.iter().fold(topic.replace(PREFIX, ""), |it, span| it.replace(span, "/SPAN"));
    let mut topics: Vec<String> = made.chain([state_topic("NAME")]).map(general).collect();
    topics.dedup();
    assert_eq!(topics, MEANINGS.map(|(topic, _)| topic));
    let rows = MEANINGS.map(|(topic, meaning)| [format!("`{topic}`"), meaning.to_owned()]);
    let text = format!(
        "# `$SYS` topics\n\n\
         The names are Mosquitto's, so its dashboards work. A new subscription gets the values at once, and then every\n\
         [`admin.sys_interval`](keys.md#admin.sys_interval). Counters start at 0 with the process.\n\n\
         - `SPAN` is `1min`, `5min` or `15min`: the time of an exponential moving average.\n\
         - `queues/` covers the {QUEUES_MAX} largest queues. In their `NAME`, `/`, `+`, `#` and `%` are percent-encoded.\n\n{}",
        table([&format!("below `{PREFIX}`"), "meaning"], rows),
    );
    hold("sys-topics.md", "src/admin/report/sys_topics.rs", &text);
}
