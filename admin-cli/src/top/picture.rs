//! Interprets the cluster's responses: rates from two counter samples, unhealthy targets, and the causes of blocked
//! writes.

use proto::admin::{MetricValue, NodeStatus, NodeTraffic, StatusReply, TrafficReply, UpstreamHealthReply};
use proto::slowness::{self, SharedSlowness};
use serde::Serialize;
use std::collections::{BTreeMap, HashMap};

const REQUESTS: &str = "quorate_requests_total";
const REFUSALS: &str = "quorate_refusals_total";
const IN_FLIGHT: &str = "quorate_requests_in_flight";

/// The metrics to request.
pub const METRICS: [&str; 3] = [REQUESTS, REFUSALS, IN_FLIGHT];

/// Lag in log entries that is not reported, because nodes always lag slightly under traffic.
const LAG_MAX: u64 = 100;

/// Two samples of the same counters.
pub struct CounterInterval<'a> {
    pub now: &'a TrafficReply,
    pub before: &'a TrafficReply,
    pub seconds: f64,
}

/// The cluster as it is now.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Picture {
    pub cluster: String,
    pub leader: Option<u64>,
    pub term: u64,
    pub revision: u64,
    pub nodes: Vec<NodePicture>,
    /// Reasons why admin writes are slow or blocked; empty if there are none.
    pub writes_wait_for: Vec<String>,
    pub routes: Vec<RoutePicture>,
    pub refusals: Vec<RejectionPicture>,
    pub limits: Vec<LimitPicture>,
    /// Targets that at least one node skips as unhealthy.
    pub targets: Vec<TargetPicture>,
    /// Routes and targets that are much slower than usual.
    pub slow: Vec<SlowPicture>,
    /// The nodes that did not say what is slow on them.
    pub slow_unknown: Vec<String>,
    /// The nodes whose requests the rates lack, because they are missing from one of the two samples.
    pub traffic_unknown: Vec<String>,
    /// Why there are no routes, rejections and limits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub traffic_error: Option<String>,
    /// Why there are no targets.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub targets_error: Option<String>,
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct SlowPicture {
    pub route: String,
    /// Both are empty for the route as a whole.
    pub upstream: String,
    pub target: String,
    /// Where the time goes: `upstream`, `limit` or `gateway`.
    pub cause: &'static str,
    pub slow_us: u32,
    pub usual_us: u32,
    /// The share of the recent requests that are slow.
    pub percent: u32,
    /// Slow requests that have no response yet.
    pub waiting: u32,
    pub for_ms: u64,
    /// The names of the nodes that find it slow.
    pub nodes: Vec<String>,
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct NodePicture {
    pub id: u64,
    pub name: String,
    pub role: String,
    pub reachable: bool,
    pub lag: u64,
    pub authority_ms: Option<u64>,
    pub version: String,
    /// `None` if the node did not report.
    pub requests_per_second: Option<f64>,
    pub refused_per_second: Option<f64>,
    pub in_flight: Option<u64>,
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct RoutePicture {
    /// Empty for requests that matched no route.
    pub route: String,
    pub per_second: f64,
    pub refused_per_second: f64,
    /// Rate of admitted requests that got a 5xx response.
    pub failed_per_second: f64,
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct RejectionPicture {
    pub problem: String,
    pub reason: String,
    pub per_second: f64,
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct LimitPicture {
    pub limit: String,
    pub subject: String,
    pub limit_value: u64,
    pub left: u64,
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct TargetPicture {
    pub upstream: String,
    pub target: String,
    pub reason: String,
    /// The longest time for which any node has been skipping the target.
    pub for_ms: u64,
    /// The nodes that skip the target.
    pub nodes: Vec<u64>,
}

impl Picture {
    pub fn new(status: &StatusReply, counted: &CounterInterval<'_>, health: &UpstreamHealthReply) -> Self {
        let nodes: Vec<NodePicture> = status.nodes.iter().map(|node| node_picture(node, counted)).collect();
        let (routes, refusals) = counted.rates();
        let limits = counted.now.buckets.iter().map(|used| LimitPicture {
            limit: used.limit.clone(),
            subject: used.subject.clone(),
            limit_value: used.limit_value,
            left: used.left,
        });
        Self {
            cluster: status.cluster.clone(),
            leader: Some(status.leader).filter(|leader| *leader != 0),
            term: status.term,
            revision: status.revision,
            writes_wait_for: writes_wait_for(status),
            nodes,
            routes,
            refusals,
            limits: limits.collect(),
            targets: unhealthy_targets(health),
            slow: slow(counted.now),
            slow_unknown: (status.nodes.iter())
                .filter(|node| counted.of(node.id).is_none_or(|(now, _)| now.slow.is_none()))
                .map(|node| node.name.clone())
                .collect(),
            traffic_unknown: (status.nodes.iter())
                .filter(|node| counted.seconds <= 0.0 || counted.of(node.id).is_none_or(|(_, before)| before.is_none()))
                .map(|node| node.name.clone())
                .collect(),
            traffic_error: None,
            targets_error: None,
        }
    }
}

fn node_picture(node: &NodeStatus, counted: &CounterInterval<'_>) -> NodePicture {
    let traffic = counted.of(node.id);
    let sum = |is_wanted: fn(&MetricValue) -> bool| {
        traffic
            .map(|both| counted.rate(both).filter(|(value, _)| is_wanted(value)).fold(0.0, |sum, (_, rate)| sum + rate))
    };
    let in_flight = traffic.and_then(|(now, _)| now.values.iter().find(|value| value.metric == IN_FLIGHT));
    NodePicture {
        id: node.id,
        name: node.name.clone(),
        role: crate::members::role(&node.role, &node.standing).to_owned(),
        reachable: node.reachable,
        lag: node.lag,
        authority_ms: node.authority_ms,
        version: node.version.clone(),
        requests_per_second: sum(|value| value.metric == REQUESTS),
        refused_per_second: sum(|value| value.metric == REQUESTS && label(value, "decision") == "refused"),
        in_flight: in_flight.map(|value| whole(value.value)),
    }
}

impl CounterInterval<'_> {
    /// A node's current and previous counters. `None` if the node is missing from the current sample.
    fn of(&self, node: u64) -> Option<(&NodeTraffic, Option<&NodeTraffic>)> {
        let find = |reply: &TrafficReply| reply.nodes.iter().position(|one| one.node == node && !one.unreachable);
        let now = self.now.nodes.get(find(self.now)?)?;
        Some((now, find(self.before).and_then(|place| self.before.nodes.get(place))))
    }

    /// The per-second rate of each of a node's counters.
    fn rate<'r>(
        &self,
        (now, before): (&'r NodeTraffic, Option<&'r NodeTraffic>),
    ) -> impl Iterator<Item = (&'r MetricValue, f64)> {
        let seconds = self.seconds;
        let earlier = before.into_iter().flat_map(|before| &before.values);
        let earlier: HashMap<_, f64> = earlier.map(|old| (series(old), old.value)).collect();
        now.values.iter().filter(|value| value.metric != IN_FLIGHT).map(move |value| {
            // A node missing from the previous sample has no baseline. A restarted node counts from 0.
            let grown = match (before, earlier.get(&series(value))) {
                (None, _) => 0.0,
                (_, Some(old)) if *old <= value.value => value.value - old,
                _ => value.value,
            };
            (value, if seconds > 0.0 { grown / seconds } else { 0.0 })
        })
    }

    /// Route and rejection rates summed over all nodes, highest first.
    fn rates(&self) -> (Vec<RoutePicture>, Vec<RejectionPicture>) {
        let mut routes: BTreeMap<&str, RoutePicture> = BTreeMap::new();
        let mut refusals: BTreeMap<(&str, &str), f64> = BTreeMap::new();
        let nodes = self.now.nodes.iter().filter_map(|node| self.of(node.node));
        for (value, rate) in nodes.flat_map(|both| self.rate(both)).filter(|(_, rate)| *rate > 0.0) {
            if value.metric == REFUSALS {
                *refusals.entry((label(value, "problem"), label(value, "reason"))).or_default() += rate;
                continue;
            }
            let route = routes.entry(label(value, "route")).or_default();
            route.per_second += rate;
            if label(value, "decision") == "refused" {
                route.refused_per_second += rate;
            } else if label(value, "status").starts_with('5') {
                route.failed_per_second += rate;
            }
        }
        let named = |(name, route): (&str, RoutePicture)| RoutePicture { route: name.to_owned(), ..route };
        let mut routes: Vec<RoutePicture> = routes.into_iter().map(named).collect();
        routes.sort_by(|one, other| other.per_second.total_cmp(&one.per_second));
        let told = |((problem, reason), per_second): ((&str, &str), f64)| RejectionPicture {
            problem: problem.to_owned(),
            reason: reason.to_owned(),
            per_second,
        };
        let mut refusals: Vec<RejectionPicture> = refusals.into_iter().map(told).collect();
        refusals.sort_by(|one, other| other.per_second.total_cmp(&one.per_second));
        (routes, refusals)
    }
}

/// Lists what delays an admin write. A write needs a majority of the voters, and then every node that may still admit
/// requests.
fn writes_wait_for(status: &StatusReply) -> Vec<String> {
    let voters: Vec<&NodeStatus> =
        status.nodes.iter().filter(|node| ["leader", "voter"].contains(&&*node.role)).collect();
    let here = voters.iter().filter(|node| node.reachable).count();
    if status.leader == 0 {
        let needed = voters.len() / 2 + 1;
        return vec![format!("a leader: {here} of {} voters respond, {needed} required", voters.len())];
    }
    let waits = status.nodes.iter().filter_map(|node| match (node.reachable, node.authority_ms) {
        (false, Some(0)) => None,
        (false, Some(ms)) => Some(format!("{}, which does not respond, until its lease expires in {ms} ms", node.name)),
        (false, None) => Some(format!("{}, which does not respond, until its lease expires", node.name)),
        (true, _) if node.lag > LAG_MAX => Some(format!("{}, which is {} log entries behind", node.name, node.lag)),
        _ => None,
    });
    waits.collect()
}

fn slow(traffic: &TrafficReply) -> Vec<SlowPicture> {
    let reports = traffic.nodes.iter().filter_map(|node| Some((node.name.as_str(), node.slow.as_ref()?)));
    let findings = reports.flat_map(|(name, report)| report.findings.iter().map(move |found| (name, found)));
    let picture = |SharedSlowness { found, nodes }| SlowPicture {
        cause: found.cause().name(),
        route: found.route,
        upstream: found.upstream,
        target: found.target,
        slow_us: found.slow_us,
        usual_us: found.usual_us,
        percent: found.percent,
        waiting: found.waiting,
        for_ms: found.for_ms,
        nodes,
    };
    slowness::combine(findings).into_iter().map(picture).collect()
}

fn unhealthy_targets(health: &UpstreamHealthReply) -> Vec<TargetPicture> {
    let mut sick: BTreeMap<(&str, &str), TargetPicture> = BTreeMap::new();
    for node in &health.nodes {
        for target in node.targets.iter().filter(|target| !matches!(&*target.reason, "" | "unchecked")) {
            let seen = sick.entry((&target.upstream, &target.target)).or_default();
            (seen.upstream, seen.target) = (target.upstream.clone(), target.target.clone());
            if seen.for_ms <= target.away_ms {
                (seen.reason, seen.for_ms) = (target.reason.clone(), target.away_ms);
            }
            seen.nodes.push(node.node);
        }
    }
    sick.into_values().collect()
}

/// What identifies a counter in both samples.
fn series(value: &MetricValue) -> String {
    let mut labels = Vec::from_iter(value.labels.iter().map(|(name, text)| format!("{name}={text}")));
    labels.sort_unstable();
    format!("{} {}", value.metric, labels.join("\n"))
}

fn label<'v>(value: &'v MetricValue, name: &str) -> &'v str {
    value.labels.get(name).map_or("", String::as_str)
}

#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "counts are whole, and the cast saturates")]
fn whole(value: f64) -> u64 {
    value as u64
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::admin::{NodeTargets, TargetHealth};

    fn value(metric: &str, labels: &[(&str, &str)], value: f64) -> MetricValue {
        let labels = labels.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        MetricValue { metric: metric.to_owned(), labels, value }
    }

    fn traffic(values: Vec<MetricValue>) -> TrafficReply {
        let node = NodeTraffic { node: 1, name: "n1".to_owned(), unreachable: false, values, slow: None };
        let lost = NodeTraffic { node: 2, unreachable: true, ..NodeTraffic::default() };
        TrafficReply { nodes: vec![node, lost], buckets: Vec::new() }
    }

    fn node(id: u64, role: &str, reachable: bool, authority_ms: Option<u64>) -> NodeStatus {
        NodeStatus {
            id,
            name: format!("n{id}"),
            role: role.to_owned(),
            reachable,
            authority_ms,
            ..NodeStatus::default()
        }
    }

    #[test]
    fn rates_are_computed_from_two_counter_samples() {
        let ok = [("route", "orders"), ("status", "200"), ("decision", "allowed")];
        let bad = [("route", "orders"), ("status", "502"), ("decision", "allowed")];
        let refusal = [("problem", "forbidden"), ("reason", "not-permitted")];
        let before = traffic(vec![value(REQUESTS, &ok, 10.0), value(REFUSALS, &refusal, 5.0)]);
        // A new counter is taken to have started at 0. A counter that decreased was reset.
        let now = traffic(vec![
            value(REQUESTS, &ok, 30.0),
            value(REQUESTS, &bad, 4.0),
            value(REFUSALS, &refusal, 2.0),
            value(IN_FLIGHT, &[], 7.0),
        ]);
        let counted = CounterInterval { now: &now, before: &before, seconds: 2.0 };
        let nodes = vec![node(1, "leader", true, Some(1)), node(2, "voter", false, Some(0))];
        let status = StatusReply { leader: 1, nodes, ..StatusReply::default() };
        let picture = Picture::new(&status, &counted, &UpstreamHealthReply::default());
        assert_eq!((picture.routes[0].per_second, picture.routes[0].failed_per_second), (12.0, 2.0));
        assert_eq!(picture.refusals[0].per_second, 1.0);
        assert_eq!((picture.nodes[0].requests_per_second, picture.nodes[0].in_flight), (Some(12.0), Some(7)));
        assert_eq!(picture.nodes[1].requests_per_second, None);
        assert_eq!(picture.slow_unknown, ["n1", "n2"], "one has an older release, and one is lost");
        assert_eq!(picture.traffic_unknown, ["n2"]);
        assert!(picture.writes_wait_for.is_empty(), "the lease of the lost node has ended");
    }

    #[test]
    fn the_reason_that_writes_wait_is_reported() {
        let asked = |leader: u64, nodes: Vec<NodeStatus>| {
            writes_wait_for(&StatusReply { leader, nodes, ..StatusReply::default() })
        };
        let lost = asked(1, vec![node(1, "leader", true, Some(9)), node(2, "voter", false, Some(1500))]);
        assert_eq!(lost, ["n2, which does not respond, until its lease expires in 1500 ms"]);
        let gone = |id| node(id, "voter", false, None);
        assert_eq!(
            asked(0, vec![node(1, "voter", true, None), gone(2), gone(3)]),
            ["a leader: 1 of 3 voters respond, 2 required"]
        );
    }

    #[test]
    fn an_unhealthy_target_is_shown_once() {
        let target = |reason: &str, away_ms| TargetHealth {
            upstream: "u".to_owned(),
            target: "http://a".to_owned(),
            reason: reason.to_owned(),
            away_ms,
            ..TargetHealth::default()
        };
        let of = |node, target| NodeTargets { node, targets: vec![target], ..NodeTargets::default() };
        let nodes = vec![of(1, target("connect-refused", 5)), of(2, target("", 0)), of(3, target("check-failed", 9))];
        let sick = unhealthy_targets(&UpstreamHealthReply { nodes });
        assert_eq!((sick.len(), &*sick[0].reason, &sick[0].nodes[..]), (1, "check-failed", &[1, 3][..]));
    }
}
