//! The store stays within its size limit and divides its capacity between routes, after any sequence of operations.

use super::*;
use crate::{CacheKeys, CacheRules, FetchedResponse};
use bytes::Bytes;
use http::StatusCode;
use proptest::prelude::*;

const BYTES_MAX: usize = 200_000;

fn response(bytes: usize, revision: u64, tag: &str) -> Arc<CachedResponse> {
    let headers = HeaderMap::from_iter([
        (http::header::CACHE_CONTROL, "max-age=60".parse().unwrap()),
        (http::header::VARY, "foo".parse().unwrap()),
    ]);
    let request = HeaderMap::from_iter([("foo".parse().unwrap(), tag.parse().unwrap())]);
    let fetched = FetchedResponse {
        request: &request,
        status: StatusCode::OK,
        headers: &headers,
        asked_ms: 0,
        received_ms: 0,
        revision,
    };
    let body = Bytes::from(vec![b'a'; bytes]);
    Arc::new(CachedResponse::new(&CacheRules::default(), fetched).unwrap().with_body(body))
}

fn key(number: usize, audience: &str) -> CacheKey {
    let keys = CacheKeys::new([7; 32]);
    keys.key(keys.target("a", &number.to_string(), None), [audience.as_bytes()])
}

fn asks(tag: &str) -> HeaderMap {
    HeaderMap::from_iter([("foo".parse().unwrap(), tag.parse().unwrap())])
}

fn usage(store: &ResponseStore, route: &str) -> (usize, u64) {
    store.usage().find(|usage| &*usage.route == route).map_or((0, 0), |usage| (usage.responses, usage.evicted))
}

#[test]
fn a_response_is_found_by_its_variant_and_not_after_a_purge() {
    let mut store = ResponseStore::new(BYTES_MAX);
    store.insert(key(1, "a"), "r", response(10, 5, "1"));
    store.insert(key(1, "a"), "r", response(20, 5, "2"));
    let length = |store: &ResponseStore, key: CacheKey, tag: &str, since| {
        store.find(&key, &asks(tag), since).map(|response| response.body.len())
    };
    assert_eq!((length(&store, key(1, "a"), "1", 5), length(&store, key(1, "a"), "2", 5)), (Some(10), Some(20)));
    assert_eq!(length(&store, key(1, "a"), "3", 0), None);
    assert_eq!(length(&store, key(1, "a"), "1", 6), None, "asked for before the purge");
    assert_eq!(length(&store, key(1, "b"), "1", 0), None, "of another audience");
    assert_eq!(store.insert(key(1, "a"), "r", response(30, 6, "1")).len(), 1);
    assert_eq!(length(&store, key(1, "a"), "1", 6), Some(30));
    assert_eq!(store.insert(key(1, "a"), "r", response(40, 5, "1")).len(), 1, "it comes late");
    assert_eq!(length(&store, key(1, "a"), "1", 6), Some(30));
    assert_eq!(store.insert(key(2, "a"), "r", response(BYTES_MAX / 16, 6, "1")).len(), 1, "too large");
    store.insert(key(1, "b"), "r", response(1, 6, "1"));
    assert_eq!(store.invalidate(key(1, "").target).len(), 3);
    assert_eq!((store.bytes, store.places.len(), store.by_size.len()), (0, 0, 0));
}

#[test]
fn a_large_route_does_not_evict_responses_of_smaller_routes() {
    let mut store = ResponseStore::new(BYTES_MAX);
    for number in 0..20 {
        store.insert(key(number, "small"), "small", response(1_000, 1, "1"));
    }
    for number in 0..5_000 {
        store.insert(key(number, "large"), "large", response(1_000, 1, "1"));
    }
    assert_eq!(usage(&store, "small"), (20, 0));
    let (responses, evicted) = usage(&store, "large");
    assert!(responses > 50 && evicted > 4_000, "{responses} {evicted}");
    for number in 0..5_000 {
        store.insert(key(number, "third"), "third", response(1_000, 1, "1"));
    }
    let (large, third) = (usage(&store, "large").0, usage(&store, "third").0);
    assert!(usage(&store, "small").0 == 20 && large.abs_diff(third) <= 1, "{large} {third}");
}

#[test]
fn recently_used_responses_are_not_evicted() {
    let mut store = ResponseStore::new(BYTES_MAX);
    for number in 0..1_000 {
        store.insert(key(number, "a"), "r", response(1_000, 1, "1"));
        assert!(store.find(&key(0, "a"), &asks("1"), 0).is_some(), "{number}");
    }
    assert!(store.find(&key(1, "a"), &asks("1"), 0).is_none());
}

#[test]
fn sweeps_remove_expired_and_purged_responses_incrementally() {
    let mut store = ResponseStore::new(BYTES_MAX);
    for number in 0..10 {
        store.insert(key(number, "a"), "r", response(10, 1, "1"));
    }
    assert_eq!(store.sweep(59_000, 100, |_, _| false).len(), 0);
    assert_eq!(store.sweep(59_000, 3, |route, revision| route == "r" && revision < 2).len(), 3);
    store.swept = None;
    let removed: Vec<usize> = (0..5).map(|_| store.sweep(60_000, 4, |_, _| false).len()).collect();
    assert_eq!((removed.iter().sum::<usize>(), store.bytes), (7, 0), "{removed:?}");
}

#[derive(Clone, Debug)]
enum Act {
    Insert(usize, usize, usize, u8),
    Find(usize, u8),
    Invalidate(usize),
    Sweep(u64),
}

fn act() -> impl Strategy<Value = Act> {
    prop_oneof![
        4 => (0_usize..40, 0_usize..4, 0_usize..7_000, 0_u8..4).prop_map(|(key, route, bytes, tag)| Act::Insert(key, route, bytes, tag)),
        2 => (0_usize..40, 0_u8..4).prop_map(|(key, tag)| Act::Find(key, tag)),
        1 => (0_usize..40).prop_map(Act::Invalidate),
        1 => (0_u64..70_000).prop_map(Act::Sweep),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn accounting_stays_consistent_after_any_operations(acts in proptest::collection::vec(act(), 0..400)) {
        let mut store = ResponseStore::new(60_000);
        for act in acts {
            match act {
                Act::Insert(number, route, bytes, tag) => {
                    let route = route.to_string();
                    drop(store.insert(key(number, &route), &route, response(bytes, 1, &tag.to_string())));
                }
                Act::Find(number, tag) => drop(store.find(&key(number, "1"), &asks(&tag.to_string()), 0)),
                Act::Invalidate(number) => drop(store.invalidate(key(number, "").target)),
                Act::Sweep(now_ms) => drop(store.sweep(now_ms, 7, |_, _| false)),
            }
            let held: usize = store.places.values().flatten().map(|variant| variant.response.bytes()).sum();
            prop_assert!(store.bytes == held && held <= 60_000);
            prop_assert!(store.places.values().all(|variants| !variants.is_empty()));
            for (route, share) in &store.routes {
                let of_route = store.places.values().flatten().filter(|variant| variant.route == *route);
                prop_assert_eq!(of_route.clone().count(), share.responses);
                prop_assert_eq!(of_route.map(|variant| variant.response.bytes()).sum::<usize>(), share.bytes);
                prop_assert_eq!(store.by_size.contains(&(share.bytes, Arc::clone(route))), share.responses > 0);
                prop_assert!(share.queue.len() <= 2 * share.responses + LEFT_OVER_MAX + 1);
            }
        }
    }
}

#[test]
fn a_compressed_copy_is_counted_once_and_leaves_with_its_response() {
    let (mut store, stored) = (ResponseStore::new(1 << 20), response(1_000, 1, "a"));
    store.insert(key(1, "all"), "r", Arc::clone(&stored));
    let before = store.bytes;
    for _ in 0..2 {
        store.add_encoding(&key(1, "all"), &stored, 0, Bytes::from_static(b"12345"));
    }
    assert_eq!((store.bytes, stored.encoding(0).map(Bytes::len)), (before + 5, Some(5)));
    store.withdraw(&key(1, "all"), &stored);
    store.add_encoding(&key(1, "all"), &stored, 1, Bytes::from_static(b"12345"));
    assert_eq!((store.bytes, stored.encoding(1)), (0, None));
}
