//! Which responses are cached, how long they stay fresh, and what a 304 updates.

use super::*;
use crate::CacheCondition::{Fresh, Stale, StaleWhileRevalidate};
use proptest::prelude::*;

const NOW_MS: u64 = 1_800_000_000_000;

fn map(fields: &[(&str, &str)]) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for (name, value) in fields {
        headers.append(HeaderName::from_bytes(name.as_bytes()).unwrap(), value.parse().unwrap());
    }
    headers
}

fn date(ms: u64) -> String {
    date::write(ms).unwrap().to_str().unwrap().to_owned()
}

fn fetched<'a>(request: &'a HeaderMap, status: u16, headers: &'a HeaderMap) -> FetchedResponse<'a> {
    let status = StatusCode::from_u16(status).unwrap();
    FetchedResponse { request, status, headers, asked_ms: NOW_MS, received_ms: NOW_MS, revision: 1 }
}

fn store(rules: &CacheRules, status: u16, fields: &[(&str, &str)]) -> Result<CachedResponse, &'static str> {
    CachedResponse::new(rules, fetched(&HeaderMap::new(), status, &map(fields))).map_err(|refused| refused.0)
}

/// The number of seconds that a response stays fresh, or `None` if it is not cacheable.
fn fresh_for(rules: &CacheRules, status: u16, fields: &[(&str, &str)]) -> Option<i64> {
    store(rules, status, fields).ok().map(|response| response.ttl_s(NOW_MS))
}

const NO_RULES: CacheRules =
    CacheRules { ttl_ms: None, stale_while_revalidate_ms: 0, stale_if_error_ms: 0, vary: Vec::new() };

#[test]
fn freshness_is_computed_from_response_headers() {
    let (now, later) = (date(NOW_MS), date(NOW_MS + 50_000));
    let etag = ("etag", "\"a\"");
    let control = |value| [("cache-control", value), etag];
    for (fields, seconds) in [
        (control("max-age=60").as_slice(), 60),
        (&control("max-age=60, s-maxage=5"), 5),
        (&[("cache-control", "max-age=60"), ("age", "10")], 50),
        (&[("cache-control", "max-age=60"), ("age", "10, 70")], 50),
        (&[("cache-control", "max-age=60"), ("age", "10;a=b")], 50),
        (&[("cache-control", "max-age=60"), ("age", "ten")], 60),
        (&[("cache-control", "max-age=60"), ("date", &date(NOW_MS - 20_000))], 40),
        (&[("expires", &later), ("date", &now)], 50),
        (&[("expires", &later), ("cache-control", "max-age=7")], 7),
        (&[("expires", "0"), etag], 0),
        (&[("expires", &later), ("expires", &later), etag], 0),
        (&control("no-cache, max-age=60"), 0),
        (&[etag], 0),
    ] {
        assert_eq!(fresh_for(&NO_RULES, 200, fields), Some(seconds), "{fields:?}");
    }
}

#[test]
fn route_ttl_applies_when_the_response_sets_no_lifetime() {
    let rules = CacheRules { ttl_ms: Some(30_000), ..NO_RULES };
    assert_eq!(fresh_for(&rules, 200, &[]), Some(30));
    // A server with a slow clock.
    assert_eq!(fresh_for(&rules, 404, &[("date", &date(NOW_MS - 600_000))]), Some(30));
    assert_eq!(fresh_for(&rules, 200, &[("cache-control", "max-age=5")]), Some(5));
    assert_eq!(fresh_for(&rules, 200, &[("cache-control", "public")]), Some(30));
    for (status, fields) in [
        (200, [("cache-control", "max-age=0")].as_slice()),
        (200, &[("cache-control", "no-cache")]),
        (200, &[("cache-control", "private")]),
        (201, &[]),
        (403, &[]),
        (500, &[]),
        (503, &[("etag", "\"a\"")]),
    ] {
        assert_eq!(fresh_for(&rules, status, fields), None, "{status} {fields:?}");
    }
}

#[test]
fn uncacheable_responses_are_not_stored() {
    let fresh = ("cache-control", "max-age=60");
    for (status, fields, reason) in [
        (200, [("cache-control", "max-age=60, no-store")].as_slice(), "no-store"),
        (200, &[("cache-control", "max-age=60, private")], "private"),
        (200, &[("cache-control", "max-age=60, public"), ("set-cookie", "a=b")], "set-cookie"),
        (200, &[fresh, ("vary", "*")], "vary"),
        (200, &[fresh, ("content-type", "Text/Event-Stream; charset=utf-8")], "stream"),
        (206, &[fresh], "status"),
        (304, &[fresh], "status"),
        (599, &[("cache-control", "max-age=60, must-understand")], "no-store"),
        (200, &[], "no-lifetime"),
        (200, &[fresh, ("age", "60")], "no-lifetime"),
    ] {
        assert_eq!(store(&NO_RULES, status, fields).unwrap_err(), reason, "{status} {fields:?}");
    }
    assert!(store(&NO_RULES, 200, &[("cache-control", "max-age=60, no-store, must-understand")]).is_ok());
    assert!(store(&NO_RULES, 599, &[fresh]).is_ok());
}

#[test]
fn a_stale_response_is_served_only_when_allowed() {
    let at = |rules: &CacheRules, control: &str, seconds: u64| {
        let response = store(rules, 200, &[("cache-control", control), ("etag", "\"a\"")]).unwrap();
        let now_ms = NOW_MS + seconds * 1000;
        (response.condition(now_ms), response.may_replace_error(now_ms))
    };
    let said = "max-age=10, stale-while-revalidate=5, stale-if-error=20";
    assert_eq!(at(&NO_RULES, said, 9), (Fresh, true));
    assert_eq!(at(&NO_RULES, said, 10), (StaleWhileRevalidate, true));
    assert_eq!(at(&NO_RULES, said, 15), (Stale, true));
    assert_eq!(at(&NO_RULES, said, 30), (Stale, false));
    assert_eq!(at(&NO_RULES, "max-age=10", 10), (Stale, false));
    let rules = CacheRules { stale_while_revalidate_ms: 5_000, stale_if_error_ms: 5_000, ..NO_RULES };
    assert_eq!(at(&rules, "max-age=10", 14), (StaleWhileRevalidate, true));
    assert_eq!(at(&rules, "max-age=10, stale-while-revalidate=0", 14), (Stale, true));
    for forbids in ["must-revalidate", "proxy-revalidate", "s-maxage=10", "no-cache"] {
        assert_eq!(at(&rules, &format!("max-age=10, {forbids}"), 11), (Stale, false), "{forbids}");
        assert_eq!(at(&rules, &format!("{said}, {forbids}"), 11), (Stale, false), "{forbids}");
    }
}

#[test]
fn only_public_responses_are_shared_between_callers() {
    let own = [header::AUTHORIZATION, header::COOKIE];
    let is_public = |fields: &[(&str, &str)]| store(&NO_RULES, 200, fields).unwrap().is_public(own.clone());
    assert!(is_public(&[("cache-control", "public, max-age=60")]));
    assert!(!is_public(&[("cache-control", "s-maxage=60")]));
    assert!(!is_public(&[("cache-control", "public, max-age=60"), ("vary", "accept, Authorization")]));
}

#[test]
fn a_304_updates_headers_except_those_describing_the_body() {
    let first = [
        ("cache-control", "max-age=2"),
        ("etag", "\"a\""),
        ("content-encoding", "gzip"),
        ("x-a", "1"),
        ("x-a", "2"),
        ("x-b", "1"),
        ("proxy-authentication-info", "1"),
    ];
    let response = store(&NO_RULES, 200, &first).unwrap().with_body(Bytes::from_static(b"body"));
    let new = map(&[
        ("cache-control", "max-age=60"),
        ("etag", "\"b\""),
        ("content-encoding", "br"),
        ("content-length", "9"),
        ("x-a", "3"),
        ("age", "7"),
    ]);
    let (renewed, may_store) = response.renewed(&NO_RULES, fetched(&HeaderMap::new(), 304, &new));
    assert!(may_store);
    let answer = renewed.answer(None, NOW_MS + 1_000);
    assert_eq!((answer.status, &*answer.body), (StatusCode::OK, b"body".as_slice()));
    assert_eq!(
        answer.headers,
        map(&[
            ("cache-control", "max-age=60"),
            ("etag", "\"a\""),
            ("content-encoding", "gzip"),
            ("content-length", "4"),
            ("date", &date(NOW_MS)),
            ("x-a", "3"),
            ("x-b", "1"),
            ("age", "8"),
        ])
    );
    let closed = map(&[("cache-control", "no-store")]);
    assert!(!response.renewed(&NO_RULES, fetched(&HeaderMap::new(), 304, &closed)).1);
}

#[test]
fn conditional_and_range_requests_are_served_from_the_cache() {
    let changed = date(NOW_MS - 50_000);
    let fields = [("cache-control", "max-age=60"), ("etag", "W/\"a,b\""), ("last-modified", &changed)];
    let response = store(&NO_RULES, 200, &fields).unwrap().with_body(Bytes::from_static(b"0123456789"));
    let (before, after) = (date(NOW_MS - 60_000), date(NOW_MS));
    for (asked, status, body) in [
        ([("if-none-match", "\"x\", \"a,b\"")].as_slice(), 304, ""),
        (&[("if-none-match", "*")], 304, ""),
        (&[("if-none-match", "\"x\""), ("if-modified-since", &after)], 200, "0123456789"),
        (&[("if-modified-since", &changed)], 304, ""),
        (&[("if-modified-since", &before)], 200, "0123456789"),
        (&[("range", "bytes=2-4")], 206, "234"),
        (&[("range", "bytes=20-")], 416, ""),
        (&[("range", "bytes=2-4"), ("if-range", &changed)], 206, "234"),
        (&[("range", "bytes=2-4"), ("if-range", &before)], 200, "0123456789"),
        // A weak ETag does not guarantee identical bytes.
        (&[("range", "bytes=2-4"), ("if-range", "W/\"a,b\"")], 200, "0123456789"),
    ] {
        let answer = response.answer(Some(&map(asked)), NOW_MS);
        assert_eq!((answer.status.as_u16(), &*answer.body), (status, body.as_bytes()), "{asked:?}");
        assert!(answer.headers.contains_key("etag") && answer.headers.contains_key("date"));
    }
    let part = response.answer(Some(&map(&[("range", "bytes=2-4")])), NOW_MS).headers;
    assert!(part["content-range"] == "bytes 2-4/10" && part["content-length"] == "3", "{part:?}");
}

proptest! {
    #[test]
    fn no_response_stays_fresh_beyond_its_max_age(
        max_age in 0_u64..100, age in 0_u64..100, slow_s in 0_u64..100, took_ms in 0_u64..5_000, after_ms in 0_u64..200_000,
    ) {
        let headers = map(&[
            ("cache-control", &format!("max-age={max_age}")),
            ("age", &age.to_string()),
            ("date", &date(NOW_MS - slow_s * 1000)),
            ("etag", "\"a\""),
        ]);
        let request = HeaderMap::new();
        let at = FetchedResponse { received_ms: NOW_MS + took_ms, ..fetched(&request, 200, &headers) };
        let response = CachedResponse::new(&NO_RULES, at).unwrap();
        let now_ms = at.received_ms + after_ms;
        let is_fresh = response.condition(now_ms) == Fresh;
        prop_assert_eq!(is_fresh && age * 1000 + took_ms + after_ms >= max_age * 1000, false);
        let said: u64 = response.answer(None, now_ms).headers["age"].to_str().unwrap().parse().unwrap();
        prop_assert!(said >= age + after_ms / 1000);
    }
}

#[test]
fn a_response_to_an_unsatisfiable_range_is_not_stored() {
    assert_eq!(store(&NO_RULES, 416, &[("cache-control", "public, max-age=60")]).err(), Some("status"));
}
