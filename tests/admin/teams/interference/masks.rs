//! Compares two outputs without the parts that may differ, such as times and random ids.

use regex::Regex;
use tests::json::Value;

/// The rules of a `[masks …]` section.
pub struct Masks {
    /// The names of fields that are left out.
    fields: Regex,
    /// The parts of strings that are left out.
    texts: Regex,
    /// The names of lists whose order follows from random ids.
    unordered: Regex,
}

impl Masks {
    pub fn new(lines: &[String]) -> Self {
        let any = |rule: &str| {
            Vec::from_iter(lines.iter().filter_map(|line| Some(line.strip_prefix(rule)?.trim()))).join("|")
        };
        let whole = |rule: &str| Regex::new(&format!("^(?:{})$", any(rule))).unwrap();
        Self { fields: whole("field "), texts: Regex::new(&any("text ")).unwrap(), unordered: whole("unordered ") }
    }

    pub fn assert_same(&self, one: &Value, other: &Value, otherwise: &str) {
        if let Some(difference) = self.difference(one, other) {
            panic!("{otherwise}\nat {difference}\n{one}\n{other}");
        }
    }

    /// The path of the first difference, and both values.
    fn difference(&self, one: &Value, other: &Value) -> Option<String> {
        match (one, other) {
            _ if one == other => None,
            (Value::Object(ones), Value::Object(others)) => ones.keys().chain(others.keys()).find_map(|name| {
                let (one, other) = (&one[name], &other[name]);
                if one == other || self.fields.is_match(name) {
                    return None;
                }
                let found = match (one, other) {
                    (Value::Array(ones), Value::Array(others)) if self.unordered.is_match(name) => {
                        (!self.have_same_items(ones, others)).then(|| format!(": {one} and {other}"))
                    }
                    _ => self.difference(one, other),
                };
                found.map(|found| format!("/{name}{found}"))
            }),
            (Value::Array(ones), Value::Array(others)) if ones.len() == others.len() => {
                let mut pairs = ones.iter().zip(others).enumerate();
                pairs.find_map(|(place, (one, other))| Some(format!("/{place}{}", self.difference(one, other)?)))
            }
            (Value::String(one), Value::String(other))
                if self.texts.replace_all(one, "…") == self.texts.replace_all(other, "…") =>
            {
                None
            }
            _ => Some(format!(": {one} and {other}")),
        }
    }

    fn have_same_items(&self, ones: &[Value], others: &[Value]) -> bool {
        let mut left = Vec::from_iter(others);
        let is_matched = |one: &Value| {
            let place = left.iter().position(|other| self.difference(one, other).is_none());
            place.map(|place| left.swap_remove(place)).is_some()
        };
        ones.len() == others.len() && ones.iter().all(is_matched)
    }
}
