//! Causes of errors that a parser's message does not name: characters that only look like syntax, and comments in JSON.

use crate::Diagnostic;

/// Names the first character of a line that word processors and web pages put in place of a space or a quotation mark.
/// The text continues an error message.
#[must_use]
pub fn lookalike_note(line: &str) -> Option<String> {
    let mut letters = (1_usize..).zip(line.split(" #").next().unwrap_or_default().chars());
    letters.find_map(|(column, letter)| {
        let (name, remedy) = match letter {
            '\u{a0}' | '\u{2007}' | '\u{202f}' => ("a no-break space", "replace it with an ordinary space"),
            '\u{2000}'..='\u{200a}' | '\u{3000}' => ("a typographic space", "replace it with an ordinary space"),
            '\u{200b}' | '\u{2060}' => ("an invisible character", "remove it"),
            '\u{feff}' if column > 1 => ("an invisible character", "remove it"),
            '\u{2018}' | '\u{2019}' | '\u{201c}'..='\u{201e}' => ("a curly quotation mark", "use a straight one"),
            _ => return None,
        };
        Some(format!(" (column {column} has {name}, U+{:04X}: {remedy})", u32::from(letter)))
    })
}

/// Adds a [`lookalike_note`] to the first error of each line that has one. The errors must be sorted by line.
pub(crate) fn note_lookalikes(errors: &mut [Diagnostic], text: &str) {
    let (mut lines, mut last) = ((1_u32..).zip(text.lines()), 0);
    for error in errors {
        if error.line > last {
            last = error.line;
            let line = lines.find(|(number, _)| *number == last);
            error.message.extend(line.and_then(|(_, line)| lookalike_note(line)));
        }
    }
}

/// The line and column of the first comment, if the text before it is JSON. In other YAML, `//` and `/*` begin paths.
pub(super) fn json_comment(text: &str) -> Option<(u32, u32)> {
    let text = text.trim_start_matches('\u{feff}');
    let first = text.trim_start_matches(|letter: char| letter.is_whitespace() || matches!(letter, '{' | '['));
    if !first.starts_with(['"', '/']) {
        return None;
    }
    let (mut is_quoted, mut is_escaped) = (false, false);
    let (offset, _) = text.char_indices().find(|(_, letter)| {
        match letter {
            _ if is_escaped => is_escaped = false,
            '\\' if is_quoted => is_escaped = true,
            '"' => is_quoted = !is_quoted,
            _ => return !is_quoted && !letter.is_ascii_digit() && !"{}[],: \t\r\n+-.Etruefalsn".contains(*letter),
        }
        false
    })?;
    let (before, rest) = text.split_at_checked(offset)?;
    let is_comment = rest.starts_with("//") || (rest.starts_with("/*") && rest.contains("*/"));
    let number = |count: usize| u32::try_from(count).unwrap_or(u32::MAX).saturating_add(1);
    let column = before.chars().rev().take_while(|letter| *letter != '\n').count();
    is_comment.then(|| (number(before.matches('\n').count()), number(column)))
}
