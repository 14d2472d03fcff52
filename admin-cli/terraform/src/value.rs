//! Values in configurations and states. Terraform encodes them as MessagePack according to the schema. A dynamically
//! typed value carries its type, and a value that is unknown until apply is a MessagePack extension.

use rmpv::Value;
use serde_json::{Map, Value as Json};

static NULL: Value = Value::Nil;

/// Terraform's "known after apply" value.
#[must_use]
pub fn unknown() -> Value {
    Value::Ext(0, vec![0])
}

/// An attribute's value; null if it is absent.
#[must_use]
pub fn get<'a>(object: &'a Value, name: &str) -> &'a Value {
    let entries = object.as_map().map(Vec::as_slice).unwrap_or_default();
    entries.iter().find(|(key, _)| key.as_str() == Some(name)).map_or(&NULL, |(_, value)| value)
}

/// A string attribute; empty if it is absent.
#[must_use]
pub fn text<'a>(object: &'a Value, name: &str) -> &'a str {
    get(object, name).as_str().unwrap_or_default()
}

/// The strings of a list attribute.
#[must_use]
pub fn texts(object: &Value, name: &str) -> Vec<String> {
    let listed = get(object, name).as_array().map(Vec::as_slice).unwrap_or_default();
    listed.iter().filter_map(|value| value.as_str().map(str::to_owned)).collect()
}

/// An object with these attributes.
#[must_use]
pub fn object<const N: usize>(attributes: [(&str, Value); N]) -> Value {
    Value::Map(attributes.into_iter().map(|(name, value)| (name.into(), value)).collect())
}

/// Returns the object with one attribute set to `value`.
#[must_use]
pub fn with(mut object: Value, name: &str, value: Value) -> Value {
    if let Value::Map(entries) = &mut object {
        match entries.iter_mut().find(|(key, _)| key.as_str() == Some(name)) {
            Some((_, old)) => *old = value,
            None => entries.push((name.into(), value)),
        }
    }
    object
}

/// Whether the value contains no unknowns.
#[must_use]
pub fn is_known(value: &Value) -> bool {
    match value {
        Value::Ext(..) => false,
        Value::Array(values) => values.iter().all(is_known),
        Value::Map(entries) => entries.iter().all(|(_, value)| is_known(value)),
        _ => true,
    }
}

/// Converts a dynamically typed value to JSON. `None` if it is null or contains unknowns.
#[must_use]
pub fn to_json(value: &Value) -> Option<Json> {
    let [Value::Binary(kind), value] = value.as_array()?.as_slice() else { return None };
    typed(value, &serde_json::from_slice(kind).ok()?)
}

fn typed(value: &Value, kind: &Json) -> Option<Json> {
    if value.is_nil() {
        return Some(Json::Null);
    }
    let (name, of) = match kind {
        Json::String(name) => (name.as_str(), &Json::Null),
        _ => (kind.get(0)?.as_str()?, kind.get(1)?),
    };
    Some(match name {
        "string" => value.as_str()?.into(),
        "bool" => value.as_bool()?.into(),
        // Numbers that a float cannot represent exactly arrive as strings.
        "number" => match value {
            Value::String(text) => Json::Number(text.as_str()?.parse().ok()?),
            Value::F32(_) | Value::F64(_) => value.as_f64()?.into(),
            _ => value.as_u64().map(Json::from).or_else(|| value.as_i64().map(Json::from))?,
        },
        "list" | "set" => value.as_array()?.iter().map(|value| typed(value, of)).collect::<Option<_>>()?,
        "tuple" => {
            let kinds = of.as_array()?.iter();
            value.as_array()?.iter().zip(kinds).map(|(value, kind)| typed(value, kind)).collect::<Option<_>>()?
        }
        "map" | "object" => {
            let entries = value.as_map()?.iter().map(|(key, value)| {
                let name = key.as_str()?;
                Some((name.to_owned(), typed(value, if kind.get(0)? == "map" { of } else { of.get(name)? })?))
            });
            // Treat null attributes as absent: HCL has no other way to omit one conditionally.
            let entries = entries.collect::<Option<Vec<_>>>()?.into_iter().filter(|(_, value)| !value.is_null());
            Json::Object(entries.collect::<Map<_, _>>())
        }
        "dynamic" => to_json(value)?,
        _ => return None,
    })
}

/// Converts JSON to a dynamically typed value.
#[must_use]
pub fn from_json(json: &Json) -> Value {
    Value::Array(vec![Value::Binary(kind(json).to_string().into_bytes()), plain(json)])
}

fn kind(json: &Json) -> Json {
    match json {
        Json::Null => "dynamic".into(),
        Json::Bool(_) => "bool".into(),
        Json::Number(_) => "number".into(),
        Json::String(_) => "string".into(),
        Json::Array(values) => Json::Array(vec!["tuple".into(), values.iter().map(kind).collect()]),
        Json::Object(entries) => {
            let entries = entries.iter().map(|(name, value)| (name.clone(), kind(value)));
            Json::Array(vec!["object".into(), Json::Object(entries.collect())])
        }
    }
}

fn plain(json: &Json) -> Value {
    match json {
        Json::Null => Value::Nil,
        Json::Bool(value) => (*value).into(),
        Json::Number(number) => match (number.as_u64(), number.as_i64()) {
            (Some(number), _) => number.into(),
            (_, Some(number)) => number.into(),
            _ => number.to_string().into(),
        },
        Json::String(text) => text.as_str().into(),
        Json::Array(values) => values.iter().map(plain).collect::<Vec<_>>().into(),
        Json::Object(entries) => {
            Value::Map(entries.iter().map(|(name, value)| (name.as_str().into(), plain(value))).collect())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn json_round_trips() {
        let json = json!({ "paths": ["/a", "/b"], "split": { "a": 95, "b": 5 }, "ratio": 0.1, "on": true, "none": [] });
        assert_eq!(to_json(&from_json(&json)), Some(json));
    }

    #[test]
    fn an_attribute_that_is_null_is_left_out() {
        let kind = br#"["object",{"a":"string","b":"number"}]"#.to_vec();
        let value = Value::Array(vec![Value::Binary(kind), object([("a", Value::Nil), ("b", "0.1".into())])]);
        assert_eq!(to_json(&value), Some(json!({ "b": 0.1 })));
    }

    #[test]
    fn unknown_values_do_not_convert_to_json() {
        let value = from_json(&json!(["x"]));
        assert!(is_known(&value));
        let Value::Array(mut parts) = value else { panic!("{value}") };
        parts[1] = Value::Array(vec![unknown()]);
        let value = Value::Array(parts);
        assert!(!is_known(&value) && to_json(&value).is_none());
    }
}
