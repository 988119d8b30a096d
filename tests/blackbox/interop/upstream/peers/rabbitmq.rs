//! RabbitMQ. It speaks MQTT 3.1.1 and hangs up at a forbidden topic, and at a forbidden filter.

mod rights;

use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;

use super::{Kind, Place, stomp_and_nats};

static RABBITMQ: Kind = Kind {
    name: "rabbitmq-server",
    needs: &["/usr/sbin/rabbitmq-server"],
    files: &[
        ("rabbitmq.conf", include_str!("rabbitmq.conf")),
        ("definitions.json", include_str!("rabbitmq.json")),
        ("enabled_plugins", "[rabbitmq_mqtt,rabbitmq_stomp].\n"),
    ],
    helper: Some(register_of_names),
    command,
    end: Signal::KILL,
    // Its database may keep the decision to make a queue in memory for 2 s. Without the decision the next
    // start deletes the queue.
    forgets_queues_for: Duration::from_secs(4),
    forbidden: "plant/secret",
    tells: true,
    says_resumed: true,
};

/// Erlang would start one by itself, which would stay when the broker has ended.
fn register_of_names(place: &Place) -> Command {
    let mut command = Command::new("epmd");
    command.args(["-address", "127.0.0.1", "-port", &place.third_port.to_string()]);
    command
}

fn command(place: &Place) -> Command {
    drop(std::fs::remove_file(place.file("pid")));
    // The script in /usr/sbin wants to be root or the user of the service.
    let found = std::fs::read_dir("/usr/lib/rabbitmq/lib").unwrap().next().unwrap().unwrap();
    let mut command = Command::new(found.path().join("sbin/rabbitmq-server"));
    let folder = place.folder.path();
    command.env("HOME", folder).env("RABBITMQ_MNESIA_BASE", folder.join("mnesia"));
    command.env("RABBITMQ_LOG_BASE", folder.join("log")).env("RABBITMQ_PID_FILE", folder.join("pid"));
    command.env("RABBITMQ_CONFIG_FILE", folder.join("rabbitmq.conf"));
    command.env("RABBITMQ_ENABLED_PLUGINS_FILE", folder.join("enabled_plugins"));
    command.env("RABBITMQ_CONF_ENV_FILE", "/dev/null");
    command.env("RABBITMQ_NODENAME", format!("central{}@localhost", place.port));
    command.env("RABBITMQ_DIST_PORT", place.second_port.to_string());
    // Schedulers that spin while they wait make a start take minutes on a busy machine.
    let erlang = "+S 1:1 +sbwt none +sbwtdcpu none +sbwtdio none -kernel inet_dist_use_interface {127,0,0,1}";
    command.env("RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS", erlang);
    command.env("ERL_EPMD_ADDRESS", "127.0.0.1").env("ERL_EPMD_PORT", place.third_port.to_string());
    command
}

#[test]
fn nothing_is_lost_on_the_way_to_rabbitmq_over_mqtt_or_stomp_though_it_refuses_some() {
    stomp_and_nats::run_mqtt_and_stomp(&RABBITMQ);
}
