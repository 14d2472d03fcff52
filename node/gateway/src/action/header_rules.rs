//! Applies a route's header rules with the values of one request. Response rules are only filled in here: `filter.rs`
//! applies them.

use crate::{action::routed::RoutedRequest, forward::headers, request::context::RequestContext};
use access::{
    Caller,
    problem::{ProblemType, Rejection},
    target,
};
use http::{HeaderMap, HeaderName};
use reasons::Reason;
use resources::{
    compile::CompiledUpstream,
    document::{HeaderChanges, RequestVariable},
    header_pattern::{CALLER_HEADERS, covers},
};
use serde_json::Value;
use std::{cell::Cell, io::Write as _};

/// Maximum bytes that variables add to one message. Rules can repeat a long value of the client's many times.
const VALUE_BYTES_MAX: usize = 64 * 1024;

/// Applies the route's and the upstream's changes to a cleaned request head.
///
/// # Errors
/// If the values are too long.
#[inline]
pub(crate) fn change_request(
    context: &RequestContext,
    routed: &RoutedRequest<'_>,
    upstream: &CompiledUpstream,
    headers: &mut HeaderMap,
) -> Result<(), Rejection> {
    let route = routed.access.route;
    let mut copied_by_name = [].as_slice();
    if let (Some(copied), Some(service)) = (&routed.access.supplied, route.forward_auth()) {
        headers::remove_where(headers, |name| service.supplies(name));
        headers.extend(HeaderMap::clone(copied));
        copied_by_name = &service.copy_headers;
    }
    if !upstream.remove_headers.is_empty() {
        headers::remove_where(headers, |name| {
            let is_spared = |listed| listed != name && copied_by_name.contains(name);
            upstream.remove_headers.iter().any(|listed| covers(listed.as_str(), name) && !is_spared(listed))
        });
    }
    let rules = &route.headers().request;
    if !rules.is_empty() {
        apply(rules, context, routed, headers, (context.facts.path(), routed.spelled(context)), copied_by_name)?;
    }
    if !upstream.request_headers.is_empty() {
        apply(&upstream.request_headers, context, routed, headers, ("", ""), copied_by_name)?;
    }
    // After the rules, which may copy the name into a header of their own.
    if route.withholds_caller() && !upstream.asks_for_caller {
        headers::remove_where(headers, |name| CALLER_HEADERS.contains(name));
    }
    Ok(())
}

/// Applies request rules, with the paths of [`RequestValues`]. All variables are read before any header changes. Only a
/// rule for exactly its name changes a header in `spared`.
///
/// # Errors
/// If the values are too long.
pub(crate) fn apply(
    rules: &HeaderChanges,
    context: &RequestContext,
    routed: &RoutedRequest<'_>,
    headers: &mut HeaderMap,
    (path, spelled): (&str, &str),
    spared: &[HeaderName],
) -> Result<(), Rejection> {
    let values = RequestValues { context, routed, headers, path, spelled };
    let filled = rules.has_variables().then(|| values.fill(rules)).transpose()?;
    headers::remove_where(headers, |name| rules.displaces(name) && !spared.contains(name));
    filled.as_ref().unwrap_or(rules).apply(headers);
    Ok(())
}

/// Fills in the route's response rules now, because the request's headers are gone when the response arrives.
///
/// # Errors
/// If the values are too long.
#[inline]
pub(crate) fn prepare_response(
    context: &mut RequestContext,
    routed: &RoutedRequest<'_>,
    headers: &HeaderMap,
) -> Result<(), Rejection> {
    let rules = &routed.access.route.headers().response;
    if !rules.is_empty() && rules.has_variables() {
        // A team could otherwise redirect a caller to itself, with the caller's key in `Location`.
        let cleaned = routed.access.route.team.is_some().then(|| {
            let mut cleaned = headers.clone();
            super::credentials::clean(context, routed, (&mut cleaned, context.facts.seen), false);
            cleaned
        });
        let filled = RequestValues::new(context, routed, cleaned.as_ref().unwrap_or(headers)).fill(rules)?;
        context.response_rules = Some(filled);
    }
    Ok(())
}

/// The values of the variables for one request.
pub(crate) struct RequestValues<'r> {
    pub(crate) context: &'r RequestContext,
    pub(crate) routed: &'r RoutedRequest<'r>,
    pub(crate) headers: &'r HeaderMap,
    /// The normalized path, or another interpretation of it.
    pub(crate) path: &'r str,
    /// The spelling of the request's own path from which parameters are taken.
    pub(crate) spelled: &'r str,
}

impl<'r> RequestValues<'r> {
    pub(super) fn new(context: &'r RequestContext, routed: &'r RoutedRequest<'r>, headers: &'r HeaderMap) -> Self {
        Self { context, routed, headers, path: context.facts.path(), spelled: routed.spelled(context) }
    }

    pub(super) fn fill(&self, rules: &HeaderChanges) -> Result<HeaderChanges, Rejection> {
        let left = Cell::new(Some(VALUE_BYTES_MAX));
        let filled = rules.filled(|variable, text| {
            let (room, before) = (left.get()?, text.len());
            self.write(variable, text)?;
            left.set(room.checked_sub(text.len() - before));
            Some(())
        });
        // Omitting a header could lift a restriction that it carries.
        left.get().map(|_| filled).ok_or(Rejection::new(ProblemType::HeadersTooLarge, Reason::HeaderValuesTooLong))
    }

    /// Appends the value of a variable, or returns `None` if the request has none.
    pub(crate) fn write(&self, variable: &RequestVariable, text: &mut Vec<u8>) -> Option<()> {
        let (facts, access) = (&self.context.facts, &self.routed.access);
        let identity = access.identity.as_ref();
        let authority = self.routed.authority.to_str().unwrap_or_default();
        // The upstream's query is the client's, without credentials.
        let query = self.routed.uri.query();
        match variable {
            RequestVariable::Ip => write!(text, "{}", facts.client).ok()?,
            RequestVariable::Scheme => text.extend(facts.client_scheme.bytes()),
            RequestVariable::Host => text.extend(target::host_of(authority)?.bytes()),
            RequestVariable::Port => {
                let named = authority.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
                write!(text, "{}", named.unwrap_or(if facts.client_scheme == "https" { 443 } else { 80 })).ok()?;
            }
            RequestVariable::Authority => text.extend(authority.bytes()),
            RequestVariable::Url if authority.is_empty() => return None,
            RequestVariable::Url => {
                write!(text, "{}://{authority}", facts.client_scheme).ok()?;
                self.write(&RequestVariable::Uri, text)?;
            }
            RequestVariable::Method => text.extend(facts.method.as_str().bytes()),
            RequestVariable::Path => text.extend(self.path.bytes()),
            RequestVariable::Query => text.extend(query.unwrap_or_default().bytes()),
            RequestVariable::Uri => {
                text.extend(self.path.bytes());
                text.extend(query.into_iter().flat_map(|query| "?".bytes().chain(query.bytes())));
            }
            RequestVariable::RequestId => text.extend_from_slice(&facts.request_id),
            RequestVariable::Route => text.extend(access.route.name.as_str().bytes()),
            RequestVariable::Consumer => text.extend(identity?.caller.consumer()?.as_str().bytes()),
            RequestVariable::Subject => write_escaped(identity?.token()?.subject()?, false, text),
            RequestVariable::KeyId => write!(text, "{}", identity?.key_id()?).ok()?,
            RequestVariable::Roles => {
                write_list(identity?.roles(), text, |role, text| write_escaped(role, true, text))?
            }
            RequestVariable::Header(name) => {
                write_list(self.headers.get_all(name), text, |value, text| text.extend_from_slice(value.as_bytes()))?;
            }
            RequestVariable::QueryParameter(name) => {
                text.extend(formats::pairs::of_query(query?).find(|pair| pair.name == name)?.value.bytes());
            }
            RequestVariable::PathParameter(name) => {
                text.extend(access.route.pattern(facts.path())?.value(name, self.spelled)?.bytes());
            }
            RequestVariable::Claim(path) => match identity?.token()?.token.claim(path)? {
                Value::Array(items) => write_list(items, text, |item, text| write_claim(item, true, text))?,
                claim => write_claim(claim, false, text),
            },
            RequestVariable::Attribute(name) => {
                let Caller::Consumer(consumer) = &identity?.caller else { return None };
                write_escaped(consumer.attributes.get(name)?, false, text);
            }
        }
        Some(())
    }
}

/// Appends items with `, ` between them, or returns `None` if there are none.
fn write_list<T>(
    items: impl IntoIterator<Item = T>,
    text: &mut Vec<u8>,
    write: impl Fn(T, &mut Vec<u8>),
) -> Option<()> {
    let mut items = items.into_iter();
    write(items.next()?, text);
    for item in items {
        text.extend_from_slice(b", ");
        write(item, text);
    }
    Some(())
}

fn write_claim(claim: &Value, is_item: bool, text: &mut Vec<u8>) {
    match claim {
        Value::String(string) => write_escaped(string, is_item, text),
        other => write_escaped(&other.to_string(), is_item, text),
    }
}

/// Appends free text, percent-encoded so that different texts stay different: HTTP would drop the space from `admin `,
/// and a comma would split an item of a list.
fn write_escaped(value: &str, is_item: bool, text: &mut Vec<u8>) {
    for (index, byte) in value.bytes().enumerate() {
        let is_plain = match byte {
            b' ' => index > 0 && index + 1 < value.len(),
            b',' => !is_item,
            b'%' => false,
            _ => byte.is_ascii_graphic(),
        };
        if is_plain {
            text.push(byte);
        } else {
            text.extend(percent_encoding::percent_encode_byte(byte).bytes());
        }
    }
}
