//! The values of limits on requests in flight. Each list continues the one of the same name in `upkeep.rs` or
//! `values.rs`.

use machine::{
    At, Feature, Name, Record, RecordKey, Tick, Wall,
    allowance::{Acquire, BucketId, Buckets, PlaceGrant, PlaceUpkeep, Recall, Sharing},
    bucket::{BucketReport, Limit, PlaceReport, Terms},
    limit::Rule,
};
use std::sync::Arc;

pub(super) const RULE: Rule = Rule::InFlight(3);

fn id() -> BucketId {
    BucketId { limit: Name::new("parallel").unwrap(), subject: b"acme".as_slice().into() }
}

pub(super) fn reports() -> Vec<BucketReport> {
    vec![
        PlaceReport::Keeps { places: 95, round: 96 }.into(),
        PlaceReport::Wants { places: 97, grace_us: 2_500_000 }.into(),
    ]
}

pub(super) fn grants() -> Vec<PlaceGrant> {
    vec![PlaceGrant { bucket: id(), places: 98, tenancy: 99, reusable: 100, next_round: 102, full_round: 101 }]
}

pub(super) fn recall() -> Recall {
    Recall::places(2, id(), 103)
}

pub(super) fn record_keys() -> Vec<RecordKey> {
    vec![RecordKey::Places(id()), RecordKey::PlaceUpkeep]
}

/// A bucket with an open round and two holders, of which one has lost its tenancy.
pub(super) fn records() -> Vec<Record> {
    let limit = Limit { rule: RULE, generation: 1, changed: Tick(0), spent_until: Wall(0) };
    let (limits, mut buckets) = (imbl::OrdMap::unit(id().limit, limit), Buckets::default());
    let acquire = |node| {
        let reports = reports().into_iter().map(|report| (id(), report)).collect();
        Acquire { node, incarnation: 104 + node, request: 107, reports, wants: Vec::new() }
    };
    let (at, terms) = (At { tick: Tick(108), wall: Wall(109) }, Terms { ttl_us: 2_000_000, margin_us: 0 });
    buckets.serve(&limits, at, terms, Sharing::at_level(Feature::InFlight.level(), 3), &[acquire(1), acquire(2)]);
    buckets.end_tenancy(1, 0, Tick(110));
    let upkeep = PlaceUpkeep { swept: Some(id()), ..buckets.places.upkeep.clone() };
    vec![Record::Places(Arc::new(buckets.peek_places(at, &id()))), Record::PlaceUpkeep(upkeep)]
}
