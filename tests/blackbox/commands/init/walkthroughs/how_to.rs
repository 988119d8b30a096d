//! Blocks of README and the how-to pages, read from their pages and run on the machines of a walk-through.

use super::{no_python, steps, walk, walk_on_the_tutorials_site};
use crate::harness::manual_block;
use crate::interop::tools::Clients;

#[test]
fn the_acl_lines_for_mosquitto_carry_readings_commands_reports_and_remote_inspection() {
    let acl = [
        manual_block("docs/device-commands.md", "user sender"),
        manual_block("docs/fleet.md", "%u/health"),
        manual_block("docs/fleet.md", "+/ask"),
    ]
    .join("\n");
    let in_rule = manual_block("docs/device-commands.md", "filter = \"+/commands/#\"");
    let watch = manual_block("docs/fleet.md", "tidegate fleet");
    let inspect = manual_block("docs/fleet.md", "--via");
    let central = "-h broker.example.com -p 8884 --cafile ca.crt -q 1";
    let sender = format!("{central} -u sender -P SENDER_SECRET");
    let pump = "-h localhost -p 8883 --cafile /etc/tidegate/devices-ca.pem -q 1 -u pump-1 -P PASSWORD";
    walk_on_the_tutorials_site(&format!(
        r#"
```sh
# In the datacenter
echo OPS_SECRET >ops.password
mosquitto_passwd -b /etc/mosquitto/passwords ops OPS_SECRET
mosquitto_passwd -b /etc/mosquitto/passwords sender SENDER_SECRET
echo '{acl}' >>/etc/mosquitto/acl
sudo systemctl restart mosquitto
mosquitto_sub {sender} -i sender -c -t '+/+/answers/#' -E
```
```sh
# On the gateway
sed -i '/^mark_path = false/d' /etc/tidegate/tidegate.toml
echo '{in_rule}
[fleet]
bridge = "datacenter"
remote = "see"' >>/etc/tidegate/tidegate.toml
sudo systemctl restart tidegate
mosquitto_sub {pump} -i pump-1 -c -t 'pump-1/commands/#' -E
mosquitto_pub {pump} -t pump-1/level -m 21.5
```
```sh
# In the datacenter
mosquitto_sub {central} -u reader -P READER_SECRET -i reader -c -t 'site-7/pump-1/#' -v -C 1
until {watch} | grep healthy; do sleep 0.1; done
{inspect}
mosquitto_pub {sender} -t site-7/pump-1/commands/valve -m open
```
```text
site-7/pump-1/level 21.5
The only gateway is healthy.
Forwarding to datacenter.
```
```sh
# On the gateway
mosquitto_sub {pump} -i pump-1 -c -t 'pump-1/commands/#' -v -C 1
mosquitto_pub {pump} -t pump-1/answers/valve -m opened
```
```text
pump-1/commands/valve open
```
```sh
# In the datacenter
mosquitto_sub {sender} -i sender -c -t '+/+/answers/#' -v -C 1
```
```text
site-7/pump-1/answers/valve opened
```
"#
    ));
}

#[test]
fn a_second_backup_replaces_the_first() {
    let back_up = manual_block("docs/backup.md", "store backup");
    let restore = manual_block("docs/backup.md", "store restore");
    let text = format!(
        "
```sh
sudo systemctl start tidegate
mkdir /mnt/usb
mount --bind /mnt/usb /mnt/usb
mosquitto_pub -q 1 -r -t night -m first
{back_up}
mosquitto_pub -q 1 -r -t night -m second
{back_up}
mosquitto_pub -q 1 -r -t night -m third
{restore}
mosquitto_sub -t night -v -C 1
```
```text
night second
```
"
    );
    walk(steps(&text.replace("/mnt/", "/var/lib/")), &[], no_python());
}

/// The function `certbot` leaves a key for its owner alone, and calls the hook as the real one does.
#[test]
fn the_hook_for_lets_encrypt_leaves_a_key_for_the_group_and_a_renewal_reaches_the_listener() {
    let set_up = manual_block("docs/listeners.md", "--deploy-hook");
    let renew = set_up.lines().last().unwrap();
    let publish = "mosquitto_pub -h localhost -p 8883 --cafile live/fullchain.pem -q 1 -t a -m 1";
    let text = format!(
        r#"
```sh
mkdir /etc/letsencrypt live
certbot() {{
    openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=localhost -addext subjectAltName=DNS:localhost \
        -addext basicConstraints=CA:FALSE -keyout live/privkey.pem -out live/fullchain.pem
    RENEWED_LINEAGE="$PWD/live" "${{@: -1}}"
}}
{set_up}
echo '[[listener]]
url = "mqtts://localhost:8883"
cert_file = "letsencrypt.pem"
key_file = "letsencrypt.key"' >>/etc/tidegate/tidegate.toml
sudo systemctl start tidegate
{publish}
{renew}
until {publish}; do sleep 0.5; done
stat --format 'mode %a' /etc/tidegate/letsencrypt.key
```
```text
mode 640
```
"#
    );
    walk(steps(&text), &[], no_python());
}

/// The first four lines of the example, and the rest.
fn commands_of_the_readme() -> [String; 5] {
    let commands = manual_block("README.md", "cross/try run").replace("cross/try", "tidegate");
    commands.splitn(5, '\n').map(str::to_owned).collect::<Vec<_>>().try_into().unwrap()
}

#[test]
fn the_gateway_of_the_readme_answers_its_commands_and_leaves_the_default_folder_empty() {
    let config = manual_block("README.md", "[[bridge]]");
    let [_install, run, subscribe, _listen, others] = commands_of_the_readme();
    let (subscribe, printed) = subscribe.split_once("# prints: ").unwrap();
    let text = format!(
        r#"
```sh
echo '{config}' >gateway.toml
{run} >log 2>&1 &
until grep --quiet 'admin interface is up' log; do sleep 0.02; done
{subscribe} -E
{others}
{subscribe} -C 1
kill $!
rmdir /var/lib/tidegate
```
```text
bridge datacenter:
dashboard has been offline
http://127.0.0.1:9883/#key=…
{printed}
```
"#
    );
    walk(steps(&text), &[], no_python());
}

#[test]
fn the_reading_of_the_readme_reaches_both_subscribers_and_waits_for_the_bridge() {
    let Some(clients) = Clients::find() else { return };
    let config = manual_block("README.md", "[[bridge]]");
    let [install, run, subscribe, listen, others] = commands_of_the_readme();
    let (subscribe, over_mqtt) = subscribe.split_once("# prints: ").unwrap();
    let (listen, over_stomp) = listen.split_once("# prints: ").unwrap();
    let text = format!(
        r#"
```sh
stomp() {{ python3 -m stomp "$@"; }}
echo '{config}' >gateway.toml
{install}
{run} >log 2>&1 &
until grep --quiet 'admin interface is up' log; do sleep 0.02; done
{subscribe} >mqtt.out &
{listen} >stomp.out &
# The bridge's rule is a subscription too.
until tidegate status --json --config gateway.toml | grep --quiet '"subscriptions":3'; do sleep 0.2; done
{others}
until grep --line-regexp '{over_mqtt}' mqtt.out; do sleep 0.02; done
until grep --line-regexp '{over_stomp}' stomp.out; do sleep 0.02; done
tidegate queue peek datacenter --config gateway.toml | grep sensors/a
```
"#
    );
    walk(steps(&text), &[], &clients.python);
}

#[test]
fn why_gives_the_answer_that_the_manual_shows() {
    let answer = manual_block("docs/troubleshooting.md", "is rejected");
    walk_on_the_tutorials_site(&format!(
        "
```sh
echo PUMP_SECRET | sudo tidegate passwd /etc/tidegate/passwords pump-3
sudo systemctl restart tidegate
! mosquitto_pub -h localhost -p 8883 --cafile /etc/tidegate/devices-ca.pem -i pump-3 -u pump-3 -P x -t a -n
sudo tidegate why pump-3
```
```text
{answer}
```
"
    ));
}

#[test]
fn a_command_that_misses_the_gateway_and_a_second_run_name_the_flags_that_help() {
    let text = r"
```sh
printf '[store]\ndata_dir = %s\n' \'first\' >gateway.toml
tidegate run --config gateway.toml >log 2>&1 &
until grep --quiet 'admin interface is up' log; do sleep 0.02; done
! tidegate status
tidegate status --config gateway.toml
second='tidegate run --config gateway.toml --listen mqtt://127.0.0.1:1884'
! $second
$second --data-dir second >log2 2>&1 &
until grep --quiet 'admin interface is up' log2; do sleep 0.02; done
```
```text
the gateway's --config or --data-dir.
give this one another --data-dir
```
";
    walk(steps(text), &[], no_python());
}

#[test]
fn check_and_reload_warn_of_a_recipe_on_a_bridge_without_gateway_id_until_it_has_one() {
    let config = manual_block("README.md", "[[bridge]]");
    let recipe = manual_block("docs/queues.md", "local_prefix");
    let text = format!(
        r#"
```sh
echo '{config}' | sed 's/^gateway_id/#&/' >gateway.toml
# A checkout has no service whose rights `check` would apply.
rm /etc/systemd/system/tidegate.service
unshare --uts bash -e <<'END'
hostname pi
tidegate run --config gateway.toml >log 2>&1 &
until grep --quiet 'admin interface is up' log; do sleep 0.02; done
echo '{recipe}' >>gateway.toml
tidegate check --config gateway.toml
tidegate reload --config gateway.toml
sed --in-place 's/^#gateway_id/gateway_id/' gateway.toml
tidegate reload --config gateway.toml >said 2>&1
! grep %g said
END
```
```text
%g is the host name "pi",
OK:
%g is the host name "pi",
```
"#
    );
    walk(steps(&text), &[], no_python());
}
