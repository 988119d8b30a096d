//! What became of each line, and why.

use std::collections::BTreeMap;
use std::fmt::{self, Write};

use super::source::OptionLine;
use super::toml::KeyComment;

/// The suffix of an option's name in the report, if the mosquitto.conf omits the option and its default
/// applies.
const NOT_GIVEN: &str = " (not given)";

/// How faithfully a line of Mosquitto's configuration was imported, ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LineOutcome {
    /// The line needs no setting: tidegate behaves that way already, or the line has no effect.
    Same,
    /// The line was converted to a tidegate setting with the same effect.
    Carried,
    /// tidegate behaves almost as Mosquitto does with this line. The difference breaks no client and no
    /// bridge.
    Differs,
    /// The line is not imported, so clients or a central broker may be treated differently than by Mosquitto.
    Dropped,
    /// The line cannot be imported, and a listener, a bridge or a security restriction would be missing. The
    /// gateway does not start from such a mosquitto.conf.
    Lost,
}

impl LineOutcome {
    /// The words with which the import report names this outcome.
    pub fn words(self) -> &'static str {
        match self {
            Self::Same => "nothing to do",
            Self::Carried => "carried over",
            Self::Differs => "carried over with a difference",
            Self::Dropped | Self::Lost => "NOT carried over",
        }
    }
}

/// How a gateway that runs directly from a mosquitto.conf warns of a line that [behaves
/// differently](LineOutcome::Differs) than in Mosquitto.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WarningStyle {
    /// The difference from Mosquitto is not logged.
    Silent,
    /// The line is only named, in one warning for all lines that have no effect.
    Listed,
    /// A warning explains how the behaviour differs from Mosquitto's.
    Explained,
}

/// A line of a file, or a file as a whole.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceLine {
    /// The path of the file, as the user or the configuration wrote it.
    pub file: String,
    /// The line number, from 1. 0 means the file as a whole.
    pub line: u32,
}

impl fmt::Display for SourceLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            0 => f.write_str(&self.file),
            line => write!(f, "{}:{line}", self.file),
        }
    }
}

/// An entry of the import report: whether and how one line of Mosquitto's files was imported.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LineFinding {
    pub place: SourceLine,
    /// The option, without its value: that may be a secret.
    pub option: String,
    /// How faithfully the line was imported. `None` until the import has handled it.
    pub outcome: Option<LineOutcome>,
    /// The explanation for the user: how the line was imported or why not, and what to do.
    pub text: String,
    /// Whether the line is left out only because its whole listener or bridge is, for a reason given at
    /// another line.
    is_implied: bool,
    warning_style: WarningStyle,
}

impl fmt::Display for LineFinding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words = self.outcome.map_or("nothing is known", LineOutcome::words);
        write!(f, "{}: {}: {words}", self.place, self.option)?;
        if self.text.is_empty() { Ok(()) } else { write!(f, ": {}", self.text) }
    }
}

/// The index of a line's finding in the [`ImportReport`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LineId(usize);

/// The import report, which tells for each line of Mosquitto's files whether and how it was imported.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImportReport {
    findings: Vec<LineFinding>,
    /// What the user should do although nothing has failed.
    advice: Vec<String>,
}

impl ImportReport {
    /// Adds an entry for a configuration line to the report. The returned ID serves to set its outcome later.
    pub fn line(&mut self, place: SourceLine, option: &str) -> LineId {
        let option = option.to_owned();
        let text = String::new();
        self.findings.push(LineFinding {
            place,
            option,
            outcome: None,
            text,
            is_implied: false,
            warning_style: WarningStyle::Silent,
        });
        LineId(self.findings.len() - 1)
    }

    /// Adds a finding about a file as a whole.
    pub fn record_for_file(&mut self, file: &str, option: &str, outcome: LineOutcome, text: impl ToString) {
        let place = SourceLine { file: file.to_owned(), line: 0 };
        let id = self.line(place, option);
        self.record(id, outcome, text);
    }

    /// Records how a line was imported. Keeps the worse of the previous and the new outcome, and appends
    /// `text` to the explanation unless it is already there.
    pub fn record(&mut self, line: LineId, outcome: LineOutcome, text: impl ToString) {
        let finding = &mut self.findings[line.0];
        finding.outcome = finding.outcome.max(Some(outcome));
        let text = text.to_string();
        if text.is_empty() || finding.text.contains(&text) {
            return;
        }
        if !finding.text.is_empty() {
            finding.text.push_str("; ");
        }
        finding.text.push_str(&text);
    }

    /// Reports that the line was converted to a tidegate setting with the same effect.
    pub fn carried(&mut self, line: LineId, text: impl ToString) {
        self.record(line, LineOutcome::Carried, text);
    }

    /// Reports that the line needs no setting: tidegate behaves that way already, or the line has no effect.
    pub fn same(&mut self, line: LineId, text: impl ToString) {
        self.record(line, LineOutcome::Same, text);
    }

    /// Reports that the line was carried over with a harmless difference.
    pub fn differs(&mut self, line: LineId, text: impl ToString) {
        self.record(line, LineOutcome::Differs, text);
    }

    /// Reports that the line has no effect in tidegate, which breaks no client and no bridge.
    pub fn ignored(&mut self, line: LineId, text: impl ToString) {
        self.differs(line, text);
        let finding = &mut self.findings[line.0];
        finding.warning_style = finding.warning_style.max(WarningStyle::Listed);
    }

    /// Reports a difference that a gateway also logs as a warning when it runs from the mosquitto.conf.
    pub fn warns(&mut self, line: LineId, text: impl ToString) {
        self.differs(line, text);
        self.findings[line.0].warning_style = WarningStyle::Explained;
    }

    /// Reports that tidegate differs from Mosquitto's default for `option`, which `file` does not set. A
    /// gateway that runs from that file logs this as a warning.
    pub fn warns_of_default(&mut self, file: &str, option: &str, text: impl ToString) {
        let line = self.line(SourceLine { file: file.to_owned(), line: 0 }, &format!("{option}{NOT_GIVEN}"));
        self.warns(line, text);
    }

    /// Reports that the line is not carried over, so that behaviour changes.
    pub fn dropped(&mut self, line: LineId, text: impl ToString) {
        self.record(line, LineOutcome::Dropped, text);
    }

    /// Reports that the line cannot be imported, so that a listener, a bridge or a security restriction would
    /// be missing. The gateway does not start from such a mosquitto.conf.
    pub fn lost(&mut self, line: LineId, text: impl ToString) {
        self.record(line, LineOutcome::Lost, text);
    }

    /// Reports that the line is not imported because its whole listener or bridge is not. The line's earlier
    /// explanation is kept only if it had already failed for a reason of its own.
    pub(crate) fn withdrawn(&mut self, line: LineId, text: impl ToString) {
        let finding = &mut self.findings[line.0];
        if finding.outcome < Some(LineOutcome::Dropped) {
            finding.text.clear();
            finding.is_implied = true;
        }
        self.dropped(line, text);
    }

    /// Reports that the listener or bridge that begins at the line `head` cannot be imported, with `text` as
    /// the reason. The gateway does not start from such a mosquitto.conf.
    pub(crate) fn left_out(&mut self, head: LineId, text: impl ToString) {
        self.withdrawn(head, text);
        let finding = &mut self.findings[head.0];
        finding.outcome = Some(LineOutcome::Lost);
        finding.is_implied = false;
    }

    /// Replaces the line's finding with one that says that nothing is to do, as for an overridden line.
    pub(crate) fn void(&mut self, line: LineId, text: impl ToString) {
        let finding = &mut self.findings[line.0];
        finding.outcome = Some(LineOutcome::Same);
        finding.text = text.to_string();
    }

    pub(crate) fn advise(&mut self, text: impl ToString) {
        let text = text.to_string();
        if !self.advice.contains(&text) {
            self.advice.push(text);
        }
    }

    /// The explanation for a line that keeps the gateway from starting ([`LineOutcome::Lost`]). `None` for
    /// any other line.
    pub(crate) fn loss(&self, line: LineId) -> Option<&str> {
        let finding = &self.findings[line.0];
        (finding.outcome == Some(LineOutcome::Lost)).then_some(&*finding.text)
    }

    /// The comment for a generated TOML key that names `line` of the mosquitto.conf as its source.
    pub(crate) fn origin(&self, line: &OptionLine) -> KeyComment {
        KeyComment::Source(self.place(line.id).clone(), line.name)
    }

    /// Whether the report already says how the line was imported.
    pub fn has_outcome(&self, line: LineId) -> bool {
        self.findings[line.0].outcome.is_some()
    }

    pub fn place(&self, line: LineId) -> &SourceLine {
        &self.findings[line.0].place
    }

    pub fn findings(&self) -> &[LineFinding] {
        &self.findings
    }

    /// The number of findings with this outcome.
    pub fn count(&self, outcome: LineOutcome) -> usize {
        self.findings.iter().filter(|finding| finding.outcome == Some(outcome)).count()
    }

    /// The report's entries with `outcome`, except lines that are only left out with their listener or
    /// bridge. Entries with the same option and text are merged into the first.
    pub fn causes(&self, outcome: LineOutcome) -> impl Iterator<Item = LineFinding> {
        let mut causes = Vec::<(&LineFinding, usize)>::new();
        let mut known = BTreeMap::new();
        for finding in self.findings.iter().filter(|it| it.outcome == Some(outcome) && !it.is_implied) {
            let at = *known.entry((&finding.option, &finding.text)).or_insert(causes.len());
            match causes.get_mut(at) {
                Some((_, more)) => *more += 1,
                None => causes.push((finding, 0)),
            }
        }
        causes.into_iter().map(|(first, more)| match more {
            0 => first.clone(),
            _ => LineFinding {
                text: format!("{} (the same at {} lines)", first.text, more + 1),
                ..first.clone()
            },
        })
    }

    /// The warnings that a gateway logs when it runs directly from the mosquitto.conf. All differing defaults
    /// share one warning, and so do all lines without effect, because nobody reads a long list at each start.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings: Vec<String> = self.causes(LineOutcome::Dropped).map(|it| it.to_string()).collect();
        let mut defaults = Vec::new();
        let mut ignored = Vec::new();
        for LineFinding { place, option, text, warning_style, .. } in self.causes(LineOutcome::Differs) {
            match (warning_style, option.strip_suffix(NOT_GIVEN)) {
                (WarningStyle::Silent, _) => {}
                (WarningStyle::Listed, _) => ignored.push(format!("{place}: {option}")),
                (WarningStyle::Explained, Some(option)) => defaults.push(format!("without {option}, {text}")),
                (WarningStyle::Explained, None) => warnings.push(format!("{place}: {option}: {text}")),
            }
        }
        if !ignored.is_empty() {
            let lines = ignored.join(", ");
            warnings.push(format!("no effect here: {lines}; tidegate import-mosquitto FILE says why"));
        }
        if !defaults.is_empty() {
            warnings.push(format!("unlike in Mosquitto: {}", defaults.join("; ")));
        }
        warnings
    }

    /// Whether every line was imported or needs no setting, with at most harmless differences.
    pub fn is_complete(&self) -> bool {
        self.findings
            .iter()
            .all(|finding| finding.outcome.is_some_and(|outcome| outcome < LineOutcome::Dropped))
    }

    /// The text of the report for `--verbose`, with an entry for every line that was read.
    pub fn in_full(&self) -> String {
        self.findings.iter().fold(String::new(), |mut text, finding| {
            let _ = writeln!(text, "{finding}");
            text
        })
    }
}

/// Prints the import's summary: what the user must do, the differences from Mosquitto, and the number of
/// lines with each outcome.
impl fmt::Display for ImportReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let failures = self.causes(LineOutcome::Lost).chain(self.causes(LineOutcome::Dropped));
        let tasks: Vec<_> = failures.map(|it| it.to_string()).chain(self.advice.iter().cloned()).collect();
        let describe =
            |LineFinding { place, option, text, .. }: LineFinding| format!("{place}: {option}: {text}");
        let differences: Vec<_> = self.causes(LineOutcome::Differs).map(describe).collect();
        writeln!(f, "{}", if tasks.is_empty() { "To do: nothing." } else { "To do:" })?;
        for task in &tasks {
            writeln!(f, "  {task}")?;
        }
        if !differences.is_empty() {
            writeln!(f, "Differences from Mosquitto:")?;
            for difference in &differences {
                writeln!(f, "  {difference}")?;
            }
        }
        writeln!(
            f,
            "{} findings: {} carried over, {} with a difference, {} need nothing, {} NOT carried over",
            self.findings.len(),
            self.count(LineOutcome::Carried),
            self.count(LineOutcome::Differs),
            self.count(LineOutcome::Same),
            self.count(LineOutcome::Dropped) + self.count(LineOutcome::Lost),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_worst_verdict_stands_and_all_texts_are_kept_once() {
        let mut report = ImportReport::default();
        let line = report.line(SourceLine { file: "m.conf".into(), line: 3 }, "listener");
        assert!(!report.has_outcome(line));
        report.carried(line, "url");
        report.differs(line, "IPv6 is missing");
        report.carried(line, "url");
        let said = report.findings()[0].to_string();
        assert_eq!(said, "m.conf:3: listener: carried over with a difference: url; IPv6 is missing");
        assert!(report.is_complete());
        report.dropped(line, "mount points are not known");
        report.withdrawn(line, "the listener is left out");
        assert!(report.findings()[0].text.ends_with("mount points are not known; the listener is left out"));
        assert!(!report.is_complete());
        assert!(report.to_string().ends_with(" 1 NOT carried over\n"));
    }
}
