//! Reads a CSV table (RFC 4180) as spreadsheets save it. The header row shows which separator the file uses. Title rows
//! above it are skipped, and so are empty rows and columns. Callers interpret the cells.

use super::IMPORTED_BYTES_MIN;
use csv_core::{ReadFieldResult, ReaderBuilder, Terminator};
use proto::admin::Place;

const SEPARATORS: [u8; 4] = *b",;\t|";
/// How many lines with text are searched for the header.
const HEADER_LINES_MAX: usize = 20;
/// Characters of a SHA-256 in hexadecimal.
const HASH_CHARS: usize = 64;
/// The longest text that is taken for a misspelled column name.
const NAME_CHARS_MAX: usize = 19;

/// The columns that a table may have.
pub(super) struct CsvColumns {
    pub(super) known: &'static [&'static str],
    pub(super) required: [&'static str; 2],
}

/// A row below the header.
pub(super) struct CsvRow {
    /// The line on which the row begins.
    pub(super) line: u32,
    pub(super) cells: Vec<(&'static str, Cell)>,
}

/// A CSV field and the column at which it begins, in characters, 1-based.
#[derive(Debug)]
pub(super) struct Cell {
    text: String,
    pub(super) column: u32,
}

impl CsvRow {
    /// The text of a cell. Empty if the table lacks the column.
    pub(super) fn text(&self, column: &str) -> &str {
        self.cells.iter().find(|(name, _)| *name == column).map_or("", |(_, cell)| &cell.text)
    }
}

impl Cell {
    fn is_empty(&self) -> bool {
        self.text.trim().is_empty()
    }
}

impl CsvColumns {
    /// The line of the header and its separator, if a line near the top names the required columns.
    pub(super) fn find_header(&self, text: &str) -> Option<(u32, u8)> {
        lines_with_text(text).take(HEADER_LINES_MAX).find_map(|(number, line)| {
            let names_all = |separator: &u8| {
                let names = || line.split(char::from(*separator)).map(|name| name.trim().trim_matches('"').trim());
                self.required.iter().all(|wanted| names().any(|name| name.eq_ignore_ascii_case(wanted)))
            };
            Some((number, SEPARATORS.into_iter().find(names_all)?))
        })
    }

    /// Reads the rows, and passes each to `take`. Adds what is wrong with the table to `places`.
    pub(super) fn read(&self, text: &str, places: &mut Vec<Place>, mut take: impl FnMut(CsvRow, &mut Vec<Place>)) {
        let Some((header_line, separator)) = self.find_header(text).or_else(|| likely_header(text)) else { return };
        let mut body = text;
        for (number, line) in (1..header_line).zip(text.split_inclusive('\n')) {
            if line.split(|letter: char| !letter.is_ascii_hexdigit()).any(|word| word.len() == HASH_CHARS) {
                places.push(place(number, 0, format!("a key is above the header: move it below line {header_line}")));
            }
            body = body.get(line.len()..).unwrap_or_default();
        }
        let mut records = records(body, header_line, separator, places).into_iter();
        let Some((_, header)) = records.next() else { return };
        let names = match self.names(&header) {
            Ok(names) => names,
            Err((column, message)) => return places.push(place(header_line, column, message)),
        };
        let needed = names.iter().rposition(Option::is_some).map_or(0, |last| last + 1);
        for (line, record) in records.filter(|(_, record)| !record.iter().all(Cell::is_empty)) {
            let name = |index: usize| names.get(index).copied().flatten();
            let stray = record.iter().enumerate().find(|(index, cell)| name(*index).is_none() && !cell.is_empty());
            if record.len() < needed || stray.is_some_and(|(index, _)| index >= names.len()) {
                places.push(place(line, 0, format!("{} fields, but the header has {needed}", record.len())));
            } else if let Some((_, cell)) = stray {
                places.push(place(line, cell.column, "this column has no name: name it, or remove it".into()));
            } else {
                let cells = record.into_iter().enumerate().filter_map(|(index, cell)| Some((name(index)?, cell)));
                take(CsvRow { line, cells: cells.collect() }, places);
            }
        }
    }

    /// The name of each column, or `None` for a column without one.
    fn names(&self, header: &[Cell]) -> Result<Vec<Option<&'static str>>, (u32, String)> {
        let mut names = Vec::new();
        let is_header =
            header.iter().any(|cell| self.known.iter().any(|known| cell.text.trim().eq_ignore_ascii_case(known)));
        for cell in header {
            let name = cell.text.trim().to_ascii_lowercase();
            match self.known.iter().copied().find(|known| *known == name) {
                None if name.is_empty() => names.push(None),
                // Such a cell may be a hash, a key or a password, which must not be printed.
                None if name.len() > NAME_CHARS_MAX || (!is_header && name.len() >= IMPORTED_BYTES_MIN) => {
                    return Err((cell.column, "the header row is missing".into()));
                }
                None => return Err((cell.column, format!("unknown column `{name}`"))),
                known if names.contains(&known) => return Err((cell.column, format!("duplicate column `{name}`"))),
                known => names.push(known),
            }
        }
        match self.required.into_iter().find(|name| !names.contains(&Some(name))) {
            Some(missing) => Err((0, format!("the header has no column `{missing}`"))),
            None => Ok(names),
        }
    }
}

/// The numbered lines that have more than separators. Excel's `sep=;` line does not count.
fn lines_with_text(text: &str) -> impl Iterator<Item = (u32, &str)> {
    let has_text =
        |line: &str| line.contains(char::is_alphanumeric) && !line.trim_start_matches('"').starts_with("sep=");
    (1..).zip(text.lines()).filter(move |(_, line)| has_text(line))
}

/// The first line and its most frequent separator. Its errors say why the file has no header.
fn likely_header(text: &str) -> Option<(u32, u8)> {
    let (number, line) = lines_with_text(text).next()?;
    Some((number, SEPARATORS.into_iter().rev().max_by_key(|one| line.matches(char::from(*one)).count())?))
}

fn place(line: u32, column: u32, message: String) -> Place {
    Place { line, column, message, ..Place::default() }
}

/// The records of a text that begins on line `first`, each with the line it begins on. Blank lines are skipped.
fn records(mut text: &str, first: u32, separator: u8, places: &mut Vec<Place>) -> Vec<(u32, Vec<Cell>)> {
    let mut reader = ReaderBuilder::new().delimiter(separator).terminator(Terminator::Any(b'\n')).build();
    let (mut records, mut record) = (Vec::new(), Vec::<Cell>::new());
    let mut field = vec![0; text.len() + 1];
    let (mut line, mut column, mut began) = (first, 1, first);
    while !(text.trim_start().is_empty() && record.is_empty()) {
        // Allow whitespace before an opening quote.
        let is_blank = |letter: char| letter.is_whitespace() && letter != char::from(separator);
        let rest = text.trim_start_matches(|letter| is_blank(letter) && (record.is_empty() || letter != '\n'));
        let blanks = text.len() - rest.len();
        let (result, read, written) = reader.read_field(rest.as_bytes(), &mut field);
        let mut start = column;
        for (at, letter) in text.char_indices().take_while(|(at, _)| *at < blanks + read) {
            if at == blanks && record.is_empty() {
                (began, start) = (line, column);
            }
            (line, column) = if letter == '\n' { (line + 1, 1) } else { (line, column + 1) };
        }
        // The CSV reader accepts an unterminated quote, and the field would swallow the rest of the file.
        if result == ReadFieldResult::InputEmpty && rest.starts_with('"') && rest.matches('"').count() % 2 == 1 {
            places.push(place(began, 0, "unterminated quoted field".into()));
        }
        let value = String::from_utf8_lossy(field.get(..written).unwrap_or_default());
        record.push(Cell { text: value.trim_end_matches('\r').to_owned(), column: start });
        if result != (ReadFieldResult::Field { record_end: false }) {
            records.push((began, std::mem::take(&mut record)));
        }
        text = rest.get(read..).unwrap_or_default();
    }
    records
}

#[cfg(test)]
mod tests {
    use super::*;

    const COLUMNS: CsvColumns = CsvColumns { known: &["id", "owner", "note"], required: ["id", "owner"] };

    /// The errors, or else the rows.
    fn told(text: &str) -> Vec<String> {
        let (mut rows, mut places) = (Vec::new(), Vec::new());
        COLUMNS
            .read(text, &mut places, |row, _| rows.push(["id", "owner", "note"].map(|name| row.text(name)).join("/")));
        let errors: Vec<_> = places.iter().map(|at| format!("{}:{}: {}", at.line, at.column, at.message)).collect();
        if errors.is_empty() { rows } else { errors }
    }

    #[test]
    fn every_way_of_saving_a_table_gives_the_same_rows() {
        for text in [
            "id,owner,note\n1,ann,\"a,b;c\"\n2,bob,\n",
            "id;owner;note\r\n1;ann;\"a,b;c\"\r\n2;bob;\r\n",
            "note\tid\towner\na,b;c\t1\tann\n\t2\tbob",
            "sep=;\n\"ID\";\"Owner\";\"Note\"\n1;ann;\"a,b;c\"\n2;bob;\n",
            "Keys, 5\" reels\n,,\n\nid,owner,note\n1,ann,\"a,b;c\"\n,,\n2,bob,\n,,\n",
            ",id,,owner,note,,\n,1,,ann,\"a,b;c\",,\n,2,,bob,\n",
        ] {
            assert_eq!(told(text), ["1/ann/a,b;c", "2/bob/"], "{text:?}");
        }
    }

    #[test]
    fn an_ambiguous_table_is_reported_with_the_place_and_the_cause() {
        let hash = "a".repeat(HASH_CHARS);
        for (text, error) in [
            ("Title\nid;owner;nots\n", "2:10: unknown column `nots`"),
            ("id;note\n1;a\n", "1:0: the header has no column `owner`"),
            ("id,owner,id\n", "1:10: duplicate column `id`"),
            ("id,owner,\n1,ann,2030\n", "2:7: this column has no name: name it, or remove it"),
            ("id,owner\n1,ann,x\n", "2:0: 3 fields, but the header has 2"),
            (&format!("{hash},ann\nid,owner\n"), "1:0: a key is above the header: move it below line 2"),
            (&format!("{hash},ann\n"), "1:1: the header row is missing"),
            ("hunter22,ann\n", "1:1: the header row is missing"),
            ("c2VjcmV0LWtleS1vZi1hbm4,ann\n", "1:1: the header row is missing"),
        ] {
            assert_eq!(told(text), [error], "{text:?}");
        }
    }

    #[test]
    fn csv_records_carry_their_line_numbers() {
        let read = |text| {
            let cells = |record: Vec<Cell>| record.into_iter().map(|cell| cell.text).collect::<Vec<_>>().join("|");
            let records = records(text, 1, b',', &mut Vec::new()).into_iter();
            records.map(|(line, record)| format!("{line}:{}", cells(record))).collect::<Vec<_>>()
        };
        assert_eq!(read("\n \r\nä, \"b,\nc\"\r\n\nd,"), ["3:ä|b,\nc", "6:d|"]);
        assert_eq!(read(",\n\"a\""), ["1:|", "2:a"]);
        assert!(read(" \n").is_empty());
    }
}
