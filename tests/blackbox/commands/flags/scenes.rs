//! For each flag that a changing command uses, a script in which it makes a difference.
//!
//! A script runs twice, without and with the flag in place of `FLAG`. `COMMAND` stands for each of the scene's
//! commands. `$DATA`, `$CONFIG` and the prepared transaction `$XID` belong to a running gateway.

use Sign::{Appears, Vanishes};

/// What the flag does to the script's output.
#[derive(Clone, Copy, Debug)]
pub enum Sign {
    Appears(&'static str),
    Vanishes(&'static str),
}

/// Commands with their operands, the script, and flags with their values.
type Scene = (&'static [&'static str], &'static str, &'static [(&'static str, Sign)]);

/// Without a flag that finds the gateway, the error names the default place.
const FOUND: Sign = Vanishes("/default/");
const IS_RUNNING: Sign = Appears("the gateway is running");

/// The flags that find the gateway.
pub const FINDING: [Scene; 3] = [
    (
        &[
            "bridge grant dc 1MB",
            "publish level 1",
            "retained delete mode/day",
            "retained resend",
            "session disconnect pump",
            "session end dash",
            "queue import jobs",
            "queue move jobs --to other",
            "queue purge jobs",
            "queue retry dc",
            "queue delete jobs",
            "txn commit $XID",
            "txn rollback $XID",
        ],
        "echo '{}' | COMMAND FLAG",
        &[("--config \"$CONFIG\"", FOUND), ("--data-dir \"$DATA\"", FOUND)],
    ),
    (
        &["reload", "store acknowledge", "store compact", "store backup backup.db"],
        "COMMAND FLAG",
        &[
            ("--config \"$CONFIG\"", FOUND),
            ("--data-dir \"$DATA\"", FOUND),
            ("--set store.data_dir=\"$DATA\"", FOUND),
        ],
    ),
    (
        &["store forget card", "store restore backup.db"],
        "COMMAND FLAG",
        &[
            ("--config \"$CONFIG\"", IS_RUNNING),
            ("--data-dir \"$DATA\"", IS_RUNNING),
            ("--set store.data_dir=\"$DATA\"", IS_RUNNING),
        ],
    ),
];

const JOBS_STAY: Sign = Appears("$queue/jobs");
const JSON: (&str, Sign) = ("--json", Appears("\""));

/// All other flags.
pub const SCENES: &[Scene] = &[
    (
        &["queue purge jobs", "queue move jobs --to other"],
        "COMMAND FLAG -c \"$CONFIG\"; tidegate queue export jobs -c \"$CONFIG\"",
        &[
            ("--filter 'other/#'", JOBS_STAY),
            ("--where 'size = 7'", JOBS_STAY),
            ("--since 2099-01-01T00:00", JOBS_STAY),
            ("--until 2001-01-01T00:00", JOBS_STAY),
        ],
    ),
    (
        &["queue move jobs"],
        "tidegate queue purge moved -c \"$CONFIG\"; COMMAND FLAG -c \"$CONFIG\"; tidegate queue export moved -c \"$CONFIG\"",
        &[("--to moved", Appears("\"topic\""))],
    ),
    (&["queue purge jobs"], "terminal COMMAND FLAG -c '\"$CONFIG\"'", &[("--yes", Vanishes("[y/N]"))]),
    (
        &["session end dash", "retained delete 'mode/#'"],
        "COMMAND FLAG -c \"$CONFIG\"",
        &[("--yes", Appears("Deleted"))],
    ),
    (
        &[
            "queue import jobs",
            "queue move jobs --to other",
            "queue purge jobs",
            "queue retry dc",
            "queue delete jobs",
            "txn commit $XID",
            "txn rollback $XID",
            "session disconnect pump",
            "session end dash --yes",
        ],
        "COMMAND FLAG -c \"$CONFIG\" 2>/dev/null",
        &[JSON],
    ),
    (
        &["publish mode/night 1"],
        "COMMAND FLAG -c \"$CONFIG\"; tidegate retained delete mode/night -c \"$CONFIG\"",
        &[("--retain", Appears("is deleted"))],
    ),
    (
        &["store acknowledge", "store compact", "store backup backup.db"],
        "terminal COMMAND FLAG -c '\"$CONFIG\"'",
        &[JSON],
    ),
    (
        &["store restore a.db"],
        "tidegate store backup a.db -c \"$CONFIG\" >/dev/null; terminal COMMAND FLAG",
        &[JSON],
    ),
    (
        &["store restore a.db"],
        "echo '# of the backup' >\"$DATA/passwords\"; tidegate store backup a.db -c \"$CONFIG\"; \
         mkdir default; echo '# newer' >default/passwords; COMMAND FLAG; cat default/passwords",
        &[("--replace-passwords", Appears("# of the backup"))],
    ),
    (
        &["store forget card"],
        "mkdir card; printf \"[[backlog]]\\nname = 'card'\\nfile = 'card/a.db'\\n\" >a.toml; \
         serve tidegate run -c a.toml --listen mqtt://127.0.0.1:0 >/dev/null; rm -r card; \
         terminal COMMAND FLAG -c a.toml",
        &[("--json", Appears("messages_given_up"))],
    ),
    (
        &["run"],
        "echo \"log.level = 'debug'\" >a.toml; export TIDEGATE__LISTENER__0__URL=mqtt://127.0.0.1:0; serve COMMAND FLAG",
        &[
            ("--config a.toml", Appears("log level debug")),
            ("--set log.level=debug", Appears("log level debug")),
            ("--verbose", Appears("log level trace")),
            ("--data-dir elsewhere", Appears("elsewhere/admin.sock")),
            ("--listen stomp://127.0.0.1:0", Appears("stomp://")),
        ],
    ),
    (
        &["run"],
        "serve COMMAND FLAG --data-dir \"$DATA\" --listen mqtt://127.0.0.1:0",
        &[("--standby", Appears("standing by"))],
    ),
    (
        &["passwd users ann"],
        "echo one | tidegate passwd users ann >/dev/null; echo two | COMMAND FLAG; cat users",
        &[
            ("--delete", Appears("ann:!")),
            ("--scram", Appears("ann:$scram")),
            ("--generate", Appears("$m=8,")),
        ],
    ),
    (
        &["passwd users ann"],
        "echo one | COMMAND --scram >/dev/null; echo two | COMMAND FLAG; cat users",
        &[("--no-scram", Appears("argon2"))],
    ),
    (
        &["passwd users ann"],
        "echo one | COMMAND --scram FLAG; cat users",
        &[("--iterations 5003", Appears("5003"))],
    ),
    (&["passwd users"], "echo ann:one | COMMAND FLAG 2>/dev/null", &[("--batch", Appears("1 user set"))]),
    (
        &["passwd users"],
        "echo 'ann: one' | COMMAND --batch FLAG",
        &[("--keep-blanks", Vanishes("were dropped"))],
    ),
    (
        &["cert server a.example", "cert device pump"],
        "tidegate cert server --new-ca --dir ca >/dev/null; COMMAND FLAG",
        &[("--dir ca", Appears("/ca/")), ("--config ca/tidegate.toml", Appears("/ca/"))],
    ),
    (
        &["cert server a.example", "cert device pump"],
        "tidegate cert server --new-ca -c \"$CONFIG\" >/dev/null 2>&1; COMMAND FLAG",
        &[("--data-dir \"$DATA\"", Vanishes("has no devices-ca.pem"))],
    ),
    (&["cert server a.example"], "COMMAND FLAG --dir .", &[("--new-ca", Appears("is now for"))]),
    (
        &["cert server a.example"],
        "tidegate cert server old.example --new-ca --dir . >/dev/null; COMMAND FLAG --dir .",
        &[("--only", Vanishes("old.example"))],
    ),
    (
        &["cert device pump"],
        "tidegate cert server --new-ca --dir . >/dev/null; COMMAND FLAG --dir .; find .",
        &[("--output out", Appears("./out/pump.key"))],
    ),
    (
        &["import-mosquitto m.conf"],
        "printf 'listener 1890 127.0.0.1\\nallow_anonymous true\\n' >m.conf; COMMAND FLAG >/dev/null; find .",
        &[("--output out", Appears("./out/tidegate.toml")), ("--verbose", Appears("allow_anonymous"))],
    ),
    (
        &["import-mosquitto m.conf --output .", "init --yes --name a --output ."],
        "echo 'listener 1890' >m.conf; echo '[log]' >tidegate.toml; COMMAND FLAG; ls",
        &[("--force", Appears("tidegate.toml.old1"))],
    ),
    (&["init --name a --output ."], "COMMAND FLAG; ls", &[("--yes", Appears("tidegate.toml"))]),
    // Without the flag, root would write to the machine's own folder. So the answers end before anything is written.
    (
        &["init"],
        "mkdir out; echo '[log]' >out/tidegate.toml; COMMAND FLAG",
        &[("--output out", Appears("out/tidegate.toml"))],
    ),
    (
        &["init --yes --output ."],
        "COMMAND FLAG; cat tidegate.toml",
        &[("--name site-7", Appears("\"site-7\""))],
    ),
    (
        &["init --yes --name a --output ."],
        "COMMAND FLAG --no-test; cat tidegate.toml passwords",
        &[
            ("--listen mqtt://127.0.0.1:1890", Appears("127.0.0.1:1890")),
            ("--tls-names a.example", Appears("server.pem")),
            ("--devices pump-7", Appears("pump-7:")),
            ("--user pump-7", Appears("pump-7:")),
            ("--upstream mqtt://127.0.0.1:2", Appears("127.0.0.1:2")),
        ],
    ),
    (
        &["init --yes --name a --output out --upstream mqtts://127.0.0.1:2"],
        "tidegate cert server --new-ca --dir . >/dev/null; printf 'listener 1890\\nallow_anonymous true\\n' >m.conf; \
         echo secret | COMMAND FLAG --no-test; cat out/tidegate.toml",
        &[
            ("--upstream-user site-7", Appears("username = \"site-7\"")),
            ("--upstream-ca devices-ca.pem", Appears("ca_file = \"datacenter-ca.pem\"")),
            ("--metered", Appears("keep_alive = \"auto\"")),
            ("--budget 27", Appears("27MB")),
            ("--unpacker", Appears("[[unpack]]")),
            ("--from-mosquitto m.conf", Appears(":1890")),
        ],
    ),
    (
        &["init --yes --name a --output . --upstream mqtt://127.0.0.1:2"],
        "COMMAND FLAG --budget 5; cat tidegate.toml",
        &[("--renews 27", Appears("renews = 27")), ("--no-test", Vanishes("Testing bridge"))],
    ),
];
