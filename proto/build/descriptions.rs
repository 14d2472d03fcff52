//! Writes the services, methods, messages and fields of protocol files, with their comments, as Rust constants.

use protox::prost_reflect::prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorProto};
use std::{error::Error, fmt::Write};

/// Path elements that locate a comment in a descriptor: a message, a service, and a field or method within these.
const MESSAGE: i32 = 4;
const SERVICE: i32 = 6;
const PART: i32 = 2;

/// Generates the constant `SERVICES` and one constant for each message.
pub fn write<'a>(files: impl Iterator<Item = &'a FileDescriptorProto>) -> Result<String, Box<dyn Error>> {
    let (mut services, mut messages) = (String::new(), String::new());
    for file in files {
        for (place, service) in (0..).zip(&file.service) {
            let comment = comment(file, &[SERVICE, place]);
            write!(services, "ServiceDescription {{ name: {:?}, comment: {comment:?}, methods: &[", service.name())?;
            for (part, method) in (0..).zip(&service.method) {
                let is_safe = method
                    .options
                    .as_ref()
                    .is_some_and(|options| options.idempotency_level().as_str_name() == "NO_SIDE_EFFECTS");
                writeln!(
                    services,
                    "MethodDescription {{ method: Method::{}{}, name: {:?}, comment: {:?}, is_safe: {is_safe}, \
                     request: &{}, response: &{} }},",
                    service.name(),
                    method.name(),
                    method.name(),
                    self::comment(file, &[SERVICE, place, PART, part]),
                    constant(method.input_type()),
                    constant(method.output_type()),
                )?;
            }
            services.push_str("] },\n");
        }
        for (place, message) in (0..).zip(&file.message_type) {
            let comment = comment(file, &[MESSAGE, place]);
            write!(
                messages,
                "#[allow(dead_code, reason = \"not all are of a method\")]\nstatic {}: MessageDescription = MessageDescription {{ name: {:?}, comment: {comment:?}, fields: &[",
                constant(message.name()),
                message.name()
            )?;
            for (part, field) in (0..).zip(&message.field) {
                let is_map = is_text_map(message, field);
                let kind = match field.r#type().as_str_name() {
                    _ if is_map => "TextMap".to_owned(),
                    "TYPE_STRING" => "Text".to_owned(),
                    "TYPE_BYTES" => "Bytes".to_owned(),
                    "TYPE_BOOL" => "Bool".to_owned(),
                    "TYPE_UINT32" => "U32".to_owned(),
                    "TYPE_UINT64" => "U64".to_owned(),
                    "TYPE_INT64" => "I64".to_owned(),
                    "TYPE_MESSAGE" => format!("Message(&{})", constant(field.type_name())),
                    other => {
                        return Err(format!("{}.{}: {other} is not described", message.name(), field.name()).into());
                    }
                };
                writeln!(
                    messages,
                    "FieldDescription {{ name: {:?}, number: {}, comment: {:?}, is_repeated: {}, is_optional: {}, kind: \
                     FieldKind::{kind} }},",
                    field.name(),
                    field.number(),
                    self::comment(file, &[MESSAGE, place, PART, part]),
                    field.label().as_str_name() == "LABEL_REPEATED" && !is_map,
                    field.proto3_optional(),
                )?;
            }
            messages.push_str("] };\n");
        }
    }
    Ok(format!(
        "/// The services of the admin API.\npub static SERVICES: &[ServiceDescription] = &[\n{services}];\n{messages}"
    ))
}

/// Whether a field is a `map<string, string>`, which a descriptor holds as a list of a nested message.
fn is_text_map(message: &DescriptorProto, field: &FieldDescriptorProto) -> bool {
    message.nested_type.iter().any(|nested| {
        field.type_name().ends_with(&format!(".{}.{}", message.name(), nested.name()))
            && nested.options.as_ref().is_some_and(|options| options.map_entry())
            && nested.field.iter().all(|part| part.r#type().as_str_name() == "TYPE_STRING")
    })
}

/// `.quorate.admin.v1.WriteResult` as a constant: `WRITE_RESULT`.
fn constant(name: &str) -> String {
    let name = name.rsplit('.').next().unwrap_or_default();
    let mut constant = String::new();
    for letter in name.chars() {
        if letter.is_uppercase() && !constant.is_empty() {
            constant.push('_');
        }
        constant.push(letter.to_ascii_uppercase());
    }
    constant
}

/// The leading comment of the element at `path`, joined into one line.
fn comment(file: &FileDescriptorProto, path: &[i32]) -> String {
    let locations = file.source_code_info.iter().flat_map(|info| &info.location);
    let found = locations.filter(|location| location.path == path).map(|location| location.leading_comments());
    let text: Vec<&str> = found.flat_map(str::lines).map(str::trim).collect();
    text.join(" ").trim().to_owned()
}
