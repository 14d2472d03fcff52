//! The record of recent rejections, failures and slow requests, for `quoratectl requests`. `request/failure.rs` decides
//! what goes in.
//!
//! Each worker has its own record, so a flood of rejections shares no lock between workers. Entries carry the boot clock
//! for the same reason: reading the cluster's time takes a lock. Identified callers and anonymous clients have separate
//! lists, each of which is [`fair`]. Request ids are never keys, because a trusted proxy's clients can choose them.
//! Server errors and slow requests have their own lists, and so have the routes of each team, so that none displaces
//! another's entries.
//!
//! A node that stops hands its record to its next process: see [`saved`]. Times in the record are therefore those of
//! [`record_us`], which reach back beyond the machine's boot.

mod clue;
mod erased;
mod fair;
pub(crate) mod saved;

pub use clue::FailureClue;
pub use erased::erased_consumer;

use crate::forward::connect_cause::ConnectCause;
use access::Stage;
use connections::client_network::client_network;
use erased::SeenErasures;
use fair::FairList;
use machine::{Name, State, Wall, key::KeyId, limit::Rule};
use parking_lot::Mutex;
use reasons::Reason;
use serde::{Deserialize, Serialize};
use std::{
    borrow::Cow,
    cmp::Reverse,
    collections::{BTreeMap, HashMap},
    hash::{BuildHasher, RandomState},
    net::IpAddr,
    ops::RangeInclusive,
    sync::Arc,
};

/// The slots of a node for identified callers, and as many for anonymous clients. A slot takes at most 2 KiB.
const NODE_SLOTS_MAX: usize = 4096;
/// A worker's minimum part of them, so that a node with many cores still has room for many callers on each.
const WORKER_SLOTS_MIN: usize = 512;
/// The lists of a team, and those of slow requests, are this many times smaller.
const SMALL_LIST_DIVISOR: usize = 4;
/// An entry takes one slot, and another for each this many bytes of text.
const SLOT_TEXT_BYTES: usize = 512;
/// Older entries are dropped, so that callers that have left do not keep their share.
const AGE_MAX_US: u64 = 24 * 3600 * 1_000_000;
/// The record's time at the machine's boot. It is 35 years, so that no request has begun before 0.
const BOOTED_US: u64 = 1 << 50;

/// Converts a time by the boot clock to the record's clock.
pub(crate) const fn record_us(boot_us: u64) -> u64 {
    boot_us.saturating_add(BOOTED_US)
}

/// A request that was rejected, failed or was slow. It holds nothing that the access log would redact.
#[derive(Debug, Serialize, Deserialize)]
pub struct RequestFailure {
    /// Not unique if a trusted proxy supplied it.
    pub request_id: Box<str>,
    /// When the request began, by the record's clock.
    pub began_us: u64,
    /// When the gateway admitted it, by the record's clock, or 0.
    pub decided_us: u64,
    /// When the upstream began to respond, by the record's clock, or 0.
    pub answered_us: u64,
    /// When it ended, by the record's clock.
    pub ended_us: u64,
    /// The cluster revision by which it was decided.
    pub revision: u64,
    /// The request's method.
    pub method: Box<str>,
    /// `http` or `https`.
    pub scheme: Cow<'static, str>,
    /// The redacted path, without the query.
    pub path: Box<str>,
    /// The route, if one matched.
    pub route: Option<Name>,
    /// The team that had the route at the time.
    pub team: Option<Name>,
    /// The client's address.
    pub client: IpAddr,
    /// The consumer, if the caller was identified as one, or had the right secret of its invalid key.
    pub consumer: Option<Name>,
    /// The team that had the consumer at the time.
    pub consumer_team: Option<Name>,
    /// The id of the caller's key.
    pub key: Option<KeyId>,
    /// The issuer and subject of the caller's token.
    pub subject: Option<Box<str>>,
    /// The status as in the access log.
    pub status: u16,
    /// The status with which the upstream ended a gRPC call, or 0.
    pub grpc_status: u8,
    /// The last stage that the request entered.
    #[serde(with = "saved::SavedStage")]
    pub stage: Stage,
    /// The problem type of the gateway's own error response, or empty.
    pub problem: Cow<'static, str>,
    /// A code of `docs/reasons.md`.
    #[serde(serialize_with = "saved::write_reason", deserialize_with = "saved::read_reason")]
    pub reason: Reason,
    /// What else is known about the cause.
    pub clue: Option<FailureClue>,
    /// Why its last target could not be reached.
    pub connect_cause: Option<ConnectCause>,
    /// The upstream that the request was meant for, if it got that far.
    pub upstream: Option<Name>,
    /// The target that was tried last.
    pub target: Option<Arc<str>>,
    /// The limit that rejected the request.
    pub limit: Option<Box<LimitRejection>>,
    /// The firewall rules that matched.
    pub firewall_rules: Box<[u64]>,
    /// The policy whose `forbid` could not be evaluated, unless it is hidden from the route's team.
    pub failed_forbid: Option<Name>,
}

/// The limit that rejected a request.
#[derive(Debug, Serialize, Deserialize)]
pub struct LimitRejection {
    /// The limit's name.
    pub name: Name,
    /// The parts of the subject, as operators write them.
    pub subject: Vec<String>,
    /// Whether the client's address is a part of the subject.
    pub is_by_address: bool,
    /// Whether the subject shared the overflow bucket.
    pub is_overflow: bool,
    /// The caller's quota or rate.
    pub rule: Rule,
    /// The part of a quota that is credit.
    pub credit: u64,
    /// The part of a quota that is overage.
    pub overage: u64,
    /// Whether the caller has only what it bought.
    pub is_prepaid: bool,
    /// Whether the cluster counts the limit, and not each node.
    pub is_global: bool,
    /// When the limit admits the subject again, by the record's clock. `None` unless it is used up.
    pub refills_us: Option<u64>,
}

/// Selects failed requests. An empty text matches all.
#[derive(Clone, Copy, Debug, Default)]
pub struct FailureFilter<'q> {
    /// The request's id.
    pub request_id: &'q str,
    /// The name of the route.
    pub route: &'q str,
    /// The name of the consumer.
    pub consumer: &'q str,
    /// The name of the team that had the route.
    pub team: &'q str,
    /// Whether to search the slow requests in place of the failed ones. A search by id covers both.
    pub slow: bool,
    /// The statuses. None means all.
    pub statuses: &'q [RangeInclusive<u16>],
    /// Maximum requests to return.
    pub count_max: usize,
}

/// The result of a search in a node's record. All times are by the record's clock: see [`Self::wall_ms`].
#[derive(Debug)]
pub struct FailureReport {
    /// The matches, in no defined order.
    pub failures: Vec<Arc<RequestFailure>>,
    /// The number of matches beyond `count_max`.
    pub omitted: usize,
    /// No request of the searched kind that ended after this time was dropped. A search by id counts as one for failures.
    pub complete_since_us: u64,
    /// When the oldest request in the record began.
    pub oldest_us: Option<u64>,
    now: (u64, Wall),
}

/// One worker's record. Another thread takes its lock only to search it.
pub(crate) struct WorkerFailures {
    /// The key for the names of groups. It is the same on all workers, so that a search can compare them.
    names: RandomState,
    /// The slots of each list for the failures on routes of no team.
    slots: usize,
    shelves: Mutex<FailureShelves>,
}

#[derive(Default)]
struct FailureShelves {
    /// When the record began, in this process or an earlier one.
    started_us: u64,
    lists: BTreeMap<FailureShelf, FailureLists>,
    erasures: SeenErasures,
}

/// The requests that share lists.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct FailureShelf {
    team: Option<Name>,
    is_slow: bool,
    /// Routine rejections come from the same clients as the few server errors of an incident, and would displace them.
    is_server_error: bool,
}

struct FailureLists {
    /// By consumer or else token subject, then by key or subject.
    identified: FairList<Arc<RequestFailure>, 2>,
    /// By /16, /24 and address, or by /32, /48 and /64.
    anonymous: FairList<Arc<RequestFailure>, 3>,
    complete_since_us: u64,
}

/// A match, with the names of its outermost and innermost group.
type FoundFailure = (Option<u64>, Option<u64>, Arc<RequestFailure>);

impl WorkerFailures {
    pub(crate) fn new(workers: usize, names: RandomState, now_us: u64) -> Self {
        let slots = (NODE_SLOTS_MAX / workers.max(1)).max(WORKER_SLOTS_MIN);
        Self { names, slots, shelves: Mutex::new(FailureShelves { started_us: now_us, ..FailureShelves::default() }) }
    }

    /// Drops the requests of the consumers that were erased since the last call.
    pub(crate) fn forget_erased(&self, state: &State) {
        let unread = self.shelves.lock().erasures.unread;
        // The audit log may be long, so it is read without the lock that the worker takes.
        let found = erased::read(state, unread);
        let has_gap = unread < state.audit.get_min().map_or(state.next_audit, |(first, _)| *first);
        let has_news = has_gap || !found.is_empty();
        let FailureShelves { lists, erasures, .. } = &mut *self.shelves.lock();
        erasures.extend(state, found);
        let is_erased = |one: &Arc<RequestFailure>| erasures.covers(one) || has_gap && erased::is_possible(state, one);
        for lists in lists.values_mut().filter(|_| has_news) {
            lists.identified.remove_all(is_erased);
        }
    }

    pub(crate) fn add(&self, failure: RequestFailure) {
        let (failure, names) = (Arc::new(failure), &self.names);
        let slots = 1 + failure.text_bytes() / SLOT_TEXT_BYTES;
        let mut shelves = self.shelves.lock();
        if shelves.erasures.covers(&failure) {
            return;
        }
        let (is_slow, is_server_error) = (failure.reason == Reason::Slow, failure.status >= 500);
        let shelf = FailureShelf { team: failure.team.clone(), is_slow, is_server_error };
        let lists = shelves.lists_of(shelf, self.slots);
        lists.expire(failure.ended_us);
        let FailureLists { identified, anonymous, complete_since_us } = lists;
        let dropped = |old: Arc<RequestFailure>| *complete_since_us = old.ended_us.max(*complete_since_us);
        if failure.is_identified() {
            let subject = failure.subject.as_deref();
            let caller = names.hash_one((&failure.consumer, subject.filter(|_| failure.consumer.is_none())));
            let credential = names.hash_one((caller, failure.key, subject));
            identified.push([caller, credential], slots, failure, dropped);
        } else {
            anonymous.push(networks(failure.client).map(|network| names.hash_one(network)), slots, failure, dropped);
        }
    }
}

impl FailureShelves {
    /// The lists of a shelf, which are created if needed. `slots` is the size of a large list.
    fn lists_of(&mut self, shelf: FailureShelf, slots: usize) -> &mut FailureLists {
        let room = if shelf.team.is_some() || shelf.is_slow { slots / SMALL_LIST_DIVISOR } else { slots };
        self.lists.entry(shelf).or_insert_with(|| FailureLists::new(room))
    }
}

/// The networks that contain a client, widest first: the length of each prefix, and its bits.
fn networks(client: IpAddr) -> [(u8, u128); 3] {
    match client_network(client) {
        IpAddr::V4(address) => [16, 24, 32].map(|bits| (96 + bits, u128::from(address.to_bits()) >> (32 - bits))),
        IpAddr::V6(address) => [32, 48, 64].map(|bits| (bits, address.to_bits() >> (128 - bits))),
    }
}

impl FailureLists {
    fn new(slots: usize) -> Self {
        Self { identified: FairList::new(slots), anonymous: FairList::new(slots), complete_since_us: 0 }
    }

    fn iter(&self) -> impl Iterator<Item = (&[u64], &Arc<RequestFailure>)> {
        self.identified.iter().chain(self.anonymous.iter())
    }

    fn expire(&mut self, now_us: u64) {
        let cutoff_us = now_us.saturating_sub(AGE_MAX_US);
        self.identified.expire(|failure| failure.ended_us < cutoff_us);
        self.anonymous.expire(|failure| failure.ended_us < cutoff_us);
    }

    /// Like [`Self::expire`], but also finds the entries of an earlier process that were added behind newer ones.
    fn expire_all(&mut self, now_us: u64) {
        let cutoff_us = now_us.saturating_sub(AGE_MAX_US);
        self.identified.remove_all(|failure| failure.ended_us < cutoff_us);
        self.anonymous.remove_all(|failure| failure.ended_us < cutoff_us);
    }
}

impl RequestFailure {
    /// Converts its times to another clock.
    pub(crate) fn with_times(mut self, convert: impl Fn(u64) -> u64) -> Self {
        let refills_us = self.limit.as_mut().and_then(|limit| limit.refills_us.as_mut());
        let times = [&mut self.began_us, &mut self.decided_us, &mut self.answered_us, &mut self.ended_us];
        for at_us in times.into_iter().chain(refills_us).filter(|at_us| **at_us != 0) {
            *at_us = convert(*at_us);
        }
        self
    }

    const fn is_identified(&self) -> bool {
        self.consumer.is_some() || self.subject.is_some()
    }

    /// The bytes of text that a client can influence.
    fn text_bytes(&self) -> usize {
        let parts = self.limit.iter().flat_map(|limit| &limit.subject).map(String::as_str);
        let texts = [&*self.request_id, &*self.method, &*self.path, self.subject.as_deref().unwrap_or_default()];
        texts.into_iter().chain(parts).map(str::len).sum()
    }
}

impl FailureFilter<'_> {
    fn searches(&self, FailureShelf { team, is_slow, is_server_error }: &FailureShelf) -> bool {
        let may_hold =
            |range: &RangeInclusive<u16>| if *is_server_error { *range.end() >= 500 } else { *range.start() < 500 };
        (self.team.is_empty() || team.as_ref().map(Name::as_str) == Some(self.team))
            && (!self.request_id.is_empty() || *is_slow == self.slow)
            && (self.statuses.is_empty() || self.statuses.iter().any(may_hold))
    }

    fn matches(&self, failure: &RequestFailure) -> bool {
        let is =
            |wanted: &str, name: &Option<Name>| wanted.is_empty() || name.as_ref().map(Name::as_str) == Some(wanted);
        (self.request_id.is_empty() || *failure.request_id == *self.request_id)
            && is(self.route, &failure.route)
            && is(self.consumer, &failure.consumer)
            && (self.statuses.is_empty() || self.statuses.iter().any(|range| range.contains(&failure.status)))
    }
}

impl FailureReport {
    /// Searches the records of a node's workers. `now` is a reading of the record's clock and of the cluster's wall clock.
    pub(crate) fn search<'w>(
        records: impl Iterator<Item = &'w WorkerFailures>,
        filter: FailureFilter<'_>,
        now: (u64, Wall),
    ) -> Self {
        let mut report = Self { failures: Vec::new(), omitted: 0, complete_since_us: 0, oldest_us: None, now };
        let mut found: Vec<FoundFailure> = Vec::new();
        for record in records {
            let mut shelves = record.shelves.lock();
            let since_us = shelves.started_us.max(now.0.saturating_sub(AGE_MAX_US));
            report.complete_since_us = report.complete_since_us.max(since_us);
            shelves.lists.values_mut().for_each(|lists| lists.expire_all(now.0));
            for (shelf, lists) in shelves.lists.iter().filter(|(shelf, _)| filter.searches(shelf)) {
                if shelf.is_slow == filter.slow {
                    report.complete_since_us = report.complete_since_us.max(lists.complete_since_us);
                }
                for (groups, failure) in lists.iter() {
                    report.oldest_us = Some(report.oldest_us.unwrap_or(u64::MAX).min(failure.began_us));
                    if filter.matches(failure) {
                        found.push((groups.first().copied(), groups.last().copied(), Arc::clone(failure)));
                    }
                }
            }
            // A team may have been deleted.
            shelves.lists.retain(|_, lists| lists.complete_since_us > since_us || lists.iter().next().is_some());
        }
        report.omitted = found.len().saturating_sub(filter.count_max);
        if filter.request_id.is_empty() {
            found.sort_by_key(|(.., failure)| Reverse(failure.began_us));
        } else {
            found = in_turns(found);
        }
        report.failures = found.into_iter().take(filter.count_max).map(|(.., failure)| failure).collect();
        report
    }

    /// Converts a time by the record's clock to the cluster's wall clock.
    #[must_use]
    pub const fn wall_ms(&self, at_us: u64) -> u64 {
        let (now_us, Wall(now_ms)) = self.now;
        now_ms.saturating_mul(1000).saturating_add(at_us).saturating_sub(now_us) / 1000
    }
}

/// Orders requests that share an id so that clients, and their networks, take turns. Identified callers and earlier
/// requests go first. A client that repeats another's id then cannot push that request out of the reply.
fn in_turns(mut found: Vec<FoundFailure>) -> Vec<FoundFailure> {
    found.sort_by_key(|(.., failure)| failure.began_us);
    let (mut of_client, mut of_network) = (HashMap::new(), HashMap::new());
    let turn = |(network, client, failure): &FoundFailure| {
        let round: usize = *of_client.entry(*client).and_modify(|count| *count += 1).or_default();
        let place: usize = *of_network.entry((*network, round)).and_modify(|count| *count += 1).or_default();
        (round, place, !failure.is_identified())
    };
    let turns: Vec<_> = found.iter().map(turn).collect();
    let mut ordered: Vec<_> = turns.into_iter().zip(found).collect();
    ordered.sort_by_key(|(turn, _)| *turn);
    ordered.into_iter().map(|(_, one)| one).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{Ipv4Addr, Ipv6Addr};

    pub(super) fn failure(id: &str, consumer: Option<&str>, client: IpAddr, at_us: u64) -> RequestFailure {
        RequestFailure {
            request_id: id.into(),
            began_us: at_us,
            decided_us: 0,
            answered_us: 0,
            ended_us: at_us,
            revision: 1,
            method: "GET".into(),
            scheme: "http".into(),
            path: "/".into(),
            route: None,
            team: None,
            consumer_team: None,
            client,
            consumer: consumer.map(|name| Name::new(name).unwrap()),
            key: None,
            subject: None,
            status: 403,
            grpc_status: 0,
            stage: Stage::Authorize,
            problem: "".into(),
            reason: Reason::UpstreamError,
            clue: None,
            connect_cause: None,
            upstream: None,
            target: None,
            limit: None,
            firewall_rules: Box::default(),
            failed_forbid: None,
        }
    }

    fn record() -> WorkerFailures {
        WorkerFailures::new(64, RandomState::new(), 0)
    }

    pub(super) fn search(record: &WorkerFailures, request_id: &str, now_us: u64) -> FailureReport {
        let filter = FailureFilter { request_id, count_max: 5, ..FailureFilter::default() };
        FailureReport::search([record].into_iter(), filter, (now_us, Wall(0)))
    }

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn floods_leave_the_entries_of_other_clients() {
        type FloodClient = fn(u32) -> (Option<&'static str>, IpAddr);
        let floods: [FloodClient; 6] = [
            |_| (None, ip("192.0.2.66")),
            |n| (None, Ipv4Addr::from_bits(0xc000_0300 + n).into()),
            |n| (None, Ipv6Addr::from_bits(0x2001_0db8_0001_0002 << 64 | u128::from(n)).into()),
            |n| (None, Ipv6Addr::from_bits((0x2001_0db8_0002_0000 + u128::from(n)) << 64).into()),
            |n| (None, Ipv6Addr::from_bits((0x2001_0db8_0002 + u128::from(n)) << 80).into()),
            |n| (Some("noisy"), Ipv4Addr::from_bits(n << 16).into()),
        ];
        for (place, flood) in floods.into_iter().enumerate() {
            let record = record();
            for (consumer, client) in [(Some("acme"), "192.0.2.66"), (None, "192.0.2.1"), (None, "2001:db8:1:3::1")] {
                record.add(failure("kept", consumer, ip(client), 1));
            }
            for n in 0..2000 {
                let (consumer, client) = flood(n);
                record.add(failure("flood", consumer, client, 2 + u64::from(n)));
            }
            let (kept, flooded) = (search(&record, "kept", 3000), search(&record, "flood", 3000));
            // In the fifth flood, the last client is one of more /48s than the list has slots.
            assert_eq!(kept.failures.len(), if place == 4 { 2 } else { 3 }, "flood {place}");
            assert!(flooded.omitted < WORKER_SLOTS_MIN && flooded.complete_since_us > 1000, "flood {place}");
            assert_eq!(kept.oldest_us, Some(1));
        }
    }

    #[test]
    fn anonymous_requests_from_everywhere_displace_no_consumer() {
        let record = record();
        (0..WORKER_SLOTS_MIN).for_each(|_| record.add(failure("kept", Some("acme"), ip("192.0.2.1"), 1)));
        (0..2000).for_each(|n| record.add(failure("flood", None, Ipv4Addr::from_bits(n << 16).into(), 2)));
        assert_eq!(search(&record, "kept", 3).omitted + 5, WORKER_SLOTS_MIN);
    }

    #[test]
    fn neither_slow_requests_nor_other_routes_displace_the_failures_of_a_team() {
        let (record, one) = (record(), |id| failure(id, Some("acme"), ip("192.0.2.1"), 1));
        let of = |team, id| RequestFailure { team: Name::new(team).ok(), ..one(id) };
        record.add(of("shop", "kept"));
        for _ in 0..1000 {
            [one("flood"), of("bank", "flood"), RequestFailure { reason: Reason::Slow, ..of("shop", "slow") }]
                .into_iter()
                .for_each(|failure| record.add(failure));
        }
        let filter = FailureFilter { team: "shop", count_max: 5, ..FailureFilter::default() };
        let found = FailureReport::search([&record].into_iter(), filter, (2, Wall(0)));
        assert_eq!((found.failures.len(), found.omitted, found.complete_since_us), (1, 0, 0));
        assert_eq!(search(&record, "slow", 2).omitted + 5, WORKER_SLOTS_MIN / SMALL_LIST_DIVISOR);
    }

    #[test]
    fn a_clients_rejections_neither_displace_nor_hide_its_server_errors() {
        for consumer in [None, Some("acme")] {
            let (record, one) = (record(), |at_us| failure("a", consumer, ip("192.0.2.1"), at_us));
            [504, 502].into_iter().for_each(|status| record.add(RequestFailure { status, ..one(1) }));
            (2..2000).for_each(|at_us| record.add(one(at_us)));
            let statuses = [504..=504, 590..=599];
            let filter = FailureFilter { statuses: &statuses, count_max: 5, ..FailureFilter::default() };
            let found = FailureReport::search([&record].into_iter(), filter, (2000, Wall(0)));
            assert_eq!((found.failures.len(), found.omitted, found.complete_since_us), (1, 0, 0));
        }
    }

    #[test]
    fn repeating_an_id_hides_no_other_request() {
        let record = record();
        for n in 0..400 {
            record.add(failure("id", None, Ipv4Addr::from_bits(0xc633_6400 + n).into(), n.into()));
            record.add(failure("id", Some("noisy"), ip("198.51.100.1"), n.into()));
            if n == 200 {
                record.add(failure("id", Some("acme"), ip("198.51.100.1"), 200));
                record.add(failure("id", None, ip("192.0.2.1"), 200));
            }
        }
        let found = search(&record, "id", 400).failures;
        assert!(found.iter().any(|one| one.consumer.as_ref().is_some_and(|name| name.as_str() == "acme")));
        assert!(found.iter().any(|one| one.client == ip("192.0.2.1")));
    }

    #[test]
    fn long_entries_take_more_slots() {
        let record = record();
        let long = || RequestFailure { path: "x".repeat(SLOT_TEXT_BYTES).into(), ..failure("a", None, ip("::1"), 1) };
        (0..1000).for_each(|_| record.add(long()));
        assert_eq!(search(&record, "", 2).omitted + 5, WORKER_SLOTS_MIN / 2);
    }

    #[test]
    fn entries_expire_after_a_day() {
        let record = record();
        record.add(failure("a", None, ip("::1"), 7));
        assert_eq!(search(&record, "a", AGE_MAX_US + 7).failures.len(), 1);
        let later = search(&record, "a", AGE_MAX_US + 8);
        assert_eq!((later.failures.len(), later.complete_since_us, later.oldest_us), (0, 8, None));
    }
}
