//! Evaluates the actions of Go templates that read one environment variable, as decK and Traefik write them:
//! `env "HOST" | default "localhost"`. Conditions, loops and other functions are not evaluated.

use std::collections::BTreeMap;

/// The quotes of a string. They are escaped if the template is inside a YAML or JSON string.
const QUOTES: [&str; 3] = ["\\\"", "\"", "`"];

#[derive(Clone, Copy, Debug)]
pub enum TemplateToken<'t> {
    /// A function's name, or one other character, such as a parenthesis or a pipe.
    Word(&'t str),
    Quoted(&'t str),
    /// A string that has an escape or is not closed.
    Unreadable(&'t str),
}

/// The value of the text between `{{` and `}}`. `None` if it does anything but read one of these variables.
pub fn evaluate(action: &str, values: &BTreeMap<String, String>) -> Option<String> {
    use TemplateToken::{Quoted, Word};
    let tokens: Vec<_> = tokens(action).into_iter().map(|(_, token)| token).collect();
    let mut stages = tokens.split(|token| matches!(token, Word("|")));
    let or = |value: &str, default: &str| if value.is_empty() { default } else { value }.to_owned();
    let first = match stages.next()? {
        [Word("env"), Quoted(name)] | [Word("("), Word("env"), Quoted(name), Word(")")] => values.get(*name)?.clone(),
        [Word("default"), Quoted(default), Word("("), Word("env"), Quoted(name), Word(")")]
        | [Word("or"), Word("("), Word("env"), Quoted(name), Word(")"), Quoted(default)] => {
            or(values.get(*name)?, default)
        }
        _ => return None,
    };
    stages.try_fold(first, |value, stage| match stage {
        [Word("default"), Quoted(default)] => Some(or(&value, default)),
        [Word("default"), Word(number)] if number.parse::<u64>().is_ok() => Some(or(&value, number)),
        [Word("quote")] => serde_json::to_string(&value).ok(),
        [Word("lower")] => Some(value.to_lowercase()),
        [Word("upper")] => Some(value.to_uppercase()),
        // decK indents all lines but the first.
        [Word("indent"), Word(_)] if super::pem::is_pem(&value) => Some(value),
        [Word("trim")] => Some(value.trim().to_owned()),
        [Word("toBool")] => value.parse::<bool>().is_ok().then_some(value),
        [Word("toInt" | "toFloat")] => value.parse::<f64>().is_ok().then_some(value),
        _ => None,
    })
}

/// Splits any text between `{{` and `}}`. Each token comes with its source, which includes the spaces around it.
pub fn tokens(action: &str) -> Vec<(&str, TemplateToken<'_>)> {
    let (mut found, mut rest) = (Vec::new(), action);
    while let Some((token, after)) = first_token(rest.trim_start()) {
        let after = after.trim_start();
        found.push((rest.strip_suffix(after).unwrap_or(rest), token));
        rest = after;
    }
    found
}

fn first_token(text: &str) -> Option<(TemplateToken<'_>, &str)> {
    let Some((quote, inside)) = QUOTES.iter().find_map(|quote| Some((*quote, text.strip_prefix(quote)?))) else {
        let end = text.find(|letter: char| !letter.is_ascii_alphanumeric()).unwrap_or(text.len());
        let (word, after) = text.split_at_checked(end.max(text.chars().next()?.len_utf8()))?;
        return Some((TemplateToken::Word(word), after));
    };
    Some(match inside.split_once(quote) {
        Some((value, after)) if !value.contains('\\') => (TemplateToken::Quoted(value), after),
        Some((value, after)) => (TemplateToken::Unreadable(value.trim_end_matches('\\')), after),
        None => (TemplateToken::Unreadable(inside), ""),
    })
}
