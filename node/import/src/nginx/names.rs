//! Gives each variable one spelling, because nginx ignores the case of their names. All other modules can then compare
//! names as they are. Regular expressions and the keys of `map` are never changed.

use super::syntax::Directive;
use std::collections::{BTreeMap, BTreeSet};

/// Directives whose arguments are kept: a dollar sign there is literal, or a placeholder for `--env`.
const LITERAL: [&str; 8] =
    ["allow", "auth_basic_user_file", "deny", "listen", "location", "server", "server_name", "upstream"];
/// Beginnings of variables whose rest is a name that clients send, and that routes compare with its case.
const SPELLED_BY_CLIENTS: [&str; 2] = ["arg_", "cookie_"];
/// Variables of nginx that are no likely names of environment variables, unlike `HOST` or `HTTP_PORT`.
const BUILT_IN: &str = "args binary_remote_addr document_uri http_authorization http_origin http_referer http_upgrade \
                        http_user_agent is_args proxy_add_x_forwarded_for query_string remote_addr remote_user \
                        request_id request_method request_uri uri";

/// The variables that a configuration defines, by their names in lower case.
#[derive(Default)]
struct NginxVariableNames {
    assigned: BTreeSet<String>,
    /// The spellings of each named group.
    groups: BTreeMap<String, BTreeSet<String>>,
}

/// Respells the variables of a whole configuration.
pub fn fold(root: &mut [Directive]) {
    let mut names = NginxVariableNames::default();
    names.collect(root);
    names.fold(root, None);
}

/// Replaces the name of each `$name` and `${name}` for which `rename` has another.
pub fn renamed(text: &str, rename: impl Fn(&str) -> Option<String>) -> String {
    let mut result = text.split('$').next().unwrap_or_default().to_owned();
    for (brace, name, rest) in text.split('$').skip(1).map(split_name) {
        result.extend(["$", brace, rename(name).as_deref().unwrap_or(name), rest]);
    }
    result
}

/// Replaces each variable for which `value_of` has a text. `None` if the text or the result exceeds `bytes_max`.
pub fn replaced<'v>(text: &str, bytes_max: usize, value_of: impl Fn(&str) -> Option<&'v str>) -> Option<String> {
    let mut result = text.split('$').next().unwrap_or_default().to_owned();
    for part in text.split('$').skip(1) {
        if result.len().max(text.len()) > bytes_max {
            return None;
        }
        let (brace, name, rest) = split_name(part);
        match value_of(name) {
            Some(value) => {
                append(&mut result, value);
                append(&mut result, rest.strip_prefix('}').filter(|_| !brace.is_empty()).unwrap_or(rest));
            }
            None => result.extend(["$", part]),
        }
    }
    (result.len() <= bytes_max).then_some(result)
}

/// The named groups of all regular expressions in a block, in lower case and as they are spelled.
pub fn groups_in(block: &[Directive]) -> BTreeSet<String> {
    let mut names = NginxVariableNames::default();
    names.collect(block);
    names.groups.into_iter().flat_map(|(lower, spellings)| spellings.into_iter().chain([lower])).collect()
}

/// The first condition, assignment or header that has an `$arg_NAME`.
pub fn first_to_read_parameter(block: &[Directive]) -> Option<&Directive> {
    block.iter().find_map(|one| {
        let is_imported = matches!(one.name.as_str(), "if" | "map" | "set") || one.name.ends_with("_header");
        let mut read = one.words.iter().flat_map(|word| in_text(word));
        if is_imported && read.any(|name| name.starts_with("arg_")) {
            Some(one)
        } else {
            first_to_read_parameter(one.inside())
        }
    })
}

/// The names of the variables in a text.
pub fn in_text(text: &str) -> impl Iterator<Item = &str> {
    text.split('$').skip(1).map(|part| split_name(part).1)
}

impl NginxVariableNames {
    fn collect(&mut self, block: &[Directive]) {
        for directive in block {
            self.assigned.extend(assigned(directive).map(|(_, name)| name));
            let groups = directive.words.iter().chain([&directive.name]).flat_map(|word| word.split("(?").skip(1));
            for group in groups.filter_map(|group| group.trim_start_matches('P').strip_prefix(['<', '\''])) {
                let (_, name, _) = split_name(group);
                self.groups.entry(name.to_ascii_lowercase()).or_default().insert(name.to_owned());
            }
            self.collect(directive.inside());
        }
    }

    /// `outer` is the variable that the block defines.
    fn fold(&self, block: &mut [Directive], outer: Option<&str>) {
        for directive in block {
            let (target, own) = assigned(directive).unzip();
            let own = own.as_deref().or(outer);
            let expression = match directive.name.as_str() {
                "rewrite" => Some(0),
                "if" => directive.words.iter().position(|word| is_match_sign(word)).map(|sign| sign + 1),
                _ => None,
            };
            let is_literal = outer.is_none() && LITERAL.contains(&directive.name.as_str());
            for (place, word) in directive.words.iter_mut().enumerate() {
                if word.contains('$') && !is_literal && expression != Some(place) {
                    *word = renamed(word, |name| self.spelling(name, own.filter(|_| target != Some(place))));
                }
            }
            self.fold(directive.block.as_deref_mut().unwrap_or_default(), own);
        }
    }

    /// `None` if the name stays. `own` is the variable whose value the name is part of.
    fn spelling(&self, name: &str, own: Option<&str>) -> Option<String> {
        let lower = name.to_ascii_lowercase();
        let is_upper = !name.contains(|letter: char| letter.is_ascii_lowercase());
        // `set $backend $BACKEND` reads the environment.
        if is_upper && own == Some(lower.as_str()) {
            return None;
        }
        if let Some(spellings) = self.groups.get(&lower) {
            let is_own_spelling = spellings.contains(name) && !self.assigned.contains(&lower);
            return spellings.first().filter(|_| !is_own_spelling).cloned();
        }
        if self.assigned.contains(&lower) {
            return Some(lower);
        }
        if is_upper {
            return (lower.starts_with("http_x_") || BUILT_IN.split(' ').any(|one| one == lower)).then_some(lower);
        }
        match SPELLED_BY_CLIENTS.iter().find(|begin| lower.starts_with(**begin)) {
            Some(begin) => Some(format!("{begin}{}", name.get(begin.len()..)?)),
            None => Some(lower),
        }
    }
}

/// The argument that names the variable which a directive defines, and that name in lower case.
fn assigned(directive: &Directive) -> Option<(usize, String)> {
    let place = match directive.name.as_str() {
        "map" | "geo" | "split_clients" => directive.words.len().checked_sub(1)?,
        name if name == "set" || name.starts_with("set_by_") || name.ends_with("_set") => 0,
        _ => return None,
    };
    Some((place, in_text(directive.word(place)).next()?.to_ascii_lowercase()))
}

/// Appends a text, after putting braces around a final variable whose name it would continue.
fn append(text: &mut String, more: &str) {
    let start = text.trim_end_matches(is_of_name).len();
    let (before, name) = text.split_at(start);
    if more.starts_with(is_of_name) && before.ends_with('$') && name.starts_with(|one: char| !one.is_ascii_digit()) {
        text.insert(start, '{');
        text.push('}');
    }
    text.push_str(more);
}

fn is_of_name(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || letter == '_'
}

fn is_match_sign(word: &str) -> bool {
    matches!(word, "~" | "~*" | "!~" | "!~*")
}

/// Splits the text after a dollar sign into its opening brace, the name and the rest.
fn split_name(part: &str) -> (&str, &str, &str) {
    let (brace, part) = part.strip_prefix('{').map_or(("", part), |part| ("{", part));
    let end = part.find(|letter| !is_of_name(letter)).unwrap_or(part.len());
    let (name, rest) = part.split_at(end);
    (brace, name, rest)
}
