//! `diff --markdown`: a pull request comment. The author of a pull request chooses much of its text, so every name,
//! value and message goes into a fenced block, in which nothing is markup, a link or a mention.

use super::access_text;
use crate::exit::Failure;
use crate::render::{Format, failure_text, place_text};
use proto::admin::ApplyReply;

/// GitHub accepts comments of 65,536 characters. Three sections and the diffs stay below that.
const SECTION_BYTES_MAX: usize = 8_000;
const DIFFS_BYTES_MAX: usize = 36_000;

/// The comment for a dry run.
pub fn comment(reply: &ApplyReply) -> String {
    let count = |action: &str| reply.changes.iter().filter(|change| change.action == action).count();
    let counts = ["create", "update", "delete", "adopt"].map(|action| (count(action), action));
    let counts: Vec<String> =
        counts.iter().filter(|(count, _)| *count > 0).map(|(count, action)| format!("{count} to {action}")).collect();
    let summary = if counts.is_empty() { "no changes".to_owned() } else { counts.join(", ") };
    let mut text = format!("### Quorate: {summary}\n");
    let violations = reply.violations.iter().map(place_text).collect();
    let warnings = reply.warnings.iter().map(place_text).collect();
    let access = access_text(&reply.access);
    let access = access.lines().map(str::to_owned).chain(reply.access_notes.iter().cloned()).collect();
    let sections: [(&str, Vec<String>); 3] =
        [("The cluster would reject this change", violations), ("Warnings", warnings), ("Access", access)];
    for (heading, lines) in sections.into_iter().filter(|(_, lines)| !lines.is_empty()) {
        text.push_str(&format!("\n**{heading}**\n\n{}", fenced("text", &lines.join("\n"), SECTION_BYTES_MAX)));
    }
    let diffs =
        reply.changes.iter().map(|it| format!("# {} {} {}\n{}", it.action, it.kind, it.name, it.diff.trim_end()));
    let diffs: Vec<String> = diffs.collect();
    if !diffs.is_empty() {
        text.push_str(&format!("\n**Changes**\n\n{}", fenced("diff", &diffs.join("\n\n"), DIFFS_BYTES_MAX)));
    }
    text
}

/// The comment for files that cannot be compared.
pub fn failure(failure: &Failure) -> String {
    let error = fenced("text", &failure_text(failure, Format::Table), SECTION_BYTES_MAX);
    format!("### Quorate: the files cannot be compared\n\n{error}")
}

/// A block of as many whole lines as fit. Its fence is longer than any run of backticks in it.
fn fenced(language: &str, text: &str, bytes_max: usize) -> String {
    let text = units::text::escaped(text);
    let (mut shown, mut lines, mut backticks) = (String::new(), text.lines().peekable(), 2);
    let longest_run = |line: &str| line.split(|letter| letter != '`').map(str::len).max().unwrap_or(0);
    while let Some(line) =
        lines.next_if(|line| shown.len() + line.len() + 2 * backticks.max(longest_run(line)) < bytes_max)
    {
        backticks = backticks.max(longest_run(line));
        shown.extend([line, "\n"]);
    }
    let rest = match lines.count() {
        0 => String::new(),
        more => format!("\n{more} more lines are left out: `quoratectl diff` prints them.\n"),
    };
    let fence = "`".repeat(backticks + 1);
    format!("{fence}{language}\n{shown}{fence}\n{rest}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_text_ends_its_block() {
        assert_eq!(fenced("text", "a\n```\n@all\r# b", 100), "````text\na\n```\n@all\\u000d# b\n````\n");
        assert!(
            fenced("diff", &"line\n".repeat(10), 20)
                .ends_with("7 more lines are left out: `quoratectl diff` prints them.\n")
        );
    }
}
