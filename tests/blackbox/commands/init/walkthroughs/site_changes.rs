//! The generated configuration as the manual prints it, and the examples that change the tutorial's site.

use super::walk_on_the_tutorials_site;
use crate::harness::manual_block;

const CONFIG: &str = "/etc/tidegate/tidegate.toml";
/// How `pump-1` reaches the tutorial's listener.
const PUMP: &str = "-h localhost -p 8883 --cafile /etc/tidegate/devices-ca.pem -q 1 -u pump-1 -P PASSWORD";
/// The tutorial's consumer, which prints the next message of `pump-1`.
const READER: &str = "mosquitto_sub -h broker.example.com -p 8884 --cafile ca.crt -u reader -P READER_SECRET \
                      -i reader -c -q 1 -t 'site-7/pump-1/#' -v -C 1";

#[test]
fn the_printed_configuration_is_the_one_that_init_writes() {
    let printed = manual_block("docs/configuration.md", "# The configuration of this gateway");
    walk_on_the_tutorials_site(&format!(
        "
```sh
diff - {CONFIG} <<'PRINTED'
{printed}
PRINTED
```
"
    ));
}

#[test]
fn the_listener_with_mutual_tls_admits_only_a_device_with_a_certificate() {
    let listener = manual_block("docs/listeners.md", "client_ca_file = ");
    let sign = manual_block("docs/listeners.md", "cert device");
    let publish = manual_block("docs/listeners.md", "--cert pump-1.pem");
    let anonymous = publish.replace("--cert pump-1.pem --key pump-1.key", "");
    walk_on_the_tutorials_site(&format!(
        "
```sh
echo '{listener}' >>{CONFIG}
sudo systemctl restart tidegate
{sign}
if {anonymous}; then exit 1; fi
{publish}
```
```sh
# In the datacenter
{READER}
```
```text
site-7/pump-1/level 21.5
```
"
    ));
}

#[test]
fn anonymous_devices_get_only_their_own_port_and_topics() {
    let listener = manual_block("docs/access.md", "allow_anonymous_remote");
    let rule = manual_block("docs/access.md", "listener open");
    walk_on_the_tutorials_site(&format!(
        "
```sh
echo '{listener}' >>{CONFIG}
echo '{rule}' >>/etc/tidegate/acl
sudo systemctl restart tidegate
mosquitto_pub -V 5 -d -q 1 -t meters/a -m 1
mosquitto_pub -V 5 -d -q 1 -t pump-1/level -m 1 || true
if mosquitto_pub -h localhost -p 8883 --cafile /etc/tidegate/devices-ca.pem -t meters/a -m 1; then exit 1; fi
```
```text
received PUBACK (Mid: 1, RC:0)
Not authorized.
```
"
    ));
}

#[test]
fn the_recipe_for_a_private_ca_lets_the_bridge_verify_its_central_broker() {
    let recipe = manual_block("docs/bridges.md", "ca_file");
    walk_on_the_tutorials_site(&format!(
        "
```sh
sed --in-place /^ca_file/d {CONFIG}
mkdir --parents /etc/tidegate/conf.d
echo '{recipe}' >/etc/tidegate/conf.d/ca.toml
sudo tidegate bridge test datacenter
rm /etc/tidegate/conf.d/ca.toml
if sudo tidegate bridge test datacenter; then exit 1; fi
```
```text
OK: the test passed
the certificate is signed by an unknown CA
```
"
    ));
}

#[test]
#[ignore = "slow"]
fn a_capped_backlog_keeps_its_newest_messages() {
    let rule = manual_block("docs/limits.md", "messages_max").replace("1000000", "1500");
    walk_on_the_tutorials_site(&format!(
        "
```sh
# In the datacenter
sudo systemctl stop mosquitto
```
```sh
# On the gateway
echo '{rule}' >>{CONFIG}
sudo systemctl restart tidegate
seq --format level-%g 4000 | mosquitto_pub {PUMP} -t pump-1/level -l
sudo tidegate queue export '$bridge/datacenter' >queued
grep level-4000 queued
if grep level-2000 queued; then exit 1; fi
```
"
    ));
}

#[test]
#[ignore = "slow"]
fn a_used_store_takes_8_mb_after_the_steps_for_larger_messages() {
    let limits = manual_block("docs/limits.md", "packet_max");
    let rebuild = manual_block("docs/limits.md", "store backup");
    walk_on_the_tutorials_site(&format!(
        "
```sh
mosquitto_sub {PUMP} -i pump-1 -c -t pump-1/picture -E
mosquitto_pub {PUMP} -t pump-1/picture -m before
mkdir --parents /etc/tidegate/conf.d
echo '{limits}' >/etc/tidegate/conf.d/large-messages.toml
{rebuild}
head --bytes 8000000 /dev/urandom >picture
mosquitto_pub {PUMP} -t pump-1/picture -f picture
mosquitto_sub {PUMP} -i pump-1 -c -t pump-1/picture -F 'got %l' -C 2
```
```text
got 6
got 8000000
```
"
    ));
}
