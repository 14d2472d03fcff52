//! Turns the manual's own Markdown into text for a terminal or a `HELP` line.

/// Removes backticks, and keeps only the text of links.
#[must_use]
pub fn plain(markdown: &str) -> String {
    let mut text = markdown.replace('`', "");
    while let Some((before, link)) = text.split_once('[')
        && let Some((shown, rest)) = link.split_once("](")
        && let Some((_, after)) = rest.split_once(')')
    {
        text = format!("{before}{shown}{after}");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_and_backticks_are_stripped() {
        assert_eq!(plain("see [a](b.md#c) and `d`"), "see a and d");
        assert!(plain("[open").contains('['));
    }
}
