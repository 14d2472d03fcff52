//! The variables of `--var` and `--var-file`, and how they fill `${NAME}` in a text. Both programs use this, so that
//! `quorate check` and the cluster read a file alike.
//!
//! Errors never quote a value or a line: a file of variables may also hold secrets.

use crate::{text::lookalike_at, text_file};
use std::{collections::BTreeMap, path::PathBuf};

/// Maximum size of a file of variables, and of all values together. Enough for several certificate chains.
pub const VARIABLES_BYTES_MAX: usize = 1024 * 1024;
const NAME_BYTES_MAX: usize = 128;
const NAME_RULE: &str = "a name has letters, digits and _, and does not begin with a digit";

/// Values by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FileVariables(BTreeMap<String, String>);

impl FileVariables {
    /// Reads the options of a command. A later file overrides an earlier one, and `pairs` override all files. Returns
    /// `None` without any option: `$` is then text.
    ///
    /// # Errors
    /// A file cannot be read, or a line or a pair is not `NAME=VALUE`.
    pub fn from_options(files: &[PathBuf], pairs: &[String]) -> Result<Option<Self>, String> {
        let mut all = Vec::new();
        for path in files {
            let text = text_file::open(path, VARIABLES_BYTES_MAX as u64)
                .map_err(|error| format!("{} cannot be read: {error}", path.display()))?;
            all.extend(read_file(&text).map_err(|(line, message)| format!("{}:{line}: {message}", path.display()))?);
        }
        for pair in pairs {
            let (name, value) = pair.split_once('=').ok_or("--var: write NAME=VALUE")?;
            all.push((name.to_owned(), value.to_owned()));
        }
        if files.is_empty() && pairs.is_empty() { Ok(None) } else { Self::new(all).map(Some) }
    }

    /// Takes names and values. Of two values for a name, the later one counts.
    ///
    /// # Errors
    /// A name is invalid, or the values are too large.
    pub fn new(pairs: impl IntoIterator<Item = (String, String)>) -> Result<Self, String> {
        let values: BTreeMap<String, String> = pairs.into_iter().collect();
        if !values.keys().all(|name| is_name(name)) {
            return Err(format!("a variable has an invalid name: {NAME_RULE}"));
        }
        if values.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() > VARIABLES_BYTES_MAX {
            return Err(format!("the variables are too large: the maximum is {VARIABLES_BYTES_MAX} bytes"));
        }
        Ok(Self(values))
    }

    /// The names and values, in the order of the names.
    pub fn pairs(&self) -> impl Iterator<Item = (&String, &String)> {
        self.0.iter()
    }

    /// Replaces each `${NAME}` by its value, and each `$${` by `${`. Values are not searched again. Their bytes are
    /// taken from `bytes_left`.
    ///
    /// # Errors
    /// A name is unknown or invalid, or `bytes_left` is used up.
    pub fn fill(&self, text: &str, bytes_left: &mut usize) -> Result<String, String> {
        let (mut filled, mut rest) = (String::new(), text);
        while let Some((before, after)) = rest.split_once("${") {
            filled.push_str(before);
            if before.ends_with('$') {
                filled.push('{');
                rest = after;
                continue;
            }
            let (name, after) = after.split_once('}').filter(|(name, _)| is_name(name)).ok_or_else(|| {
                format!("${{ does not begin a variable: write ${{NAME}}, or $${{ for the text ${{ ({NAME_RULE})")
            })?;
            let value = self.0.get(name).ok_or_else(|| self.unknown(name))?;
            *bytes_left = bytes_left.checked_sub(value.len()).ok_or("the variables make the files too large")?;
            filled.push_str(value);
            rest = after;
        }
        filled.push_str(rest);
        Ok(filled)
    }

    fn unknown(&self, name: &str) -> String {
        match self.0.keys().find(|known| known.eq_ignore_ascii_case(name)) {
            Some(known) => format!("unknown variable {name}: did you mean {known}?"),
            None => {
                format!("unknown variable {name}: set it with --var {name}=VALUE, or write $${{{name}}} for the text")
            }
        }
    }
}

fn is_name(text: &str) -> bool {
    text.len() <= NAME_BYTES_MAX && text.starts_with(|c: char| !c.is_ascii_digit()) && text.chars().all(is_of_name)
}

const fn is_of_name(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

/// Reads a file with one variable on each line. The error has a line number.
fn read_file(text: &str) -> Result<BTreeMap<String, String>, (usize, String)> {
    let mut values = BTreeMap::new();
    // DOS programs end a file with Ctrl-Z.
    for (number, line) in (1..).zip(text.trim_end_matches('\u{1a}').lines()) {
        let line = line.trim_start_matches('\u{feff}').trim();
        if line.is_empty() || line.starts_with('#') || line == "---" {
            continue;
        }
        let (name, value) = read_line(line).map_err(|message| (number, message + &lookalike_at(text, number)))?;
        if values.insert(name.to_owned(), value.clone()).is_some_and(|earlier| earlier != value) {
            return Err((number, format!("{name} is set twice: remove one of the lines")));
        }
    }
    Ok(values)
}

/// Reads `NAME=VALUE` as shells and `.env` files write it, or `NAME: VALUE`.
fn read_line(line: &str) -> Result<(&str, String), String> {
    let commands = ["export ", "declare -x ", "set ", "SET ", "$env:"];
    let assignment = commands.iter().filter_map(|command| line.strip_prefix(command)).map(str::trim_start).next();
    let line = assignment.filter(|rest| rest.starts_with(is_of_name)).unwrap_or(line);
    let (name, rest) = line.split_at(line.find(|c| !is_of_name(c)).unwrap_or(line.len()));
    let rest = rest.trim_start();
    let value = rest.strip_prefix('=').or_else(|| rest.strip_prefix(": ")).filter(|_| is_name(name));
    let value = value.ok_or_else(|| match rest {
        ":" => "the line has no value: write NAME= for an empty one; names cannot be nested".to_owned(),
        _ if line.starts_with('{') => "JSON is not read here: write NAME=VALUE on each line".to_owned(),
        _ if line.starts_with('[') => "a section is not read here: use one file for each".to_owned(),
        _ => format!("write NAME=VALUE: {NAME_RULE}"),
    })?;
    if rest.starts_with(':') && is_yaml_syntax(value.trim_start()) {
        return Err(format!(
            "the value of {name} has an anchor, an alias, a block or an escape of YAML, which are not read here: write {name}=TEXT"
        ));
    }
    let value = read_value(value).map_err(|message| format!("the value of {name} {message}"))?;
    Ok((name, value))
}

/// Whether YAML gives a value another meaning than its text.
fn is_yaml_syntax(value: &str) -> bool {
    let word = value.split_whitespace().next().unwrap_or_default();
    let is_label = |label: &str| !label.is_empty() && label.chars().all(|c| is_of_name(c) || c == '-');
    let has_escape =
        || value.split(r"\\").flat_map(|part| part.split('\\').skip(1)).any(|it| it.starts_with(['n', 't', 'u', 'x']));
    word.strip_prefix(['&', '*']).is_some_and(is_label)
        || matches!(word, "|" | "|-" | "|+" | ">" | ">-" | ">+")
        || (value.starts_with('"') && has_escape())
}

fn read_value(text: &str) -> Result<String, &'static str> {
    let mut letters = text.trim_start().chars();
    let quote = match letters.next() {
        Some(quote @ ('"' | '\'')) => quote,
        Some('“' | '”' | '„' | '‘' | '’') => return Err("begins with a typographic quote: write \" or '"),
        _ => {
            let comment = [" #", "\t#"].iter().filter_map(|start| text.find(start)).min();
            return Ok(text.split_at(comment.unwrap_or(text.len())).0.trim().to_owned());
        }
    };
    let mut value = String::new();
    loop {
        match letters.next().ok_or("has no closing quote on its line")? {
            end if end == quote => break,
            // As in a shell, any other backslash is text.
            '\\' if quote == '"' && letters.as_str().starts_with(['"', '\\', '$', '`']) => value.extend(letters.next()),
            letter => value.push(letter),
        }
    }
    let rest = letters.as_str().trim_start();
    if rest.is_empty() || rest.starts_with('#') { Ok(value) } else { Err("continues after its closing quote") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fill(text: &str) -> Result<String, String> {
        let pairs = [("HOST", "a.example"), ("LOOP", "${HOST}")].map(|(name, value)| (name.into(), value.into()));
        FileVariables::new(pairs).unwrap().fill(text, &mut 20)
    }

    #[test]
    fn names_are_filled_once_and_other_dollars_are_text() {
        assert_eq!(fill("https://${HOST}/$1$ $${HOST} ${LOOP}").unwrap(), "https://a.example/$1$ ${HOST} ${HOST}");
        assert!(fill("${PORT}").unwrap_err().starts_with("unknown variable PORT"));
        assert!(fill("${host}").unwrap_err().ends_with("did you mean HOST?"));
        for text in ["${HOST", "${}", "${HOST:-a}", "${1}"] {
            assert!(fill(text).unwrap_err().contains("does not begin a variable"), "{text}");
        }
        assert!(fill(&"${HOST}".repeat(3)).unwrap_err().contains("too large"));
    }

    #[test]
    fn lines_are_read_as_shells_and_editors_write_them() {
        for line in ["A=b c", " A = b c \r", "export A='b c'", "A=\"b c\" # why", "A=b c # why", "A: b c", "set A=b c"]
        {
            assert_eq!(read_file(&format!("# title\n\n{line}\n")).unwrap()["A"], "b c", "{line}");
        }
        assert_eq!(read_file("A=x#y=z").unwrap()["A"], "x#y=z");
        assert_eq!(read_file(r#"A="\"\n\\""#).unwrap()["A"], r#""\n\"#);
        assert_eq!(read_file("A=").unwrap()["A"], "");
        for text in
            ["A=1\nhunter2", "A=1\nA=hunter2", "\nA=\"hunter2", "\nA='a'hunter2", "\n1=hunter2", "\nA=“hunter2”"]
        {
            let (line, message) = read_file(text).unwrap_err();
            assert!(line == 2 && !message.contains("hunter2"), "{text}: {message}");
        }
    }
}
