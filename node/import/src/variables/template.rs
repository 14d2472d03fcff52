//! Evaluates the actions of Go templates that read one environment variable, as decK and Traefik write them:
//! `env "HOST" | default "localhost"`. Conditions, loops and other functions are not evaluated.

use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug)]
enum TemplateToken<'t> {
    /// A function's name, a parenthesis or a pipe.
    Word(&'t str),
    Quoted(&'t str),
}

/// The value of the text between `{{` and `}}`. `None` if it does anything but read one of these variables.
pub fn evaluate(action: &str, values: &BTreeMap<String, String>) -> Option<String> {
    use TemplateToken::{Quoted, Word};
    // A file that was converted to JSON has its quotes escaped.
    let action = action.replace("\\\"", "\"");
    let tokens = tokens(&action)?;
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
        [Word("trim")] => Some(value.trim().to_owned()),
        [Word("toBool")] => value.parse::<bool>().is_ok().then_some(value),
        [Word("toInt" | "toFloat")] => value.parse::<f64>().is_ok().then_some(value),
        _ => None,
    })
}

/// `None` if a string is not closed or has an escape.
fn tokens(action: &str) -> Option<Vec<TemplateToken<'_>>> {
    let (mut found, mut rest) = (Vec::new(), action.trim_start());
    while let Some(first) = rest.chars().next() {
        let after = if matches!(first, '"' | '`') {
            let (text, after) = rest.get(1..)?.split_once(first).filter(|(text, _)| !text.contains('\\'))?;
            found.push(TemplateToken::Quoted(text));
            after
        } else {
            let end = rest.find(|letter: char| !letter.is_ascii_alphanumeric()).unwrap_or(rest.len());
            let (word, after) = rest.split_at_checked(end.max(1))?;
            found.push(TemplateToken::Word(word));
            after
        };
        rest = after.trim_start();
    }
    Some(found)
}
