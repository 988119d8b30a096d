//! The recipes for deadlines, firmware, presence and the present states, run on the tutorial's site.

use super::walk_on_the_tutorials_site;
use crate::harness::manual_block;

const COMMANDS: &str = "docs/device-commands.md";
const CENTRAL: &str = "-h broker.example.com -p 8884 --cafile ca.crt -q 1";
const PUMP: &str =
    "-h localhost -p 8883 --cafile /etc/tidegate/devices-ca.pem -q 1 -u pump-1 -P PASSWORD -i pump-1";

#[test]
fn a_command_in_time_and_a_firmware_arrive_and_a_late_command_does_not() {
    let sender_acl = manual_block(COMMANDS, "user sender");
    let deadline = manual_block(COMMANDS, "deadline_property");
    let firmware = manual_block(COMMANDS, "%g-firmware");
    let in_time = manual_block(COMMANDS, "user-property deadline").replace("+30 seconds", "+1 hour");
    let late = in_time.replace("+1 hour", "-1 hour").replace("-m open", "-m late");

    walk_on_the_tutorials_site(&format!(
        r#"
```sh
# In the datacenter
mosquitto_passwd -b /etc/mosquitto/passwords sender SENDER_SECRET
echo '{sender_acl}
topic write +/+/firmware/#' >>/etc/mosquitto/acl
sudo systemctl restart mosquitto
```
```sh
# On the gateway
sed -i '/^mark_path = false/d' /etc/tidegate/tidegate.toml
echo '{deadline}' >>/etc/tidegate/tidegate.toml
mkdir -p /etc/tidegate/conf.d
echo '{firmware}' >/etc/tidegate/conf.d/firmware.toml
test "$(sudo tidegate check 2>&1 | grep -c 'sends back')" = 0
sudo tidegate reload
mosquitto_sub {PUMP} -c -t 'pump-1/commands/#' -t 'pump-1/firmware/#' -E
mosquitto_pub {PUMP} -c -t pump-1/level -m 1 -r
until sudo tidegate status | grep 'firmware: connected'; do sleep 0.1; done
```
```sh
# In the datacenter
# The bridge subscribes before it forwards.
mosquitto_sub {CENTRAL} -u reader -P READER_SECRET -t site-7/pump-1/level -C 1
{late}
{in_time}
```
```sh
# On the gateway
mosquitto_sub {PUMP} -c -t 'pump-1/commands/#' -v -C 1
```
```text
pump-1/commands/valve open
```
```sh
# In the datacenter
mosquitto_pub {CENTRAL} -u sender -P SENDER_SECRET -t site-7/pump-1/firmware/1 -m piece -r
```
```sh
# On the gateway
until sudo tidegate retained list | grep 'pump-1/firmware/1'; do sleep 0.1; done
sudo tidegate status --all | grep -o '1 late'
```
```text
1 late
```
"#
    ));
}

#[test]
fn the_datacenter_learns_who_is_online_and_the_present_states() {
    let presence =
        manual_block("docs/monitoring.md", "[presence]").replace("[presence]", "[presence]\nwithin = \"1s\"");
    let list = manual_block("docs/monitoring.md", "retained list");
    let listed = manual_block("docs/monitoring.md", "{\"online\":true");
    let now = manual_block("docs/bridges.md", "last_value_only");
    let read = format!("mosquitto_sub {CENTRAL} -u reader -P READER_SECRET -v -C 1 -t");

    walk_on_the_tutorials_site(&format!(
        r#"
```sh
# On the gateway
mkdir -p /etc/tidegate/conf.d
echo '{presence}' >/etc/tidegate/conf.d/presence.toml
echo '{now}' >/etc/tidegate/conf.d/now.toml
sudo tidegate reload
sudo tidegate bridge test
mosquitto_pub {PUMP} -t pump-1/state -m running -r
mosquitto_sub {PUMP} -t pump-1/leave -C 1 &
pump=$!
until {list} | grep online.:true >/dev/null; do sleep 0.1; done
{list}
kill -KILL "$pump"
```
```text
{listed}
```
```sh
# In the datacenter
{read} site-7/now/up
{read} site-7/now/pump-1/state
until {read} 'site-7/$online/pump-1' | grep online.:false; do sleep 0.1; done
until {read} 'site-7/now/$online/pump-1' | grep online.:false; do sleep 0.1; done
```
```text
site-7/now/up 1
site-7/now/pump-1/state running
site-7/$online/pump-1 {{"online":false,…"client":"pump-1","user":"pump-1","reason":"connection_lost"}}
site-7/now/$online/pump-1 {{"online":false,…
```
"#
    ));
}
