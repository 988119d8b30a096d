//! A machine whose systemd-timesyncd reaches no server. The gateway gets such a `/run` and `/sys/class` in a
//! mount namespace of its own; no clock is set.

use crate::harness::{
    Gateway, GatewayOptions, Login, Message, Version, program_file, shell_word, write_script,
};
use crate::interop::tools;

/// Whether an alarm, which does not wait for the clock, gets its time; and the status. `rtc` prints the
/// real-time clock's seconds.
fn on_machine(rtc: &str, config: &str) -> (bool, String) {
    let folder = tempfile::tempdir().unwrap();
    let user = if rustix::process::geteuid().is_root() { "" } else { "--map-root-user" };
    let script = format!(
        "#!/bin/sh\nexec unshare --mount {user} sh -ec 'mount -t tmpfs none /run; mount -t tmpfs none /sys/class\n\
         mkdir -p /run/systemd/timesync /sys/class/rtc/rtc0; {rtc} >/sys/class/rtc/rtc0/since_epoch\n\
         exec \"$0\" \"$@\"' {} \"$@\"\n",
        shell_word(&program_file())
    );
    let machine = folder.path().join("machine");
    write_script(&machine, &script);
    let central = Gateway::start();
    let mut reader = Login::fresh(Version::V5, "reader").open(central.address()).unwrap();
    reader.subscribe("a", 1).unwrap();
    let config = format!(
        "{config}\n[[bridge]]\nname = 'dc'\nclient_id = 'g'\nurl = 'mqtt://{}'\n\
         out = [{{ filter = 'a', time_field = 'time', priority = 'high' }}]\n",
        central.address()
    );
    let gateway = GatewayOptions::new().config(&config).program(Some(machine)).start();
    let mut sensor = Login::fresh(Version::V5, "sensor").open(gateway.address()).unwrap();
    sensor.publish(&Message::new("a", "{\"t\":1}", 1)).unwrap();
    let has_time = reader.message().unwrap().text().contains("\"time\":");
    (has_time, gateway.get("/api/v1/overview").1)
}

#[test]
fn without_a_time_server_a_real_time_clock_or_the_advised_key_gives_messages_their_time() {
    let Some(_) = tools::apart() else { return };
    for (rtc, config, is_set) in
        [("date +%s", "", true), ("echo 946684800", "", false), ("true", "clock.trusted = true", true)]
    {
        let (has_time, status) = on_machine(rtc, config);
        assert_eq!(has_time, is_set, "{rtc}, {config}");
        assert_eq!(status.contains("clock.trusted = true"), !is_set, "{status}");
    }
}
