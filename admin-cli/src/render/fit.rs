//! Fits tables to a terminal without breaking a word, so that numbers stay readable and ids can be copied. A table that is
//! too wide gives way in this order:
//!
//! 1. Sentences and lists wrap in their columns.
//! 2. Columns without any value are left out.
//! 3. The other columns continue below: in a second table for a few rows, and otherwise on a second line of each row.

use super::one_line;
use super::terminal::{Terminal, Tone};
use comfy_table::{ColumnConstraint, ContentArrangement, Table, Width, presets};

/// The space between two columns, and the indentation of a row's further lines.
const GAP: u16 = 2;
/// A narrower column of sentences would have one word on each line.
const WRAPPED_WIDTH_MIN: u16 = 18;
/// With more rows, the two halves of a row would not be on the screen together.
const STACKED_ROWS_MAX: usize = 9;
/// comfy-table adds widths in 16 bits. A table with a longer cell is printed as for a pipe.
pub(super) const CELL_BYTES_MAX: usize = 30_000;
/// Drawn between the rows of a table, to take it apart. No cell has control characters.
const ROW_SEPARATOR: char = '\u{1e}';

struct FittedColumn {
    heading: &'static str,
    cells: Vec<String>,
    /// The width without wrapping.
    whole: u16,
    /// The narrowest width that breaks no word.
    least: u16,
}

/// Lays out a table that has rows.
pub(super) fn table(terminal: Terminal, headings: &[&'static str], rows: &[Vec<String>]) -> String {
    let cells =
        |at: usize| rows.iter().map(|row| row.get(at).map_or_else(String::new, |cell| one_line(cell))).collect();
    let columns: Vec<_> = headings.iter().enumerate().map(|(at, name)| FittedColumn::new(name, cells(at))).collect();
    let width = terminal.width;
    if span(columns.iter().map(|column| column.whole)) <= width {
        return lines(terminal, width, &Vec::from_iter(&columns)).concat();
    }
    let columns: Vec<_> = columns.into_iter().map(FittedColumn::with_breakable_lists).collect();
    let mut columns = Vec::from_iter(&columns);
    if !fits(&columns, width) {
        columns.retain(|column| column.cells.iter().any(|cell| !["", "-"].contains(&cell.as_str())));
    }
    if fits(&columns, width) {
        return lines(terminal, width, &columns).concat();
    }
    stacked(terminal, &columns).unwrap_or_else(|| folded(terminal, &columns))
}

/// Lays out names and values. A value wraps between words, unless it holds a command, which must stay one line to be pasted.
pub(super) fn pairs(terminal: Terminal, pairs: &[(&'static str, String)]) -> String {
    let indent = pairs.iter().map(|(name, _)| name.len() + 1).max().unwrap_or(0) + usize::from(GAP);
    let room = terminal.width.saturating_sub(u16::try_from(indent).unwrap_or(u16::MAX));
    let mut text = String::new();
    for (name, value) in pairs {
        let column = FittedColumn::new("", vec![one_line(value)]);
        let width = if value.contains("quoratectl ") { u16::MAX } else { room };
        let wrapped = lines(Terminal { has_colours: false, ..terminal }, width, &[&column]).pop().unwrap_or_default();
        let mut label = format!("{name}:");
        for line in wrapped.lines() {
            let line = terminal.paint(Tone::of_field(name, value), line);
            text.extend([format!("{:<indent$}{line}", std::mem::take(&mut label)).trim_end(), "\n"]);
        }
    }
    text
}

/// Several tables, each of which begins with the columns that name a row. `None` if that would be hard to read.
fn stacked(terminal: Terminal, columns: &[&FittedColumn]) -> Option<String> {
    let name = columns.iter().take(2).position(|column| column.heading == "NAME").unwrap_or(0);
    let (names, others) = columns.split_at_checked(name + 1)?;
    let cells = &names.last()?.cells;
    let is_ambiguous = || cells.iter().enumerate().any(|(at, cell)| cells.iter().take(at).any(|other| other == cell));
    let has_room = |other: &&FittedColumn| fits(&[names, &[*other]].concat(), terminal.width);
    if cells.len() > STACKED_ROWS_MAX || is_ambiguous() || others.is_empty() || !others.iter().all(has_room) {
        return None;
    }
    let room = terminal.width.saturating_sub(span(names.iter().map(|column| column.least))).saturating_sub(GAP);
    let folded_lines = parts(columns, terminal.width, terminal.width.saturating_sub(GAP)).len();
    let parts = parts(others, room, room);
    // Long names would take most of each table.
    if parts.len() > folded_lines + 1 {
        return None;
    }
    let tables = parts.iter().map(|part| lines(terminal, terminal.width, &[names, part].concat()).concat());
    Some(Vec::from_iter(tables).join("\n"))
}

/// One table whose heading and rows continue on indented lines.
fn folded(terminal: Terminal, columns: &[&FittedColumn]) -> String {
    let narrower = terminal.width.saturating_sub(GAP);
    let mut parts = parts(columns, terminal.width, narrower).into_iter();
    let mut rows = lines(terminal, terminal.width, &parts.next().unwrap_or_default());
    for part in parts {
        for (row, more) in rows.iter_mut().zip(lines(terminal, narrower, &part)) {
            let has_value = |line: &&str| line.split_whitespace().any(|word| word != "-");
            row.extend(more.lines().filter(has_value).flat_map(|line| ["  ", line, "\n"]));
        }
    }
    rows.concat()
}

/// Divides the columns, in their order, into parts that fit. A column that fits nowhere is a part of its own.
fn parts<'c>(columns: &[&'c FittedColumn], first_width: u16, width: u16) -> Vec<Vec<&'c FittedColumn>> {
    let mut parts: Vec<Vec<&FittedColumn>> = Vec::new();
    for &column in columns {
        let room = if parts.len() == 1 { first_width } else { width };
        match parts.last_mut() {
            Some(part) if fits(&[part.as_slice(), &[column]].concat(), room) => part.push(column),
            _ => parts.push(vec![column]),
        }
    }
    parts
}

fn fits(columns: &[&FittedColumn], width: u16) -> bool {
    span(columns.iter().map(|column| column.least)) <= width
}

/// The width of columns side by side.
fn span(widths: impl Iterator<Item = u16>) -> u16 {
    widths.reduce(|sum, width| sum.saturating_add(GAP).saturating_add(width)).unwrap_or(0)
}

/// The lines of the heading, and then those of each row.
fn lines(terminal: Terminal, width: u16, columns: &[&FittedColumn]) -> Vec<String> {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).force_no_tty().enforce_styling().style_text_only();
    table.style_mut().header_separator.fill = Some(ROW_SEPARATOR);
    table.style_mut().row_separator.fill = Some(ROW_SEPARATOR);
    table.set_header(columns.iter().map(|column| terminal.cell(Tone::Heading, column.heading)));
    for row in 0..columns.first().map_or(0, |column| column.cells.len()) {
        let cells = columns.iter().filter_map(|column| Some((column.heading, column.cells.get(row)?)));
        table.add_row(cells.map(|(heading, text)| terminal.cell(Tone::of_field(heading, text), text)));
    }
    if span(columns.iter().map(|column| column.whole)) > width {
        // The padding after the last column is trimmed.
        table.set_content_arrangement(ContentArrangement::Dynamic).set_width(width.saturating_add(GAP));
        let bound = |column: &&FittedColumn| match column.least {
            least if least == column.whole => ColumnConstraint::ContentWidth,
            least => ColumnConstraint::LowerBoundary(Width::Fixed(least.saturating_add(GAP))),
        };
        table.set_constraints(columns.iter().map(bound));
    }
    for column in table.column_iter_mut() {
        column.set_padding((0, GAP));
    }
    let mut rows = vec![String::new()];
    for line in table.lines() {
        match rows.last_mut() {
            Some(row) if !line.contains(ROW_SEPARATOR) => row.extend([line.trim_end(), "\n"]),
            _ => rows.push(String::new()),
        }
    }
    rows
}

impl FittedColumn {
    fn new(heading: &'static str, cells: Vec<String>) -> Self {
        let texts = || cells.iter().map(String::as_str).chain([heading]);
        let whole = widest(texts());
        let least = widest(texts().flat_map(|text| text.split(' '))).max(whole.min(WRAPPED_WIDTH_MIN));
        Self { heading, cells, whole, least }
    }

    /// Writes `a,b` as `a, b`. A subject keeps its commas, because `--subject` takes it that way, and so does a number.
    fn with_breakable_lists(self) -> Self {
        let is_list = |cell: &str| {
            let is_number = cell.bytes().all(|byte| byte.is_ascii_digit() || byte == b',');
            self.heading != "SUBJECT" && !cell.contains(' ') && !is_number
        };
        if self.whole <= WRAPPED_WIDTH_MIN {
            return self;
        }
        let cells = self.cells.iter().map(|cell| if is_list(cell) { cell.replace(',', ", ") } else { cell.clone() });
        Self::new(self.heading, cells.collect())
    }
}

/// The terminal columns of the widest text, as comfy-table measures them.
fn widest<'t>(texts: impl Iterator<Item = &'t str>) -> u16 {
    let width = |text: &str| match text.is_ascii() {
        true => u16::try_from(text.len()).unwrap_or(u16::MAX),
        false => Table::new().add_row([text]).column_max_content_widths().pop().unwrap_or(0),
    };
    texts.map(width).max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plain(width: u16) -> Terminal {
        Terminal { width, has_colours: false }
    }

    fn rows(rows: &[&str]) -> Vec<Vec<String>> {
        rows.iter().map(|row| row.split('|').map(str::to_owned).collect()).collect()
    }

    #[test]
    fn no_width_breaks_a_word_or_loses_a_value() {
        let headings = ["ID", "NAME", "USED", "EMPTY", "PATHS", "LAST PROBLEM", "SUBJECT", "AT"];
        let row = |n: usize| {
            format!(
                "abcdefghijklmn{n:02}|{}|18446744073709551615|-|/v1/orders,/v2/orders/{{id}},/{n}|\
                 the 証明書 of 10.0.0.1:8443 expired 1,209,600 s ago, on node{n}|acme,2001:db8::{n}|2027-01-01T00:00:00Z",
                "n".repeat(n + 1)
            )
        };
        for count in [1, 3, 12] {
            let texts: Vec<String> = (0..count).map(row).collect();
            let rows = rows(&Vec::from_iter(texts.iter().map(String::as_str)));
            for width in 1..240 {
                let text = table(plain(width), &headings, &rows);
                let words: Vec<&str> = text.split_whitespace().collect();
                for (cell, heading) in rows.iter().flat_map(|row| row.iter().zip(headings)) {
                    let is_shown = |text: &str| text.split(' ').all(|word| words.contains(&word));
                    let is_listed = heading == "PATHS" && is_shown(&cell.replace(',', ", "));
                    assert!(is_shown(cell) || is_listed || heading == "EMPTY", "{cell} at {width}:\n{text}");
                }
                assert!(width < 22 || widest(text.lines()) <= width, "{width}:\n{text}");
            }
        }
    }

    #[test]
    fn a_table_that_fits_looks_as_in_a_pipe() {
        let (headings, rows) = (vec!["A", "B C", "D"], rows(&["x,y|-|1", "longer"]));
        assert_eq!(table(plain(14), &headings, &rows), super::super::Block::Table(headings, rows, "").text());
    }

    #[test]
    fn further_columns_follow_in_a_second_table_or_on_a_second_line() {
        let laid_out = |texts: &[&str]| table(plain(22), &["NAME", "ZONE", "USED", "LEFT"], &rows(texts));
        assert_eq!(
            laid_out(&["a|-|1000000000|2000000000", "b|-|3|4"]),
            "NAME  USED\na     1000000000\nb     3\n\nNAME  LEFT\na     2000000000\nb     4\n"
        );
        assert_eq!(
            laid_out(&["a|-|1000000000|2000000000", "a|-|3|4"]),
            "NAME  USED\n  LEFT\na     1000000000\n  2000000000\na     3\n  4\n"
        );
    }

    #[test]
    fn values_wrap_between_words_but_commands_do_not() {
        let values =
            [("why", "it took 120000 ms longer than usual"), ("none", ""), ("try", "quoratectl routes get orders")];
        assert_eq!(
            pairs(plain(28), &values.map(|(name, value)| (name, value.to_owned()))),
            "why:   it took 120000 ms\n       longer than usual\nnone:\ntry:   quoratectl routes get orders\n"
        );
    }
}
