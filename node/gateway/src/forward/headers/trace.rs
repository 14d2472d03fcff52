//! W3C Trace Context, version 00: continues a request's trace under a new span, or starts a trace.

use super::unique;
use access::{FieldsSeen, TRACEPARENT};
use http::{HeaderMap, HeaderName, HeaderValue};

pub(super) const TRACESTATE: HeaderName = HeaderName::from_static("tracestate");

/// 32 hexadecimal digits.
type TraceId = [u8; 32];

/// A continued or new trace (W3C Trace Context, version 00).
pub(crate) struct Trace {
    /// The value of `traceparent` for the upstream.
    pub(crate) parent: [u8; 55],
    /// Whether this continues the client's trace.
    pub(crate) continues: bool,
}

/// The position of a sampled request in its trace.
pub(crate) struct SpanPlace {
    pub(crate) span: u64,
    /// The client's span id in hexadecimal digits, if the trace is the client's.
    pub(crate) parent: Option<[u8; 16]>,
}

/// The client's parsed `traceparent`.
struct GivenTrace {
    id: TraceId,
    span: [u8; 16],
    flags: [u8; 2],
}

/// The flags for a sampled trace and for a random trace id (Trace Context, level 2).
const SAMPLED: u8 = 1;
const RANDOM: u8 = 2;

/// Continues the trace of a request, or starts one. `records` gets the client's sampled flag and decides whether to
/// record the request here. It returns `None` if this gateway records no traces, and then the client's trace is passed
/// on unchanged.
pub(crate) fn trace(
    headers: &HeaderMap,
    seen: FieldsSeen,
    random: impl Fn() -> u64,
    records: impl FnOnce(Option<bool>) -> Option<bool>,
) -> (Trace, Option<SpanPlace>) {
    let given = if seen.traceparent { headers.get(TRACEPARENT) } else { None };
    let given = given.and_then(|value| read_traceparent(value.as_bytes()));
    let recorded = records(given.as_ref().map(GivenTrace::is_sampled));
    let continues = given.is_some();
    let (id, parent, flags) = match given {
        Some(GivenTrace { id, span, flags }) => (id, Some(span), flags),
        None => (hex_id([random(), random() | 1]), None, *b"00"),
    };
    let own = random() | 1;
    let (span, flags) = match (recorded, parent) {
        (None, Some(given)) => (given, flags),
        // A participant that changes the sampled flag must become the parent span.
        (Some(recorded), _) => (hex_digits(own), with_sampled(flags, recorded)),
        (None, None) => (hex_digits(own), flags),
    };
    let mut text: [u8; 55] = *b"00-________________________________-________________-__";
    put(&mut text, 3, &id);
    put(&mut text, 36, &span);
    put(&mut text, 53, &flags);
    let place = (recorded == Some(true)).then_some(SpanPlace { span: own, parent });
    (Trace { parent: text, continues }, place)
}

impl Trace {
    /// The trace id, in 32 hexadecimal digits.
    pub(crate) fn id(&self) -> &[u8] {
        self.parent.get(3..35).unwrap_or_default()
    }

    /// The same trace under another span, for one of several requests to upstreams.
    pub(crate) fn under_span(&self, span: u64) -> Option<HeaderValue> {
        let mut text = self.parent;
        put(&mut text, 36, &hex_digits(span));
        HeaderValue::from_bytes(&text).ok().map(unique)
    }
}

/// The flags to send on: only those that this version defines.
fn with_sampled(flags: [u8; 2], sampled: bool) -> [u8; 2] {
    [b'0', b'0' + (digit(flags) & RANDOM | if sampled { SAMPLED } else { 0 })]
}

/// The last digit of the flags, which holds all known flags.
const fn digit([_, last]: [u8; 2]) -> u8 {
    match last {
        b'0'..=b'9' => last - b'0',
        b'a'..=b'f' => last - b'a' + 10,
        _ => 0,
    }
}

impl GivenTrace {
    fn is_sampled(&self) -> bool {
        digit(self.flags) & SAMPLED != 0
    }
}

fn read_traceparent(text: &[u8]) -> Option<GivenTrace> {
    let (version, rest) = text.split_first_chunk::<3>()?;
    let (id, rest) = rest.split_first_chunk::<32>()?;
    let (span, rest) = rest.strip_prefix(b"-")?.split_first_chunk::<16>()?;
    let (flags, rest) = rest.strip_prefix(b"-")?.split_first_chunk::<2>()?;
    let is_hex = |bytes: &[u8]| bytes.iter().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    let is_zero = |bytes: &[u8]| bytes.iter().all(|byte| *byte == b'0');
    // Later versions may append fields. `ff` is not a valid version.
    let is_whole = if version == b"00-" { rest.is_empty() } else { rest.is_empty() || rest.starts_with(b"-") };
    let is_fine = version.ends_with(b"-")
        && is_hex(version.get(..2)?)
        && !version.starts_with(b"ff")
        && is_whole
        && is_hex(id)
        && is_hex(span)
        && is_hex(flags)
        && !is_zero(id)
        && !is_zero(span);
    is_fine.then_some(GivenTrace { id: *id, span: *span, flags: *flags })
}

fn put<const N: usize>(text: &mut [u8], from: usize, part: &[u8; N]) {
    if let Some(place) = text.get_mut(from..from + N) {
        place.copy_from_slice(part);
    }
}

/// An id of 32 hexadecimal digits.
pub(crate) fn hex_id(numbers: [u64; 2]) -> [u8; 32] {
    let mut id = [0; 32];
    let [high, low] = numbers.map(hex_digits);
    put(&mut id, 0, &high);
    put(&mut id, 16, &low);
    id
}

/// Computes all sixteen hex digits at once, since each request formats five such numbers.
const fn hex_digits(number: u64) -> [u8; 16] {
    const ONES: u128 = u128::from_ne_bytes([1; 16]);
    // Repeatedly shift the upper half of each part left, until each byte holds four bits.
    let mut digits = number as u128;
    digits = (digits | digits << 32) & 0x0000_0000_ffff_ffff_0000_0000_ffff_ffff;
    digits = (digits | digits << 16) & 0x0000_ffff_0000_ffff_0000_ffff_0000_ffff;
    digits = (digits | digits << 8) & 0x00ff_00ff_00ff_00ff_00ff_00ff_00ff_00ff;
    digits = (digits | digits << 4) & (0xf * ONES);
    // Adding 6 sets the fifth bit of exactly the digits above 9.
    let letters = (digits + 6 * ONES) >> 4 & ONES;
    (digits + b'0' as u128 * ONES + letters * (b'a' - b'9' - 1) as u128).to_be_bytes()
}

#[cfg(test)]
mod tests {
    use super::{super::tests::map, *};

    #[test]
    fn numbers_are_written_as_16_hex_digits() {
        for number in [0, 1, 0x0123_4567_89ab_cdef, 0xfedc_ba98_7654_3210, u64::MAX, 0x9a9a_a9a9_0f0f_f0f0] {
            assert_eq!(hex_digits(number), *format!("{number:016x}").as_bytes());
        }
    }

    const GIVEN: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

    fn trace_of(text: &str, recorded: Option<bool>) -> (Trace, Option<SpanPlace>) {
        let headers = map(&[("traceparent", text)]);
        trace(&headers, FieldsSeen::of(&headers), || 7, |_| recorded)
    }

    #[test]
    fn a_valid_traceparent_is_kept_and_an_invalid_one_replaced() {
        let kept = trace_of(GIVEN, None).0;
        assert!(kept.continues);
        assert_eq!(kept.parent, GIVEN.as_bytes(), "this gateway is no part of the trace");
        let later = trace_of("01-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01-more", None).0;
        assert!(later.continues && later.parent == GIVEN.as_bytes());
        for wrong in [
            "",
            "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01-more",
            "ff-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
            "00-00000000000000000000000000000000-b7ad6b7169203331-01",
            "00-0af7651916cd43dd8448eb211c80319c-0000000000000000-01",
            "00-0AF7651916CD43DD8448EB211C80319C-b7ad6b7169203331-01",
            "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331",
        ] {
            let begun = trace_of(wrong, None).0;
            assert!(!begun.continues, "{wrong}");
            assert!(read_traceparent(&begun.parent).is_some());
        }
    }

    #[test]
    fn a_tracing_gateway_becomes_the_parent_span() {
        let (trace, place) = trace_of(GIVEN, Some(true));
        assert_eq!(trace.parent, *b"00-0af7651916cd43dd8448eb211c80319c-0000000000000007-01");
        assert_eq!(place.unwrap().parent, Some(*b"b7ad6b7169203331"));
        assert_eq!(trace.under_span(0x1f).unwrap(), "00-0af7651916cd43dd8448eb211c80319c-000000000000001f-01");
        let (trace, place) = trace_of(&GIVEN.replace("-01", "-03"), Some(false));
        assert_eq!(trace.parent, *b"00-0af7651916cd43dd8448eb211c80319c-0000000000000007-02");
        assert!(place.is_none());
        let (trace, place) = trace_of("", Some(true));
        assert!(trace.parent.ends_with(b"-01") && place.unwrap().parent.is_none());
    }
}
