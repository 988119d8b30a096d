//! The manual as tests read it: README, the changelog and the pages below `docs/`, with what stands between
//! their marks.

use std::path::{Path, PathBuf};

/// A page.
#[derive(Clone, Debug)]
pub struct Page {
    /// Its path from the root.
    pub name: String,
    pub text: String,
}

/// What stands between two lines of three backticks.
#[derive(Clone, Copy, Debug)]
pub struct Block<'a> {
    pub language: &'a str,
    pub text: &'a str,
}

/// All pages, in the order of their names. Generated pages are left out: `tests/blackbox/reference` checks those.
pub fn pages() -> Vec<Page> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut paths = vec![root.join("README.md"), root.join("CHANGELOG.md")];
    for folder in ["docs", "docs/reference"] {
        for entry in std::fs::read_dir(root.join(folder)).expect("a folder of the manual") {
            paths.push(entry.expect("an entry").path());
        }
    }
    paths.retain(|path| path.extension().is_some_and(|end| end == "md"));
    paths.sort();
    let name = |path: &Path| path.strip_prefix(root).expect("below the root").display().to_string();
    let page =
        |path: &PathBuf| Page { name: name(path), text: std::fs::read_to_string(path).expect("a text") };
    paths.iter().map(page).filter(|page| !page.text.starts_with("<!-- Generated")).collect()
}

impl Page {
    pub fn blocks(&self) -> impl Iterator<Item = Block<'_>> {
        let parts = self.text.split("\n```").skip(1).step_by(2);
        parts.map(|part| {
            let (language, text) = part.split_once('\n').expect("a block has lines");
            Block { language, text }
        })
    }

    /// What stands between single backticks, outside of blocks.
    pub fn quoted(&self) -> impl Iterator<Item = &str> {
        let prose = self.text.split("\n```").step_by(2);
        prose.flat_map(|part| part.split('`').skip(1).step_by(2)).filter(|part| !part.contains('\n'))
    }

    /// The part under a heading of any level, up to the next one.
    pub fn section(&self, heading: &str) -> &str {
        let title = format!("# {heading}\n");
        let found =
            self.text.split_once(&title).unwrap_or_else(|| panic!("{}: no heading {heading}", self.name));
        found.1.split("\n## ").next().unwrap_or_default()
    }
}

/// The lines of a diff that begin with `mark`, without it: `+` for the added ones, a blank for the context.
pub fn diff_lines(diff: &str, mark: char) -> String {
    diff.lines().filter_map(|line| line.strip_prefix(mark)).map(|line| format!("{line}\n")).collect()
}

/// The text of the first block of a page that contains `part`.
pub fn manual_block(name: &str, part: &str) -> String {
    let page = pages().into_iter().find(|page| page.name == name).expect("the page");
    let block = page.blocks().find(|block| block.text.contains(part));
    block.unwrap_or_else(|| panic!("{name}: no block has {part}")).text.to_owned()
}

/// The lines that the manual gives a central Mosquitto, each with its line end.
pub fn central_mosquitto_lines() -> String {
    let page = pages().into_iter().find(|page| page.name == "docs/central-brokers.md").expect("the page");
    let section = Page { text: page.section("What the central broker needs").to_owned(), ..page.clone() };
    format!("{}\n", section.blocks().next().expect("a block of lines").text)
}

/// The text with the folders of an installed package replaced by one of the test's.
pub fn moved(text: &str, folder: &Path) -> String {
    text.replace("/etc/tidegate", &folder.display().to_string())
}

/// Files that the shell writes: what stands between `<<'END'` and `END`.
pub fn written(text: &str) -> impl Iterator<Item = &str> {
    text.split("<<'END'\n").skip(1).filter_map(|rest| rest.split("\nEND").next())
}

/// The words of a command as a shell sees them, as far as the manual needs it: blanks, quotes, comments.
pub fn words(line: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    let mut quote = None;
    for letter in line.chars() {
        let word = words.last_mut().expect("there is always one");
        match quote {
            Some(mark) if mark == letter => quote = None,
            Some(_) => word.push(letter),
            None if letter == '\'' || letter == '"' => quote = Some(letter),
            None if letter == '#' && word.is_empty() => break,
            None if letter.is_whitespace() => words.push(String::new()),
            None => word.push(letter),
        }
    }
    words.retain(|word| !word.is_empty());
    words
}
