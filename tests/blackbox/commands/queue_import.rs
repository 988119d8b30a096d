//! What `tidegate queue import` and `tidegate queue move` say when they stop halfway.

use std::fs::File;
use std::io::Write;
use std::process::{Command, Stdio};

use serde_json::json;

use crate::harness::{
    Gateway, GatewayOptions, PATIENCE, Random, admin, eventually, free_port, manual_block, program,
    program_word,
};

#[test]
fn an_import_that_stops_gives_its_count_with_the_line_and_the_reason() {
    let config =
        "[[queue_def]]\nname = 'full'\nmessages_max = 3\n[[queue_def]]\nname = 'fresh'\nage_max = '1h'\n";
    let gateway = GatewayOptions::new().config(config).start();
    let file = gateway.folder().join("export");
    // Two of these make one request. A blank line follows each.
    let good = format!("{{\"topic\":\"a\",\"payload\":\"{}\"}}\n\n", "x".repeat(100_000));

    for (queue, fourth, count, rest, reason) in [
        ("full", &br#"{"topic":"a","payload":""}"#[..], 3, 7, "is full"),
        ("fresh", br#"{"topic":"a","payload":"","published":1}"#, 3, 7, "age_max"),
        ("topics", br##"{"topic":"#","payload":""}"##, 3, 7, "invalid topic"),
        ("json", br#"{"topic":"a"}"#, 2, 5, "line 7: expected payload"),
        ("text", b"\xff", 2, 5, "line 7: it is not UTF-8"),
    ] {
        std::fs::write(&file, [good.repeat(3).as_bytes(), fourth].concat()).unwrap();
        let ended = gateway.run(&["queue", "import", queue, file.to_str().unwrap()]);
        let progress = format!("{count} messages were imported. Those from line {rest} on were not");
        assert!(ended.output.contains(&progress) && ended.output.contains(reason), "{}", ended.output);
        assert!(ended.output.contains("Go on with the rest") && !ended.output.contains("try again"));
        assert_eq!(ended.status.code(), Some(1));
        assert_eq!(gateway.run(&["queue", "export", queue]).output.lines().count(), count);
    }
}

/// Imports `count` messages on `topic`. Returns the exit code and the output.
fn import(gateway: &Gateway, queue: &str, topic: &str, count: usize) -> (Option<i32>, String) {
    let file = gateway.folder().join("export");
    let line = format!("{{\"topic\":\"{topic}\",\"payload\":\"{}\"}}\r\n\r\n", "x".repeat(20_000));
    std::fs::write(&file, line.repeat(count)).unwrap();
    let ended = gateway.run(&["queue", "import", queue, file.to_str().unwrap()]);
    (ended.status.code(), ended.output)
}

fn queued(gateway: &Gateway, queue: &str, topic: &str) -> usize {
    gateway.run(&["queue", "export", queue, "--filter", topic]).output.lines().count()
}

#[test]
fn an_import_into_a_full_queue_with_drop_head_names_the_limit_and_counts_the_rest() {
    let config = "[[queue_def]]\nname = 'ring*'\nmessages_max = 5\noverflow = 'drop-head'\n";
    let gateway = GatewayOptions::new().config(config).start();
    assert_eq!(import(&gateway, "ring", "old", 3).1, "3 messages\nCreated the queue \"ring\".\n");

    let (code, said) = import(&gateway, "ring", "new", 40);
    assert!(code == Some(1) && !said.contains("Created"), "{said}");
    for part in ["2 messages were imported", "38 messages remain", "messages_max in the [[queue_def]]"] {
        assert!(said.contains(part), "{said}");
    }
    assert_eq!(["old", "new"].map(|topic| queued(&gateway, "ring", topic)), [3, 2]);
}

#[test]
fn a_stopped_import_counts_the_rest_of_a_file_but_does_not_wait_for_the_end_of_a_pipe() {
    let gateway = GatewayOptions::new().config("[[queue_def]]\nname = 'q*'\nmessages_max = 3\n").start();
    // The first request is sent when the third line has come, and the second at the fifth.
    let lines = format!("{}\n", json!({ "topic": "a", "payload": "x".repeat(100_000) })).repeat(5);
    let file = gateway.folder().join("export");
    std::fs::write(&file, &lines).unwrap();

    for (arguments, is_pipe) in [(&["q1"][..], false), (&["q2"], true), (&["q3", "/dev/stdin"], true)] {
        let mut import = Command::new(program())
            .args(["queue", "import"])
            .args(arguments)
            .arg("--data-dir")
            .arg(gateway.folder().join("data"))
            .stdin(if is_pipe { Stdio::piped() } else { File::open(&file).unwrap().into() })
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        if let Some(pipe) = &mut import.stdin {
            pipe.write_all(lines.as_bytes()).unwrap();
        }
        eventually("the end of the import", PATIENCE, || {
            import.try_wait().unwrap().ok_or("it runs".to_owned())
        });

        let said = String::from_utf8(import.wait_with_output().unwrap().stderr).unwrap();
        assert!(said.contains("from line 4 on were not") && said.contains("is full"), "{said}");
        assert_eq!(said.contains("2 messages remain"), !is_pipe, "{said}");
    }
}

#[test]
fn the_manuals_way_to_go_on_with_an_import_repeats_nothing_after_several_stops() {
    let gateway = GatewayOptions::new().config("[[queue_def]]\nname = 'orders'\nmessages_max = 3\n").start();
    let jobs: Vec<String> = (0..10).map(|job| job.to_string()).collect();
    let lines: String =
        jobs.iter().map(|job| format!("{}\n", json!({ "topic": "a", "payload": job }))).collect();
    std::fs::write(gateway.folder().join("letters"), lines).unwrap();
    let recipe = manual_block("docs/queues.md", "+101");
    let sudo = format!("sudo() {{ shift; {} \"$@\" --data-dir data; }}", program_word());

    let mut command = "sudo tidegate queue import orders letters".to_owned();
    let mut worked = Vec::new();
    for _ in 0..4 {
        let script = format!("{sudo}\n{command}");
        let ended = Command::new("sh").args(["-c", &script]).current_dir(gateway.folder()).output().unwrap();
        for line in gateway.run(&["queue", "export", "orders"]).output.lines() {
            let message: serde_json::Value = serde_json::from_str(line).unwrap();
            worked.push(message["payload"].as_str().unwrap().to_owned());
        }
        gateway.run(&["queue", "purge", "orders"]);

        let said = String::from_utf8(ended.stderr).unwrap();
        let Some((_, rest)) = said.split_once("from line ") else { break };
        command = recipe.replace("101", rest.split(' ').next().unwrap());
    }

    assert_eq!(worked, jobs);
}

#[test]
fn a_move_to_a_full_bridge_with_drop_head_names_the_limit_and_counts_the_rest() {
    let config = format!(
        "[[bridge]]\nname = 'dc'\nurl = 'mqtt://127.0.0.1:{}'\nclient_id = 'site'\nout = [{{ filter = '#' }}]\n\
         [[bridge_queue]]\nmessages_max = 5\noverflow = 'drop-head'\n",
        free_port()
    );
    let gateway = GatewayOptions::new().config(&config).start();
    for (queue, topic, count) in [("dc", "old", 3), ("aside", "other", 4), ("aside", "new", 9)] {
        assert_eq!(import(&gateway, queue, topic, count).0, Some(0));
    }

    let ended = gateway.run(&["queue", "move", "aside", "--to", "dc", "--filter", "new"]);
    assert_eq!(ended.status.code(), Some(1));
    let limit = "raise messages_max in the [[bridge_queue]] for all bridges";
    assert!(ended.output.contains("7 messages remain") && ended.output.contains(limit), "{ended:?}");

    let socket = gateway.folder().join("data/admin.sock");
    let (code, error) = admin::send(&socket, "POST /api/v1/queues/aside/move", r#"{"to":"dc"}"#).unwrap();
    assert!(code == 409 && error.contains("11 messages remain") && error.contains(limit), "{code} {error}");
    assert_eq!(["old", "new"].map(|topic| queued(&gateway, "dc", topic)), [3, 2]);

    gateway.run(&["queue", "purge", "dc"]);
    let ended = gateway.run(&["queue", "move", "aside", "--to", "dc", "--filter", "other"]);
    assert_eq!(ended.output, "4 messages\n");
}

#[test]
fn an_import_that_exceeds_a_record_of_the_write_ahead_log_does_not_stop_the_store() {
    let config = "[store]\nring = '1MiB'\n[limits]\npacket_max = '64KiB'\n";
    let mut gateway = GatewayOptions::new().config(config).start();
    let socket = gateway.folder().join("data/admin.sock");
    let mut random = Random::for_test("large import");
    // The payloads are random, so that no compression makes them fit.
    let mut line = |bytes| format!("{}\n", json!({ "topic": "a", "payload": random.text(bytes) }));
    // The queue has to exist: the store splits the messages of a new one by itself.
    assert_eq!(import(&gateway, "jobs", "a", 1).0, Some(0));

    let many: String = [50_000; 20].into_iter().chain([60_000, 720_000, 60_000]).map(&mut line).collect();
    let (code, said) = admin::send(&socket, "POST /api/v1/queues/jobs/import", &many).unwrap();
    assert!(code == 200 && said.contains("\"imported\":23"), "{code} {said}");

    let (code, said) = admin::send(&socket, "POST /api/v1/queues/jobs/import", &line(800_000)).unwrap();
    assert!(code == 409 && said.contains("a larger `store.ring`"), "{code} {said}");

    assert_eq!(import(&gateway, "other", "a", 1).0, Some(0));
    assert_eq!(gateway.run(&["queue", "move", "jobs", "--to", "other"]).output, "24 messages\n");
    gateway.kill();
    gateway.restart();
    assert_eq!(["jobs", "other"].map(|queue| queued(&gateway, queue, "a")), [0, 25]);
}
