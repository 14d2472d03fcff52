//! Finds the routes and targets that are much slower than usual on this node. It is the only place that decides this:
//! the console and `quoratectl top` show its findings, and the alerts read its gauges.
//!
//! Each node judges its own requests by its own baselines, so the verdict needs no leader, and a distant node is not
//! compared with a near one. `series` has the rule, `baseline` what is usual, and `file` keeps that across a restart.

mod baseline;
mod file;
mod series;
#[cfg(test)]
mod tests;

use crate::{faults, service::local_gateway::LocalGateway};
use clock::SystemClock;
use gateway::{LatencyReading, LatencySample};
use machine::Name;
use metrics::gauge;
use pki::private_files::PrivateFiles;
use proto::admin::{SlowCause, Slowness};
use series::LatencySeries;
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::{task::spawn_blocking, time::sleep};

/// The time between two readings.
const INTERVAL: Duration = Duration::from_secs(5);
/// Maximum routes, and maximum pairs of route and target, that are judged. Each takes about 1 KB.
const ROUTES_MAX: usize = 10_000;
const TARGETS_MAX: usize = 20_000;
/// A target without requests is forgotten after this time, because discovered addresses come and go.
const TARGET_IDLE_MS: u64 = 60 * 60 * 1_000;
/// Maximum findings in a report. The gauges count all.
const FINDINGS_MAX: usize = 1_000;

/// A route, and the upstream and URL of one of its targets.
type TargetKey = (Name, Name, Arc<str>);

/// The latencies of all routes and targets that have had requests.
#[derive(Default)]
struct SlownessDetector {
    routes: BTreeMap<Name, LatencySeries>,
    /// A target is judged for each route, because a shift from its fast routes to its slow ones is not its fault.
    targets: BTreeMap<TargetKey, LatencySeries>,
}

/// The gauges that have been set, so that they return to 0.
#[derive(Default)]
struct SlownessGauges {
    routes: BTreeMap<Name, Option<SlowCause>>,
    upstreams: BTreeMap<Name, usize>,
}

/// Judges until the task is aborted.
pub(crate) async fn watch(local: LocalGateway, files: PrivateFiles) {
    let speed = faults::at_start().and_then(|faults| faults.slowness_speed).unwrap_or(1).max(1);
    let mut file = file::BaselineFile::new(files);
    let mut state = (file.read().await, SlownessGauges::default());
    let began_us = SystemClock.boot_us();
    loop {
        sleep(INTERVAL / speed).await;
        let (local, (mut detector, mut gauges)) = (local.clone(), std::mem::take(&mut state));
        let now_ms = SystemClock.boot_us().saturating_sub(began_us) * u64::from(speed) / 1_000;
        let judge = move || {
            if let Some(gateway) = local.running() {
                detector.advance(gateway.take_latencies(), now_ms, |route, target| gateway.serves(route, target));
                gauges.export(&detector);
                *local.slow.lock() = detector.findings(now_ms);
            }
            (detector, gauges)
        };
        // A panic has been logged, and the baselines are learned again.
        state = spawn_blocking(judge).await.unwrap_or_default();
        file.save_if_due(&state.0, now_ms);
    }
}

impl SlownessDetector {
    /// Takes one interval's readings. `serves` says whether a route exists, and whether it has a target.
    fn advance(
        &mut self,
        readings: Vec<LatencyReading>,
        now_ms: u64,
        serves: impl Fn(&Name, Option<(&Name, &str)>) -> bool,
    ) {
        let mut of_routes: BTreeMap<Name, Vec<LatencySample>> = BTreeMap::new();
        let mut of_targets: BTreeMap<TargetKey, Vec<LatencySample>> = BTreeMap::new();
        for LatencyReading { route, target, sample } in readings {
            match target {
                None => of_routes.entry(route).or_default().push(sample),
                Some((upstream, url)) => of_targets.entry((route, upstream, url)).or_default().push(sample),
            }
        }
        add_series(&mut self.routes, of_routes.keys(), ROUTES_MAX);
        add_series(&mut self.targets, of_targets.keys(), TARGETS_MAX);
        self.routes.retain(|route, series| {
            series.advance(of_routes.get(route).map_or(&[], Vec::as_slice), now_ms);
            serves(route, None)
        });
        self.targets.retain(|key, series| {
            let (route, upstream, url) = key;
            let Some(of_route) = self.routes.get(route) else { return false };
            series.inherit(of_route);
            if let Some(samples) = of_routes.get(route).filter(|_| !of_targets.contains_key(key)) {
                series.miss(samples, now_ms);
            }
            series.advance(of_targets.get(key).map_or(&[], Vec::as_slice), now_ms);
            // Removing a slow target ends its incident.
            series.idle_ms(now_ms) < TARGET_IDLE_MS && (!series.is_slow() || serves(route, Some((upstream, url))))
        });
    }

    /// Routes first, and then those with the most slow requests.
    fn findings(&self, now_ms: u64) -> Vec<Slowness> {
        let routes = (self.routes.iter())
            .filter_map(|(route, series)| Some(Slowness { route: route.to_string(), ..series.finding(now_ms)? }));
        let targets = self.targets.iter().filter_map(|((route, upstream, url), series)| {
            let found = series.finding(now_ms)?;
            Some(Slowness {
                route: route.to_string(),
                upstream: upstream.to_string(),
                target: url.to_string(),
                ..found
            })
        });
        let mut findings: Vec<Slowness> = routes.chain(targets).collect();
        findings.sort_by_key(|found| (!found.target.is_empty(), Reverse(found.requests)));
        findings.truncate(FINDINGS_MAX);
        findings
    }
}

fn add_series<'k, K: Ord + Clone + 'k>(
    all: &mut BTreeMap<K, LatencySeries>,
    keys: impl Iterator<Item = &'k K>,
    most: usize,
) {
    for key in keys {
        if all.len() < most && !all.contains_key(key) {
            all.insert(key.clone(), LatencySeries::default());
        }
    }
}

impl SlownessGauges {
    /// Sets only the gauges that change.
    fn export(&mut self, detector: &SlownessDetector) {
        let set_route = |route: &Name, cause: SlowCause, value: f64| {
            gauge!(metric_names::ROUTE_SLOW, "route" => route.to_string(), "cause" => cause.name()).set(value);
        };
        let routes = detector.routes.iter().map(|(route, series)| (route.clone(), series.cause())).collect();
        let before = std::mem::replace(&mut self.routes, routes);
        for (route, cause) in before.iter().filter(|(route, cause)| self.routes.get(*route) != Some(cause)) {
            cause.iter().for_each(|cause| set_route(route, *cause, 0.0));
        }
        for (route, cause) in self.routes.iter().filter(|(route, cause)| before.get(*route) != Some(cause)) {
            set_route(route, cause.unwrap_or(SlowCause::Upstream), f64::from(u8::from(cause.is_some())));
        }

        let mut slow: BTreeMap<&Name, BTreeSet<&str>> = BTreeMap::new();
        for ((_, upstream, url), series) in &detector.targets {
            slow.entry(upstream).or_default().extend(series.is_slow().then_some(&**url));
        }
        let set_upstream = |upstream: &Name, targets: usize| {
            let targets = u32::try_from(targets).unwrap_or(u32::MAX);
            gauge!(metric_names::UPSTREAM_SLOW_TARGETS, "upstream" => upstream.to_string()).set(targets);
        };
        let upstreams = slow.iter().map(|(upstream, urls)| ((*upstream).clone(), urls.len())).collect();
        let before = std::mem::replace(&mut self.upstreams, upstreams);
        before.keys().filter(|upstream| !slow.contains_key(upstream)).for_each(|upstream| set_upstream(upstream, 0));
        for (upstream, targets) in self.upstreams.iter().filter(|(name, targets)| before.get(*name) != Some(targets)) {
            set_upstream(upstream, *targets);
        }
    }
}
