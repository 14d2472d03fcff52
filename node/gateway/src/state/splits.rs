//! Counts the requests of a split that can be rolled back: how many went to each part, and how many of those failed or
//! were too slow. Each worker keeps its own counts, and only for routes with `split_return`. The leader decides on a
//! rollback from the counts of all nodes.

use crate::forward::{NO_ANSWER_IN_TIME, UpstreamPool};
use access::problem::Rejection;
use http::StatusCode;
use machine::{Name, Registry};
use metrics::gauge;
use resources::{compile::CompiledRoute, document::SplitReturn};
use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};

/// Exports how many splits have been rolled back. Also called at startup, because rollbacks may have happened earlier.
pub(crate) fn export_returns_metric(registry: &Registry) {
    gauge!(metric_names::SPLIT_RETURNS).set(u32::try_from(registry.split_returns.len()).unwrap_or(u32::MAX));
}

/// The request counts of a split, by part.
pub(crate) struct SplitMeter {
    route: Arc<CompiledRoute>,
    parts: Vec<PartMeter>,
}

struct PartMeter {
    upstream: Name,
    requests: AtomicU64,
    failed: AtomicU64,
    late: AtomicU64,
}

/// The request counts of one part of a split on this node, since the route last changed or the node started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SplitStatus {
    /// The route.
    pub route: Name,
    /// The revision of the route's document.
    pub revision: u64,
    /// When the split is rolled back, and to which upstream.
    pub rule: SplitReturn,
    /// The upstream of this part.
    pub upstream: Name,
    /// Requests sent to this part.
    pub requests: u64,
    /// Requests that got a 5xx response or none.
    pub failed: u64,
    /// Requests whose response began later than the rule allows.
    pub late: u64,
}

impl SplitMeter {
    /// Returns `None` if the route has no `split_return`. Keeps the counts of `before` if the route's revision is
    /// unchanged.
    pub(crate) fn of(route: &Arc<CompiledRoute>, before: Option<&Arc<Self>>) -> Option<Arc<Self>> {
        route.split_return()?;
        if let Some(before) = before.filter(|before| before.route.revision() == route.revision()) {
            return Some(Arc::clone(before));
        }
        let part = |upstream: &Name| PartMeter {
            upstream: upstream.clone(),
            requests: AtomicU64::new(0),
            failed: AtomicU64::new(0),
            late: AtomicU64::new(0),
        };
        let parts = route.split.iter().map(|(upstream, _)| part(&upstream.name)).collect();
        Some(Arc::new(Self { route: Arc::clone(route), parts }))
    }

    /// The upstream that gets all requests, if the split has been rolled back.
    pub(crate) fn returned_to(&self, registry: &Registry) -> Option<&Name> {
        registry.split_returns.get(&self.route.name)?;
        Some(&self.route.split_return()?.to)
    }

    /// Records the outcome of a request. `is_timeout_shortened` says whether it had the caller's own, shorter deadline.
    pub(crate) fn note(
        &self,
        pool: &UpstreamPool,
        answer: Result<StatusCode, &Rejection>,
        took_us: u64,
        is_timeout_shortened: bool,
    ) {
        let name = &pool.upstream().name;
        let Some(part) = self.parts.iter().find(|part| part.upstream == *name) else { return };
        let latest = self.route.split_return().and_then(|rule| rule.latency);
        let is_late = latest.is_some_and(|latest| u128::from(took_us) > latest.duration().as_micros());
        let has_failed = match answer {
            Ok(status) => status.is_server_error(),
            // A caller can choose a deadline that no upstream meets. Such a call is not a success either: a caller
            // could then hide the failures of others. It counts only if it has waited long enough to be late.
            Err(rejection) if is_timeout_shortened && rejection.reason == NO_ANSWER_IN_TIME => {
                if !is_late {
                    return;
                }
                false
            }
            // A client error is not the upstream's fault.
            Err(rejection) => rejection.problem.status().is_server_error(),
        };
        part.requests.fetch_add(1, Relaxed);
        part.failed.fetch_add(u64::from(has_failed), Relaxed);
        part.late.fetch_add(u64::from(is_late), Relaxed);
    }

    /// Adds this worker's counts to the totals in `all`.
    pub(crate) fn add_to(&self, all: &mut Vec<SplitStatus>) {
        let Some(rule) = self.route.split_return() else { return };
        let (route, revision) = (&self.route.name, self.route.revision());
        for PartMeter { upstream, requests, failed, late } in &self.parts {
            let [requests, failed, late] = [requests, failed, late].map(|count| count.load(Relaxed));
            let same = all.iter_mut().find(|of| (&of.route, of.revision, &of.upstream) == (route, revision, upstream));
            if let Some(same) = same {
                same.requests += requests;
                same.failed += failed;
                same.late += late;
                continue;
            }
            let (route, rule, upstream) = (route.clone(), rule.clone(), upstream.clone());
            all.push(SplitStatus { route, revision, rule, upstream, requests, failed, late });
        }
    }
}
