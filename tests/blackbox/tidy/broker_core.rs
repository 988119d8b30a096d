//! The broker's floors import nothing from above. And the walls around its core:
//! parts and reports do not name it, and it does not name what stands on it.

use super::code::tokens;
use super::tree::{File, repository};
use super::{caught, finding, hold};

const BROKER: &str = "src/broker/";
const CORE: &str = "core/";
/// The folders below `lib.rs`, the top one first.
const FLOORS: [&str; 4] = ["entry", "features", "core", "state"];
/// The most fields of the `Dispatcher` that are open to its crate.
const OPEN_FIELDS_MAX: usize = 10;

/// What gets only a port, the view or its arguments.
const OUTSIDE: [&str; 11] = [
    "state/ack_delay/",
    "entry/census.rs",
    "state/delivery_reports/",
    "features/expected/",
    "entry/mosquitto_db/",
    "entry/operate/session_details.rs",
    "entry/operate/status.rs",
    "state/origin.rs",
    "features/presence/",
    "state/retained/",
    "features/wills/",
];
/// What borrows the core, but reaches its tables only through its steps and the view.
const BORROWERS: [&str; 3] = ["features/bridges/", "entry/clients/", "features/transactions/"];
/// The tables of the core that are open to its crate.
const TABLES: [&str; 4] = ["effects", "groups", "queues", "sessions"];
/// The types that own or borrow the core.
const ABOVE: [&str; 7] =
    ["Broker", "BridgeServices", "ExpectedDevices", "OperatorState", "Transactions", "Unpacker", "Wills"];

fn imports_point_down(file: &File) -> Vec<String> {
    let path = file.path.strip_prefix(BROKER).filter(|path| path.ends_with(".rs")).unwrap_or("lib.rs");
    let folder = path.split('/').next().unwrap();
    if ["lib.rs", "tests"].contains(&folder) {
        return vec![];
    }
    let Some(floor) = FLOORS.iter().position(|floor| *floor == folder) else {
        return vec![finding(file, 1, "is on no floor")];
    };

    // What `lib.rs` exports again would hide its floor. Only `Broker` and its phase stand there themselves.
    let is_below = |name: &str| FLOORS[floor..].contains(&name) || ["Broker", "Phase"].contains(&name);
    let code = file.lines().filter(|(_, line)| !line.trim_start().starts_with("//"));
    let paths = code.flat_map(|(number, line)| line.split("crate::").skip(1).map(move |path| (number, path)));
    // Each name of a group counts, as in `crate::{Broker, Phase}`.
    let paths = paths.flat_map(|(number, path)| {
        let names = path.strip_prefix('{').map_or(vec![path], |group| group.split(", ").collect());
        names.into_iter().map(move |name| (number, name))
    });
    let first_name =
        |path: &'_ str| path.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap().to_owned();
    let upward = paths.filter(|(_, path)| !is_below(&first_name(path)) && first_name(path) != "tests");
    upward.map(|(number, _)| finding(file, number, "imports from a higher floor: move that down")).collect()
}

fn walls_stand(file: &File) -> Vec<String> {
    let Some(path) = file.path.strip_prefix(BROKER).filter(|path| path.ends_with(".rs")) else {
        return vec![];
    };
    let (names, remedy): (&[&str], _) = if path.starts_with(CORE) {
        (&ABOVE, "stands on the core: return what happened instead")
    } else if OUTSIDE.iter().any(|start| path.starts_with(start)) {
        (&["Dispatcher", "dispatcher"], "is the whole core: take `CoreView` or a port")
    } else {
        return vec![];
    };

    // Leave out a kind of row that shares its name with the broker.
    let text = file.text.replace("RowSpace::Broker", "");
    let found = tokens(&text).into_iter().filter(|token| names.contains(&token.text));
    found.map(|token| finding(file, token.line, &format!("`{}` {remedy}", token.text))).collect()
}

fn tables_are_left_to_the_core(file: &File) -> Vec<String> {
    let path = file.path.strip_prefix(BROKER).unwrap_or_default();
    if !path.ends_with(".rs") || !BORROWERS.iter().any(|start| path.starts_with(start)) {
        return vec![];
    }

    let tokens = tokens(&file.text);
    let uses = tokens.windows(3).filter(|three| match [three[0].text, three[1].text, three[2].text] {
        ["dispatcher", ".", field] => TABLES.contains(&field),
        [_, "Dispatcher", "{"] => true,
        _ => false,
    });
    uses.map(|three| finding(file, three[0].line, "a table of the core: call a step, or read the view"))
        .collect()
}

fn few_fields_are_open(file: &File) -> Vec<String> {
    let lines = file.lines().skip_while(|(_, line)| !line.ends_with(" struct Dispatcher {")).skip(1);
    let fields = lines.take_while(|(_, line)| *line != "}");
    let open = fields.filter(|(_, line)| line.trim_start().starts_with("pub"));
    let beyond = open.skip(OPEN_FIELDS_MAX);
    beyond.map(|(line, _)| finding(file, line, "too many fields are open: add a named step")).collect()
}

#[test]
fn a_floor_of_the_broker_imports_only_from_itself_and_from_below() {
    hold(imports_point_down);
    caught(imports_point_down, 1, "src/broker/core/timers.rs", "use crate::features::expected::DeviceId;");
    caught(imports_point_down, 1, "src/broker/state/queue/mod.rs", "use crate::BrokerStats;");
    caught(imports_point_down, 1, "src/broker/entry/tick.rs", "use crate::{Broker, BrokerStats};");
    caught(imports_point_down, 1, "src/broker/alarms.rs", "");
    caught(
        imports_point_down,
        0,
        "src/broker/features/wills/mod.rs",
        "use crate::Broker;\nuse crate::state::queue;",
    );
}

#[test]
fn the_core_of_the_broker_and_its_parts_do_not_name_each_other() {
    hold(walls_stand);
    caught(walls_stand, 1, "src/broker/features/wills/mod.rs", "use crate::core::Dispatcher;");
    caught(walls_stand, 1, "src/broker/entry/operate/status.rs", "self.dispatcher.queues.iter()");
    caught(walls_stand, 1, "src/broker/core/observe/new.rs", "impl Broker {}");
    caught(walls_stand, 0, "src/broker/core/restore.rs", "journal.delete(RowSpace::Broker, key)");
    caught(walls_stand, 0, "src/broker/features/wills/mod.rs", "// The dispatcher publishes it.");
    caught(walls_stand, 0, "src/broker/entry/clients/publish.rs", "self.dispatcher.distribute()");
}

#[test]
fn clients_transactions_and_bridges_leave_the_tables_to_the_core() {
    let check = tables_are_left_to_the_core;
    hold(check);
    caught(check, 1, "src/broker/entry/clients/connect.rs", "self.dispatcher\n.sessions[key].abandon();");
    caught(check, 1, "src/broker/features/bridges/mod.rs", "let Dispatcher { queues, .. } = dispatcher;");
    caught(check, 0, "src/broker/features/transactions/mod.rs", "dispatcher.view().sessions[key].conn()");
    caught(check, 0, "src/broker/entry/recovery/mod.rs", "dispatcher.queues.new_id()");
}

#[test]
fn each_walled_part_of_the_broker_exists() {
    for start in OUTSIDE.iter().chain(&BORROWERS) {
        let start = format!("{BROKER}{start}");
        assert!(repository().iter().any(|file| file.path.starts_with(&start)), "{start} has moved");
    }
}

#[test]
fn the_dispatcher_opens_few_fields_to_its_crate() {
    hold(few_fields_are_open);
    let fields = "    pub(crate) field: u8,\n".repeat(OPEN_FIELDS_MAX + 1);
    let text = format!("pub(crate) struct Dispatcher {{\n{fields}    private: u8,\n}}\n");
    caught(few_fields_are_open, 1, "src/broker/core/mod.rs", &text);
}
