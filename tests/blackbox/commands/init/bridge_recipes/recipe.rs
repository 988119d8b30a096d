//! The recipes of the manual, each with what its page tells the reader to do.

use std::fmt;

use super::LEFT_OUT;
use super::paste::key_of;
use crate::harness::{Page, diff_lines, manual_block, pages, written};

/// The words by which a page says where a block goes. If it offers several places, each is tried.
const PLACES: [(&str, Place); 5] = [
    ("at the end", Place::End),
    ("below its rules", Place::End),
    ("your bridge", Place::Bridge),
    ("conf.d/", Place::ConfD),
    ("instead of the table", Place::Tables),
];
/// The words before a key of the bridge that the reader is to remove.
const REMOVALS: [&str; 3] = ["instead of `", "Remove the bridge's `", "remove the line `"];
/// The example that may replace the tutorial's file.
const EXAMPLE: &str = include_str!("../../../../../config/examples/gateway.toml");

#[derive(Clone, Debug)]
pub struct Recipe {
    pub page: String,
    pub block: String,
    pub place: Place,
    pub removed_keys: Vec<String>,
    pub apply: Apply,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    End,
    /// As in `docs/configuration.md`, "Add a recipe".
    Bridge,
    ConfD,
    /// In place of the tables of the same names.
    Tables,
    /// As in `docs/central-brokers.md`, "Install a recipe".
    WholeBridge,
    WholeFile,
}

#[derive(Clone, Copy, Debug)]
pub enum Apply {
    Reload,
    Restart,
}

impl Recipe {
    /// Whether the recipe has rules, or keys that the rules inherit.
    pub fn has_rules(&self) -> bool {
        ["[[bridge.out]]", "[[bridge.in]]", "time_property"].iter().any(|part| self.block.contains(part))
    }

    fn new(page: &str, block: &str, place: Place, apply: Apply) -> Self {
        Self { page: page.to_owned(), block: format!("{block}\n"), place, removed_keys: Vec::new(), apply }
    }
}

impl fmt::Display for Recipe {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = self.block.lines().find(|line| line.contains(" = ")).unwrap_or_default();
        write!(out, "{} ({:?}, {:?}): {key}", self.page, self.place, self.apply)
    }
}

pub fn all() -> Vec<Recipe> {
    let mut recipes = Vec::new();
    for page in pages() {
        for block in configurations(&page) {
            if !LEFT_OUT.iter().any(|(name, part, _)| page.name == *name && block.contains(part)) {
                recipes.extend(ways_to_paste(&page, block));
            }
        }
        recipes.extend(bridge_diffs(&page).map(|diff| from_diff(&page, diff)));
    }
    recipes.push(Recipe::new("config/examples/gateway.toml", EXAMPLE, Place::WholeFile, Apply::Restart));
    recipes
}

/// "Send commands to a device".
pub fn for_commands() -> Recipe {
    let is_it = |it: &Recipe| it.page == "docs/device-commands.md" && it.block.contains("+/commands/#");
    all().into_iter().find(is_it).unwrap()
}

/// The blocks of TOML, and the files that the page's commands write.
fn configurations(page: &Page) -> Vec<&str> {
    let blocks = page.blocks().filter(|block| block.language == "toml").map(|block| block.text);
    blocks.chain(written(&page.text)).collect()
}

/// The diffs that add lines to the bridge of the generated configuration.
fn bridge_diffs(page: &Page) -> impl Iterator<Item = &str> {
    let diffs = page.blocks().filter(|block| block.language == "diff").map(|block| block.text);
    diffs.filter(|diff| diff.contains("[[bridge"))
}

/// A diff shows where its lines go, so the page says only what follows.
fn from_diff(page: &Page, diff: &str) -> Recipe {
    let apply = paragraphs_around(page, diff).iter().find_map(|paragraph| what_follows(paragraph));
    let apply = apply.unwrap_or_else(|| panic!("{}: say \"reload\" or \"restart\":\n{diff}", page.name));
    let removed_keys = diff_lines(diff, '-').lines().filter_map(key_of).map(str::to_owned).collect();
    Recipe { removed_keys, ..Recipe::new(&page.name, &diff_lines(diff, '+'), Place::Bridge, apply) }
}

fn what_follows(paragraph: &str) -> Option<Apply> {
    let applies = [("reload", Apply::Reload), ("restart", Apply::Restart)];
    applies.into_iter().find(|(word, _)| paragraph.contains(word)).map(|(_, apply)| apply)
}

fn ways_to_paste(page: &Page, block: &str) -> Vec<Recipe> {
    let installs_bridges =
        ["# Install a recipe", "#install-a-recipe"].iter().any(|it| page.text.contains(it));
    if installs_bridges && block.contains("\nclient_id") {
        return vec![Recipe::new(&page.name, block, Place::WholeBridge, Apply::Reload)];
    }
    let found = paragraphs_around(page, block).into_iter().find_map(|text| instructions(page, block, &text));
    let Some(mut ways) = found else {
        panic!(
            "{}: say where this goes, as in {PLACES:?}, and \"reload\" or \"restart\":\n{block}",
            page.name
        )
    };
    // Whatever the page says, some readers replace the table that they have. That must not turn the ACL off.
    if block.contains("[access]") && ways.iter().all(|way| way.place != Place::Tables) {
        ways.push(Recipe { place: Place::Tables, ..ways[0].clone() });
    }
    ways
}

/// The commands around the block, if it is a file that they write, and the paragraphs before and after it.
fn paragraphs_around(page: &Page, block: &str) -> [String; 3] {
    let (before, after) = page.text.split_once(block).unwrap();
    let (before, first_commands) = before.rsplit_once("```").unwrap();
    let (last_commands, after) = after.split_once("```").unwrap();
    [
        format!("{first_commands}{last_commands}"),
        before.trim_end().rsplit("\n\n").next().unwrap().to_owned(),
        after.trim_start().split("\n\n").next().unwrap().to_owned(),
    ]
}

/// `None` unless the paragraph says both where the block goes, and what follows.
fn instructions(page: &Page, block: &str, paragraph: &str) -> Option<Vec<Recipe>> {
    let apply = what_follows(paragraph)?;
    let removals = REMOVALS.iter().flat_map(|words| paragraph.split(words).skip(1));
    let keys: Vec<String> = removals.map(|rest| rest.split([' ', '`']).next().unwrap().to_owned()).collect();
    let way = |place| Recipe { removed_keys: keys.clone(), ..Recipe::new(&page.name, block, place, apply) };
    let places = PLACES.into_iter().filter(|(words, _)| paragraph.contains(words));
    let ways: Vec<Recipe> = places.map(|(_, place)| way(place)).collect();
    // At the end of the bridge, a key would belong to its last rule.
    if block.starts_with("[[bridge]]") && ways.iter().any(|way| way.place == Place::Bridge) {
        assert!(paragraph.contains("#add-a-recipe"), "{}: link to where the keys go:\n{block}", page.name);
    }
    (!ways.is_empty()).then_some(ways)
}

#[test]
fn each_block_says_where_it_goes_or_is_left_out_for_a_reason() {
    let found = all().len();
    assert!(found >= 30, "only {found} recipes found: the pages are read in a wrong way");
    let pages = pages();
    for (name, part, _) in LEFT_OUT {
        let page = pages.iter().find(|page| page.name == name).unwrap();
        assert!(configurations(page).iter().any(|block| block.contains(part)), "{name} has no {part}");
    }
}

#[test]
fn the_context_of_each_diff_is_in_the_generated_configuration() {
    let generated = manual_block("docs/configuration.md", "# The configuration of this gateway");
    let mut seen = 0;
    for page in pages() {
        for diff in bridge_diffs(&page) {
            seen += 1;
            let context = diff_lines(diff, ' ');
            let mut rest = generated.lines();
            for line in context.lines().filter(|line| !line.starts_with("# ...")) {
                assert!(rest.any(|it| it == line), "{}: `{line}` is not at that place", page.name);
            }
        }
    }
    assert!(seen >= 2, "only {seen} diffs found: the pages are read in a wrong way");
}
