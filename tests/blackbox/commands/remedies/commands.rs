//! Each `tidegate` command of each remedy passes through a shell to the real argument parser.

use std::fs;
use std::path::Path;
use std::process::Command;

use tidegate_model::rejections::{RejectedPeer, Rejection, RejectionCause, RejectionLog};
use tidegate_model::text::remedy::Remedy;
use tidegate_model::text::shell::quoted;
use tidegate_model::{Mono, Now, Wall};

const NAMES: [&str; 4] = ["pump-3", "hall  7, 'east' \"door\"", "$HOME `id` && $(id);", "--yes"];

/// The remedy of each rejection of a client that has `name` as its ID, user and topic.
fn of_rejections(name: &str) -> Vec<Remedy> {
    let who = RejectedPeer { client: Some(name), user: Some(name), address: None };
    let remedy = |cause: &RejectionCause| {
        let rejection = Rejection { topic: Some(name), ..Rejection::new(*cause, who, name) };
        let mut log = RejectionLog::default();
        log.record(rejection, Now { mono: Mono(0), wall: Wall(0) });
        log.entries()[0].remedy()
    };
    RejectionCause::ALL.iter().map(remedy).collect()
}

/// The commands in the sources below `path` that build remedies. No gateway has all problems at once, and this
/// also finds that of a new problem.
fn templates(path: &Path) -> Vec<String> {
    if path.is_dir() {
        return fs::read_dir(path).unwrap().flat_map(|entry| templates(&entry.unwrap().path())).collect();
    }
    let source = fs::read_to_string(path).unwrap_or_default();
    let code = source.split("#[cfg(test)]\nmod tests {").next().unwrap();
    if path.parent().unwrap().ends_with("overview/problems") {
        assert!(!code.contains(": tidegate "), "{} has a command in its prose", path.display());
    }
    if !code.contains("Remedy::") || path.ends_with("tests.rs") {
        return Vec::new();
    }
    let starts = code.match_indices("\"tidegate ");
    starts.map(|(at, _)| code[at + 1..].split('"').next().unwrap().to_owned()).collect()
}

fn filled(template: &str, name: &str) -> Remedy {
    let fill = |word: &str| match word {
        "{amount}" => "5MB".to_owned(),
        _ if word.starts_with('{') => quoted(name),
        _ => word.to_owned(),
    };
    Remedy::new().run("Run", template.split(' ').map(fill).collect::<Vec<_>>().join(" "))
}

/// The arguments of each call of `tidegate` that a shell makes for `script`.
fn calls(script: &str) -> Vec<Vec<String>> {
    let script = format!("tidegate() {{ printf '%s\\t' tidegate \"$@\"; echo; }}\n{script}");
    let done = Command::new("sh").args(["-ec", &script]).output().unwrap();
    assert!(done.status.success(), "{script}\n{done:?}");
    let printed = String::from_utf8(done.stdout).unwrap();
    printed.lines().map(|line| line.split_terminator('\t').map(str::to_owned).collect()).collect()
}

#[test]
fn the_program_takes_each_command_of_each_remedy_with_any_name() {
    let templates = templates(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src"));
    assert!(templates.len() > 25, "{templates:?}");
    let mut parser = tidegate_cli::command();

    for name in NAMES {
        let mut remedies = of_rejections(name);
        remedies.extend(templates.iter().map(|template| filled(template, name)));
        let commands = remedies.iter().flat_map(Remedy::steps).filter_map(|step| step.command.as_deref());
        let script =
            commands.filter(|command| command.starts_with("tidegate ")).collect::<Vec<_>>().join("\n");

        let calls = calls(&script);
        for call in &calls {
            if let Err(error) = parser.try_get_matches_from_mut(call) {
                panic!("{call:?}: {error}");
            }
        }
        let arrived = calls.iter().flatten().filter(|argument| *argument == name).count();
        assert_eq!(arrived, script.matches(&quoted(name)).count(), "{calls:?}");
    }
}
