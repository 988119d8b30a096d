//! The page on battery devices, run on the tutorial's site.

use super::{BATTERY, walk_on_the_tutorials_site};
use crate::harness::manual_block;

#[test]
fn a_command_for_a_sleeping_valve_is_reported_from_its_session_and_from_its_inbox() {
    let block = |part| manual_block(BATTERY, part);
    let sender_acl = manual_block("docs/device-commands.md", "user sender");
    let in_rule = manual_block("docs/device-commands.md", "filter = \"+/commands/#\"");
    let add_valve = block("passwd --generate");
    let reports = block("filter = \"+/commands/#\"");
    let send = block("mosquitto_pub");
    let central = send.lines().next().unwrap();
    let read_report = block("-C 1");
    let report = block("site-7/reports/delivered");
    let inbox = block("local_prefix");
    let inbox_acl = block("allow read");
    let valve = "mosquitto_sub -h localhost -p 8883 --cafile /etc/tidegate/devices-ca.pem -q 1 -u valve-1 -P PASSWORD";
    let sent_to_inbox = "tidegate queue list | grep 'inbox/valve-1'";

    walk_on_the_tutorials_site(&format!(
        r#"
```sh
# In the datacenter
mosquitto_passwd -b /etc/mosquitto/passwords sender SENDER_SECRET
echo '{sender_acl}
topic write +/inbox/+' >>/etc/mosquitto/acl
sudo systemctl restart mosquitto
```
```sh
# On the gateway
sed -i '/^mark_path = false/d' /etc/tidegate/tidegate.toml
echo '{in_rule}
{reports}
{inbox}' >>/etc/tidegate/tidegate.toml
echo '{inbox_acl}' >>/etc/tidegate/acl
{{
{add_valve}
}} >added
echo "the password of user valve-1 is $(head -n 1 added)"
```
```sh
{valve} -i valve-1 -c -t 'valve-1/commands/#' -E
mosquitto_pub -h localhost -p 8883 --cafile /etc/tidegate/devices-ca.pem -q 1 -u valve-1 -P PASSWORD -t valve-1/level -m 1 -r
```
```sh
# In the datacenter
{central}
# The bridge subscribes before it forwards.
mosquitto_sub $central -u reader -P READER_SECRET -t site-7/valve-1/level -C 1
{send}
```
```sh
# On the gateway
{valve} -i valve-1 -c -t 'valve-1/commands/#' -v -C 1
```
```text
valve-1/commands/state open
```
```sh
# In the datacenter
{central}
{read_report}
mosquitto_pub $central -u sender -P SENDER_SECRET -t site-7/inbox/valve-1 -m close
```
```text
{report}
```
```sh
# On the gateway
until {sent_to_inbox}; do sleep 0.1; done
{valve} -t '$queue/inbox/valve-1' -C 1
```
```text
close
```
```sh
# In the datacenter
{central}
until {read_report} | grep '"to":"$queue/inbox/valve-1"'; do :; done
```
```text
site-7/reports/delivered …
```
"#
    ));
}
