//! The `RateLimit-Policy` and `RateLimit` headers of draft-ietf-httpapi-ratelimit-headers-11 (structured fields, RFC
//! 9651). They are set on every response to a request that reached the limit stage.
//!
//! `RateLimit-Policy` reports the configuration: `"burst";q=200;w=2` for a rate of 100/s with a burst of 200, which is
//! 200 within two seconds, and `"plan";q=10000;w=86400` for a quota. `qu="tokens"` follows if the limit counts
//! something other than requests. A unit that the draft does not register is repeated in `quorate-unit`. It stays in
//! `qu` too: clients read it there, and without `qu` the quota would mean requests.
//!
//! A limit on requests in flight has no window: `"parallel";q=4;qu="concurrent-requests"`. Its `r` is the limit less the
//! caller's requests on this node.
//!
//! `RateLimit` reports what this node knows without asking the cluster. For a limit with `scope: node` that is exact.
//! For a cluster limit, `r` is the tokens that this node holds plus those that no node held when the cluster last
//! responded, about a second ago. Other nodes may have taken some of the latter since. `t` is then 1, because a node
//! asks about once a second. `t` is 0 if no tokens are known to be left and the cluster has not denied any, because the
//! node would ask immediately. Only on a rejection is `t` the time until a retry, as in `Retry-After`. Shadow limits
//! are omitted, because no client should slow down for them.
//!
//! A route's `limit_headers` can add `a` and `w`, as draft 12 calls `r` and `t`, and the headers of [`older`].

mod older;

use crate::{forward::headers::OwnFields, io::memory::PooledBuffer};
use http::{HeaderName, HeaderValue};
use machine::{
    Wall,
    limit::{Rate, Rule},
};
use older::OlderLimitFields;
use resources::{
    compile::{CallerAmount, CompiledLimit},
    document::LimitHeaders,
};
use smallvec::SmallVec;
use std::fmt::Write;
use strict_http::http1::is_named;

const RATE_LIMIT: HeaderName = HeaderName::from_static("ratelimit");
const RATE_LIMIT_POLICY: HeaderName = HeaderName::from_static("ratelimit-policy");
/// The prefix of the headers of older drafts. An upstream may still send them, and they would contradict the gateway's.
const OLDER: &str = "ratelimit-";
/// The units that the draft allows in `qu`.
const REGISTERED_UNITS: [&str; 3] = ["requests", "content-bytes", "concurrent-requests"];
/// The largest integer of a structured field.
const INTEGER_MAX: u64 = 999_999_999_999_999;

/// The status of one limit, as reported to a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RateLimitStatus {
    /// Remaining tokens, as far as this node knows.
    pub(crate) left: u64,
    /// For how many seconds the client should rely on `left`.
    pub(crate) seconds: u64,
}

/// The parts of a route's rate limit headers that are the same for every request.
#[derive(Clone, Debug, Default)]
pub(crate) struct RateLimitFields {
    policy: Option<HeaderValue>,
    /// `"burst";r=` for each limit.
    items: Vec<String>,
    /// `"burst";q=` and the parameters after the window, for each limit.
    policy_items: Vec<(String, String)>,
    has_draft_12: bool,
    older: Option<Box<OlderLimitFields>>,
}

impl RateLimitFields {
    pub(crate) fn of<'l>(limits: impl Iterator<Item = &'l CompiledLimit> + Clone, forms: &[LimitHeaders]) -> Self {
        let older = OlderLimitFields::of(limits.clone(), forms).map(Box::new);
        let mut fields = Self { has_draft_12: forms.contains(&LimitHeaders::Draft12), older, ..Self::default() };
        let mut policy = String::new();
        for limit in limits {
            // A limit name needs no escaping in a quoted string.
            let (name, comma) = (limit.name.as_str(), if policy.is_empty() { "" } else { ", " });
            let _ = write!(policy, "{comma}\"{name}\";q={}", limit.rule.burst().min(INTEGER_MAX));
            if let Some(window) = window_seconds(&limit.rule) {
                let _ = write!(policy, ";w={}", window.min(INTEGER_MAX));
            }
            let before_unit = policy.len();
            if let Some(unit) = &limit.unit {
                let _ = write!(policy, ";qu=\"{unit}\"");
                if !REGISTERED_UNITS.contains(&unit.as_str()) {
                    let _ = write!(policy, ";quorate-unit=\"{unit}\"");
                }
            }
            let units = policy.get(before_unit..).unwrap_or_default().to_owned();
            fields.policy_items.push((format!("\"{name}\";q="), units));
            fields.items.push(format!("\"{name}\";r="));
        }
        fields.policy = HeaderValue::try_from(policy).ok().filter(|policy| !policy.is_empty());
        fields
    }

    /// Whether a header can name the end of a cluster quota's month. Only the subject's bucket knows that end, so it must
    /// be read into [`CallerAmount::window_end`].
    #[inline]
    pub(crate) fn names_month_end(&self) -> bool {
        self.older.as_ref().is_some_and(|older| older.names_month_end())
    }

    /// Sets the headers on a response, replacing the upstream's. `statuses` has one entry for each limit. If it is
    /// empty, the request did not reach the limit stage and no header is set. `amounts` are the caller's, if they can
    /// differ from the limits' own.
    pub(crate) fn write(
        &self,
        ours: &mut OwnFields<'_>,
        statuses: &[RateLimitStatus],
        amounts: Option<&[CallerAmount]>,
        now: impl FnOnce() -> Wall,
    ) {
        let Some(policy) = self.policy.as_ref().filter(|_| !statuses.is_empty()) else { return };
        if let OwnFields::Map(headers) = ours {
            let older: SmallVec<HeaderName, 4> =
                headers.keys().filter(|name| name.as_str().starts_with(OLDER)).cloned().collect();
            for name in older {
                headers.remove(name);
            }
        }
        let mut text = PooledBuffer::take();
        let mut digits = itoa::Buffer::new();
        match amounts {
            None => ours.set(RATE_LIMIT_POLICY, policy),
            Some(amounts) => {
                self.write_policy(&mut text, amounts);
                if text.is_empty() {
                    return;
                }
                ours.set_text(RATE_LIMIT_POLICY, &text);
                text.clear();
            }
        }
        for (place, (item, status)) in self.items.iter().zip(statuses).enumerate() {
            if amounts.and_then(|amounts| amounts.get(place)).is_some_and(CallerAmount::is_unlimited) {
                continue;
            }
            if !text.is_empty() {
                text.extend_from_slice(b", ");
            }
            text.extend_from_slice(item.as_bytes());
            text.extend_from_slice(digits.format(status.left.min(INTEGER_MAX)).as_bytes());
            text.extend_from_slice(b";t=");
            text.extend_from_slice(digits.format(status.seconds.min(INTEGER_MAX)).as_bytes());
            if self.has_draft_12 {
                write_draft_12(&mut text, *status);
            }
        }
        ours.set_text(RATE_LIMIT, &text);
        if let Some(older) = &self.older {
            older.write(ours, statuses, amounts.unwrap_or_default(), now());
        }
    }

    /// Writes the policy of one caller. It leaves out the limits that do not bound this caller.
    fn write_policy(&self, text: &mut PooledBuffer, amounts: &[CallerAmount]) {
        let mut digits = itoa::Buffer::new();
        for ((name, units), amount) in
            self.policy_items.iter().zip(amounts).filter(|(_, amount)| !amount.is_unlimited())
        {
            if !text.is_empty() {
                text.extend_from_slice(b", ");
            }
            text.extend_from_slice(name.as_bytes());
            text.extend_from_slice(digits.format(amount.rule.burst()).as_bytes());
            if let Some(window) = window_seconds(&amount.rule) {
                text.extend_from_slice(b";w=");
                text.extend_from_slice(digits.format(window.min(INTEGER_MAX)).as_bytes());
            }
            text.extend_from_slice(units.as_bytes());
        }
    }
}

#[inline(never)]
fn write_draft_12(text: &mut PooledBuffer, status: RateLimitStatus) {
    for (name, number) in [(b";a=", status.left), (b";w=", status.seconds)] {
        text.extend_from_slice(name);
        text.extend_from_slice(itoa::Buffer::new().format(number.min(INTEGER_MAX)).as_bytes());
    }
}

/// Whether [`RateLimitFields::write`] replaces an upstream header with this name.
pub(crate) fn is_rate_limit_field(name: &[u8]) -> bool {
    name.split_first_chunk::<9>()
        .is_some_and(|(begin, rest)| matches!(rest, [] | [b'-', ..]) && is_named(begin, b"ratelimit"))
}

/// The seconds in which a limit grants its whole burst or quota.
fn window_seconds(rule: &Rule) -> Option<u64> {
    match rule {
        Rule::Rate(Rate { tokens, period_us, burst }) => {
            let us = u128::from(*burst) * u128::from(*period_us) / u128::from((*tokens).max(1));
            Some(seconds(u64::try_from(us).unwrap_or(u64::MAX)).max(1))
        }
        // The longest month: a client that spreads a quota over this time stays within it in any month.
        Rule::Quota(quota) => Some(quota.window.longest_ms() / 1_000),
        Rule::InFlight(_) => None,
    }
}

/// How long a client must wait for tokens that are due in `due_us` of cluster time. A rate refills by the cluster's
/// `tick`, which runs slightly slower than any clock so that no rate is ever exceeded. Without a correction for that
/// drift, the client would retry too early. Quota windows follow UTC.
pub(crate) const fn wait_us(rule: &Rule, due_us: u64) -> u64 {
    match rule {
        Rule::Rate(_) => allowances::with_drift(due_us),
        Rule::Quota(_) | Rule::InFlight(_) => due_us,
    }
}

/// Whole seconds, rounded up.
pub(crate) const fn seconds(us: u64) -> u64 {
    us.div_ceil(1_000_000)
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::{
        Name,
        limit::{Quota, Window},
    };
    use resources::document::{Per, Scope};

    fn limit(name: &str, rule: Rule) -> CompiledLimit {
        let name = Name::new(name).unwrap();
        let (per, scope) = (vec![Per::Key], Scope::Cluster);
        CompiledLimit {
            name,
            revision: 1,
            rule,
            per,
            scope,
            is_enforced: true,
            subjects_max: None,
            exempt_networks: Vec::new(),
            delay_max: None,
            unbilled_statuses: Vec::new(),
            unit: None,
            admits_locally: false,
            plans: None,
        }
    }

    fn rate(tokens: u64, period_us: u64, burst: u64) -> Rule {
        Rule::Rate(Rate { tokens, period_us, burst })
    }

    fn quota(amount: u64, window: Window) -> Rule {
        Rule::Quota(Quota { amount, window })
    }

    fn written(limits: &[CompiledLimit], statuses: &[RateLimitStatus]) -> Vec<(String, String)> {
        let mut headers = http::HeaderMap::new();
        headers.insert("ratelimit", HeaderValue::from_static("\"theirs\";r=1"));
        headers.insert("ratelimit-remaining", HeaderValue::from_static("1"));
        RateLimitFields::of(limits.iter(), &[]).write(&mut OwnFields::Map(&mut headers), statuses, None, || Wall(0));
        headers.iter().map(|(name, value)| (name.to_string(), value.to_str().unwrap().to_owned())).collect()
    }

    #[test]
    fn the_wait_for_a_rate_allows_for_the_slower_cluster_clock() {
        // The tick advances 99 us in 100: ten of its seconds take 10.101 s.
        assert_eq!(seconds(wait_us(&rate(1, 10_000_000, 1), 10_000_000)), 11);
        assert_eq!(seconds(wait_us(&quota(1, Window::Day), 10_000_000)), 10);
    }

    #[test]
    fn ratelimit_policy_states_quota_and_window() {
        for (rule, text) in [
            (rate(100, 1_000_000, 200), "q=200;w=2"),
            (rate(1, 60_000_000, 1), "q=1;w=60"),
            (rate(1_000, 1_000_000, 1), "q=1;w=1"),
            (rate(3, 1_000_000, 10), "q=10;w=4"),
            (quota(7, Window::Minute), "q=7;w=60"),
            (quota(7, Window::Hour), "q=7;w=3600"),
            (quota(10_000, Window::Day), "q=10000;w=86400"),
            (quota(7, Window::Month), "q=7;w=2678400"),
            (quota(u64::MAX, Window::Day), "q=999999999999999;w=86400"),
        ] {
            let fields = RateLimitFields::of([limit("l.1", rule)].iter(), &[]);
            assert_eq!(fields.policy.unwrap(), format!("\"l.1\";{text}"));
        }
    }

    #[test]
    fn every_limit_is_listed_and_replaces_the_upstreams_headers() {
        let limits = [limit("burst", rate(100, 1_000_000, 200)), limit("plan", quota(10_000, Window::Day))];
        let statuses = [RateLimitStatus { left: 150, seconds: 1 }, RateLimitStatus { left: u64::MAX, seconds: 0 }];
        assert_eq!(
            written(&limits, &statuses),
            [
                ("ratelimit".to_owned(), "\"burst\";r=150;t=1, \"plan\";r=999999999999999;t=0".to_owned()),
                ("ratelimit-policy".to_owned(), "\"burst\";q=200;w=2, \"plan\";q=10000;w=86400".to_owned()),
            ]
        );
    }

    #[test]
    fn only_ratelimit_headers_of_any_draft_are_replaced() {
        assert!(is_rate_limit_field(b"RateLimit") && is_rate_limit_field(b"RateLimit-Remaining"));
        assert!(!is_rate_limit_field(b"ratelimited") && !is_rate_limit_field(b"x-ratelimit-limit"));
    }

    #[test]
    fn without_limits_the_upstreams_headers_are_kept() {
        assert_eq!(written(&[], &[])[0].1, "\"theirs\";r=1");
        assert_eq!(written(&[limit("burst", rate(1, 1, 1))], &[]).len(), 2);
    }
}
