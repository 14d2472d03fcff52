//! Compares the reader with `serde_json`'s own reading of a body. `tests/traffic/mcp.rs` has the table of hostile bodies.

use super::JsonRpcMessage;
use proptest::prelude::*;
use serde_json::{Value, json};

const KEYS: [&str; 9] =
    ["method", "Method", r"m\u0065thod", "params", "paramſ", "name", "NAME", r"name\u0000", "arguments"];
const SCALARS: [&str; 8] =
    [r#""tools/call""#, r#""tools\/call""#, r#""Tools/Call""#, r#""ping""#, r#""a""#, r#""b""#, "1", "null"];

fn object(value: impl Strategy<Value = String>) -> impl Strategy<Value = String> {
    let member = (prop::sample::select(&KEYS[..]), value).prop_map(|(key, value)| format!(r#""{key}":{value}"#));
    prop::collection::vec(member, 0..3).prop_map(|members| members.join(","))
}

/// A tool call with further members in it and in its `params`.
fn body() -> impl Strategy<Value = String> {
    let value = || {
        prop::sample::select(&SCALARS[..]).prop_map(str::to_owned).prop_recursive(2, 8, 3, |inner| {
            prop_oneof![
                object(inner.clone()).prop_map(|members| format!("{{{members}}}")),
                inner.prop_map(|item| format!("[{item}]")),
            ]
        })
    };
    (object(value()), object(value()), any::<bool>()).prop_map(|(outer, inner, is_first)| {
        let join = |own: &str, more: &str| match (more, is_first) {
            ("", _) => own.to_owned(),
            (_, true) => format!("{own},{more}"),
            (_, false) => format!("{more},{own}"),
        };
        let call = format!(r#""method":"tools/call","params":{{{}}}"#, join(r#""name":"a""#, &inner));
        format!("{{{}}}", join(&call, &outer))
    })
}

/// Fails unless a server that ignores letter case, and one that does not, both read what the gateway has read.
fn check_agreement(body: &[u8]) -> Result<(), TestCaseError> {
    let Ok(JsonRpcMessage { message, .. }) = JsonRpcMessage::read(body) else { return Ok(()) };
    let exact: Value = match serde_json::from_slice(body) {
        Ok(exact) => exact,
        // The reader skips values that only some parsers accept, such as a lone surrogate or a huge number.
        Err(_) => {
            prop_assert!(serde_json::from_slice::<serde::de::IgnoredAny>(body).is_ok());
            return Ok(());
        }
    };
    prop_assert!(exact.is_object());
    let lenient = |object: &Value, name: &str| {
        let members = object.as_object().into_iter().flatten();
        let alike = members.filter(|(key, _)| key.split('\0').next().unwrap().to_uppercase() == name.to_uppercase());
        alike.map(|(_, value)| value.clone()).collect::<Vec<_>>()
    };
    prop_assert_eq!(exact["method"].as_str(), message.method.as_deref());
    prop_assert_eq!(lenient(&exact, "method"), Vec::from_iter(message.method.clone().map(Value::from)));
    prop_assert_eq!(message.tool.is_some(), exact["method"] == "tools/call");
    if let Some(tool) = message.tool {
        prop_assert_eq!(lenient(&exact, "params").len(), 1);
        prop_assert_eq!(lenient(&exact["params"], "name"), [Value::from(tool)]);
    }
    Ok(())
}

proptest! {
    #[test]
    fn further_members_never_change_the_tool(body in body()) {
        check_agreement(body.as_bytes())?;
        // Whether a server takes the first or the last of two members, it must call this tool.
        if let Ok(read) = JsonRpcMessage::read(body.as_bytes()) {
            prop_assert_eq!(read.message.tool.as_deref(), Some("a"));
        }
    }

    #[test]
    fn a_damaged_body_is_refused_or_read_as_serde_json_does(body in body(), at: prop::sample::Index, byte: u8) {
        let (mut replaced, at) = (body.clone().into_bytes(), at.index(body.len()));
        replaced[at] = byte;
        check_agreement(&replaced)?;
        let mut longer = body.into_bytes();
        longer.insert(at, byte);
        check_agreement(&longer)?;
    }

    #[test]
    fn any_plain_call_is_accepted(tool in "\\PC{1,40}", key: String, value: String, id: i64) {
        let params = json!({ "arguments": { key: value, "name": "other", "Method": 1 }, "name": tool, "_meta": {} });
        let body = json!({ "params": params, "jsonrpc": "2.0", "id": id, "method": "tools/call" });
        let read = JsonRpcMessage::read(format!(" {body:#}\r\n").as_bytes()).unwrap();
        prop_assert_eq!((read.message.tool, read.id), (Some(tool), Value::from(id)));
    }
}
