//! No flag is ignored in silence. A command that changes something refuses a flag that it does not use, before
//! it does anything. One that only reads prints a warning, and keeps its output and exit code.
//!
//! clap accepts more flags than a command uses, since commands share groups of them. So a flag counts as unused
//! unless `commands` lists it, and a command that is not listed there takes no flag at all.
//!
//! | module | decides |
//! |---|---|
//! | `commands` | which flags a command uses, alone and beside others |
//! | `other_file` | whether `--config` leads to a gateway that runs on another file |
//! | `overrides` | which `--set` and `--listen` reach nothing |

mod commands;
pub(crate) mod other_file;
pub(crate) mod overrides;

use clap::ArgMatches;
use clap::parser::ValueSource;
use tidegate_settings::SettingsError;

use crate::SettingsArgs;
use crate::output::complain;
pub(crate) use commands::CommandEffect;
use commands::CommandSpec;

/// A flag that was given, and has no effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct UnusedFlag {
    /// As it was typed, without a value that may be a secret.
    flag: String,
    /// Why it has no effect, and what to write instead.
    advice: &'static str,
}

/// What was typed.
struct TypedCommandLine<'a> {
    /// The command's words, such as `queue purge`.
    command: String,
    /// The flags by their long names, such as `--yes`.
    flags: Vec<String>,
    /// The other arguments by their names in the help, such as `FILE`.
    operands: Vec<String>,
    /// The values of the last word's arguments, with the global ones.
    values: &'a ArgMatches,
}

/// Checks the flags of a parsed command line.
///
/// # Errors
/// If the command changes something and has a flag that it would not use, or would delete at another gateway
/// than its `--config` means.
pub(crate) fn check(matches: &ArgMatches) -> Result<(), SettingsError> {
    let line = TypedCommandLine::new(matches);
    let usage = CommandSpec::of(&line.command);
    report(&usage.unused(&line), usage.effect)?;

    if usage.asks_gateway() && !line.has("--via") {
        other_file::check(&line.settings(), usage.effect)?;
    }
    Ok(())
}

/// Warns of each of the `unused` flags of a command that only reads.
///
/// # Errors
/// The first of them, for any other command.
pub(crate) fn report(unused: &[UnusedFlag], effect: CommandEffect) -> Result<(), SettingsError> {
    for UnusedFlag { flag, advice } in unused {
        if effect != CommandEffect::Reads {
            let what = format!("{flag} would have no effect, so nothing was changed: {advice}");
            return Err(SettingsError::whole(what));
        }
        complain(&format!("warning: {flag} is ignored: {advice}"));
    }
    Ok(())
}

impl<'a> TypedCommandLine<'a> {
    fn new(mut matches: &'a ArgMatches) -> Self {
        let program = crate::command();
        let mut command = &program;
        let mut words = Vec::new();
        let mut flags = Vec::new();
        let mut operands = Vec::new();

        while let Some((word, values)) = matches.subcommand() {
            command = command.find_subcommand(word).expect("clap has parsed this word");
            matches = values;
            words.push(word);
            for arg in command.get_arguments() {
                let id = arg.get_id().as_str();
                if values.value_source(id) != Some(ValueSource::CommandLine) {
                    continue;
                }
                match arg.get_long() {
                    _ if arg.is_positional() => operands.push(id.to_uppercase()),
                    long => flags.push(format!("--{}", long.unwrap_or(id))),
                }
            }
        }
        Self { command: words.join(" "), flags, operands, values: matches }
    }

    fn has(&self, argument: &str) -> bool {
        self.flags.iter().chain(&self.operands).any(|given| given == argument)
    }

    /// The flags that select the configuration, as far as the command has them.
    fn settings(&self) -> SettingsArgs {
        let path = |id| self.values.try_get_one(id).ok().flatten().cloned();
        let texts = |id| self.values.try_get_many(id).ok().flatten().into_iter().flatten().cloned().collect();
        SettingsArgs {
            config: path("config"),
            data_dir: path("data_dir"),
            listen: texts("listen"),
            set: texts("set"),
        }
    }
}
