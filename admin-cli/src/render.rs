//! Prints all command output: as a table for people, or as JSON or YAML for programs. The commands decide the content.
//! Only a terminal gets colours and fitted tables, because scripts read the tables that go into a pipe.

mod fit;
mod terminal;

pub use terminal::Tone;

use crate::exit::Failure;
use clap::ValueEnum;
use comfy_table::{ContentArrangement, Table, presets};
use proto::admin::Place;
use serde::Serialize;
use std::borrow::Cow;
use std::io::{self, IsTerminal, Write};
use terminal::Terminal;
use units::text::is_deceptive;

/// A longer cell does not widen its column in a [`Block::Ragged`].
const ALIGNED_CHARS_MAX: usize = 48;

/// The output format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// Human-readable tables.
    #[default]
    Table,
    /// JSON, for scripts.
    Json,
    /// YAML, for scripts and people.
    Yaml,
}

/// A command's output in two forms: structured data, and blocks for people.
pub struct CommandOutput {
    data: Box<dyn Printable>,
    people: Vec<Block>,
    /// Notices that are not part of the result. They go to standard error.
    notices: Vec<String>,
}

/// One block of human-readable output.
#[derive(Clone, Debug)]
pub enum Block {
    /// Plain lines of text.
    Text(String),
    /// Lines that have a colour on a terminal.
    Lines(Vec<(Tone, String)>),
    /// A table: column names, rows, and the text that is printed instead if there are no rows.
    Table(Vec<&'static str>, Vec<Vec<String>>, &'static str),
    /// A table in which a long cell is printed whole, but moves only the rest of its own row.
    Ragged(Vec<&'static str>, Vec<Vec<String>>, &'static str),
    /// Names and values, one pair a line.
    Pairs(Vec<(&'static str, String)>),
}

/// Data that can be printed for programs.
trait Printable {
    fn text(&self, format: Format) -> Result<String, Failure>;
    fn line(&self) -> Result<String, Failure>;
}

impl<T: Serialize> Printable for T {
    fn text(&self, format: Format) -> Result<String, Failure> {
        match format {
            Format::Yaml => serde_saphyr::to_string(self).map_err(|error| unprintable(&error)),
            _ => serde_json::to_string_pretty(self).map_err(|error| unprintable(&error)),
        }
    }

    fn line(&self) -> Result<String, Failure> {
        serde_json::to_string(self).map_err(|error| unprintable(&error))
    }
}

/// Empty data, for a command that printed all its output while it ran.
struct Printed;

impl Printable for Printed {
    fn text(&self, _: Format) -> Result<String, Failure> {
        Ok(String::new())
    }

    fn line(&self) -> Result<String, Failure> {
        Ok(String::new())
    }
}

impl CommandOutput {
    /// The output of a command that has already printed its items. It holds only notices.
    pub fn printed(notices: Vec<String>) -> Self {
        Self { data: Box::new(Printed), people: Vec::new(), notices }
    }

    /// Creates an output from its data and its human-readable form.
    pub fn new(data: impl Serialize + 'static, people: Vec<Block>) -> Self {
        Self { data: Box::new(data), people, notices: Vec::new() }
    }

    /// Adds notices.
    pub fn with_notices(mut self, notices: impl IntoIterator<Item = String>) -> Self {
        self.notices.extend(notices);
        self
    }

    /// Replaces the ids in the tables' column `NODE` with these names.
    pub fn with_node_names(mut self, names: &std::collections::BTreeMap<u64, String>) -> Self {
        for block in &mut self.people {
            let Block::Table(columns, rows, _) = block else { continue };
            let at = columns.iter().position(|column| *column == "NODE");
            for cell in rows.iter_mut().filter_map(|row| row.get_mut(at?)) {
                if let Some(name) = cell.parse().ok().and_then(|id| names.get(&id)) {
                    cell.clone_from(name);
                }
            }
        }
        self
    }

    /// The text that goes to standard output.
    pub fn text(&self, format: Format) -> Result<String, Failure> {
        let mut text = match format {
            Format::Table => {
                let blocks: Vec<String> = self.people.iter().map(Block::text).collect();
                blocks.join("\n")
            }
            _ => self.data.text(format)?,
        };
        if !text.is_empty() && !text.ends_with('\n') {
            text.push('\n');
        }
        Ok(text)
    }

    /// The text for people on a terminal.
    fn shown(&self, terminal: Terminal) -> String {
        let blocks: Vec<String> = self.people.iter().map(|block| block.shown(terminal)).collect();
        blocks.join("\n")
    }

    /// Formats one item of a stream: a line of text, a line of JSON, or a YAML document.
    fn item(&self, format: Format) -> Result<String, Failure> {
        Ok(match format {
            Format::Table => self.text(format)?,
            Format::Json => format!("{}\n", self.data.line()?),
            Format::Yaml => format!("---\n{}", self.text(format)?),
        })
    }
}

impl Block {
    fn text(&self) -> String {
        match self {
            Self::Text(text) => ended(&harmless(text)),
            Self::Lines(lines) => lines.iter().map(|(_, line)| format!("{}\n", harmless(line))).collect(),
            Self::Table(_, rows, empty) | Self::Ragged(_, rows, empty) if rows.is_empty() => ended(empty),
            Self::Ragged(columns, rows, _) => ragged(columns, rows),
            Self::Table(columns, rows, _) => {
                let mut table = plain();
                table.set_header(columns);
                table.add_rows(rows.iter().map(|row| row.iter().map(|cell| one_line(cell))));
                laid_out(&table)
            }
            Self::Pairs(pairs) => {
                let mut table = plain();
                table.add_rows(pairs.iter().map(|(name, value)| [format!("{name}:"), one_line(value)]));
                laid_out(&table)
            }
        }
    }

    /// INVARIANT: only the escape sequences of colours are control characters, because the result is printed as it is
    /// (`text_cannot_bring_its_own_colours`).
    fn shown(&self, terminal: Terminal) -> String {
        let is_short = |cell: &String| cell.len() <= fit::CELL_BYTES_MAX;
        match self {
            Self::Lines(lines) => {
                lines.iter().map(|(tone, line)| format!("{}\n", terminal.paint(*tone, &harmless(line)))).collect()
            }
            Self::Table(columns, rows, _) | Self::Ragged(columns, rows, _)
                if !rows.is_empty() && rows.iter().flatten().all(is_short) =>
            {
                fit::table(terminal, columns, rows)
            }
            Self::Pairs(pairs) if pairs.iter().all(|(_, value)| is_short(value)) => fit::pairs(terminal, pairs),
            _ => self.text(),
        }
    }
}

/// Prints command output.
#[derive(Clone, Copy, Debug)]
pub struct Printer {
    format: Format,
}

impl Printer {
    /// A printer for one invocation.
    pub fn new(format: Format) -> Self {
        Self { format }
    }

    /// The output format.
    pub fn format(&self) -> Format {
        self.format
    }

    /// Whether standard error is read by a person. A program that asked for JSON or YAML parses errors from it.
    pub fn has_human_reader(&self) -> bool {
        self.format == Format::Table || io::stderr().is_terminal()
    }

    /// Whether the result goes to a terminal as tables, which no script reads.
    pub fn is_for_terminal(&self) -> bool {
        self.terminal().is_some()
    }

    /// Prints the result of a command.
    pub fn answer(&self, answer: &CommandOutput) -> Result<(), Failure> {
        match self.terminal() {
            Some(terminal) => write_out(&answer.shown(terminal))?,
            None => out(&answer.text(self.format)?)?,
        }
        self.notices(answer);
        Ok(())
    }

    /// Prints one item of a stream.
    pub fn item(&self, answer: &CommandOutput) -> Result<(), Failure> {
        out(&answer.item(self.format)?)
    }

    /// Prints text that is the same in every format, such as a completion script.
    pub fn raw(&self, text: &str) -> Result<(), Failure> {
        out(text)
    }

    /// Prints a notice to standard error, because programs read standard output.
    pub fn notice(&self, text: &str) {
        err(&ended(&harmless(text)));
    }

    /// Replaces the line that shows a person how far a command is. An empty text removes it. It prints nothing unless
    /// [`Self::has_progress_line`].
    pub fn progress(&self, text: &str) {
        if self.has_progress_line() {
            err(&format!("\r\x1b[K{}", one_line(text)));
        }
    }

    /// Whether standard error is a terminal on which a line can be replaced.
    pub fn has_progress_line(&self) -> bool {
        io::stderr().is_terminal() && terminal::understands_escapes()
    }

    /// Prints a yes/no prompt without a newline.
    pub fn question(&self, text: &str) {
        err(&format!("{} [y/N] ", one_line(text)));
    }

    /// Prints why the command failed.
    pub fn failure(&self, failure: &Failure) {
        err(&failure_text(failure, self.format));
    }

    fn terminal(&self) -> Option<Terminal> {
        (self.format == Format::Table).then(Terminal::of_stdout).flatten()
    }

    fn notices(&self, answer: &CommandOutput) {
        if self.format == Format::Table {
            for notice in &answer.notices {
                self.notice(notice);
            }
        }
    }
}

/// Formats a failure for standard error.
pub fn failure_text(failure: &Failure, format: Format) -> String {
    #[derive(Serialize)]
    struct Outer<'a> {
        error: Inner<'a>,
    }
    #[derive(Serialize)]
    struct Inner<'a> {
        r#type: &'a str,
        message: &'a str,
        hint: &'a str,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        places: Vec<Place>,
    }
    let failure = &failure.clone().redacted();
    let for_people = || {
        let mut text = format!("error: {}\n", failure.message);
        // The message of an invalid file quotes its first error.
        let is_quoted = failure.places.first().is_some_and(|first| failure.message.contains(&place_text(first)));
        for place in failure.places.iter().skip(usize::from(is_quoted)) {
            text.push_str(&format!("  {}\n", place_text(place)));
        }
        if !failure.hint.is_empty() {
            text.push_str(&format!("hint: {}\n", failure.hint));
        }
        harmless(&text)
    };
    if format == Format::Table {
        return for_people();
    }
    let data = Outer {
        error: Inner {
            r#type: &failure.kind,
            message: &failure.message,
            hint: &failure.hint,
            places: failure.places.clone(),
        },
    };
    data.text(format).map(|text| ended(&units::text::escaped(&text))).unwrap_or_else(|_| for_people())
}

/// Formats `file:line:column: field: message`, omitting the unknown parts.
pub fn place_text(place: &Place) -> String {
    let mut text = one_line(&place.file);
    for number in [place.line, place.column] {
        if number == 0 {
            break;
        }
        text.push_str(&format!(":{number}"));
    }
    for part in [&one_line(&place.field), &place.message] {
        if !part.is_empty() {
            if !text.is_empty() {
                text.push_str(": ");
            }
            text.push_str(part);
        }
    }
    text
}

fn ragged(columns: &[&str], rows: &[Vec<String>]) -> String {
    let mut lines = vec![Vec::from_iter(columns.iter().map(|&column| column.to_owned()))];
    lines.extend(rows.iter().map(|row| row.iter().map(|cell| one_line(cell)).collect()));
    let width = |column: usize| {
        let lengths = lines.iter().filter_map(|line| line.get(column)).map(|cell| cell.chars().count());
        lengths.filter(|length| *length <= ALIGNED_CHARS_MAX).max().unwrap_or_default()
    };
    let widths: Vec<usize> = (0..columns.len()).map(width).collect();
    let mut text = String::new();
    for line in &lines {
        let cells: Vec<String> = line.iter().zip(&widths).map(|(cell, &width)| format!("{cell:<width$}")).collect();
        text.extend([cells.join("  ").trim_end(), "\n"]);
    }
    text
}

fn plain() -> Table {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Disabled);
    table
}

/// Renders a table without trailing whitespace, and without the left padding that a borderless table still has.
fn laid_out(table: &Table) -> String {
    table.to_string().lines().map(|line| format!("{}\n", line.strip_prefix(' ').unwrap_or(line).trim_end())).collect()
}

/// Replaces characters that would move a terminal's cursor, change its colours or reorder text. Names and messages are
/// untrusted input.
fn harmless(text: &str) -> String {
    // Persian, Indic scripts and emoji are spelled with joiners. After ASCII, one could only hide a difference.
    let is_spelling =
        |before: char, c: char| matches!(c, '\u{200c}' | '\u{200d}') && !before.is_ascii() && !is_deceptive(before);
    let letters = [' '].into_iter().chain(text.chars()).zip(text.chars());
    letters
        .map(|(before, c)| if is_deceptive(c) && !is_spelling(before, c) { char::REPLACEMENT_CHARACTER } else { c })
        .collect()
}

/// Makes text safe for one line of a terminal or a report.
pub fn one_line(text: &str) -> String {
    harmless(text).replace(['\n', '\t'], " ")
}

fn ended(text: &str) -> String {
    if text.is_empty() || text.ends_with('\n') { text.to_owned() } else { format!("{text}\n") }
}

fn unprintable(error: &dyn std::error::Error) -> Failure {
    Failure::local(format!("the response cannot be printed: {error}"))
}

fn out(text: &str) -> Result<(), Failure> {
    // JSON, YAML and scripts are data, so they must reach a file or a pipe unchanged.
    let shown = if io::stdout().is_terminal() { Cow::Owned(harmless(text)) } else { Cow::Borrowed(text) };
    write_out(&shown)
}

fn write_out(text: &str) -> Result<(), Failure> {
    let mut stdout = io::stdout().lock();
    match stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush()) {
        Ok(()) => Ok(()),
        // The reader closed the pipe, as in `quoratectl … | head`. This is not a failure.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => std::process::exit(0),
        Err(error) => Err(Failure::local(format!("standard output cannot be written: {error}"))),
    }
}

fn err(text: &str) {
    // If standard error is closed, the error cannot be reported anywhere.
    let _ = io::stderr().lock().write_all(text.as_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exit::Exit;

    /// Compares with `tests/golden/NAME.snap`. Snapshots ignore the end of a text.
    fn golden(name: &str, text: &str) {
        assert_eq!(text, format!("{}\n", text.trim_end_matches('\n')), "{name} must end in one line break");
        insta::with_settings!({ snapshot_path => "../tests/golden", prepend_module_to_snapshot => false, omit_expression => true }, {
            insta::assert_snapshot!(name, text);
        });
    }

    #[test]
    fn output_matches_the_golden_file_in_each_format() {
        #[derive(Serialize)]
        struct Thing {
            name: &'static str,
            expires_at: Option<&'static str>,
            scopes: Vec<&'static str>,
        }
        let answer = CommandOutput::new(
            Thing { name: "a: b", expires_at: None, scopes: vec!["x", "yes"] },
            vec![
                Block::Pairs(vec![("name", "a: b".into()), ("expires", "never".into())]),
                Block::Table(vec!["SCOPE", "USED"], vec![vec!["x".into(), "1".into()], vec!["longer".into()]], ""),
                Block::Table(vec!["NONE"], vec![], "no things"),
                Block::Text("done".into()),
            ],
        );
        golden("answer.table", &answer.text(Format::Table).unwrap());
        golden("answer.json", &answer.text(Format::Json).unwrap());
        golden("answer.yaml", &answer.text(Format::Yaml).unwrap());
        golden("item.json", &answer.item(Format::Json).unwrap());
        golden("item.yaml", &answer.item(Format::Yaml).unwrap());
    }

    #[test]
    fn a_long_cell_of_a_ragged_table_moves_only_its_own_row() {
        let long = "x".repeat(300);
        let rows = vec![vec![long.clone(), "1".into()], vec!["a\nb".into(), "2".into()]];
        assert_eq!(Block::Ragged(vec!["A", "B"], rows, "").text(), format!("A    B\n{long}  1\na b  2\n"));
    }

    #[test]
    fn control_and_invisible_characters_are_replaced() {
        let cell = vec![vec!["a\u{1b}[2Jb\nc".to_owned()]];
        let answer = CommandOutput::new((), vec![Block::Table(vec!["X"], cell, ""), Block::Text("\u{7}ok".into())]);
        assert_eq!(answer.text(Format::Table).unwrap(), "X\na\u{fffd}[2Jb c\n\n\u{fffd}ok\n");
        // Bidirectional and zero-width characters can reorder a table or make two names look the same.
        assert_eq!(harmless("a\u{202e}b\u{2066}c\u{200b}d\u{feff}e\u{e0041}é\u{5d0}"), "a�b�c�d�e�é\u{5d0}");
    }

    #[test]
    fn text_cannot_bring_its_own_colours() {
        let text = || "\u{1b}[2J\u{9b}1m\r\u{1e}".to_owned();
        let blocks = vec![
            Block::Text(text()),
            Block::Lines(vec![(Tone::Bad, text())]),
            Block::Table(vec!["STATE"], vec![vec![text()]], ""),
            Block::Ragged(vec!["STATE"], vec![vec![text().repeat(9_000)]], ""),
            Block::Pairs(vec![("state", text())]),
        ];
        let shown = CommandOutput::new((), blocks).shown(Terminal { width: 80, has_colours: true });
        let rest = ["\u{1b}[31m", "\u{1b}[1m", "\u{1b}[0m", "\n"].iter().fold(shown, |rest, own| rest.replace(own, ""));
        assert!(!rest.contains(char::is_control) && rest.matches("[2J").count() == 9_004, "{rest:?}");
    }

    #[test]
    fn a_failure_in_each_format() {
        let failure = Failure {
            places: vec![
                Place {
                    file: "gateway.yaml".into(),
                    line: 12,
                    column: 5,
                    field: "routes.orders.upstream".into(),
                    message: "no upstream `order`".into(),
                },
                Place { file: "gateway.yaml".into(), message: "is empty".into(), ..Place::default() },
            ],
            ..Failure::new(Exit::Refused, "invalid", "the file has 2 mistakes", "nothing was applied")
        };
        golden("failure.table", &failure_text(&failure, Format::Table));
        golden("failure.json", &failure_text(&failure, Format::Json));
        golden("failure.yaml", &failure_text(&failure, Format::Yaml));
    }
}
