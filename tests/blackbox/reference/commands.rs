//! Commands and their options, from the definition of the command line: an index, and a page for each
//! command.

use std::fs;

use clap::builder::StyledStr;
use clap::{Arg, Command};

use super::{hold, is_writing, markdown, path, read, table};

const SOURCE: &str = "the help texts in src/cli";
/// The section of the index that no help text has.
const WHICH_FILE: &str = "tests/blackbox/reference/which_file.txt";

fn subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|it| it.get_name() != "help" && !it.is_hide_set())
}

fn plain(text: Option<&StyledStr>) -> String {
    text.map(ToString::to_string).unwrap_or_default()
}

/// What the help prints below the options. It is laid out for a terminal.
fn after_help(command: &Command) -> String {
    match plain(command.get_after_long_help().or(command.get_after_help())) {
        text if text.is_empty() => text,
        text if text.contains("\n  ") => format!("```text\n{}\n```\n\n", text.trim_end()),
        text => text.split("\n\n").map(|paragraph| markdown(paragraph, 2) + "\n\n").collect(),
    }
}

fn option(arg: &Arg) -> [String; 2] {
    let short = arg.get_short().map(|letter| format!("-{letter}, ")).unwrap_or_default();
    let mut about = plain(arg.get_long_help().or(arg.get_help())).trim_end_matches('.').to_owned() + ".";
    if arg.get_action().takes_values() {
        let values = arg.get_possible_values();
        let values: Vec<String> = values.iter().map(|value| format!("`{}`", value.get_name())).collect();
        if !values.is_empty() {
            about += &format!(" One of {}.", values.join(", "));
        }
        if let Some(default) = arg.get_default_values().first() {
            about += &format!(" Default: `{}`.", default.to_string_lossy());
        }
    }
    [format!("`{short}{arg}`"), markdown(&about, 2)]
}

/// A command with all below it. A global option is listed where it is declared.
fn section(command: &Command, parent: &Command, name: &str) -> String {
    let is_inherited =
        |arg: &Arg| arg.is_global_set() && parent.get_arguments().any(|own| own.get_id() == arg.get_id());
    let own = command.get_arguments().filter(|arg| arg.get_long() != Some("help") && !arg.is_hide_set());
    let options: Vec<_> = own.filter(|arg| !is_inherited(arg)).map(option).collect();
    let level = "#".repeat(name.matches(' ').count());
    let about = markdown(&plain(command.get_long_about().or(command.get_about())), 2);
    let usage = command.clone().render_usage().to_string().replace("Usage: ", "");
    let mut text = format!("{level} {name}\n\n{}.\n\n```text\n{usage}\n```\n\n", about.trim_end_matches('.'));
    if !options.is_empty() {
        text += &(table(["argument", "meaning"], options) + "\n");
    }
    text += &after_help(command);
    text.extend(
        subcommands(command).map(|below| section(below, command, &format!("{name} {}", below.get_name()))),
    );
    text
}

#[test]
fn every_command_has_its_page_with_all_options() {
    let mut program = tidegate_cli::command();
    program.build();
    let folder = path("docs/reference/commands");
    if is_writing() && folder.exists() {
        fs::remove_dir_all(&folder).unwrap();
    }
    let mut rows = vec![];
    for command in subcommands(&program) {
        let name = command.get_name();
        let page = format!("commands/{}.md", command.get_name());
        hold(&page, SOURCE, &section(command, &program, &format!("tidegate {name}")));
        rows.push([format!("[`{name}`]({page})"), markdown(&plain(command.get_about()), 1)]);
    }
    assert_eq!(fs::read_dir(folder).unwrap().count(), rows.len(), "a page is left of a command that is gone");
    let index = table(["command", "purpose"], rows);
    let text = format!("# Commands\n\n{index}\n{}{}", after_help(&program), read(WHICH_FILE));
    hold("commands.md", &format!("{SOURCE} and {WHICH_FILE}"), &text);
}
