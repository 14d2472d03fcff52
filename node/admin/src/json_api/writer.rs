//! Decodes a protobuf message into JSON, using the message's description. Omitted fields are written with their
//! defaults, so that a script finds every field. Only optional and message fields can be absent.

use data_encoding::BASE64;
use proto::describe::{FieldDescription, FieldKind, MessageDescription};
use serde_json::{Map, Value};

/// A message as JSON, or `None` if it is malformed.
pub(super) fn to_json(description: &MessageDescription, mut message: &[u8]) -> Option<Value> {
    let mut object = Map::new();
    for field in description.fields {
        if let Some(value) = default(field) {
            object.insert(field.name.to_owned(), value);
        }
    }
    while !message.is_empty() {
        let (number, wire) = next(&mut message)?;
        // Skip unknown fields, which come from a later release.
        let Some(field) = description.fields.iter().find(|field| field.number == number) else { continue };
        match (object.get_mut(field.name), wire) {
            (Some(Value::Array(values)), WireValue::Bytes(packed)) if is_number(field.kind) => {
                let mut packed = packed;
                while !packed.is_empty() {
                    values.push(value(field.kind, &WireValue::Number(varint(&mut packed)?))?);
                }
            }
            (Some(Value::Object(map)), WireValue::Bytes(entry)) if matches!(field.kind, FieldKind::TextMap) => {
                // An empty key or value is left out of the entry.
                let text = |number| str::from_utf8(self::field(entry, number).unwrap_or_default()).ok();
                map.insert(text(1)?.to_owned(), text(2)?.into());
            }
            (Some(Value::Array(values)), wire) => values.push(value(field.kind, &wire)?),
            (_, wire) => {
                object.insert(field.name.to_owned(), value(field.kind, &wire)?);
            }
        }
    }
    Some(Value::Object(object))
}

/// The last length-delimited field with this number in a message.
pub(super) fn field(mut message: &[u8], wanted: u32) -> Option<&[u8]> {
    let mut found = None;
    while !message.is_empty() {
        if let (number, WireValue::Bytes(bytes)) = next(&mut message)?
            && number == wanted
        {
            found = Some(bytes);
        }
    }
    found
}

/// A field's value on the wire.
pub(crate) enum WireValue<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

pub(crate) fn next<'a>(message: &mut &'a [u8]) -> Option<(u32, WireValue<'a>)> {
    let key = varint(message)?;
    let number = u32::try_from(key >> 3).ok()?;
    match key & 7 {
        0 => Some((number, WireValue::Number(varint(message)?))),
        2 => {
            let length = usize::try_from(varint(message)?).ok()?;
            let (bytes, rest) = message.split_at_checked(length)?;
            *message = rest;
            Some((number, WireValue::Bytes(bytes)))
        }
        // Fixed-width numbers: only a field of a later release can be one.
        wire @ (1 | 5) => {
            *message = message.get(if wire == 1 { 8 } else { 4 }..)?;
            Some((number, WireValue::Number(0)))
        }
        // Groups, which proto3 does not have.
        _ => None,
    }
}

fn varint(message: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let (byte, rest) = message.split_first()?;
        *message = rest;
        value |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some(value);
        }
    }
    None
}

pub(crate) const fn is_number(kind: FieldKind) -> bool {
    matches!(kind, FieldKind::Bool | FieldKind::U32 | FieldKind::U64 | FieldKind::I64)
}

fn default(field: &FieldDescription) -> Option<Value> {
    if field.is_repeated {
        return Some(Value::Array(Vec::new()));
    }
    if field.is_optional {
        return None;
    }
    match field.kind {
        FieldKind::Text | FieldKind::Bytes => Some(Value::String(String::new())),
        FieldKind::Bool => Some(Value::Bool(false)),
        FieldKind::U32 | FieldKind::U64 | FieldKind::I64 => Some(0.into()),
        FieldKind::TextMap => Some(Value::Object(Map::new())),
        FieldKind::Message(_) => None,
    }
}

fn value(kind: FieldKind, wire: &WireValue<'_>) -> Option<Value> {
    Some(match (kind, wire) {
        (FieldKind::Text, WireValue::Bytes(bytes)) => str::from_utf8(bytes).ok()?.into(),
        (FieldKind::Bytes, WireValue::Bytes(bytes)) => BASE64.encode(bytes).into(),
        (FieldKind::Message(description), WireValue::Bytes(bytes)) => to_json(description, bytes)?,
        (FieldKind::Bool, WireValue::Number(number)) => (*number != 0).into(),
        (FieldKind::U32 | FieldKind::U64, WireValue::Number(number)) => (*number).into(),
        // Two's complement.
        (FieldKind::I64, WireValue::Number(number)) => number.cast_signed().into(),
        _ => return None,
    })
}
