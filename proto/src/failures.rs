//! Selects failed requests by status and time, and groups them. Nodes do this in their own records.

use crate::admin::{FailedRequest, FailureGroup, FailuresReply};
use std::{
    cmp::Reverse,
    collections::BTreeMap,
    ops::{Range, RangeInclusive},
};

/// Maximum requests in a list, which keeps a node's reply below gRPC's 4 MiB.
pub const LISTED_MAX: u32 = 500;
/// Maximum groups in a summary. Each holds one request, so this bounds the reply too.
pub const GROUPS_MAX: usize = 200;
/// Maximum entries in a list of statuses. Each is compared with every recorded request.
const STATUSES_MAX: usize = 32;

/// Parses statuses and classes that are separated by commas, such as `5xx,429`. An empty text gives none.
///
/// # Errors
/// An entry is neither, or there are too many. The error does not repeat the text, which may be a pasted secret.
pub fn parse_statuses(text: &str) -> Result<Vec<RangeInclusive<u16>>, String> {
    if text.is_empty() {
        return Ok(Vec::new());
    }
    if text.split(',').count() > STATUSES_MAX {
        return Err(format!("must have at most {STATUSES_MAX} entries"));
    }
    let parse = |entry: &str| {
        let digit = |byte: u8| u16::from(byte - b'0');
        match *entry.trim().as_bytes() {
            [class @ b'1'..=b'5', b'x' | b'X', b'x' | b'X'] => Some(digit(class) * 100..=digit(class) * 100 + 99),
            [class @ b'1'..=b'9', tens @ b'0'..=b'9', ones @ b'0'..=b'9'] => {
                let status = digit(class) * 100 + digit(tens) * 10 + digit(ones);
                Some(status..=status)
            }
            _ => None,
        }
    };
    let statuses: Option<Vec<_>> = text.split(',').map(parse).collect();
    statuses.ok_or_else(|| "must be statuses or classes, separated by commas, such as 504 or 5xx,429".to_owned())
}

/// The place of a group in a summary: server errors first, because routine rejections outnumber them.
#[must_use]
pub const fn group_rank(status: u32, count: u64) -> (bool, Reverse<u64>) {
    (status < 500, Reverse(count))
}

/// The times at which a selected request may have begun.
#[must_use]
pub const fn times(since_ms: u64, until_ms: u64) -> Range<u64> {
    since_ms..if until_ms == 0 { u64::MAX } else { until_ms }
}

/// Orders requests, which are newest first, so that their callers take turns. A flood then cannot push the requests of
/// another caller out of a list. `caller` gives a request's identified caller and its address. Anonymous clients take
/// turns by address, and together count as one caller.
pub fn in_turns<T, C: Ord, A: Ord>(requests: &mut [T], caller: impl Fn(&T) -> (Option<C>, A)) {
    fn turn<K: Ord>(turns: &mut BTreeMap<K, usize>, key: K) -> usize {
        *turns.entry(key).and_modify(|turn| *turn += 1).or_default()
    }
    let (mut of_address, mut of_caller) = (BTreeMap::new(), BTreeMap::new());
    requests.sort_by_cached_key(|one| match caller(one) {
        (None, address) => turn(&mut of_address, address),
        (Some(_), _) => 0,
    });
    requests.sort_by_cached_key(|one| turn(&mut of_caller, caller(one).0));
}

impl FailuresReply {
    /// Keeps `count_max` requests, the newest of each caller [`in_turns`], and counts the others as omitted.
    pub fn limit(&mut self, count_max: u32) {
        let further = self.requests.len().saturating_sub(count_max as usize);
        in_turns(&mut self.requests, |one| {
            ([&one.consumer, &one.subject].into_iter().find(|name| !name.is_empty()).cloned(), one.client.clone())
        });
        self.requests.truncate(count_max as usize);
        self.requests.sort_by_key(|one| Reverse(one.time_ms));
        self.omitted = self.omitted.saturating_add(further as u64);
    }

    /// Joins the groups of the same kind, orders them, and keeps at most [`GROUPS_MAX`].
    pub fn merge_groups(&mut self) {
        let mut merged: BTreeMap<_, (u64, u64, FailedRequest)> = BTreeMap::new();
        for FailureGroup { count, first_ms, latest } in self.groups.drain(..) {
            let Some(one) = latest else { continue };
            let limit = one.limit.as_ref().map(|limit| limit.name.clone());
            let kind = (one.route.clone(), one.status, one.grpc_status, one.reason.clone(), one.detail.clone(), limit);
            let (sum, oldest_ms, latest) = merged.entry(kind).or_insert((0, first_ms, FailedRequest::default()));
            (*sum, *oldest_ms) = (sum.saturating_add(count), first_ms.min(*oldest_ms));
            if one.time_ms >= latest.time_ms {
                *latest = one;
            }
        }
        let mut merged: Vec<_> = merged.into_values().collect();
        merged.sort_by_key(|(count, _, latest)| group_rank(latest.status, *count));
        let further = merged.iter().skip(GROUPS_MAX).map(|(count, ..)| *count);
        self.ungrouped = further.fold(self.ungrouped, u64::saturating_add);
        let group = |(count, first_ms, latest)| FailureGroup { count, first_ms, latest: Some(latest) };
        self.groups = merged.into_iter().take(GROUPS_MAX).map(group).collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A reply with a group for each request, of which each is later than the one before.
    fn reply(requests: impl IntoIterator<Item = (String, u32)>) -> FailuresReply {
        let group = |(time_ms, (route, status))| FailureGroup {
            count: 1,
            first_ms: time_ms,
            latest: Some(FailedRequest { time_ms, route, status, ..FailedRequest::default() }),
        };
        FailuresReply { groups: (1..).zip(requests).map(group).collect(), ..FailuresReply::default() }
    }

    #[test]
    fn statuses_are_numbers_or_classes() {
        assert_eq!(parse_statuses("5xx, 429,4XX"), Ok(vec![500..=599, 429..=429, 400..=499]));
        for wrong in ["5", "50x", "6xx", "099", "5000", "504,", ",", "+50", "500-599", &["504"; 33].join(",")] {
            assert!(parse_statuses(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn groups_of_one_kind_are_joined() {
        let requests = [401, 504, 401, 429, 504, 401].map(|status| ("a".to_owned(), status));
        let mut all = reply(requests);
        all.merge_groups();
        let described =
            |it: &FailureGroup| it.latest.as_ref().map(|one| (one.status, it.count, it.first_ms, one.time_ms));
        let groups: Vec<_> = all.groups.iter().filter_map(described).collect();
        assert_eq!(groups, [(504, 2, 2, 5), (401, 3, 1, 6), (429, 1, 4, 4)]);
    }

    #[test]
    fn a_limit_counts_the_omitted_requests() {
        let mut reply =
            FailuresReply { requests: vec![FailedRequest::default(); 3], omitted: 70, ..FailuresReply::default() };
        reply.limit(1);
        assert_eq!((reply.requests.len(), reply.omitted), (1, 72));
    }

    #[test]
    fn floods_leave_room_in_a_list_for_every_other_caller() {
        let floods = (0..100).flat_map(|address| [(Some("noisy"), 0), (None, address % 2)]);
        let mut requests = Vec::from_iter(floods.chain([(Some("acme"), 0), (None, 7)]));
        in_turns(&mut requests, |one| *one);
        assert!(requests[..3].contains(&(Some("acme"), 0)) && requests[..7].contains(&(None, 7)), "{requests:?}");
    }

    #[test]
    fn a_full_summary_keeps_server_errors_and_counts_the_rest() {
        let rejected = (0..GROUPS_MAX).flat_map(|route| [(route.to_string(), 401), (route.to_string(), 401)]);
        let mut all = reply(rejected.chain([("z".to_owned(), 504)]));
        all.merge_groups();
        assert_eq!((all.groups.len(), all.groups[0].count, all.ungrouped), (GROUPS_MAX, 1, 2));
    }
}
