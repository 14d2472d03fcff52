//! Fits a table into a width. A number is shown whole or not at all: columns are dropped, and only names are shortened.

/// The space between two columns.
const GAP: usize = 2;
/// A name is not shortened below this width.
const NAME_WIDTH_MIN: usize = 14;
/// A longer name is shortened before any column is dropped for it.
const NAME_WIDTH_FAIR: usize = 28;

/// A column of a section.
#[derive(Clone, Copy)]
pub struct ScreenColumn {
    pub title: &'static str,
    content: CellContent,
    /// Columns of a higher rank are dropped first. Rank 0 goes only after the names have been shortened.
    rank: u8,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum CellContent {
    Name,
    Text,
    Number,
}

impl ScreenColumn {
    /// Text that can be shortened.
    pub const fn name(title: &'static str, rank: u8) -> Self {
        Self { title, content: CellContent::Name, rank }
    }

    /// Text that is shown whole.
    pub const fn text(title: &'static str, rank: u8) -> Self {
        Self { title, content: CellContent::Text, rank }
    }

    /// A number, which is aligned to the right.
    pub const fn number(title: &'static str, rank: u8) -> Self {
        Self { title, content: CellContent::Number, rank }
    }
}

/// The titles and then each row, as lines of at most `width` characters.
pub fn lay_out(columns: &[ScreenColumn], rows: &[&[String]], width: usize) -> Vec<String> {
    let titles: Vec<String> = columns.iter().map(|column| column.title.to_owned()).collect();
    let all = || std::iter::once(titles.as_slice()).chain(rows.iter().copied());
    let widest = |place: usize| all().filter_map(|row| row.get(place)).map(|cell| cell.chars().count()).max();
    let natural = columns.iter().enumerate().map(|(place, column)| (place, *column, widest(place).unwrap_or(0)));
    let shown = fit(natural.collect(), width);
    let line = |row: &[String]| {
        let cell = |&(place, column, width): &ShownColumn| {
            let cell = shortened(row.get(place).map_or("", String::as_str), width);
            if column.content == CellContent::Number { format!("{cell:>width$}") } else { format!("{cell:<width$}") }
        };
        shown.iter().map(cell).collect::<Vec<_>>().join(&" ".repeat(GAP))
    };
    all().map(line).collect()
}

/// The place of a column in a row, the column, and its width.
type ShownColumn = (usize, ScreenColumn, usize);

fn fit(mut shown: Vec<ShownColumn>, width: usize) -> Vec<ShownColumn> {
    let needed = |shown: &[ShownColumn], name_max: usize| {
        let widths = shown.iter().map(|(_, column, width)| match column.content {
            CellContent::Name => GAP + name_max.min(*width),
            CellContent::Text | CellContent::Number => GAP + width,
        });
        widths.sum::<usize>().saturating_sub(GAP)
    };
    while let Some((last, rank)) = shown.iter().map(|(_, column, _)| column.rank).enumerate().max_by_key(|it| it.1) {
        if needed(&shown, if rank == 0 { NAME_WIDTH_MIN } else { NAME_WIDTH_FAIR }) <= width {
            break;
        }
        shown.remove(last);
    }
    let name_max = (NAME_WIDTH_MIN..=width).rev().find(|most| needed(&shown, *most) <= width).unwrap_or(width);
    for (_, _, width) in shown.iter_mut().filter(|(_, column, _)| column.content == CellContent::Name) {
        *width = name_max.min(*width);
    }
    shown
}

/// Replaces the middle of a long name, because names and URLs differ at their ends. A number in it goes as a whole.
fn shortened(text: &str, width: usize) -> String {
    let letters: Vec<char> = text.chars().collect();
    if letters.len() <= width {
        return text.to_owned();
    }
    let is_digit = |place: usize| letters.get(place).is_some_and(char::is_ascii_digit);
    let splits_number = |place: &usize| *place > 0 && is_digit(place - 1) && is_digit(*place);
    let tail_max = width / 2;
    let tail = (letters.len() - tail_max..).find(|place| !splits_number(place)).unwrap_or(letters.len());
    let head = (0..width - tail_max).rev().find(|place| !splits_number(place)).unwrap_or(0);
    letters.iter().take(head).chain(&['…']).chain(letters.iter().skip(tail)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_dropped_by_rank_and_names_lose_their_middle() {
        let columns = [ScreenColumn::name("TARGET", 0), ScreenColumn::text("ZONE", 1), ScreenColumn::number("RATE", 0)];
        let row = ["http://orders.example.com:18080", "west", "12345"].map(str::to_owned);
        let shown = |width| lay_out(&columns, &[&row], width).remove(1);
        assert_eq!(shown(44), "http://orders.example.com:18080  west  12345");
        assert_eq!(shown(41), "http://orders…mple.com:18080  west  12345");
        assert_eq!(shown(40), "http://orders.example.com:18080  12345");
        assert_eq!(shown(21), "http:/…m:18080  12345");
        assert_eq!(shown(20), "http://or….com:18080");
        assert_eq!(shortened("orders-123456789-of-20260101", 16), "orders-…20260101");
        assert_eq!(shortened("order-123456789-of-20260101", 14), "order-…");
    }
}
