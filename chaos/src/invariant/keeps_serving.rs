//! Every healthy node serves warm keys while a majority is healthy. Losing one other node, even the leader, fails no
//! request and ends no stream.
//!
//! A request is checked only if all of these hold:
//! - No fault affects its node.
//! - The node has served the same credential on the same route since its last fault.
//! - No operator was about to revoke the credential.
//! - The unaffected nodes form a majority, and every other fault spares them.
//! - At most one fault started or ended so recently that its leader change may still be in progress.
//! - The machine is not starved: no healthy node takes more than half an election timeout to report its status.
//!
//! The request may still be rejected as `rate-limited`, for overload, or, on a route with limits, for lack of an
//! allowance (`limit-unavailable`). Upstream errors do not count against the cluster.

use super::{Invariant, Verdict, faults, faults::Life, joined};
use crate::history::{AdminOutcome, Event, History, RequestOutcome, Text, What};
use std::collections::{BTreeSet, HashMap, HashSet};

/// Checks that healthy nodes keep serving warm keys.
#[derive(Clone, Copy, Debug)]
pub struct KeepsServing;

/// Recovery time for a fault's nodes after it ends, on top of the lease: a process must start and replay its log.
const COMING_BACK_US: u64 = 10_000_000;

/// The cluster's health over the course of a run.
struct Weather {
    lives: Vec<Life>,
    members: BTreeSet<u64>,
    window_us: u64,
    /// The (start, end) intervals in which a healthy node responded slowly, meaning that the machine was starved.
    starved: Vec<(u64, u64)>,
}

impl Invariant for KeepsServing {
    fn name(&self) -> &'static str {
        "keeps_serving"
    }

    fn check(&self, history: &History) -> Verdict {
        let Some(run) = history.run() else {
            return Verdict::Vacuous { why: "the history does not say what ran".to_owned() };
        };
        let lives = faults::lives(history);
        let weather = Weather {
            starved: starved(history, &lives, run.election_us / 2),
            lives,
            members: run.nodes.iter().copied().collect(),
            window_us: run.lease_us * 2 + run.election_us * 2,
        };
        let edits = Edits::of(history);
        let mut requests = joined::requests(history);
        requests.sort_by_key(|joined| joined.ended_us);
        let mut served: HashMap<(u64, &Text, &Text), u64> = HashMap::new();
        let (mut checked, mut by_others) = (0_u64, 0_u64);
        for joined in requests {
            let (request, ended_us) = (joined.request, joined.ended_us);
            let name = (request.node, &request.credential, &request.route);
            let warm_us = served.get(&name).copied();
            if joined.is_served() {
                served.insert(name, request.began_us);
            }
            let Some(warm_us) = warm_us else { continue };
            if edits.may_end(&request.credential, &request.route, warm_us, ended_us)
                || !weather.is_fair(request.node, warm_us, request.began_us, ended_us)
            {
                continue;
            }
            checked += 1;
            by_others += u64::from(weather.is_eventful(request.began_us, ended_us));
            let limited = edits.limited.contains(&request.route);
            if let Some(what) = failure(&request.outcome, limited) {
                let why = format!(
                    "request {} by {} on {} through node {} {what}; the node had served it before, no fault touches the \
                     node, and a majority is in order",
                    request.request, request.credential, request.route, request.node
                );
                return Verdict::Violated { at_us: ended_us, why };
            }
        }
        for Event { at_us, what } in &history.events {
            if let What::Stream(stream) = what
                && stream.was_cut
                && !edits.may_end(&stream.credential, &Text::default(), stream.began_us, *at_us)
                && weather.is_fair(stream.node, stream.began_us, stream.relayed_us, *at_us)
            {
                let why = format!(
                    "node {} ended a stream of {}, which is valid; no fault touches the node, and a majority is up",
                    stream.node, stream.credential
                );
                return Verdict::Violated { at_us: *at_us, why };
            }
        }
        match (checked, by_others) {
            (0, _) => Verdict::Vacuous { why: "no warm key was shown to a node in order".to_owned() },
            (_, 0) if !weather.lives.is_empty() => {
                Verdict::Vacuous { why: "no warm key was shown while a fault touched another node".to_owned() }
            }
            (checked, _) => Verdict::Held { checked },
        }
    }
}

/// The intervals in which an unaffected node took longer than `patience_us` to report its status.
fn starved(history: &History, lives: &[Life], patience_us: u64) -> Vec<(u64, u64)> {
    let slow = history.events.iter().filter_map(|Event { at_us, what }| match what {
        What::Observed(observed) if at_us.saturating_sub(observed.began_us) > patience_us => {
            let touches = |life: &Life| {
                life.nodes.contains(&observed.node) && life.from_us <= *at_us && life.until_us >= observed.began_us
            };
            (!lives.iter().any(touches)).then_some((observed.began_us, *at_us))
        }
        _ => None,
    });
    slow.collect()
}

/// Describes why an outcome is a failure, or returns `None` if it is acceptable.
fn failure(outcome: &RequestOutcome, limited: bool) -> Option<String> {
    match outcome {
        RequestOutcome::Lost { why, .. } => Some(format!("got no answer ({why})")),
        RequestOutcome::Answered { status, problem } => match problem.as_deref() {
            None | Some("rate-limited" | "overloaded") => None,
            Some(problem) if problem.starts_with("upstream-") => None,
            Some("limit-unavailable") if limited => None,
            Some(problem) => Some(format!("was refused with {status} {problem}")),
        },
    }
}

/// The admin operations on keys, consumers and routes.
struct Edits {
    /// For each credential, the start of the first operation that may revoke it.
    ends: HashMap<Text, u64>,
    /// For each route or consumer, the (start, end) of every operation on it.
    touched: HashMap<String, Vec<(u64, u64)>>,
    consumers: HashMap<Text, (Text, Text)>,
    /// The routes with limits.
    limited: HashSet<Text>,
}

impl Edits {
    fn of(history: &History) -> Self {
        let mut edits =
            Self { ends: HashMap::new(), touched: HashMap::new(), consumers: HashMap::new(), limited: HashSet::new() };
        for Event { at_us, what } in &history.events {
            match what {
                What::Admin(admin) => {
                    let undone = matches!(admin.outcome, AdminOutcome::Refused(_) | AdminOutcome::Failed { .. });
                    if undone || admin.operation.is_read() {
                        continue;
                    }
                    for credential in &admin.ends {
                        let first = edits.ends.entry(Text::clone(credential)).or_insert(admin.began_us);
                        *first = (*first).min(admin.began_us);
                    }
                    let is_known = matches!(admin.outcome, AdminOutcome::Done { .. });
                    let over_us = if is_known { *at_us } else { u64::MAX };
                    let object = admin.operation.object().to_owned();
                    edits.touched.entry(object).or_default().push((admin.began_us, over_us));
                }
                What::Credential(it) => {
                    let of = (Text::clone(&it.key), Text::clone(&it.consumer));
                    edits.consumers.insert(Text::clone(&it.name), of);
                }
                What::Route(route) if !route.limits.is_empty() => drop(edits.limited.insert(Text::clone(&route.name))),
                _ => {}
            }
        }
        edits
    }

    /// Whether an operation since the last served request may change the response.
    fn may_end(&self, credential: &Text, route: &Text, warm_us: u64, ended_us: u64) -> bool {
        let touched = |object: String| {
            let of = self.touched.get(&object).into_iter().flatten();
            of.into_iter().any(|(began_us, over_us)| *began_us <= ended_us && *over_us >= warm_us)
        };
        self.ends.get(credential).is_some_and(|began_us| *began_us <= ended_us)
            || touched(format!("route/{route}"))
            || self
                .consumers
                .get(credential)
                .is_none_or(|(key, consumer)| touched(format!("consumer/{consumer}")) || touched(format!("key/{key}")))
    }
}

impl Weather {
    /// Whether a request must be served by a node that served one like it at `warm_us`.
    fn is_fair(&self, node: u64, warm_us: u64, began_us: u64, ended_us: u64) -> bool {
        if !self.members.contains(&node) {
            return false;
        }
        let since_us = began_us.saturating_sub(self.window_us);
        if self.starved.iter().any(|(from_us, until_us)| *from_us <= ended_us && *until_us >= since_us) {
            return false;
        }
        let mut touched = BTreeSet::new();
        let mut events = 0;
        for life in self.lives.iter().filter(|life| life.from_us <= ended_us) {
            let back_us = life.until_us.saturating_add(self.window_us).saturating_add(COMING_BACK_US);
            if life.nodes.contains(&node) && life.until_us.saturating_add(self.window_us) >= warm_us {
                return false;
            }
            if life.until_us >= since_us && !life.spares_others {
                return false;
            }
            if back_us >= since_us {
                touched.extend(&life.nodes);
            }
            events += usize::from(life.from_us >= since_us);
            events += usize::from((since_us..=ended_us).contains(&life.until_us));
        }
        let in_order = self.members.difference(&touched).count();
        events <= 1 && in_order * 2 > self.members.len()
    }

    /// Whether a fault was active during the request or shortly before.
    fn is_eventful(&self, began_us: u64, ended_us: u64) -> bool {
        let since_us = began_us.saturating_sub(self.window_us);
        self.lives.iter().any(|life| life.from_us <= ended_us && life.until_us >= since_us)
    }
}
