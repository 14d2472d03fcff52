//! Builds requests from the heads in a connection's read buffer.

use super::{
    Bounds, Fault,
    body::{BodyReader, take},
    head::{FieldLine, Head, HeadProgress, RequestLine, trim},
    names::NameCache,
};
use bytes::{Bytes, BytesMut};
use http::{HeaderMap, HeaderValue, Method, Request, Uri, Version, header};

/// Extra capacity in the header map, for the headers that the gateway usually adds.
const FIELDS_SPARE: usize = 2;

/// Reads the heads of a connection's requests, one after the other.
#[derive(Debug)]
pub struct RequestReader {
    bounds: Bounds,
    head: Head,
}

/// A request whose head is complete.
#[derive(Debug)]
pub struct ReadRequest {
    /// Method, target, version and headers. Values are slices of the input.
    pub head: Request<()>,
    /// The reader for the body that follows.
    pub body: BodyReader,
    /// Whether another request may follow on the connection.
    pub keeps_alive: bool,
    /// Whether the client waits for `100 Continue` before it sends the body.
    pub expects_continue: bool,
    /// Whether the response may have trailers.
    pub takes_trailers: bool,
}

/// A rejected request head. Nothing after it is parsed as a request.
#[derive(Debug)]
pub struct MalformedRequest {
    /// What is wrong.
    pub fault: Fault,
    /// The request line without headers, or `- * HTTP/1.1` if that line was malformed too.
    pub head: Request<()>,
}

impl RequestReader {
    /// Creates a reader for the start of a connection.
    pub const fn new(bounds: Bounds) -> Self {
        Self { bounds, head: Head::new() }
    }

    /// Takes the next head from the buffer. Returns `None` if it is incomplete: then call again with more bytes
    /// appended. Each byte is scanned only once.
    ///
    /// # Errors
    /// If the head is malformed, ambiguous or over its limits.
    pub fn read(&mut self, come: &mut BytesMut) -> Result<Option<ReadRequest>, Box<MalformedRequest>> {
        let fault = match self.head.advance(come, &self.bounds) {
            HeadProgress::Partial => return Ok(None),
            HeadProgress::Whole { bytes, body } => {
                let head = std::mem::replace(&mut self.head, Head::new());
                let taken = take(come, bytes);
                match NameCache::with(|names| read_request(&head.request_line, &head.fields, &taken, body, names)) {
                    Some(request) => return Ok(Some(request)),
                    // Should not happen, since a head that passes validation can be converted:
                    // `every_request_that_passes_is_read`.
                    None => Fault::Target,
                }
            }
            HeadProgress::Malformed(fault) => fault,
        };
        let head = read_line(&self.head.request_line, &Bytes::copy_from_slice(come)).unwrap_or_else(|| {
            let mut unreadable = Request::new(());
            *unreadable.method_mut() = Method::from_bytes(b"-").unwrap_or_default();
            *unreadable.uri_mut() = Uri::from_static("*");
            unreadable
        });
        Err(Box::new(MalformedRequest { fault, head }))
    }
}

/// Builds a request from method, target and version. `None` if there is no valid request line.
fn read_line(line: &RequestLine, head: &Bytes) -> Option<Request<()>> {
    let mut request = Request::new(());
    *request.method_mut() = Method::from_bytes(head.get(line.method.clone())?).ok()?;
    let target = head.get(line.target.clone()).filter(|target| !target.is_empty())?;
    *request.uri_mut() = match Uri::from_maybe_shared(head.slice_ref(target)) {
        Ok(uri) => uri,
        Err(_) => Uri::try_from(crate::query::escaped(target)?).ok()?,
    };
    *request.version_mut() = if line.is_http_1_0 { Version::HTTP_10 } else { Version::HTTP_11 };
    Some(request)
}

fn read_request(
    line: &RequestLine,
    fields: &[FieldLine],
    head: &Bytes,
    body: BodyReader,
    names: &mut NameCache,
) -> Option<ReadRequest> {
    let mut request = ReadRequest {
        head: read_line(line, head)?,
        body,
        keeps_alive: !line.is_http_1_0,
        expects_continue: false,
        takes_trailers: false,
    };
    let mut says_close = false;
    let mut headers = HeaderMap::with_capacity(fields.len() + FIELDS_SPARE);
    for field in fields {
        let name = names.parse(head.get(field.name())?)?;
        let value = trim(head.get(field.value())?);
        match name {
            header::CONNECTION => {
                says_close |= lists(value, b"close");
                request.keeps_alive = !says_close && (request.keeps_alive || lists(value, b"keep-alive"));
            }
            header::EXPECT => {
                let is_held_back = !line.is_http_1_0 && !request.body.is_over();
                request.expects_continue = is_held_back && value.eq_ignore_ascii_case(b"100-continue");
            }
            header::TE => request.takes_trailers |= lists(value, b"trailers"),
            _ => {}
        }
        headers.append(name, HeaderValue::from_maybe_shared(head.slice_ref(value)).ok()?);
    }
    *request.head.headers_mut() = headers;
    Some(request)
}

/// Whether a comma-separated value contains this word, ignoring case. A non-ASCII value never matches.
fn lists(value: &[u8], word: &[u8]) -> bool {
    value.is_ascii() && value.split(|byte| *byte == b',').any(|one| trim(one).eq_ignore_ascii_case(word))
}
