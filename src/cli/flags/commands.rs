//! What each command does, and which flags it uses. Pure.

use super::{TypedCommandLine, UnusedFlag};

/// What a command does to a gateway or its files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CommandEffect {
    /// It changes nothing that exists.
    Reads,
    Changes,
    /// It deletes or moves messages.
    Deletes,
}

/// Flags, with blanks between them.
type Flags = &'static str;

/// The flags that select a configuration.
const FILE: Flags = "--config --data-dir";
const OVERRIDES: Flags = "--listen --set";
/// The flags with which a gateway is asked through its central broker.
const REMOTE: Flags = "--gateway --via --username --password-file --ca-file --cert-file --key-file --topic";
/// The flags that select messages in a queue.
const CONDITIONS: Flags = "--filter --where --since --until";

/// The commands that ask the running gateway which [`FILE`] leads to.
const ASKING: &[CommandSpec] = &[
    reads("status", &[FILE, REMOTE, "--socket --config-if-exists --all --json --overview --alert"]),
    reads("clients", &[FILE, REMOTE, "--json"]),
    reads("why", &[FILE, REMOTE, "--json"]),
    reads("top", &[FILE, REMOTE, "--once --view"]),
    reads("log", &[FILE, REMOTE, "--follow --json"]),
    reads("watch", &[FILE, "--client --json"]),
    reads("open", &[FILE]),
    changes("bridge grant", &[FILE]),
    changes("publish", &[FILE, "--retain"]),
    reads("retained list", &[FILE, "--json"]),
    deletes("retained delete", &[FILE, "--yes"]),
    changes("retained resend", &[FILE]),
    reads("session list", &[FILE, "--json"]),
    changes("session disconnect", &[FILE, "--json"]),
    deletes("session end", &[FILE, "--json --yes"]),
    reads("queue list", &[FILE, REMOTE, "--json"]),
    reads("queue show", &[FILE, REMOTE, "--json"]),
    reads("queue peek", &[FILE, REMOTE, CONDITIONS, "--json --count"]),
    reads("queue export", &[FILE, REMOTE, CONDITIONS, "--json"]),
    changes("queue import", &[FILE, "--json"]),
    deletes("queue move", &[FILE, CONDITIONS, "--json --to"]),
    deletes("queue purge", &[FILE, CONDITIONS, "--json --yes"]),
    changes("queue retry", &[FILE, "--json"]),
    deletes("queue delete", &[FILE, "--json"]),
    reads("txn list", &[FILE, REMOTE, "--json"]),
    deletes("txn commit", &[FILE, "--json"]),
    deletes("txn rollback", &[FILE, "--json"]),
    reads("store stats", &[FILE, OVERRIDES, "--json"]),
    reads("store verify", &[FILE, OVERRIDES, "--json"]),
    changes("store acknowledge", &[FILE, OVERRIDES, "--json"]),
    changes("store compact", &[FILE, OVERRIDES, "--json"]),
    changes("store backup", &[FILE, OVERRIDES, "--json"]),
    deletes("store forget", &[FILE, OVERRIDES, "--json"]),
    deletes("store restore", &[FILE, OVERRIDES, "--json --replace-passwords"]),
    reads("support", &[FILE, OVERRIDES, "--config-only"]),
];

/// The commands that work on files, and `reload`, which itself tells whose file was read.
const OTHERS: &[CommandSpec] = &[
    changes("run", &[FILE, OVERRIDES, "--standby --verbose"]),
    changes("reload", &[FILE, OVERRIDES]),
    reads("check", &[FILE, OVERRIDES, "--user --topic --show --last-good"]),
    reads("acl explain", &[FILE, OVERRIDES, "--listener --json"]),
    reads("bridge test", &[FILE, OVERRIDES, "--topic --own-client-id"]),
    reads("bridge where", &[FILE, OVERRIDES]),
    changes("cert server", &[FILE, "--dir --only --new-ca"]),
    changes("cert device", &[FILE, "--dir --output"]),
    changes("passwd", &["--delete --generate --batch --keep-blanks --scram --no-scram --iterations"]),
    changes("import-mosquitto", &["--output --force --verbose"]),
    changes(
        "init",
        &[
            "--output --name --listen --tls-names --devices --user --upstream --upstream-user --upstream-ca",
            "--metered --budget --renews --unpacker --no-test --yes --from-mosquitto --force",
        ],
    ),
    reads("demo", &["--devices --seconds --rate --keep-dir"]),
    reads(
        "fleet",
        &[
            "--url --username --password-file --ca-file --cert-file --key-file --client-id --topic",
            "--all --json --alert --metrics",
        ],
    ),
];

/// When arguments that a command takes have no effect.
#[derive(Clone, Copy, Debug)]
enum IgnoredWhen {
    Beside(&'static str),
    Without(&'static str),
}

/// The first word of a command, arguments, when those have no effect, and the advice. The first line that
/// applies counts. clap's `requires` is not enough: it does not apply beside a flag that conflicts with the
/// required one.
const PAIRS: [(Flags, Flags, IgnoredWhen, &str); 9] = [
    ("queue", "--topic", IgnoredWhen::Without("--via"), TOPIC_OF_MESSAGES),
    (MAY_ASK_REMOTELY, REMOTE, IgnoredWhen::Without("--via"), "it belongs to --via; leave it out"),
    (MAY_ASK_REMOTELY, FILE, IgnoredWhen::Beside("--via"), GATEWAY_IS_REMOTE),
    ("status", "--config-if-exists", IgnoredWhen::Beside("--via"), GATEWAY_IS_REMOTE),
    ("fleet", "--all", IgnoredWhen::Beside("--alert"), "--alert lists no gateways"),
    ("support", "FILE", IgnoredWhen::Beside("--config-only"), "--config-only prints to standard output"),
    ("cert", FILE, IgnoredWhen::Beside("--dir"), "--dir names the CA's folder; give only one of them"),
    ("passwd", "--iterations", IgnoredWhen::Without("--scram"), "it belongs to --scram; leave it out"),
    ("init", "--renews", IgnoredWhen::Beside("--unpacker"), "it is for a gateway; leave it out"),
];

const MAY_ASK_REMOTELY: &str = "status clients why top log queue txn";
const TOPIC_OF_MESSAGES: &str = "it names the fleet's topic, for --via. To select messages by their topic, \
                                 use --filter with queue peek, export, move or purge";
const GATEWAY_IS_REMOTE: &str = "--gateway and --via name the gateway";
const READ_ONLY: &str = "remote access is read-only: run this command on the gateway";
const NOT_USED: &str = "this command does not use it; leave it out";

/// What one command does, and the flags that it uses.
#[derive(Clone, Copy, Debug)]
pub(super) struct CommandSpec {
    command: &'static str,
    pub effect: CommandEffect,
    flags: &'static [Flags],
}

impl CommandSpec {
    /// A command that is not listed counts as one that deletes, and uses no flag.
    pub(super) fn of(command: &str) -> Self {
        let listed = ASKING.iter().chain(OTHERS).find(|usage| usage.command == command);
        listed.copied().unwrap_or(deletes("", &[]))
    }

    /// Whether the command asks the running gateway that its configuration leads to.
    pub(super) fn asks_gateway(&self) -> bool {
        ASKING.iter().any(|usage| usage.command == self.command)
    }

    /// The arguments of `line` that have no effect.
    pub(super) fn unused(&self, line: &TypedCommandLine<'_>) -> Vec<UnusedFlag> {
        if line.has("--via") && !self.uses("--via") {
            return vec![UnusedFlag { flag: "--via".to_owned(), advice: READ_ONLY }];
        }
        let unused = |argument: &String| {
            let is_unlisted = line.flags.contains(argument) && !self.uses(argument);
            let advice = advice_for_pair(argument, line).or(is_unlisted.then_some(NOT_USED))?;
            Some(UnusedFlag { flag: argument.clone(), advice })
        };
        line.flags.iter().chain(&line.operands).filter_map(unused).collect()
    }

    fn uses(&self, flag: &str) -> bool {
        self.flags.iter().any(|flags| has_word(flags, flag))
    }
}

/// The advice for an `argument` that has no effect because of the others in `line`.
fn advice_for_pair(argument: &str, line: &TypedCommandLine<'_>) -> Option<&'static str> {
    let first_word = line.command.split(' ').next()?;
    PAIRS.into_iter().find_map(|(commands, arguments, when, advice)| {
        let applies = match when {
            IgnoredWhen::Beside(other) => line.has(other),
            IgnoredWhen::Without(other) => !line.has(other),
        };
        (applies && has_word(commands, first_word) && has_word(arguments, argument)).then_some(advice)
    })
}

fn has_word(words: &str, wanted: &str) -> bool {
    words.split(' ').any(|word| word == wanted)
}

const fn reads(command: &'static str, flags: &'static [Flags]) -> CommandSpec {
    CommandSpec { command, effect: CommandEffect::Reads, flags }
}

const fn changes(command: &'static str, flags: &'static [Flags]) -> CommandSpec {
    CommandSpec { command, effect: CommandEffect::Changes, flags }
}

const fn deletes(command: &'static str, flags: &'static [Flags]) -> CommandSpec {
    CommandSpec { command, effect: CommandEffect::Deletes, flags }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unused(typed: &str) -> Vec<String> {
        let words = ["tidegate"].into_iter().chain(typed.split(' '));
        let matches = crate::command().try_get_matches_from(words).unwrap();
        let line = TypedCommandLine::new(&matches);
        CommandSpec::of(&line.command).unused(&line).into_iter().map(|unused| unused.flag).collect()
    }

    #[test]
    fn each_command_is_listed_with_the_flags_that_it_declares_itself() {
        let program = crate::command();
        let mut open: Vec<_> = program.get_subcommands().map(|it| (it.get_name().to_owned(), it)).collect();
        while let Some((name, command)) = open.pop() {
            if command.has_subcommands() {
                open.extend(command.get_subcommands().map(|it| (format!("{name} {}", it.get_name()), it)));
                continue;
            }
            let usage = CommandSpec::of(&name);
            assert_eq!(usage.command, name, "the command is not listed");
            for long in command.get_arguments().filter_map(clap::Arg::get_long) {
                assert!(usage.uses(&format!("--{long}")), "{name} --{long} is not listed");
            }
        }
    }

    #[test]
    fn a_command_that_is_not_listed_refuses_each_flag() {
        let usage = CommandSpec::of("queue shred");
        assert!(usage.effect != CommandEffect::Reads && !usage.uses("--config"));
    }

    #[test]
    fn a_shared_flag_counts_wherever_it_stands_even_with_its_default_value() {
        for line in
            ["queue purge jobs --topic tidegate", "queue --topic a purge jobs", "txn commit x --topic=a"]
        {
            assert_eq!(unused(line), ["--topic"], "{line}");
        }
    }

    #[test]
    fn a_flag_can_lose_its_effect_through_the_others() {
        for (line, expected) in [
            ("status --topic a", &["--topic"][..]),
            ("queue peek jobs --cert-file a --key-file b", &["--cert-file", "--key-file"]),
            ("log --gateway g --via mqtt://h --topic a --data-dir d", &["--data-dir"]),
            ("fleet --url mqtt://h --all --alert offline=1m", &["--all"]),
            ("support bundle --config-only", &["FILE"]),
            ("cert server --dir d -c f", &["--config"]),
            ("passwd file ann --delete --iterations 5000", &["--iterations"]),
            ("init --unpacker --renews 5", &["--renews"]),
            ("passwd file ann --scram --iterations 5000", &[]),
            ("check --topic a -c f", &[]),
            ("queue purge jobs -y -c f --since 2h", &[]),
        ] {
            assert_eq!(unused(line), expected, "{line}");
        }
    }
}
