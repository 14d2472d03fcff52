//! The field `object`: what a call is about, read from its request. Only valid names and ids are taken, so no secret,
//! attribute or search text reaches the log.

use bytes::Bytes;
use http_body_util::BodyExt;
use machine::{Name, key::KeyId};
use parking_lot::Mutex;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use proto::{
    Method,
    describe::{FieldDescription, FieldKind, SERVICES},
};
use std::{collections::BTreeMap, sync::Arc};
use tonic::body::Body;
use zeroize::Zeroizing;

/// The fields of a request that name an object.
const NAMING_FIELDS: [&str; 8] = ["kind", "name", "id", "key_id", "consumer", "route", "issuer", "member"];
/// The compression flag and the length that precede a gRPC message.
const PREFIX_BYTES: usize = 5;

/// The request of a call, as far as it has been read. Its reader bounds its size.
pub(super) struct CallObject {
    fields: Vec<&'static FieldDescription>,
    is_about_keys: bool,
    frames: Arc<Mutex<Vec<Bytes>>>,
}

impl CallObject {
    /// Watches a request's body. `None` if the method names no object.
    pub(super) fn watch(method: Method, body: &mut Body) -> Option<Self> {
        let mut methods = SERVICES.iter().flat_map(|service| service.methods.iter().map(|one| (service.name, one)));
        let (service, described) = methods.find(|(_, one)| one.method == method)?;
        let is_naming = |field: &&FieldDescription| {
            matches!(field.kind, FieldKind::Text) && !field.is_repeated && NAMING_FIELDS.contains(&field.name)
        };
        let fields = Vec::from_iter(described.request.fields.iter().filter(is_naming));
        if fields.is_empty() {
            return None;
        }
        let frames = Arc::new(Mutex::new(Vec::new()));
        let seen = Arc::clone(&frames);
        *body = Body::new(std::mem::take(body).map_frame(move |frame| {
            seen.lock().extend(frame.data_ref().cloned());
            frame
        }));
        Some(Self { fields, is_about_keys: service == "Keys", frames })
    }

    /// Such as `kind=route name=orders`. `None` if the request is incomplete, or has no valid name.
    pub(super) fn text(&self) -> Option<String> {
        let bytes = Zeroizing::new(self.frames.lock().concat());
        let (&[_, length @ ..], rest) = bytes.split_first_chunk::<PREFIX_BYTES>()?;
        let mut message = rest.get(..usize::try_from(u32::from_be_bytes(length)).ok()?)?;
        // If a field is repeated on the wire, the service takes its last value too.
        let mut values = BTreeMap::new();
        while !message.is_empty() {
            let (number, wire_type) = decode_key(&mut message).ok()?;
            if wire_type == WireType::LengthDelimited {
                let length = usize::try_from(decode_varint(&mut message).ok()?).ok()?;
                let value = message.split_off(..length)?;
                if self.fields.iter().any(|field| field.number == number) {
                    values.insert(number, value);
                }
            } else {
                skip_field(wire_type, number, &mut message, DecodeContext::default()).ok()?;
            }
        }
        let named = self.fields.iter().filter_map(|field| {
            let value = str::from_utf8(values.get(&field.number)?).ok()?;
            // An operator may paste an imported key in place of its id.
            let is_key_id = field.name == "key_id" || (self.is_about_keys && field.name == "id");
            let is_valid = if is_key_id { value.parse::<KeyId>().is_ok() } else { Name::new(value).is_ok() };
            is_valid.then(|| format!("{}={value}", field.name))
        });
        Some(Vec::from_iter(named).join(" ")).filter(|text| !text.is_empty())
    }
}
