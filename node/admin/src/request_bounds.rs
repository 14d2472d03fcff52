//! Bounds the memory that a request takes once it is decoded. An empty entry of a list has two bytes on the wire and
//! hundreds in memory, so the encoded message is measured first, by its description. JSON has become gRPC by then. The
//! services check the exact limit of each list afterwards.

use crate::{
    FILES_REQUEST_BYTES_MAX, REQUEST_BYTES_MAX,
    json_api::{
        FRAME_HEAD_BYTES,
        writer::{self, WireValue},
    },
};
use bytes::Bytes;
use futures::{FutureExt, stream};
use http_body_util::{BodyExt, StreamBody};
use pki::problem::Problem;
use proto::{
    Method,
    describe::{FieldDescription, FieldKind, MessageDescription, SERVICES},
};
use tonic::{Code, Status, body::Body};

/// Memory of a decoded field without its content. No field is larger than a string.
const FIELD_BYTES: usize = size_of::<String>();
/// What the entries of any request may take: more than the most test cases or imported keys do.
const ENTRIES_BYTES_MIN: usize = 8 * 1024 * 1024;
/// What they may take in addition for each byte of the request. A scope of one letter needs this much.
const ENTRIES_BYTES_PER_BYTE: usize = 8;
/// What they may take at most: enough to delete the most consumers that a cluster can have.
const ENTRIES_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The traffic service has no JSON form, and so no generated description.
static TRAFFIC_REQUEST: MessageDescription = MessageDescription {
    name: "TrafficRequest",
    comment: "",
    fields: &[FieldDescription {
        name: "metrics",
        number: 1,
        comment: "",
        is_repeated: true,
        is_optional: false,
        kind: FieldKind::Text,
    }],
};

/// The body of a call, which fails instead of delivering a message whose lists are too long.
#[must_use]
pub fn bounded_body(method: Method, body: Body) -> Body {
    let Some(request) = request_of(method).filter(|request| has_lists(request)) else { return body };
    let frame = checked(request, body).map(|frame| frame.map(http_body::Frame::data));
    Body::new(StreamBody::new(stream::once(frame)))
}

/// Maximum size of a request, as JSON and as gRPC.
pub(crate) fn bytes_max(request: &MessageDescription) -> usize {
    let holds_files = request.fields.iter().any(|field| field.name == "files");
    if holds_files { FILES_REQUEST_BYTES_MAX } else { REQUEST_BYTES_MAX }
}

pub(crate) fn too_large(message: String) -> Problem {
    Problem::new(Code::OutOfRange, "too_large", message)
}

/// `None` for a method of the peer protocol.
fn request_of(method: Method) -> Option<&'static MessageDescription> {
    let described = SERVICES.iter().flat_map(|service| service.methods).find(|one| one.method == method);
    described.map(|one| one.request).or((method == Method::TrafficCount).then_some(&TRAFFIC_REQUEST))
}

fn has_lists(description: &MessageDescription) -> bool {
    description.fields.iter().any(|field| match field.kind {
        FieldKind::Message(inner) => field.is_repeated || has_lists(inner),
        FieldKind::TextMap => true,
        _ => field.is_repeated,
    })
}

async fn checked(request: &MessageDescription, mut body: Body) -> Result<Bytes, Status> {
    let (mut frame, most) = (Vec::new(), bytes_max(request));
    while let Some(piece) = body.frame().await {
        let Ok(data) = piece?.into_data() else { continue };
        if frame.len() + data.len() > most + FRAME_HEAD_BYTES {
            return Err(too_large(format!("the request has more than {most} bytes")).into());
        }
        frame.extend_from_slice(&data);
    }
    // tonic would also decode any further messages.
    let (head, message) = frame.split_first_chunk::<FRAME_HEAD_BYTES>().ok_or_else(malformed)?;
    let [is_compressed, length @ ..] = *head;
    if is_compressed != 0 || usize::try_from(u32::from_be_bytes(length)) != Ok(message.len()) {
        return Err(malformed().into());
    }
    let mut bytes_left = (ENTRIES_BYTES_MIN + message.len() * ENTRIES_BYTES_PER_BYTE).min(ENTRIES_BYTES_MAX);
    charge(request, message, &mut bytes_left)?;
    Ok(frame.into())
}

/// Takes the memory of a message's entries from `bytes_left`. No request contains itself, so the depth is that of the
/// descriptions.
fn charge(description: &MessageDescription, mut message: &[u8], bytes_left: &mut usize) -> Result<(), Problem> {
    while !message.is_empty() {
        let (number, value) = writer::next(&mut message).ok_or_else(malformed)?;
        let Some(field) = description.fields.iter().find(|field| field.number == number) else { continue };
        let bytes = match (field.kind, &value) {
            // A key and a value, in a map that may be half empty.
            (FieldKind::TextMap, _) => 4 * FIELD_BYTES,
            _ if !field.is_repeated => 0,
            // Packed numbers have at least one byte each.
            (kind, WireValue::Bytes(packed)) if writer::is_number(kind) => packed.len() * size_of::<u64>(),
            (kind, _) => decoded_bytes(kind),
        };
        *bytes_left = bytes_left.checked_sub(bytes).ok_or_else(|| {
            too_large(format!("{}: the request has too many entries", field.name)).hint("send fewer in one call")
        })?;
        if let (FieldKind::Message(inner), WireValue::Bytes(bytes)) = (field.kind, value) {
            charge(inner, bytes, bytes_left)?;
        }
    }
    Ok(())
}

fn decoded_bytes(kind: FieldKind) -> usize {
    let FieldKind::Message(description) = kind else { return FIELD_BYTES };
    let of_field = |field: &FieldDescription| if field.is_repeated { FIELD_BYTES } else { decoded_bytes(field.kind) };
    description.fields.iter().map(of_field).sum()
}

fn malformed() -> Problem {
    Problem::invalid("the request is not one uncompressed Protocol Buffers message")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json_api::reader::put_bytes;
    use http_body_util::Full;
    use machine::cap;
    use prost::Message;
    use proto::admin::{ApplyRequest, ImportKey, ImportKeysRequest, ResourceName};

    fn framed(message: &[u8]) -> Vec<u8> {
        [&[0], u32::try_from(message.len()).unwrap().to_be_bytes().as_slice(), message].concat()
    }

    fn sent(method: Method, frames: Vec<u8>) -> Result<(), Status> {
        let body = bounded_body(method, Body::new(Full::new(Bytes::from(frames.clone()))));
        let delivered = body.collect().now_or_never().unwrap()?.to_bytes();
        assert!(delivered == frames);
        Ok(())
    }

    /// For each list and map at any depth: its name, and a message in which it has `count` empty entries.
    fn floods(description: &MessageDescription, count: usize) -> Vec<(&'static str, Vec<u8>)> {
        let mut all = Vec::new();
        for field in description.fields {
            let wrapped = |inner: &[u8]| {
                let mut message = Vec::new();
                put_bytes(&mut message, field.number, inner);
                message
            };
            if field.is_repeated || matches!(field.kind, FieldKind::TextMap) {
                all.push((field.name, wrapped(&[]).repeat(count)));
            }
            if let FieldKind::Message(inner) = field.kind {
                all.extend(floods(inner, count).into_iter().map(|(name, flood)| (name, wrapped(&flood))));
            }
        }
        all
    }

    #[test]
    #[ignore = "in-process"]
    fn every_list_of_every_admin_method_is_bounded_before_it_is_decoded() {
        let mut lists = 0;
        for method in Method::all().filter(|method| method.path().starts_with("/quorate.admin.")) {
            let request = request_of(method).unwrap_or_else(|| panic!("{method:?} has no description"));
            for (name, few) in floods(request, 1_000) {
                assert!(sent(method, framed(&few)).is_ok(), "{method:?} {name}");
            }
            for (name, flood) in floods(request, ENTRIES_BYTES_MAX / FIELD_BYTES + 1) {
                let status = sent(method, framed(&flood)).expect_err(name);
                assert!(status.code() == Code::OutOfRange && status.message().starts_with(name), "{status:?}");
                lists += 1;
            }
        }
        assert!(lists > 30, "{lists}");
    }

    #[test]
    fn a_list_cannot_hide_behind_an_unknown_field_or_another_message() {
        let (method, flood) = (Method::ResourcesTestPolicies, [0x12, 0].repeat(100_000));
        let (fixed, group) = ([0x7d, 0, 0, 0, 0].as_slice(), [0x7b, 0x7c].as_slice());
        assert!(sent(method, framed(fixed)).is_ok());
        assert_eq!(sent(method, framed(&[fixed, &flood].concat())).unwrap_err().code(), Code::OutOfRange);
        assert!(sent(method, framed(&[group, &flood].concat())).is_err());
        assert!(sent(method, [framed(&[]), framed(&flood)].concat()).is_err());
    }

    #[test]
    fn the_largest_valid_calls_pass() {
        let key = ImportKey { scopes: vec!["a".to_owned(); cap::LABELS_MAX], ..ImportKey::default() };
        let import = ImportKeysRequest { keys: vec![key; cap::KEYS_PER_IMPORT_MAX], ..ImportKeysRequest::default() };
        sent(Method::KeysImport, framed(&import.encode_to_vec())).unwrap();
        let delete = vec![ResourceName { kind: "consumer".to_owned(), name: "a".to_owned() }];
        let deletions = ApplyRequest { delete, ..ApplyRequest::default() }.encode_to_vec().repeat(cap::CONSUMERS_MAX);
        sent(Method::ResourcesApply, framed(&deletions)).unwrap();
    }
}
