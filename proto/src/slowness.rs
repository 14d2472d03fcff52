//! What is slower than usual in the whole cluster, and the words for it. Each node decides for its own requests
//! (`node/src/service/traffic/slowness.rs`). The console and `quoratectl top` both combine the findings here.

use crate::admin::{SlowCause, Slowness};
use std::{cmp::Reverse, collections::BTreeMap};

/// A finding that one or more nodes share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SharedSlowness {
    /// The latencies of the node with the most slow requests, the longest duration, and the sum of waiting requests.
    pub found: Slowness,
    /// The names of the nodes.
    pub nodes: Vec<String>,
}

/// Combines the findings of the named nodes. A node without a finding hides nothing. The routes with the most slow
/// requests come first, each followed by its targets.
pub fn combine<'a>(findings: impl Iterator<Item = (&'a str, &'a Slowness)>) -> Vec<SharedSlowness> {
    let mut shared: BTreeMap<(&str, &str, &str, i32), SharedSlowness> = BTreeMap::new();
    let mut weights: BTreeMap<&str, u32> = BTreeMap::new();
    for (node, new) in findings {
        let first = || SharedSlowness { found: Slowness { waiting: 0, ..new.clone() }, nodes: Vec::new() };
        let known = shared.entry((&new.route, &new.upstream, &new.target, new.cause)).or_insert_with(first);
        let (for_ms, waiting) = (known.found.for_ms.max(new.for_ms), known.found.waiting.saturating_add(new.waiting));
        let most = if new.requests > known.found.requests { new } else { &known.found };
        known.found = Slowness { for_ms, waiting, ..most.clone() };
        known.nodes.push(node.to_owned());
        let weight = weights.entry(&new.route).or_default();
        *weight = new.requests.max(*weight);
    }
    let mut shared: Vec<SharedSlowness> = shared.into_values().collect();
    shared.sort_by_key(|one| Reverse(weights.get(one.found.route.as_str()).copied()));
    shared
}

impl SlowCause {
    /// The value in metrics and in JSON.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Unspecified => "unknown",
            Self::Upstream => "upstream",
            Self::Limit => "limit",
            Self::Gateway => "gateway",
        }
    }
}

/// Formats a latency with two or three digits: `0.4 ms`, `120 ms`, `2.5 s`, `45 s`.
#[must_use]
pub fn latency_text(us: u32) -> String {
    let (value, unit) = if us < 999_500 { (f64::from(us) / 1e3, "ms") } else { (f64::from(us) / 1e6, "s") };
    let rounded = if value < 10.0 { (value * 10.0).round().max(1.0) / 10.0 } else { value.round() };
    format!("{rounded} {unit}")
}
