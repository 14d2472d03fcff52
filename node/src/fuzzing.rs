//! Entry points for fuzzing the parsers of client and operator input. Only built with the feature `fuzzing`. The
//! targets and their checks are in `chaos/fuzz`. The entry points for requests check their invariants themselves,
//! because these involve data that only this crate sees.

pub use admin::fuzzing::{ADMIN_VERBS, admin_command};

use gateway::head_invariants;
use strict_http::{
    http1::{Bounds, oracle, response},
    path,
    path::ambiguity,
};

/// Fuzzes HTTP/1 request parsing. The first bytes choose how the rest is split into reads. The result must not depend
/// on the split, and hyper must find the same requests, with the same headers and bodies.
pub fn messages(bytes: &[u8]) {
    let Some((count, rest)) = bytes.split_first() else { return };
    let (pieces, stream) = rest.split_at(rest.len().min(usize::from(count % 16)));
    let pieces: Vec<usize> = pieces.iter().map(|length| usize::from(*length)).collect();
    let bounds = Bounds { head_bytes_max: 4096, fields_max: 16 };
    if let Ok(runtime) = tokio::runtime::Builder::new_current_thread().build() {
        runtime.block_on(oracle::check(stream, bounds, &pieces));
    }
}

/// Fuzzes upstream response parsing. The first byte chooses whether it responds to `HEAD`, and the next bytes how it is
/// split into reads. The result must not depend on the split, and hyper's client must parse it the same way.
pub fn answers(bytes: &[u8]) {
    let Some((first, rest)) = bytes.split_first() else { return };
    let (pieces, stream) = rest.split_at(rest.len().min(usize::from(first % 16)));
    let pieces: Vec<usize> = pieces.iter().map(|length| usize::from(*length)).collect();
    if let Ok(runtime) = tokio::runtime::Builder::new_current_thread().build() {
        runtime.block_on(response::oracle::check(stream, first & 0x80 != 0, &pieces));
    }
}

/// Fuzzes path canonicalization: it must be idempotent, and the result must name the same resource as the input.
pub fn path(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    let Ok(canonical) = path::canonical(text) else { return };
    assert_eq!(path::canonical(&canonical.path).as_ref(), Ok(&canonical), "the one form is its own");
    let once = canonical.path.as_ref();
    let decoded = |text: &str| percent_encoding::percent_decode_str(text).collect::<Vec<u8>>();
    assert_eq!(decoded(text), decoded(once), "the same resource");
    assert!(once.starts_with('/') && once.is_ascii(), "{once}");
    let segments: Vec<&str> = once.split('/').skip(1).collect();
    for (place, segment) in segments.iter().enumerate() {
        assert!(!matches!(*segment, "." | ".."), "{once}");
        assert!(!segment.is_empty() || place + 1 == segments.len() || !canonical.holds.is_empty(), "{once}");
    }
    // A path has alternative readings only if it is flagged with something that a route must explicitly permit.
    let Ok(readings) = ambiguity::readings(once, None) else { return };
    assert_eq!(readings.is_empty(), canonical.holds.is_empty(), "{once}: {readings:?}");
    for reading in readings {
        if let Ok(read) = path::canonical(&reading) {
            assert_eq!(read.path, reading, "{once} has another form when it is read differently");
        }
    }
}

/// Fuzzes extracting the request target from a head that passed the HTTP/1 parser or arrived over HTTP/2.
pub fn asked(bytes: &[u8]) {
    head_invariants::asked(bytes);
}

/// Fuzzes the headers that are forwarded to an upstream.
pub fn forwarded(bytes: &[u8]) {
    head_invariants::forwarded(bytes);
}
