//! `queue list` and `queue show` give a pipe the figures of the terminal, in the rows that scripts know.

use serde_json::Value;

use crate::commands::screen::on_terminal;
use crate::harness::{Gateway, GatewayOptions, Login, Message, Version, free_port, needs};
use crate::stomp::client::Stomp;

/// The rows of a piped list as name, queued and in flight.
fn piped_rows(gateway: &Gateway, command: &[&str]) -> Vec<String> {
    let row = |line: &str| {
        let cells: Vec<&str> = line.split_whitespace().collect();
        format!("{} {} {}", cells[4], cells[0], cells[2])
    };
    gateway.run(command).output.lines().skip(1).map(row).collect()
}

#[test]
fn a_pipe_gets_the_figures_of_the_terminal_for_an_offline_bridge() {
    let config = format!(
        "[[topic_rule]]\nfilter = '+/live'\ndurability = 'memory'\n\
         [[bridge]]\nname = 'dc'\nurl = 'mqtt://127.0.0.1:{}'\nclient_id = 'site'\n\
         out = [{{ filter = 'alarms/#', priority = 'high' }}, {{ filter = 'level/#' }}]\n",
        free_port()
    );
    let gateway = GatewayOptions::new().config(&config).start();
    let mut sensor = Login::fresh(Version::V5, "sensor").open(gateway.address()).unwrap();
    for (topic, count) in [("level/kept", 20), ("level/live", 4), ("alarms/kept", 2), ("alarms/live", 1)] {
        sensor.publish_all(vec![Message::new(topic, "7", 1); count], 10).unwrap();
    }

    let rows = ["$bridge/dc 24 0", "$bridge/dc:high 3 0"];
    assert_eq!(piped_rows(&gateway, &["queue", "list"]), rows);
    assert_eq!(piped_rows(&gateway, &["queue", "show", "dc"]), rows);
    assert_eq!(piped_rows(&gateway, &["queue", "show", "dc:high"]), rows[1..]);
    let json: Value = serde_json::from_str(&gateway.run(&["queue", "list", "--json"]).output).unwrap();
    assert_eq!(json["queues"][0]["messages"], 20, "JSON keeps the broker's own figures");
    if needs::terminal().is_some() {
        let shown = on_terminal(&format!("queue show dc --data-dir '{}/data'", gateway.folder().display()));
        assert!(
            shown[1].starts_with("  queued     27 ") && shown[2].starts_with("  in flight  0 "),
            "{shown:?}"
        );
    }
}

#[test]
fn a_pipe_counts_as_in_flight_only_what_is_on_a_connection() {
    let gateway = Gateway::start();
    let mut worker = Stomp::open(gateway.stomp_address());
    worker.put("jobs", "job");
    worker.subscribe("s", "jobs", "client-individual");
    let job = worker.message();
    assert_eq!(piped_rows(&gateway, &["queue", "list"]), ["jobs 1 1"]);

    worker
        .send(format!("BEGIN\ntransaction:t\nxid:x\n\n\0ACK\nid:{}\ntransaction:t\n\n\0", job.header("ack")));
    worker.send("COMMIT\ntransaction:t\nphase:prepare\nreceipt:r\n\n\0");
    worker.receipt("r");
    worker.disconnect();
    assert_eq!(piped_rows(&gateway, &["queue", "show", "jobs"]), ["jobs 1 0"]);
}
