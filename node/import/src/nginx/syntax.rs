//! A strict, bounded parser for nginx's syntax: directives with arguments and an optional block. It does not interpret
//! directives. Includes are expanded while the tree is built.

use crate::{
    FindIncluded, TEXT_BYTES_MAX, budget, mistake,
    remark::{Remark, RemarkKind},
};
use resources::Diagnostic;
use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Maximum nesting of blocks and includes.
const DEPTH_MAX: usize = 32;
/// Maximum directives across all files.
const DIRECTIVES_MAX: usize = 1_000_000;
/// Maximum different `include` patterns, because each searches a folder or all files of a dump.
const PATTERNS_MAX: usize = 10_000;
/// Maximum steps of comparing all of them with the names in a dump.
const MATCH_STEPS_MAX: usize = 100_000_000;
/// The marker that `nginx -T` prints before each file.
const DUMP_MARK: &str = "# configuration file ";
/// Included files that usually do not affect routing. They may be missing on the machine that runs the import.
const IRRELEVANT: [&str; 7] =
    ["mime.types", "fastcgi_params", "fastcgi.conf", "uwsgi_params", "scgi_params", "koi-utf", "modules-enabled"];

/// A directive.
#[derive(Clone, Debug)]
pub struct Directive {
    pub name: String,
    pub words: Vec<String>,
    /// `None` if the directive ends with a semicolon.
    pub block: Option<Vec<Directive>>,
    pub file: Arc<str>,
    pub line: u32,
}

impl Directive {
    pub fn word(&self, index: usize) -> &str {
        self.words.get(index).map_or("", String::as_str)
    }

    /// The cost of reading the directive and its block, for the import's budget.
    pub fn cost(&self) -> usize {
        size_of::<String>()
            + self.name.len()
            + budget::of_texts(&self.words)
            + self.inside().iter().map(Self::cost).sum::<usize>()
    }

    pub fn inside(&self) -> &[Self] {
        self.block.as_deref().unwrap_or_default()
    }
}

#[derive(Debug, PartialEq)]
enum NginxToken {
    Word(String),
    Open,
    Close,
    Semicolon,
}

/// Parses a file and its includes. The remarks name the files that may be missing from the result.
///
/// # Errors
/// The first syntax error.
pub fn read(file: &str, text: &str, included: FindIncluded<'_>) -> Result<(Vec<Directive>, Vec<Remark>), Diagnostic> {
    let dumped = dumped_files(text);
    let steps_left = Cell::new(MATCH_STEPS_MAX);
    let find = |pattern: &str| match &dumped {
        Some(((main, _), files)) => matching(files, main, pattern, &steps_left),
        None => included(pattern),
    };
    let mut budget =
        Budget { directives: 0, bytes: text.len(), find: &find, found: BTreeMap::new(), unmatched: Vec::new() };
    let (name, text) = dumped.as_ref().map_or((file, text), |(first, _)| (first.0.as_str(), first.1.as_str()));
    let root = budget.file(name, text, 0)?;
    // A dump has every file that nginx read, so a pattern without files is harmless, and a file without one is not.
    let Some((_, files)) = dumped.as_ref().filter(|(_, files)| files.len() > 1) else {
        return Ok((root, budget.unmatched));
    };
    let read: BTreeSet<&str> = budget.found.values().flatten().map(|(own, _)| own.as_str()).chain([name]).collect();
    let unread = files.iter().filter(|(own, text)| !read.contains(own.as_str()) && text.lines().any(has_directive));
    let message = "no `include` matches this file of the dump, so its rules do not apply: name it in an `include` \
                   without `..`, and import again";
    let remark = |(own, _): (&String, &String)| Remark {
        kind: RemarkKind::Exposed,
        file: Arc::from(own.as_str()),
        line: 0,
        message: message.to_owned(),
    };
    Ok((root, unread.map(remark).collect()))
}

fn has_directive(line: &str) -> bool {
    line.split('#').next().unwrap_or_default().trim_end().ends_with([';', '{', '}'])
}

/// Splits the output of `nginx -T` into files. The first is the main configuration file.
#[allow(clippy::type_complexity)]
fn dumped_files(text: &str) -> Option<((String, String), BTreeMap<String, String>)> {
    let mut files: Vec<(String, String)> = Vec::new();
    for line in text.split_inclusive('\n') {
        if let Some(name) = line.strip_prefix(DUMP_MARK).and_then(|rest| rest.trim_end().strip_suffix(':')) {
            files.push((name.to_owned(), String::new()));
        } else if let Some((_, file)) = files.last_mut() {
            file.push_str(line);
        } else if has_directive(line) {
            // Any marker after this line is an ordinary comment.
            return None;
        }
    }
    let first = files.first()?.clone();
    Some((first, files.into_iter().collect()))
}

/// A relative pattern is resolved against the folder of the main file, and a wildcard matches no slash.
fn matching(
    files: &BTreeMap<String, String>,
    main: &str,
    pattern: &str,
    steps_left: &Cell<usize>,
) -> Result<Vec<(String, String)>, String> {
    let folder = if pattern.starts_with('/') { "" } else { main.trim_end_matches(|letter: char| letter != '/') };
    let pattern = format!("{folder}{pattern}");
    let (start, wild) = pattern.split_at(pattern.find(['*', '?', '[']).unwrap_or(pattern.len()));
    let candidates =
        files.range(start.to_owned()..).map_while(|(name, text)| Some((name.strip_prefix(start)?, name, text)));
    let mut found = Vec::new();
    for (rest, name, text) in candidates.take(if wild.is_empty() { 1 } else { usize::MAX }) {
        let steps = (wild.len() + 8) * (rest.len() + 8);
        let left = steps_left.get().checked_sub(steps);
        steps_left.set(left.ok_or("too many includes with wildcards to compare with the files: import it in parts")?);
        if rest.matches('/').count() == wild.matches('/').count() && is_match(wild, rest) {
            found.push((name.clone(), text.clone()));
        }
    }
    Ok(found)
}

/// Whether a name matches a glob pattern with `*`, `?` and `[a-z]`.
pub fn is_match(pattern: &str, name: &str) -> bool {
    let (pattern, name): (Vec<char>, Vec<char>) = (pattern.chars().collect(), name.chars().collect());
    let (mut at, mut place) = (0, 0);
    let mut star: Option<(usize, usize)> = None;
    while place < name.len() {
        let rest = pattern.get(at..).unwrap_or_default();
        if rest.first() == Some(&'*') {
            star = Some((at + 1, place));
            at += 1;
        } else if let Some(length) = name.get(place).and_then(|letter| takes(rest, *letter)) {
            (at, place) = (at + length, place + 1);
        } else {
            let Some((after, from)) = star else { return false };
            star = Some((after, from + 1));
            (at, place) = (after, from + 1);
        }
    }
    pattern.get(at..).is_some_and(|rest| rest.iter().all(|letter| *letter == '*'))
}

/// The length of the first element of a pattern, if it matches this character.
fn takes(pattern: &[char], letter: char) -> Option<usize> {
    let (is_negated, start) = if matches!(pattern, ['[', '!' | '^', ..]) { (true, 2) } else { (false, 1) };
    // A class has at least one character, which may be `]`.
    let end = pattern
        .first()
        .filter(|first| **first == '[')
        .and_then(|_| pattern.iter().skip(start + 1).position(|it| *it == ']'));
    let Some(end) = end.map(|end| start + 1 + end) else {
        return pattern.first().filter(|first| **first == '?' || **first == letter).map(|_| 1);
    };
    let (mut class, mut is_member) = (pattern.get(start..end)?, false);
    while let [low, '-', high, rest @ ..] | [low @ high, rest @ ..] = class {
        is_member |= (*low..=*high).contains(&letter);
        class = rest;
    }
    (is_member != is_negated).then_some(end + 1)
}

struct Budget<'a> {
    directives: usize,
    bytes: usize,
    find: FindIncluded<'a>,
    /// The files of each pattern so far.
    found: BTreeMap<String, Vec<(String, String)>>,
    /// A remark for each `include` whose pattern matches no file.
    unmatched: Vec<Remark>,
}

impl Budget<'_> {
    fn file(&mut self, name: &str, text: &str, depth: usize) -> Result<Vec<Directive>, Diagnostic> {
        let file: Arc<str> = Arc::from(name);
        let mut reader = NginxReader { file: &file, text, line: 1 };
        // The directives with open blocks, each with the directives that precede it.
        let mut open: Vec<(Directive, Vec<Directive>)> = Vec::new();
        let mut read: Vec<Directive> = Vec::new();
        let mut words: Vec<String> = Vec::new();
        let mut first_line = 0;
        while let Some(token) = reader.token()? {
            if words.is_empty() {
                first_line = reader.line;
            }
            let wrong = |line: u32, message: &str| Err(mistake(name, line, message));
            match token {
                NginxToken::Word(word) if word.contains(char::REPLACEMENT_CHARACTER) => {
                    return wrong(reader.line, "the line is not valid UTF-8: save the file as UTF-8");
                }
                NginxToken::Word(word) => words.push(word),
                NginxToken::Close => {
                    if let Some(first) = words.first() {
                        return wrong(reader.line, &format!("missing ';' after directive {first:?}, before '}}'"));
                    }
                    let Some((mut directive, before)) = open.pop() else {
                        return wrong(reader.line, "unexpected '}'");
                    };
                    directive.block = Some(std::mem::replace(&mut read, before));
                    read.push(directive);
                }
                NginxToken::Semicolon | NginxToken::Open => {
                    let mut taken = std::mem::take(&mut words).into_iter();
                    let Some(directive_name) = taken.next() else {
                        return wrong(reader.line, "expected a directive name before ';' or '{'");
                    };
                    self.directives += 1;
                    if self.directives > DIRECTIVES_MAX {
                        return wrong(reader.line, "too many directives: import the configuration in parts");
                    }
                    let directive = Directive {
                        name: directive_name,
                        words: taken.collect(),
                        block: None,
                        file: Arc::clone(&file),
                        line: first_line,
                    };
                    if token == NginxToken::Open {
                        if depth + open.len() >= DEPTH_MAX {
                            return wrong(reader.line, "blocks are nested too deeply");
                        }
                        if directive.name.ends_with("_by_lua_block") {
                            reader.skip_block()?;
                            read.push(directive);
                        } else {
                            open.push((directive, std::mem::take(&mut read)));
                        }
                    } else if directive.name == "include" {
                        let is_outermost = open.last().map_or(depth == 0, |(block, _)| block.name == "http");
                        read.extend(self.included(&directive, depth + open.len(), is_outermost)?);
                    } else {
                        read.push(directive);
                    }
                }
            }
        }
        if let Some((directive, _)) = open.last() {
            return Err(mistake(
                name,
                directive.line,
                format!("missing '}}' at the end of block {:?}", directive.name),
            ));
        }
        // Arguments are not quoted, because they may be secrets.
        match words.first() {
            Some(first) => Err(mistake(name, first_line, format!("missing ';' after the last directive {first:?}"))),
            None => Ok(read),
        }
    }

    fn included(
        &mut self,
        include: &Directive,
        depth: usize,
        is_outermost: bool,
    ) -> Result<Vec<Directive>, Diagnostic> {
        let pattern = include.word(0);
        let wrong = |message: String| Err(mistake(&include.file, include.line, message));
        if depth >= DEPTH_MAX {
            return wrong(format!("include {pattern:?} is nested too deeply: check for a file that includes itself"));
        }
        let is_optional = IRRELEVANT.iter().any(|name| pattern.contains(name));
        if !self.found.contains_key(pattern) {
            if self.found.len() == PATTERNS_MAX {
                return wrong(format!("too many different includes (maximum {PATTERNS_MAX})"));
            }
            match (self.find)(pattern) {
                Ok(files) => self.found.insert(pattern.to_owned(), files),
                Err(_) if is_optional => self.found.insert(pattern.to_owned(), Vec::new()),
                Err(reason) => return wrong(reason),
            };
        }
        let files = self.found.get(pattern).cloned().unwrap_or_default();
        let is_lacking = files.is_empty() && !is_optional;
        if is_lacking && !pattern.contains(['*', '?', '[']) {
            return wrong(format!(
                "included file {pattern:?} not found: run the import where nginx's files are, or import the output of \
                 `nginx -T`"
            ));
        }
        if is_lacking {
            // A stock configuration includes folders of servers that are often empty.
            let is_plain = pattern.rsplit_once('/').is_none_or(|(folder, _)| !folder.contains(['*', '?', '[']));
            let kind = if is_outermost && is_plain { RemarkKind::Missing } else { RemarkKind::Exposed };
            let message = format!(
                "include {pattern} matches no file here, so any rules in such files do not apply: import the output of \
                 `nginx -T`"
            );
            self.unmatched.push(super::remark(kind, include, message));
        }
        let mut found = Vec::new();
        for (name, text) in files {
            // The name counts too, so that empty files cannot be included without limit.
            self.bytes += name.len() + text.len();
            if self.bytes > TEXT_BYTES_MAX {
                return wrong(format!(
                    "include {pattern:?}: the configuration is too large (maximum {TEXT_BYTES_MAX} bytes in all \
                     files): import it in parts"
                ));
            }
            found.extend(self.file(&name, &text, depth + 1)?);
        }
        Ok(found)
    }
}

struct NginxReader<'a> {
    file: &'a str,
    text: &'a str,
    line: u32,
}

impl NginxReader<'_> {
    fn next(&mut self) -> Option<char> {
        let mut letters = self.text.chars();
        let letter = letters.next()?;
        self.text = letters.as_str();
        self.line += u32::from(letter == '\n');
        Some(letter)
    }

    fn token(&mut self) -> Result<Option<NginxToken>, Diagnostic> {
        loop {
            let Some(letter) = self.next() else { return Ok(None) };
            return Ok(Some(match letter {
                '#' => {
                    while self.text.chars().next().is_some_and(|letter| letter != '\n') {
                        self.next();
                    }
                    continue;
                }
                '{' => NginxToken::Open,
                '}' => NginxToken::Close,
                ';' => NginxToken::Semicolon,
                '"' | '\'' => NginxToken::Word(self.quoted(letter)?),
                letter if letter.is_whitespace() || letter == '\u{feff}' => continue,
                letter => NginxToken::Word(self.plain(letter)),
            }));
        }
    }

    fn quoted(&mut self, quote: char) -> Result<String, Diagnostic> {
        let line = self.line;
        let mut word = String::new();
        while let Some(letter) = self.next() {
            match letter {
                '\\' => escaped(&mut word, self.next()),
                letter if letter == quote => return Ok(word),
                letter => word.push(letter),
            }
        }
        Err(mistake(self.file, line, format!("unterminated string: missing closing {quote}")))
    }

    /// Reads an unquoted word. `${name}` is part of the word; any other opening brace ends it.
    fn plain(&mut self, first: char) -> String {
        let mut word = String::new();
        match first {
            '\\' => escaped(&mut word, self.next()),
            first => word.push(first),
        }
        while let Some(letter) = self.text.chars().next() {
            match letter {
                ';' => break,
                '{' if !word.ends_with('$') => break,
                letter if letter.is_whitespace() => break,
                '\\' => {
                    self.next();
                    let next = self.next();
                    escaped(&mut word, next);
                }
                letter => {
                    self.next();
                    word.push(letter);
                }
            }
        }
        word
    }

    /// Skips a block of embedded code up to its closing brace.
    fn skip_block(&mut self) -> Result<(), Diagnostic> {
        let line = self.line;
        let mut depth = 1_u32;
        while let Some(letter) = self.next() {
            match letter {
                '{' => depth += 1,
                '}' => depth -= 1,
                _ => {}
            }
            if depth == 0 {
                return Ok(());
            }
        }
        Err(mistake(self.file, line, "missing '}' at the end of a block"))
    }
}

/// Unescapes as nginx does: the backslash is removed before quotes and backslashes, and `\t`, `\r` and `\n` are
/// decoded. It is kept elsewhere, because regular expressions need it.
fn escaped(word: &mut String, letter: Option<char>) {
    match letter {
        Some('t') => word.push('\t'),
        Some('r') => word.push('\r'),
        Some('n') => word.push('\n'),
        Some(letter @ ('"' | '\'' | '\\')) => word.push(letter),
        Some(letter) => word.extend(['\\', letter]),
        None => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn show(directives: &[Directive]) -> String {
        let one = |directive: &Directive| {
            let block = directive.block.as_ref().map(|block| format!("{{{}}}", show(block))).unwrap_or_default();
            format!("{}{:?}{block}", directive.name, directive.words)
        };
        directives.iter().map(one).collect::<Vec<_>>().join(" ")
    }

    fn tree(text: &str) -> String {
        match read("f", text, &|_| Ok(Vec::new())) {
            Ok((directives, _)) => show(&directives),
            Err(place) => place.to_string(),
        }
    }

    #[test]
    fn directives_have_words_and_blocks() {
        assert_eq!(
            tree("a 'b c' \"d\\\"e\"; # x;\nf { g ${h}i; }\nlocation ~ \\.php$ { }"),
            r#"a["b c", "d\"e"] f[]{g["${h}i"]} location["~", "\\.php$"]{}"#
        );
        assert_eq!(tree("x_by_lua_block { if a then { } end } y;"), "x_by_lua_block[] y[]");
    }

    #[test]
    fn syntax_errors_have_a_line_and_say_what_is_missing() {
        for (text, expected) in [
            ("a;\nb", "f:2:1: missing ';' after the last directive \"b\""),
            ("a {\nb;", "f:1:1: missing '}' at the end of block \"a\""),
            ("a { b }", "f:1:1: missing ';' after directive \"b\", before '}'"),
            ("}", "f:1:1: unexpected '}'"),
            (";", "f:1:1: expected a directive name before ';' or '{'"),
            ("a 'b", "f:1:1: unterminated string: missing closing '"),
        ] {
            assert_eq!(tree(text), expected, "{text}");
        }
        assert!(tree(&"a {".repeat(100)).contains("nested too deeply"));
        assert!(tree("include x.conf;").contains("not found"));
    }

    #[test]
    fn the_output_of_nginx_t_holds_all_files() {
        let text = "nginx: the configuration file /etc/nginx/nginx.conf syntax is ok\n\
                    # configuration file /etc/nginx/nginx.conf:\nhttp { include /etc/nginx/conf.d/*.conf; include p; }\n\
                    # configuration file /etc/nginx/conf.d/a.conf:\na;\n# configuration file /etc/nginx/p:\nb;\n";
        assert_eq!(tree(text), "http[]{a[] b[]}");
        let deeper = "# configuration file /etc/nginx/conf.d/d/c.conf:\nc;\n# configuration file /etc/nginx/d/p:\nd;\n";
        assert_eq!(tree(&format!("{text}{deeper}")), "http[]{a[] b[]}");
    }

    #[test]
    fn file_patterns_match_with_wildcards() {
        for (pattern, name, fits) in [
            ("*.conf", "a.conf", true),
            ("*.conf", "a.conf~", false),
            ("a?c", "abc", true),
            ("[a-d_].conf", "d.conf", true),
            ("[a-d_].conf", "-.conf", false),
            ("[!a]*", "b", true),
            ("[!a]*", "ab", false),
            ("a[", "a[", true),
            ("*", "", true),
            ("a*b*c", "aXbYbZc", true),
        ] {
            assert_eq!(is_match(pattern, name), fits, "{pattern} {name}");
        }
    }

    proptest! {
        #[test]
        fn arbitrary_text_never_panics(text in "[a-z${}; '\"\\\\#\n]{0,60}") {
            drop(read("f", &text, &|_| Ok(Vec::new())));
        }
    }
}
