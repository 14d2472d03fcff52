//! The end of a run: wait for the cluster to converge, present every key, measure the full rate, read every object, the
//! audit log and the access logs, and stop all nodes. This module only queries and records; it checks nothing.

use super::{
    cluster::Cluster,
    operator::within,
    workload::{Shared, attempt::Asker, client::Line, credentials::Shown, rules},
};
use crate::history::{Audited, FullRate, Logged, QuotaRead, What};
use ::tests::client::{Client, get};
use anyhow::Context as _;
use proto::admin::{
    FinalizeUpgradeRequest, LimitUsageRequest, cluster_client::ClusterClient, resources_client::ResourcesClient,
};
use rustix::process::Signal;
use serde_json::Value;
use sim::random::Random;
use std::{
    fs,
    io::{BufRead as _, BufReader},
    path::Path,
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::{Duration, Instant},
};

/// Timeout for the cluster to converge once all faults are healed.
const CONVERGED: Duration = Duration::from_secs(60);
/// The length of the full-rate measurement, after the burst is spent.
const MEASURED: Duration = Duration::from_secs(5);
/// The minimum percentage of the rate that must be admitted. Nodes, clients and harness share one machine.
const LEAST_PERCENT: u64 = 70;
/// Timeout for a node to drain and exit after SIGTERM.
const STOPPED: Duration = Duration::from_secs(40);

/// Upgrades all nodes to the newer release and finalizes the upgrade.
pub fn upgrade(cluster: &mut Cluster, broken: &mut Vec<String>) {
    for place in cluster.members() {
        if cluster.node(place).is_ok_and(|node| node.is_older && node.process.is_some())
            && let Err(error) = cluster.change_release(place)
        {
            broken.push(format!("{error:#}"));
        }
    }
    let began = Instant::now();
    let patience = Duration::from_secs(5);
    loop {
        // Such a member would hold up the upgrade.
        super::fault::member::remove_abandoned(cluster);
        let place = cluster.members().first().copied().unwrap_or_default();
        let asked = cluster.operator.ask(place, patience, async |channel| {
            let message = FinalizeUpgradeRequest { write: Some(::tests::admin::write_options()) };
            ClusterClient::new(channel).finalize_upgrade(within(message, patience)).await
        });
        match asked {
            Ok(_) => return,
            // Nodes report their release only once they know the leader.
            Err(_) if began.elapsed() < CONVERGED => std::thread::sleep(Duration::from_millis(300)),
            Err(failure) => return broken.push(format!("the upgrade cannot be finished: {failure}")),
        }
    }
}

/// Waits until all members are ready and have applied the same index. On timeout, records why and returns `false`.
pub fn converge(cluster: &mut Cluster, broken: &mut Vec<String>) -> bool {
    let began = Instant::now();
    let mut last = None;
    loop {
        let members = cluster.members();
        let state = |place: &usize| {
            let status = cluster.status(*place)?;
            let applied = status["raft"]["applied"].as_u64()?;
            let whole = status["ready"] == true && status["raft"]["enforced"].as_u64() == Some(applied);
            whole.then_some(applied)
        };
        let states: Vec<Option<u64>> = members.iter().map(state).collect();
        let one = states.first().copied().flatten();
        // The same index twice in a row means that no write is in flight.
        if one.is_some() && states.iter().all(|state| *state == one) && last == one {
            cluster.recorder.record(What::Settled { nodes: cluster.ids(&members) });
            return true;
        }
        last = if states.iter().all(|state| *state == one) { one } else { None };
        if began.elapsed() > CONVERGED {
            let statuses: Vec<String> = members
                .iter()
                .map(|place| format!("{:?}", cluster.status(*place).map(|status| status.to_string())))
                .collect();
            broken.push(format!("the cluster does not come back within {CONVERGED:?}: {}", statuses.join("\n")));
            return false;
        }
        std::thread::sleep(Duration::from_millis(300));
    }
}

/// Runs all the queries that the final-state checks need.
pub fn ask_everything(cluster: &Cluster, shared: &Shared, seed: u64) {
    let mut random = Random::new(seed ^ 0xf1a1);
    let mut asker: Asker<'_> = shared.asker(u32::MAX - 1, cluster, &mut random);
    asker.read_everything();
    measure_full_rate(cluster, shared);
    // This comes last, because only the last response for each key is checked.
    show_every_key(cluster, shared);
}

/// Presents every credential of the run to every node, on a route without limits.
fn show_every_key(cluster: &Cluster, shared: &Shared) {
    let all: Vec<Shown> = shared.credentials.keys().iter().flat_map(|key| key.secrets.clone()).collect();
    std::thread::scope(|scope| {
        for place in cluster.members() {
            let all = &all;
            scope.spawn(move || {
                let Some(mut line) = Line::new(shared, place) else { return };
                for shown in all {
                    line.ask(rules::FREE, shown);
                }
            });
        }
    });
}

/// Saturates one bucket from all nodes and records how many requests are admitted.
fn measure_full_rate(cluster: &Cluster, shared: &Shared) {
    let (limit, route, rate) = rules::HOT;
    let Some(shown) = shared.credentials.keys().first().and_then(|key| key.secrets.last().cloned()) else { return };
    let (stop, asked, admitted) = (AtomicBool::new(false), AtomicU64::new(0), AtomicU64::new(0));
    let measured = std::thread::scope(|scope| {
        for place in cluster.members() {
            for _ in 0..2 {
                let (shown, stop, asked, admitted) = (&shown, &stop, &asked, &admitted);
                scope.spawn(move || {
                    let Some(mut line) = Line::new(shared, place) else { return };
                    while !stop.load(Ordering::Relaxed) {
                        let answer = line.ask(route, shown);
                        asked.fetch_add(1, Ordering::Relaxed);
                        match answer {
                            Some(200) => drop(admitted.fetch_add(1, Ordering::Relaxed)),
                            _ => std::thread::sleep(Duration::from_millis(10)),
                        }
                    }
                });
            }
        }
        // Wait until the burst is spent.
        std::thread::sleep(Duration::from_secs(3));
        let now = || (admitted.load(Ordering::Relaxed), asked.load(Ordering::Relaxed));
        let (before, began) = (now(), Instant::now());
        std::thread::sleep(MEASURED);
        let after = now();
        let measured = (after.0 - before.0, after.1 - before.1, began.elapsed());
        stop.store(true, Ordering::Relaxed);
        measured
    });
    let (admitted, asked, took) = measured;
    let measured_us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
    // On a busy machine the clients may send fewer requests than the rate allows.
    let least = (rate * measured_us / 1_000_000).min(asked) * LEAST_PERCENT / 100;
    shared.recorder.record(What::FullRate(FullRate { limit: limit.into(), measured_us, admitted, least }));
}

/// Reads every consumer's accounts of the billed quota into the history.
///
/// # Errors
/// No member replied.
pub fn read_quotas(cluster: &Cluster) -> Result<(), String> {
    let patience = Duration::from_secs(20);
    for consumer in rules::CONSUMERS {
        let request = LimitUsageRequest {
            name: rules::BILLED.to_owned(),
            subject: vec![consumer.to_owned()],
            overflow: false,
            rule_only: false,
        };
        let read = |place| {
            cluster
                .operator
                .ask(place, patience, async |channel| {
                    ResourcesClient::new(channel).limit_usage(within(request.clone(), patience)).await
                })
                .ok()
        };
        let reply = cluster.members().into_iter().find_map(read).ok_or("the use of a quota could not be read")?;
        cluster.recorder.record(What::QuotaRead(QuotaRead {
            route: rules::BILLED.into(),
            consumer: consumer.into(),
            window_end_ms: reply.window_end_ms(),
            used: reply.used(),
            unconfirmed: reply.unconfirmed(),
        }));
    }
    Ok(())
}

/// Reads the audit log into the history.
pub fn read_audit(cluster: &Cluster, void: &mut Vec<String>) {
    let patience = Duration::from_secs(20);
    let mut entries = None;
    for place in cluster.members() {
        let read = cluster.operator.ask(place, patience, async |channel| {
            let request = within(proto::admin::ReadAuditRequest::default(), patience);
            let mut stream = proto::admin::audit_client::AuditClient::new(channel).read(request).await?.into_inner();
            let mut entries = Vec::new();
            while let Some(entry) = stream.message().await? {
                entries.push(entry);
            }
            Ok(tonic::Response::new(entries))
        });
        if let Ok(read) = read {
            entries = Some(read);
            break;
        }
    }
    let Some(entries) = entries else {
        void.push("the audit log could not be read".to_owned());
        return;
    };
    for entry in entries {
        cluster.recorder.record(What::Audited(Audited {
            number: entry.number,
            action: entry.action,
            subject: entry.subject,
            revision: entry.to_revision,
        }));
    }
}

/// Saves every node's metrics and status next to its logs.
pub fn keep_metrics(cluster: &Cluster) {
    for place in cluster.members() {
        let (Some(seat), Ok(node)) = (cluster.seats.0.get(place), cluster.node(place)) else { continue };
        for page in ["metrics", "status"] {
            let client = Client::new(&seat.ops).patience(Duration::from_secs(5));
            if let Ok(answer) = client.try_send(get(&format!("/{page}"))) {
                let _ = fs::write(node.folder.join(format!("{page}.txt")), &answer.body);
            }
        }
    }
}

/// Stops all nodes with SIGTERM, so that they flush their output.
pub fn stop(cluster: &mut Cluster, broken: &mut Vec<String>) {
    for node in &mut cluster.nodes {
        if let Some(process) = &mut node.process {
            process.signal(Signal::TERM);
        }
    }
    let began = Instant::now();
    for node in &mut cluster.nodes {
        let Some(process) = &mut node.process else { continue };
        while process.ended().is_none() && began.elapsed() < STOPPED {
            std::thread::sleep(Duration::from_millis(50));
        }
        match process.ended() {
            Some(status) if status.success() => {}
            Some(status) => {
                broken.push(format!("{} was told to stop and ended with {status}\n{}", node.name, process.tail()))
            }
            None => {
                broken.push(format!("{} was told to stop and goes on after {STOPPED:?}\n{}", node.name, process.tail()))
            }
        }
        node.process = None;
    }
}

/// Reads the access logs of every node that existed during the run.
///
/// # Errors
/// A file cannot be read.
pub fn read_access_logs(written: &Path, shared: &Shared) -> anyhow::Result<()> {
    for folder in fs::read_dir(written)? {
        let file = folder?.path().join("access.log");
        let Ok(opened) = fs::File::open(&file) else { continue };
        for line in BufReader::new(opened).split(b'\n') {
            let line = line.with_context(|| file.display().to_string())?;
            // A killed node's last line may be truncated.
            if let Some(logged) = serde_json::from_slice(&line).ok().and_then(|line| logged(&line)) {
                shared.count(if logged.allowed { "logged as allowed" } else { "logged as refused" });
                shared.recorder.record(What::Logged(logged));
            }
        }
    }
    Ok(())
}

fn logged(line: &Value) -> Option<Logged> {
    let text = |field: &str| line[field].as_str().map(Into::into);
    Some(Logged {
        node: line["node"].as_u64()?,
        request: line["request_id"].as_str()?.parse().ok()?,
        allowed: line["decision"] == "allowed",
        key_id: text("key_id"),
        limit: text("limit"),
        tick_us: line["tick"].as_u64()?,
        wall_ms: milliseconds(line["time"].as_str()?)?,
        decide_us: line["duration_us"]["decide"].as_u64()?,
    })
}

/// Converts a time such as `2026-11-22T18:00:00.123Z` to milliseconds since the epoch.
fn milliseconds(time: &str) -> Option<u64> {
    let number = |from: usize, to: usize| time.get(from..to)?.parse::<i64>().ok();
    let (year, month, day) = (number(0, 4)?, number(5, 7)?, number(8, 10)?);
    // Days from civil (Howard Hinnant): years begin in March, so that the leap day is the last.
    let year = if month <= 2 { year - 1 } else { year };
    let era = year.div_euclid(400);
    let of_era = year - era * 400;
    let of_year = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    let days = era * 146_097 + of_era * 365 + of_era / 4 - of_era / 100 + of_year - 719_468;
    let seconds = ((days * 24 + number(11, 13)?) * 60 + number(14, 16)?) * 60 + number(17, 19)?;
    u64::try_from(seconds * 1_000 + number(20, 23)?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_of_an_access_log_is_read() {
        assert_eq!(milliseconds("1970-01-01T00:00:00.000Z"), Some(0));
        assert_eq!(milliseconds("2024-02-29T12:34:56.789Z"), Some(1_709_210_096_789));
        assert_eq!(milliseconds("2026-11-22T18:00:00.123Z"), Some(1_795_370_400_123));
        assert_eq!(milliseconds("none"), None);
    }
}
