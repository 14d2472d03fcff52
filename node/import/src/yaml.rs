//! Formats values as single-line YAML, quoting only where needed.

use serde_json::Value;
use std::fmt::Write;

/// Words that YAML 1.1 or 1.2 does not parse as strings.
const WORDS: [&str; 9] = ["true", "false", "null", "yes", "no", "on", "off", "y", "n"];

/// A value in flow style: `{ path: /healthz, interval: 5s }`.
pub fn flow(value: &Value) -> String {
    let mut out = String::new();
    write_flow(value, &mut out);
    out
}

fn write_flow(value: &Value, out: &mut String) {
    match value {
        Value::String(text) => out.push_str(&scalar(text)),
        Value::Array(items) => {
            out.push('[');
            for (index, item) in items.iter().enumerate() {
                if index > 0 {
                    out.push_str(", ");
                }
                write_flow(item, out);
            }
            out.push(']');
        }
        Value::Object(fields) if fields.is_empty() => out.push_str("{}"),
        Value::Object(fields) => {
            out.push_str("{ ");
            for (index, (key, value)) in fields.iter().enumerate() {
                if index > 0 {
                    out.push_str(", ");
                }
                out.push_str(&scalar(key));
                out.push_str(": ");
                write_flow(value, out);
            }
            out.push_str(" }");
        }
        // Writing to a string cannot fail.
        Value::Null | Value::Bool(_) | Value::Number(_) => drop(write!(out, "{value}")),
    }
}

/// Formats a string, quoted if YAML would otherwise parse it as something else.
pub fn scalar(text: &str) -> String {
    let is_word = |text: &str| {
        text.starts_with(|first: char| first.is_ascii_alphabetic() || first == '/')
            && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/._-@+".contains(&byte))
            && !WORDS.contains(&text.to_ascii_lowercase().as_str())
    };
    // `60s`, `10MiB`, `5/min`
    let is_quantity = |text: &str| {
        let unit = text.trim_start_matches(|letter: char| letter.is_ascii_digit());
        let is_unit =
            ["ms", "s", "min", "h", "d", "KiB", "MiB", "GiB", "/s", "/min", "/hour", "/day", "/month"].contains(&unit);
        is_unit && unit.len() < text.len()
    };
    if is_word(text) || is_quantity(text) {
        return text.to_owned();
    }
    // A JSON string is a YAML string.
    units::text::escaped(&Value::from(text).to_string()).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn strings_are_quoted_only_where_needed() {
        let value = json!({"a b": ["/a/{*rest}", "/a", "10", "60s", "5/min", "off", "", "ü", "http://a:1", 7, true], "c": {}, "x": "0x1f"});
        assert_eq!(
            flow(&value),
            r#"{ "a b": ["/a/{*rest}", /a, "10", 60s, 5/min, "off", "", "ü", "http://a:1", 7, true], c: {}, x: "0x1f" }"#
        );
    }
}
