//! Single messages in the hands of operators: they publish one, look at what is retained, and delete it, on
//! the page and from a terminal.

use serde_json::{Value, json};

use crate::admin::web_access::{OURS, Site};
use crate::broker::access::Place;
use crate::harness::{Filter, GatewayOptions, Login, Message, Version};

#[test]
fn an_operator_publishes_with_the_rights_of_its_user_and_deletes_what_is_retained() {
    let place = Place::new()
        .users_stored_with(&["ann", "bob", "lamp"], &[])
        .rules("deny write secret/# user ann\nallow all #\n")
        .config("[admin]\noperators = ['ann']\nviewers = ['bob']\n");
    let (options, folder) = place.options();
    let site = Site::start_in(options, folder, None);
    let [ann, bob] = ["ann", "bob"].map(|user| site.log_in_with(&json!({ "user": user, "password": user })));
    let ask = |who: &str, request: &str, body: Value| {
        let (code, _, body) = site.ask(request, &[who, OURS], &body.to_string());
        (code, serde_json::from_str::<Value>(&body).unwrap_or_default())
    };
    let mut lamp =
        Login::fresh(Version::V5, "lamp").user("lamp", "lamp").open(site.gateway.address()).unwrap();
    lamp.subscribe("hall/#", 1).unwrap();

    let draft = |topic: &str| json!({ "topic": topic, "text": "on", "retain": true });
    let publish = "POST /api/v1/publish";
    assert_eq!(ask(&ann, publish, draft("hall/lamp")), (200, json!({ "api": 1, "subscribed": true })));
    let heard = lamp.message().unwrap();
    assert_eq!((&*heard.topic, &*heard.payload, heard.qos), ("hall/lamp", &b"on"[..], 1));
    site.gateway.await_line(&[" INFO ", "ann has published a message of 2 bytes to hall/lamp"]);
    assert_eq!(ask(&ann, publish, draft("nobody/hears")).1["subscribed"], false);
    for (topic, code, said) in [
        ("secret/a", 403, "ann may not publish to secret/a, by the rule at "),
        ("$SYS/broker/version", 403, "only the gateway itself"),
        ("$fleet/ask", 403, "only the gateway itself"),
        ("hall/+", 400, "wildcard"),
        ("", 400, "topic"),
    ] {
        let (found, answer) = ask(&ann, publish, draft(topic));
        assert!(found == code && answer["error"].to_string().contains(said), "{topic}: {found} {answer}");
    }
    for request in [publish, "GET /api/v1/retained", "DELETE /api/v1/retained?topic=hall/lamp"] {
        assert_eq!(ask(&bob, request, draft("hall/lamp")).0, 403, "{request}");
    }

    let (_, found) = ask(&ann, "GET /api/v1/retained?filter=hall/%23", json!({}));
    let kept = &found["retained"];
    assert_eq!(
        (&kept[0]["topic"], &kept[0]["text"], &kept[1]),
        (&"hall/lamp".into(), &"on".into(), &Value::Null)
    );
    assert_eq!(ask(&ann, "DELETE /api/v1/retained?topic=hall/lamp", json!({})).0, 200);
    assert!(lamp.message().unwrap().payload.is_empty(), "whoever has subscribed hears of it");
    assert_eq!(ask(&ann, "DELETE /api/v1/retained?topic=hall/lamp", json!({})).0, 404);
    assert_eq!(ask(&ann, "DELETE /api/v1/retained?topic=%23", json!({})).0, 404);
    site.gateway.await_line(&[" INFO ", "ann has deleted the retained message of hall/lamp"]);

    lamp.publish(&Message::retained("secret/code", "1", 1)).unwrap();
    let all = "/api/v1/retained/matching?filter=%23";
    let count = || ask(&ann, &format!("GET {all}"), json!({})).1["count"].clone();
    let before = count();
    assert_eq!(ask(&bob, &format!("DELETE {all}"), json!({})).0, 403);
    let done = ask(&ann, &format!("DELETE {all}"), json!({})).1;
    assert_eq!((&done["deleted"], &done["denied"]), (&json!(1), &json!(1)));
    assert_eq!((before, count()), (json!(2), json!(1)), "only the denied topic stays");
}

#[test]
fn a_terminal_publishes_lists_all_that_is_retained_and_deletes_it() {
    let mut gateway = GatewayOptions::new().config("# defaults\n").start();
    let mut plant = Login::fresh(Version::V5, "plant").open(gateway.address()).unwrap();
    let all = (0..1200).map(|number| Message {
        retain: true,
        ..Message::new(&format!("plant/{number:04}"), format!("{number}"), 1)
    });
    assert_eq!(plant.publish_all(all, 50).unwrap(), 1200);
    let said = gateway.run(&["publish", "--retain", "plant", "\u{1b}night"]).output;
    assert_eq!(said, "Published to plant. There are no subscribers.\n");
    gateway.await_line(&[" INFO ", ") has published a message of 6 bytes to plant"]);

    let listed = gateway.run(&["retained", "list", "plant/#"]).output;
    assert_eq!(listed.lines().count(), 1201);
    let first = listed.lines().next().unwrap();
    assert!(
        first.ends_with("  plant  6 B  ?night") && listed.ends_with("  plant/1199  4 B  1199\n"),
        "{first}"
    );
    let deleted = gateway.run(&["retained", "delete", "plant/0007"]);
    assert!(deleted.status.success(), "{}", deleted.output);
    let again = gateway.run(&["retained", "delete", "plant/0007"]);
    assert!(
        again.output.contains("there is no retained message on the topic \"plant/0007\""),
        "{}",
        again.output
    );
    assert_eq!(gateway.run(&["retained", "list", "plant/0007"]).output, "");
    let wrong = gateway.run(&["retained", "list", "a/#/b"]);
    assert!(!wrong.status.success() && wrong.output.contains("wildcard"), "{}", wrong.output);

    let asked = gateway.run(&["retained", "delete", "plant/+"]);
    let question = "plant/+ matches 1,199 retained messages; add --yes";
    assert!(!asked.status.success() && asked.output.contains(question), "{}", asked.output);
    plant.subscribe_all(None, &[Filter::new("plant/1199", 1).retain_handling(2)]).unwrap();
    let deleted = gateway.run(&["retained", "delete", "plant/+", "--yes"]).output;
    assert_eq!(deleted, "Deleted 1,199 retained messages.\n");
    assert_eq!(plant.message().unwrap().text(), "");
    gateway.kill();
    gateway.restart();
    let left = gateway.run(&["retained", "list"]).output;
    assert!(left.lines().count() == 1 && left.contains("  plant  "), "{left}");
    let none = gateway.run(&["retained", "delete", "plant/+", "--yes"]);
    assert!(!none.status.success() && none.output.contains("no retained message matches"), "{}", none.output);
}
