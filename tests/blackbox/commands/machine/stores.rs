//! Which store the `store` commands take, and the manual's procedures that replace or delete files.

use super::*;
use crate::harness::{Login, Message, Version, manual_block};

const DEFAULT: &str = "/var/lib/tidegate/tidegate.db";
const MOVED: &str = "/var/lib/ssd/tidegate.db";
const ON_SSD: &str = "store.data_dir = '/var/lib/ssd'";

fn configure(machine: &Machine, keys: &str) {
    machine.write(ROOT, INSTALLED, &format!("{keys}\n[[listener]]\nurl = 'mqtt://{}'\n", machine.address));
}

/// Starts the service, and adds one job to its store.
fn serve_a_job(machine: &Machine) -> Running {
    let service = machine.start(SERVICE, SERVICE_START);
    let mut device = Login::fresh(Version::V5, "pump").open(machine.address).unwrap();
    assert_eq!(device.publish(&Message::new("$queue/jobs", "1", 1)).unwrap(), 0);
    service
}

/// Runs a `store backup` as root, whose file must have this many messages. Returns what it has printed.
fn back_up(machine: &Machine, command: &str, messages: u32) -> String {
    machine.write(SERVICE, "lib/usb/.keep", "");
    let printed = machine.run(ROOT, &format!("{command} /var/lib/usb/a.db"), 0);
    let restored = machine.run(ROOT, "tidegate store restore /var/lib/usb/a.db --data-dir /var/lib/usb/b", 0);
    assert!(restored.contains(&format!("\"messages\": {messages},")), "{command}\n{printed}{restored}");
    fs::remove_dir_all(machine.path("lib/usb")).unwrap();
    printed
}

#[test]
#[ignore = "slow"]
fn a_backup_has_the_store_of_the_gateway_at_each_step_of_a_move() {
    let Some(machine) = Machine::new() else { return };
    let backup = |messages| back_up(&machine, "tidegate store backup", messages);
    configure(&machine, "");
    let service = serve_a_job(&machine);
    assert!(!backup(1).contains("using"));

    configure(&machine, ON_SSD);
    let warning = format!("warning: using {DEFAULT}, but");
    assert!(backup(1).contains(&warning), "the gateway still runs there");
    drop(service);
    assert!(backup(1).contains(&warning), "it is the only store");

    machine.run(ROOT, "cp -a /var/lib/tidegate /var/lib/ssd", 0);
    let service = serve_a_job(&machine);
    let note = format!("using {MOVED}, the store of");
    assert!(backup(2).contains(&note));
    drop(service);
    assert!(backup(2).contains(&note));

    for named in [
        "tidegate store backup --data-dir /var/lib/tidegate",
        "TIDEGATE__STORE__DATA_DIR=/var/lib/tidegate tidegate store backup",
    ] {
        assert!(!back_up(&machine, named, 1).contains("using"));
    }
    let of_service = machine.run(SERVICE, "STATE_DIRECTORY=/var/lib/tidegate tidegate store verify", 0);
    assert!(of_service.contains(&warning), "{of_service}");
    configure(&machine, "mistake");
    assert!(backup(1).contains("does not load"));
}

#[test]
fn in_a_container_the_state_directory_is_that_of_the_installed_gateway() {
    let Some(machine) = Machine::new() else { return };
    configure(&machine, "");
    machine.write(SERVICE, "lib/data/.keep", "");
    let inside = |command: &str| format!("env STATE_DIRECTORY=/var/lib/data tidegate {command}");
    let hide_units = "for top in /run /lib /usr/lib /usr/local/lib; do
        [ ! -d $top/systemd ] || mount -t tmpfs empty $top/systemd
    done";
    let verify =
        || machine.run(ROOT, &format!("{hide_units}; sudo -u tidegate {}", inside("store verify")), 0);
    let gateway = machine.start(SERVICE, &inside("run -c /etc/tidegate/tidegate.toml"));
    assert!(!verify().contains("using"));
    drop(gateway);
    assert!(!verify().contains("using"));
    configure(&machine, ON_SSD);
    assert!(verify().contains(MOVED), "a file that names another store is still worth a warning");
}

#[test]
fn the_old_store_does_not_stand_in_for_one_whose_disk_is_not_mounted() {
    let Some(machine) = Machine::new() else { return };
    configure(&machine, "");
    drop(serve_a_job(&machine));
    configure(&machine, ON_SSD);
    machine.write(ROOT, "etc/fstab", "LABEL=DATA /var/lib/ssd ext4 nofail 0 2\n");
    let printed = machine.run(ROOT, "tidegate store backup /var/lib/a.db", 1);
    assert!(printed.contains(MOVED) && !machine.path("lib/a.db").exists(), "{printed}");
}

#[test]
fn the_manuals_backup_writes_nothing_without_its_stick_and_keeps_the_last_one_if_it_fails() {
    let Some(machine) = Machine::new() else { return };
    let block = manual_block("docs/backup.md", "store backup").replace("/mnt/", "/var/lib/");
    let with_stick = format!("mount --bind /var/lib/usb /var/lib/usb\n{block}");
    configure(&machine, "");
    drop(serve_a_job(&machine));
    machine.write(ROOT, "lib/usb/.keep", "");
    assert!(!machine.shell(ROOT, &block).output().unwrap().status.success());
    assert!(!machine.path("lib/usb/backups").exists());

    machine.run(ROOT, &with_stick, 0);
    let read = |name: &str| fs::read(machine.path("lib/usb/backups").join(name)).unwrap();
    let files = || ["site-7.db", "site-7.tar.gz"].map(read);
    let good = files();
    configure(&machine, "mistake");
    machine.run(ROOT, &with_stick, 2);
    assert!(files() == good);
}

#[test]
fn the_manuals_move_to_an_ssd_deletes_the_store_only_after_it_is_copied() {
    let Some(machine) = Machine::new() else { return };
    let block = manual_block("docs/disks.md", "cp -a").replace("sudo ", "").replace("/mnt", "/var/lib/mnt");
    // A tmpfs stands for the disk with the label, and a check of the store for the start of the service.
    let move_to_disk_of = |size: &str| {
        let stand_ins = format!(
            r#"mkdir -p /var/lib/mnt /var/lib/ssd; mount -t tmpfs -o size={size} ssd /var/lib/ssd
            mount() {{ command mount --bind /var/lib/ssd "${{2:-$1}}"; }}
            systemctl() {{ [ "$1" = stop ] || tidegate store verify; }}"#
        );
        machine.run(ROOT, &format!("{stand_ins}\n{block}"), 0);
    };
    configure(&machine, "");
    drop(serve_a_job(&machine));
    move_to_disk_of("4k");
    back_up(&machine, "tidegate store backup", 1);
    assert!(!machine.path("etc/fstab").exists());
    move_to_disk_of("200m");
    assert!(machine.path("etc/fstab").exists() && !machine.path("lib/tidegate/tidegate.db").exists());
}
