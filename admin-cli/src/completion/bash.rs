//! Connects bash to clap_complete's engine. Its own adapter takes bash's words, which end at `=`, `:` and `@`, and so
//! misreads `--context=prod` and `ann@example.com`. It also inserts file names without quoting them. This one splits the
//! line itself.

use std::ffi::OsString;
use units::text::is_deceptive;

/// Passes the line before and after the cursor, and the text that bash will replace. Gets one completion on each line.
pub(super) const SCRIPT: &str = r#"_quoratectl() {
    local program=quoratectl line
    [[ $1 == */* ]] && program=${1/#\~/$HOME}
    COMPREPLY=()
    while IFS= read -r line; do
        COMPREPLY+=("$line")
    done < <(QUORATECTL_COMPLETE=bash "$program" -- "${COMP_LINE:0:COMP_POINT}" "${COMP_LINE:COMP_POINT}" "$2" 2>/dev/null)
    if [[ ${COMPREPLY[0]-} == */ ]]; then compopt -o nospace 2>/dev/null; fi
    return 0
}
complete -F _quoratectl quoratectl
"#;

/// The completions, as bash must insert them in place of `replaced`.
pub(super) fn complete(before: &str, after: &str, replaced: &str) -> Option<String> {
    let (words, quote) = split(before)?;
    // The part of the word that stays in the line, such as `--context=`.
    let (kept, _) = split(before.strip_suffix(replaced)?)?;
    let kept = kept.last().filter(|_| kept.len() == words.len())?;
    let all = shlex::split(&format!("{before}{after}")).unwrap_or_else(|| words.clone());
    let (typed, folder) = (words.iter().map(OsString::from).collect(), std::env::current_dir().ok());
    let found = clap_complete::engine::complete(&mut super::command(&all), typed, words.len() - 1, folder.as_deref());
    let found = found.ok()?;
    let values = found.iter().filter_map(|candidate| candidate.get_value().to_str());
    // Options would hide that only one name is left.
    let values =
        values.filter(|value| !value.starts_with('-') || words.last().is_some_and(|word| word.starts_with('-')));
    Some(values.filter_map(|value| Some(escaped(value.strip_prefix(kept.as_str())?, quote)? + "\n")).collect())
}

/// The words of an unfinished line, and the quote that is still open. After a space, the last word is empty.
fn split(line: &str) -> Option<(Vec<String>, &'static str)> {
    ["", "'", "\""].into_iter().find_map(|quote| {
        let mut words = shlex::split(&format!("{line}.{quote}"))?;
        words.last_mut()?.pop();
        Some((words, quote))
    })
}

/// Text that bash reads back as this value. `None` if there is none on one line, or inside the open quote.
fn escaped(value: &str, quote: &str) -> Option<String> {
    let is_special =
        |letter: char| letter.is_ascii() && !letter.is_ascii_alphanumeric() && !"+,-./:=@_".contains(letter);
    if value.contains(|letter: char| letter.is_control() || is_deceptive(letter)) {
        return None;
    }
    if !quote.is_empty() {
        return (!value.contains(['\'', '"', '$', '`', '\\', '!'])).then(|| value.to_owned());
    }
    let (home, rest) = value.strip_prefix("~/").map_or(("", value), |rest| ("~/", rest));
    let letters = rest.chars().flat_map(|letter| is_special(letter).then_some('\\').into_iter().chain([letter]));
    Some(home.chars().chain(letters).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_text_that_bash_replaces_is_returned() {
        assert_eq!(complete("quoratectl rou", " list", "rou").unwrap(), "routes\n");
        assert_eq!(complete("quoratectl --endpoint a:1 --output=j", "", "j").unwrap(), "json\n");
        assert_eq!(complete("quoratectl history 'ups", "", "ups").unwrap(), "upstream\n");
        assert_eq!(complete("quoratectl cache ", "", "").unwrap(), "purge\nhelp\n");
    }

    #[test]
    fn a_file_name_stays_text() {
        assert_eq!(escaped("~/a b/$(c)*.yaml", "").unwrap(), r"~/a\ b/\$\(c\)\*.yaml");
        assert_eq!(escaped("a b", "\"").unwrap(), "a b");
        assert_eq!((escaped("$(c)", "\""), escaped("a\nb", "")), (None, None));
    }
}
