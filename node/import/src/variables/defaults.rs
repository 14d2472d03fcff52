//! Removes secrets from the defaults of references that were not filled in. Such a default is never used, but its
//! reference may be copied to the resource file or quoted in a remark.

use super::split_name;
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
    let is_quote = |letter: char| matches!(letter, '"' | '`');
    // Inside a YAML or JSON string, the quotes are escaped.
    let content = |part: &str| part.trim_end_matches(['"', '`', '\\']).to_owned();
    let parts: Vec<&str> = action.split_inclusive(is_quote).collect();
    let name_at = parts.iter().position(|part| content(part).trim_end().ends_with("env"))? + 1;
    let name = content(parts.get(name_at)?);
    let has_secret_name = is_secret_name(&name);
    let edited = parts.iter().enumerate().map(|(at, part)| {
        let value = content(part);
        if at % 2 == 1 && at != name_at && !value.is_empty() && (has_secret_name || has_secret(&value)) {
            part.replacen(&value, REDACTED, 1)
        } else {
            (*part).to_owned()
        }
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
