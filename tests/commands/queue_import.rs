//! What `tidegate queue import` says when it stops halfway.

use crate::harness::GatewayOptions;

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
        ("text", b"\xff", 2, 5, "line 7: stream did not contain valid UTF-8"),
    ] {
        std::fs::write(&file, [good.repeat(3).as_bytes(), fourth].concat()).unwrap();
        let ended = gateway.run(&["queue", "import", queue, file.to_str().unwrap()]);
        let progress = format!("{count} messages were imported. Those from line {rest} on were not");
        assert!(ended.output.contains(&progress) && ended.output.contains(reason), "{}", ended.output);
        assert_eq!(ended.status.code(), Some(1));
        assert_eq!(gateway.run(&["queue", "export", queue]).output.lines().count(), count);
    }
}
