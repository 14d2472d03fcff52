//! `POST /verify`: the original request as a JSON object.

use super::{OriginalRequest, malformed, of_url, single};
use crate::{client::client_body::ClientBody, request::context::RequestContext};
use access::{
    FieldsSeen,
    problem::{ProblemType, Rejection},
    target,
};
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, header::HOST, request::Parts};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use reasons::Reason;
use serde::{
    Deserialize, Deserializer,
    de::{DeserializeSeed, Error, MapAccess, SeqAccess, Visitor},
};
use std::{borrow::Cow, fmt, net::IpAddr, num::NonZeroU32, time::Duration};
use strict_http::http1::Fault;
use tokio::time::timeout;

/// The body may be this many times as long as a request's head, which leaves room for JSON's quotes and escapes.
const BYTES_PER_HEAD_BYTE: usize = 2;
/// The same maximum as for a route's `cost`.
const COST_MAX: u32 = 1_000_000;
/// The parser's own message could quote a credential.
const EXPECTED: &str = "the body must be a JSON object with method, url, headers and client, each valid and given once";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct VerifyBody<'b> {
    #[serde(borrow)]
    method: Cow<'b, str>,
    #[serde(borrow)]
    url: Cow<'b, str>,
    #[serde(deserialize_with = "header_map")]
    headers: HeaderMap,
    client: IpAddr,
    cost: Option<serde_json::Number>,
}

/// A JSON string, which is copied only if it has escapes.
#[derive(Deserialize)]
struct VerifyText<'b>(#[serde(borrow)] Cow<'b, str>);

/// Appends the value of a header, or the values of a repeated one.
struct VerifyValues<'h> {
    name: HeaderName,
    headers: &'h mut HeaderMap,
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
    let bytes_max = caps.header_bytes_max.saturating_mul(BYTES_PER_HEAD_BYTE);
    let bytes = match body {
        ClientBody::Whole(bytes) if bytes.len() <= bytes_max => std::mem::take(bytes),
        _ => {
            // Boxed so that the future stays small.
            let bytes = Box::pin(receive(body, bytes_max, caps.header_read_timeout)).await?;
            // INVARIANT: a revocation may have been acknowledged while the body arrived:
            // `a_key_that_is_revoked_while_the_body_arrives_is_rejected`.
            context.record.renew(worker);
            bytes
        }
    };
    *incoming = None;

    // serde would also read the members from an array.
    let text = str::from_utf8(&bytes).ok().filter(|text| text.trim_ascii_start().starts_with('{'));
    let parsed = text.and_then(|text| serde_json::from_str(text).ok());
    let VerifyBody { method, url, headers, client, cost } = parsed.ok_or_else(|| malformed(EXPECTED))?;
    if headers.len() > caps.header_count_max {
        return Err(target::malformed(Fault::TooManyFields));
    }
    let original = of_url(method.as_bytes(), url.as_bytes())?;
    if single(&headers, &HOST)?.is_some_and(|host| !host.as_bytes().eq_ignore_ascii_case(original.host.as_bytes())) {
        return Err(malformed("the request names two hosts"));
    }
    if let Some((cost, asked)) = cost.zip(context.facts.asked.as_mut()) {
        let cost =
            cost.as_u64().and_then(|cost| NonZeroU32::new(cost.try_into().ok()?)).filter(|cost| cost.get() <= COST_MAX);
        asked.cost = Some(cost.ok_or_else(|| malformed(format!("cost must be a whole number from 1 to {COST_MAX}")))?);
    }
    context.facts.seen = FieldsSeen::of(&headers);
    parts.headers = headers;
    Ok((original, client.to_canonical()))
}

async fn receive(body: &mut ClientBody, bytes_max: usize, time_max: Duration) -> Result<Bytes, Rejection> {
    match timeout(time_max, Limited::new(body, bytes_max).collect()).await {
        Ok(Ok(collected)) => Ok(collected.to_bytes()),
        Ok(Err(error)) if error.is::<LengthLimitError>() => {
            Err(Rejection::new(ProblemType::RequestTooLarge, Reason::OverItsLimit))
        }
        Ok(Err(_)) | Err(_) => Err(Rejection::new(ProblemType::BadRequest, Reason::BodyBrokeOff)),
    }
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
            while let Some(VerifyText(name)) = members.next_key()? {
                let name = HeaderName::from_bytes(name.as_bytes()).map_err(A::Error::custom)?;
                members.next_value_seed(VerifyValues { name, headers: &mut headers })?;
            }
            Ok(headers)
        }
    }

    deserializer.deserialize_map(HeaderMapVisitor)
}

impl<'de> DeserializeSeed<'de> for VerifyValues<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for VerifyValues<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string or a list of strings")
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<(), E> {
        let value = HeaderValue::from_bytes(value.as_bytes().trim_ascii()).map_err(E::custom)?;
        self.headers.try_append(self.name, value).map(drop).map_err(E::custom)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut values: A) -> Result<(), A::Error> {
        while let Some(VerifyText(value)) = values.next_element()? {
            VerifyValues { name: self.name.clone(), headers: self.headers }.visit_str::<A::Error>(&value)?;
        }
        Ok(())
    }
}
