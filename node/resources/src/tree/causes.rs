//! Causes of errors that a parser's message does not name: characters that only look like syntax, and comments in JSON.

use crate::Diagnostic;
pub use units::text::lookalike_note;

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
