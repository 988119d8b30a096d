//! What the datacenter asks a gateway through its link.

use super::*;
use crate::harness::run_program;

#[test]
#[ignore = "slow"]
fn a_gateway_is_looked_at_through_its_link_and_shows_nothing_that_messages_say() {
    let central = Gateway::start();
    let url = format!("mqtt://{}", central.address());
    for protocol in [5, 4] {
        let link = link(central.address(), &["plant/#"]);
        let link = link.replace("client_id", &format!("protocol = {protocol}\nclient_id"));
        let config = format!(
            "[fleet]\nbridge = \"central\"\nremote = \"see\"\n\n[[queue_def]]\nname = \"jobs\"\nbind = [\"jobs\"]\n\n{link}"
        );
        let gateway = GatewayOptions::new().config(&config).start();
        let mut device = Login::fresh(Version::V5, "pump-3").open(gateway.address()).unwrap();
        device.publish(&Message::new("jobs", "nobody's business", 1)).unwrap();
        let ask = |arguments: &[&str]| {
            let from = ["--gateway", "gateway", "--via", &url];
            run_program(&[arguments, &from[..]].concat(), central.folder())
        };
        let seen = eventually("an answer", PATIENCE, || match ask(&["status"]) {
            seen if seen.status.success() => Ok(seen.output),
            seen => Err(seen.output),
        });
        assert!(seen.contains("Nothing matches the rules of central."), "{seen}");
        assert!(seen.contains("1 connected") && seen.contains("jobs: 1 queued"), "{seen}");
        let seen = ask(&["clients"]).output;
        assert!(seen.contains("\npump-3 ") && !seen.contains("central"), "{seen}");
        let seen = ask(&["why", "pump-3"]).output;
        assert!(seen.contains("pump-3 is connected from 127.0.0.1"), "{seen}");
        let seen = ask(&["log"]).output;
        assert!(seen.contains("the bridge is connected"), "{seen}");
        let seen = ask(&["queue", "peek", "jobs"]).output;
        assert!(seen.contains("jobs") && !seen.contains("business"), "{seen}");
        assert!(seen.contains("withheld") && !seen.contains("not text"), "{seen}");
        for (view, part) in [("links", "\ncentral "), ("devices", "\npump-3 "), ("queues", "\njobs ")] {
            let seen = ask(&["top", "--once", "--view", view]).output;
            assert!(seen.contains(part) && !seen.contains("business"), "{seen}");
        }
        for act in [&["queue", "purge", "jobs", "--yes"][..], &["queue", "retry", "central"]] {
            let refused = ask(act);
            assert!(
                !refused.status.success() && refused.output.contains("run this command on the gateway"),
                "{}",
                refused.output
            );
        }
        let refused = ask(&["watch"]);
        assert!(refused.output.contains("runs only on the gateway: log in"), "{}", refused.output);
    }
}
