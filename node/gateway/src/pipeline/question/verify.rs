//! `POST /verify`: the original request as a JSON object.

use super::{OriginalRequest, malformed, of_url, single};
use crate::{client::client_body::ClientBody, request::context::RequestContext};
use access::{
    FieldsSeen,
    problem::{ProblemType, Rejection},
    target,
};
use http::{HeaderMap, HeaderName, HeaderValue, Method, header::HOST, request::Parts};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use reasons::Reason;
use serde::{
    Deserialize, Deserializer,
    de::{Error, MapAccess, Visitor},
};
use std::{fmt, net::IpAddr};
use strict_http::http1::Fault;
use tokio::time::timeout;

/// The body may be this many times as long as a request's head, which leaves room for JSON's quotes and escapes.
const BYTES_PER_HEAD_BYTE: usize = 2;
/// The parser's own message could quote a credential.
const EXPECTED: &str = "the body must be a JSON object with method, url, headers and client, each valid and given once";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct VerifyBody {
    method: String,
    url: String,
    #[serde(deserialize_with = "header_map")]
    headers: HeaderMap,
    client: IpAddr,
}

/// The value of a header, or the values of a repeated one.
#[derive(Deserialize)]
#[serde(untagged)]
enum VerifyValues {
    One(String),
    Several(Vec<String>),
}

/// Reads the body, and replaces the headers in `parts` with those that it lists. Returns the request and its client.
pub(super) async fn read(
    context: &mut RequestContext,
    parts: &mut Parts,
    incoming: &mut Option<ClientBody>,
) -> Result<(OriginalRequest, IpAddr), Rejection> {
    let Some(body) = incoming.as_mut().filter(|_| parts.method == Method::POST) else {
        let rejection = Rejection::new(ProblemType::MethodNotAllowed, Reason::OtherMethods);
        return Err(rejection.allowing([Method::POST].iter()));
    };
    let worker = &context.connection.worker;
    let caps = &worker.shared.settings.caps;
    let reading = Limited::new(body, caps.header_bytes_max.saturating_mul(BYTES_PER_HEAD_BYTE)).collect();
    let text = match timeout(caps.header_read_timeout, reading).await {
        Ok(Ok(collected)) => collected.to_bytes(),
        Ok(Err(error)) if error.is::<LengthLimitError>() => {
            return Err(Rejection::new(ProblemType::RequestTooLarge, Reason::OverItsLimit));
        }
        Ok(Err(_)) | Err(_) => return Err(Rejection::new(ProblemType::BadRequest, Reason::BodyBrokeOff)),
    };
    *incoming = None;
    // A revocation may have been acknowledged while the body arrived.
    context.record.renew(worker);

    // serde would also read the members from an array.
    let parsed = serde_json::from_slice(&text).ok().filter(|_| text.trim_ascii_start().starts_with(b"{"));
    let VerifyBody { method, url, headers, client } = parsed.ok_or_else(|| malformed(EXPECTED))?;
    if headers.len() > caps.header_count_max {
        return Err(target::malformed(Fault::TooManyFields));
    }
    let original = of_url(method.as_bytes(), url.as_bytes())?;
    if single(&headers, &HOST)?.is_some_and(|host| !host.as_bytes().eq_ignore_ascii_case(original.host.as_bytes())) {
        return Err(malformed("the request names two hosts"));
    }
    context.facts.seen = FieldsSeen::of(&headers);
    parts.headers = headers;
    Ok((original, client.to_canonical()))
}

/// Keeps both values of a repeated member, so that the stages see the header as repeated.
fn header_map<'de, D: Deserializer<'de>>(deserializer: D) -> Result<HeaderMap, D::Error> {
    struct HeaderMapVisitor;

    impl<'de> Visitor<'de> for HeaderMapVisitor {
        type Value = HeaderMap;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("an object of headers")
        }

        fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<HeaderMap, A::Error> {
            let mut headers = HeaderMap::new();
            while let Some((name, values)) = members.next_entry::<String, VerifyValues>()? {
                let name = HeaderName::try_from(name).map_err(A::Error::custom)?;
                let values = match values {
                    VerifyValues::One(value) => vec![value],
                    VerifyValues::Several(values) => values,
                };
                for value in values {
                    let value = HeaderValue::from_bytes(value.as_bytes().trim_ascii()).map_err(A::Error::custom)?;
                    headers.try_append(&name, value).map_err(A::Error::custom)?;
                }
            }
            Ok(headers)
        }
    }

    deserializer.deserialize_map(HeaderMapVisitor)
}
