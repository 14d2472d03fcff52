//! Removes secrets from the defaults of references that were not filled in. Such a default is never used, but its
//! reference may be copied to the resource file or quoted in a remark.

use super::{
    split_name,
    template::{
        self,
        TemplateToken::{Quoted, Unreadable, Word},
    },
};
use crate::secret;

const REDACTED: &str = "REDACTED";

/// Replaces each default that looks like a secret, by its form or by the name of its variable.
pub fn without_secret_defaults(text: &str) -> String {
    let text = after_each(text, "{{", of_template);
    after_each(&text, "${", of_shell)
}

/// Edits the texts that follow `open`. Each ends at the next `open`, so no text is searched twice.
fn after_each(text: &str, open: &str, edit: fn(&str) -> Option<String>) -> String {
    let mut parts = text.split_inclusive(open);
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |all, part| all + edit(part).as_deref().unwrap_or(part))
}

/// `env "NAME" | default "x" }}`, in any order. Every string but the variable's name counts as a default.
fn of_template(text: &str) -> Option<String> {
    let (action, after) = text.split_once("}}")?;
    let tokens = template::tokens(action);
    let string = |token| if let Quoted(value) | Unreadable(value) = token { Some(value) } else { None };
    let is_before_env = |(_, (_, token)): &(usize, &(&str, _))| !matches!(*token, Word(word) if word.ends_with("env"));
    let mut from_env = tokens.iter().enumerate().skip_while(is_before_env);
    let (name_at, name) = from_env.find_map(|(at, (_, token))| Some((at, string(*token)?)))?;
    let has_secret_name = is_secret_name(name);
    let edited = tokens.iter().enumerate().map(|(at, (source, token))| match string(*token) {
        Some(value) if at != name_at && !value.is_empty() && (has_secret_name || has_secret(value)) => {
            source.replacen(value, REDACTED, 1)
        }
        _ => (*source).to_owned(),
    });
    Some(edited.collect::<String>() + "}}" + after)
}

/// The shell's `NAME:-x}` and APISIX's `{NAME:=x}}`.
fn of_shell(text: &str) -> Option<String> {
    let (name, rest) = split_name(text.trim_start_matches(['{', ' ']));
    let from = [":-", ":=", "-", "="].iter().find_map(|sign| rest.trim_start_matches(' ').strip_prefix(sign))?;
    let (default, after) = from.split_once('}').filter(|(default, _)| !default.contains('\n'))?;
    let before = text.strip_suffix(from)?;
    (!default.is_empty() && (is_secret_name(name) || has_secret(default)))
        .then(|| format!("{before}{REDACTED}}}{after}"))
}

fn is_secret_name(variable: &str) -> bool {
    units::text::is_secret_name(&variable.replace('_', "-"))
}

fn has_secret(default: &str) -> bool {
    secret::is_compared("", default.trim_matches([' ', '"', '\'']))
}
