//! Quoted strings whose later lines are not indented. YAML forbids them, but libyaml reads them, so published files have
//! them. White space at the start of such a line is not part of the string, so indenting the line changes no value.

use super::{Position, Value, YamlNode, parse};
use crate::Diagnostic;

/// The parser's message. It has no error variant for this case. `quoted_strings_of_other_products_need_no_indentation`
/// fails if the text changes.
const MESSAGE: &str = "invalid indentation in multiline quoted scalar";
/// Maximum times that a text is parsed again.
const ATTEMPTS_MAX: usize = 1_000;
/// Maximum spaces added to a line. Documents are not nested this deeply.
const WIDTH_MAX: usize = 256;

/// Parses a text that failed with `error`, indenting each line that the parser rejects. `None` if that is not enough.
pub(super) fn read_indented(
    text: &str,
    error: &Diagnostic,
    nodes_max: usize,
    bytes_left: &mut usize,
) -> Option<YamlNode> {
    let mut line = rejected_line(error)?;
    let lines = || text.split_inclusive('\n');
    let depth = |line: &str| line.len() - line.trim_start_matches([' ', '-', '?', ':']).len();
    let width = lines().map(depth).max()?.min(WIDTH_MAX) + 1;
    let padding = " ".repeat(width);
    // Line numbers, in ascending order.
    let mut indented: Vec<u32> = Vec::new();
    for _ in 0..ATTEMPTS_MAX {
        if indented.last().is_some_and(|last| *last >= line) {
            return None;
        }
        // The string cannot end before the next quotation mark.
        for (number, text) in (1_u32..).zip(lines()).skip_while(|(number, _)| *number < line) {
            // These lines end a document even inside a string.
            if matches!(text.trim_end(), "---" | "...") {
                break;
            }
            indented.push(number);
            if text.contains(['"', '\'']) {
                break;
            }
        }
        *bytes_left = bytes_left.checked_sub(text.len().saturating_add(indented.len().saturating_mul(width)))?;
        let padded = (1_u32..).zip(lines());
        let padded =
            padded.flat_map(|(at, text)| [if indented.binary_search(&at).is_ok() { &*padding } else { "" }, text]);
        match parse::<Value>("", &padded.collect::<String>(), nodes_max) {
            Ok(mut root) => {
                restore_positions(&mut root, &indented, width);
                return Some(root);
            }
            Err(error) => line = rejected_line(&error)?,
        }
    }
    None
}

fn rejected_line(error: &Diagnostic) -> Option<u32> {
    error.message.starts_with(MESSAGE).then_some(error.line)
}

/// Makes positions refer to the original text.
fn restore_positions(node: &mut YamlNode, indented: &[u32], width: usize) {
    let restore = |position: &mut Position| {
        let added = indented.partition_point(|line| *line <= position.line) * width;
        position.offset = position.offset.map(|offset| offset.saturating_sub(added));
        if indented.binary_search(&position.line).is_ok() {
            position.column = position.column.saturating_sub(u32::try_from(width).unwrap_or(0));
        }
    };
    restore(&mut node.position);
    match &mut node.value {
        Value::List(items) => items.iter_mut().for_each(|item| restore_positions(item, indented, width)),
        Value::Map(entries) => {
            for entry in entries {
                restore(&mut entry.key_position);
                restore_positions(&mut entry.value, indented, width);
            }
        }
        _ => {}
    }
}
