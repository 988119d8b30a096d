//! STOMP workers, their queues and their transactions, in the web UI and in the commands.

use serde_json::Value;

use crate::commands::screen::on_terminal;
use crate::harness::{Gateway, needs};
use crate::interop::tools::chromium;
use crate::page::devtools::Browser;
use crate::page::{DEFAULTS, go, open_with_key, show, shows, with_web_ui};
use crate::stomp::client::Stomp;

fn connect(gateway: &Gateway, client_id: &str) -> Stomp {
    let login = format!("CONNECT\naccept-version:1.2\nhost:x\nclient-id:{client_id}\n\n\0");
    Stomp::with(gateway.stomp_address(), &login)
}

/// `printer` holds 3 jobs and 4 of the 6 messages of its durable subscription, and has an open transaction.
/// `packer` holds 2 jobs, and `spare` none. `office` has prepared a transaction.
fn start_work(gateway: &Gateway) -> [Stomp; 4] {
    let mut office = connect(gateway, "office");
    for _ in 0..5 {
        office.put("jobs", "print");
    }
    let mut printer = connect(gateway, "printer");
    printer.subscribe_to("jobs", "/queue/jobs", "ack:client-individual\nprefetch-count:3\n");
    let job = printer.messages(3).remove(0);
    let mut packer = connect(gateway, "packer");
    packer.subscribe_to("jobs", "/queue/jobs", "ack:client-individual\nprefetch-count:2\n");
    packer.messages(2);
    let mut spare = connect(gateway, "spare");
    spare.subscribe("jobs", "jobs", "client");

    printer.subscribe_to("alarms", "/topic/alarms", "");
    printer.subscribe_to("audit", "/topic/news", "durable:true\nack:client\nprefetch-count:4\n");
    for _ in 0..6 {
        office.send("SEND\ndestination:/topic/news\nreceipt:n\n\nx\0");
        office.receipt("n");
    }
    printer.messages(4);
    printer.send("BEGIN\ntransaction:t\n\n\0");
    printer.send("SEND\ndestination:/queue/done\ntransaction:t\n\nx\0".repeat(2));
    printer.answer("ACK", &job, "transaction:t\n");

    office.send(
        "BEGIN\ntransaction:t\nxid:order-4711\n\n\0SEND\ndestination:/queue/done\ntransaction:t\n\nx\0",
    );
    office.send("COMMIT\ntransaction:t\nphase:prepare\nreceipt:p\n\n\0");
    office.receipt("p");
    [office, printer, packer, spare]
}

#[test]
fn a_queue_leads_to_its_worker_which_shows_all_that_it_holds() {
    let Some(program) = chromium() else { return };
    let gateway = with_web_ui(DEFAULTS);
    let _clients = start_work(&gateway);
    let mut browser = Browser::start(program);
    open_with_key(&mut browser, &gateway);

    go(&mut browser, "queue/jobs");
    for row in ["(printer)\n3 in flight", "(packer)\n2 in flight", "(spare)\n0 in flight"] {
        shows(&mut browser, row);
    }
    show(&mut browser, "queue-consumers");

    browser.value("document.querySelector('.consumers a').click()");
    for part in [
        "(printer) connected",
        "In flight\n7",
        "Queued in its durable subscriptions\n6 messages",
        "alarms\nQoS",
        "jobs\nNamed queue\n3 in flight",
        "news\nDurable subscription dsub/audit\n4 in flight",
        "1 open transaction\nPublishes 2 messages, acknowledges or rejects 1",
    ] {
        shows(&mut browser, part);
    }
    show(&mut browser, "stomp-worker");

    browser.value("document.querySelector('.subscriptions a[href*=dsub]').click()");
    shows(&mut browser, "(printer)\n4 in flight");
    go(&mut browser, "devices?find=PACK");
    shows(&mut browser, "1 found");
    for view in ["queues", "overview"] {
        go(&mut browser, view);
        shows(
            &mut browser,
            "1 prepared transaction\norder-4711\nPublishes 1 message, acknowledges or rejects 0",
        );
    }
    assert!(browser.complaints.is_empty(), "{:?}", browser.complaints);
}

#[test]
fn the_commands_tell_of_a_worker_what_the_web_ui_does() {
    let Some(()) = needs::terminal() else { return };
    let gateway = Gateway::start();
    let _clients = start_work(&gateway);
    let listed: Value = serde_json::from_str(&gateway.run(&["clients", "--json"]).output).unwrap();
    let printer =
        listed["clients"].as_array().unwrap().iter().find(|one| one["stomp_client_id"] == "printer");
    let printer = printer.unwrap_or_else(|| panic!("{listed}"));
    assert_eq!(["under_way", "subscriptions", "transactions"].map(|field| &printer[field]), [7, 3, 1]);
    let id = printer["client"].as_str().unwrap();

    let of_printer = [
        "(printer) is connected",
        "6 messages are queued in its durable subscriptions. It holds 7 messages in flight",
        "$queue/jobs (named queue), 3 in flight",
        "news (durable, dsub/audit), 4 in flight",
        "open: publishes 2 messages, acknowledges or rejects 1",
    ];
    for (command, parts) in [
        (format!("why {id}").as_str(), &of_printer[..]),
        ("why printer", &of_printer),
        ("why jobs", &["(printer) holds 3", "(packer) holds 2", "(spare) holds 0"]),
        ("queue show jobs", &["(printer): 3 in flight", "(packer): 2 in flight", "(spare): 0 in flight"]),
        ("queue show dsub/audit", &["(printer): 4 in flight"]),
        ("clients", &["connected 6", "(printer): 7 in flight, 1 open transaction."]),
        ("status", &["prepared 1 transaction"]),
    ] {
        let lines = on_terminal(&format!("{command} --data-dir {}/data", gateway.folder().display()));
        let words = lines.iter().flat_map(|line| line.split_whitespace()).collect::<Vec<_>>().join(" ");
        for part in parts {
            assert!(words.contains(part), "{command} lacks {part:?}:\n{}", lines.join("\n"));
        }
    }
}
