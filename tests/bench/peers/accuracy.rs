//! How accurately three gateways enforce one shared limit, and what happens when its store (Redis, or the cluster's
//! leader) is killed or paused.

use crate::{
    load::{Load, Pace, Protocol, Shape, Target},
    options::Options,
    peer::{Peer, Rule, Together},
    site::Site,
};
use rustix::process::Signal;
use std::{
    thread::sleep,
    time::{Duration, Instant},
};

const RULE: Rule = Rule { gateways: 3, rate: 100, burst: 10, for_each_caller: None };
/// Time for the gateways that share a limit to find each other.
const SETTLE: Duration = Duration::from_secs(5);
/// Requests per second, over all gateways.
const OFFERED: u32 = 600;
const DURATION: Duration = Duration::from_secs(15);
const FAULT_AT: Duration = Duration::from_secs(5);
const REPAIR_AT: Duration = Duration::from_secs(10);
/// How long to wait for requests still in flight at the end.
const GRACE: Duration = Duration::from_secs(1);

/// The fault applied to the limit's store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    None,
    Killed,
    Stopped,
}

impl Fault {
    fn text(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Killed => "killed for 5 s",
            Self::Stopped => "stopped for 5 s",
        }
    }
}

/// The outcome of one round.
struct Outcome {
    /// The requests admitted in each second.
    seconds: Vec<u64>,
    admitted: u64,
    /// The requests that were neither admitted nor limited.
    other: u64,
    /// The longest latency, in milliseconds.
    longest: u64,
}

/// Measures every peer that supports a shared limit, with each fault, and prints the medians of the rounds. Also writes
/// each second's admissions for `plot.py`: while the store is killed, or without a fault if a peer has no store.
pub fn run(options: &Options) {
    let may = RULE.burst + RULE.rate * DURATION.as_secs();
    println!(
        "\n## A limit of {}/s over {} gateways, {OFFERED}/s offered for {} s: {may} may pass\n\n\
         | | fault | admitted | of what may be | neither 200 nor 429 | longest ms | admitted, worst round | neither, worst round |\n\
         | --- | --- | ---: | ---: | ---: | ---: | ---: | ---: |",
        RULE.rate,
        RULE.gateways,
        DURATION.as_secs()
    );
    let mut lines = Vec::new();
    for peer in options.peers.iter().filter(|peer| peer.version().is_some() && !peer.is_for_latency()) {
        let mut plotted = Vec::new();
        for fault in [Fault::None, Fault::Killed, Fault::Stopped] {
            let rounds = (0..options.rounds).map_while(|_| once(peer.as_ref(), fault, &options.gateway_core));
            match rounds.collect::<Result<Vec<_>, _>>() {
                Ok(rounds) if rounds.is_empty() => {}
                Ok(rounds) => {
                    let admitted = median(&rounds, |round| round.admitted);
                    println!(
                        "| {} | {} | {admitted} | {:.0} % | {} | {} | {} | {} |",
                        peer.name(),
                        fault.text(),
                        admitted as f64 * 100.0 / may as f64,
                        median(&rounds, |round| round.other),
                        median(&rounds, |round| round.longest),
                        rounds.iter().map(|round| round.admitted).max_by_key(|count| count.abs_diff(may)).unwrap(),
                        rounds.iter().map(|round| round.other).max().unwrap(),
                    );
                    if fault != Fault::Stopped {
                        plotted = rounds;
                    }
                }
                Err(text) => println!("| {} | {} | void: {text} |", peer.name(), fault.text()),
            }
        }
        for second in 0..plotted.first().map_or(0, |round| round.seconds.len()) {
            let admitted = median(&plotted, |round| round.seconds[second]);
            lines.push(format!("{},{second},{admitted}\n", peer.name()));
        }
    }
    let file = options.out.with_extension("csv");
    std::fs::write(&file, lines.concat()).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    println!("\nEach second is in {}.", file.display());
}

fn median(rounds: &[Outcome], of: impl Fn(&Outcome) -> u64) -> u64 {
    let mut all: Vec<u64> = rounds.iter().map(of).collect();
    all.sort_unstable();
    all[all.len() / 2]
}

/// One round. `None` if the peer has no shared limit, or no store for the fault.
fn once(peer: &dyn Peer, fault: Fault, core: &str) -> Option<Result<Outcome, String>> {
    let site = Site::start(Shape::Small);
    let mut gateways = match peer.together(&RULE, &site, core)? {
        Ok(gateways) => gateways,
        Err(text) => return Some(Err(text)),
    };
    if fault != Fault::None && gateways.rests_on().is_none() {
        return None;
    }
    let target = Target {
        addresses: gateways.gateways(),
        protocol: Protocol::Plain,
        shape: Shape::Small,
        keys: site.keys[..1].to_vec(),
        authority: site.certificate.clone(),
    };
    sleep(SETTLE);
    let load = match Load::start(&target, Pace::Open(OFFERED)) {
        Ok(load) => load,
        Err(text) => return Some(Err(text)),
    };
    let began = Instant::now();
    load.record();
    let (mut seconds, mut before) = (Vec::new(), load.count().done);
    let ended = std::thread::scope(|scope| {
        // On a thread of its own, because a repair can take longer than a second.
        scope.spawn(|| {
            for second in 1..=DURATION.as_secs() {
                until(began, Duration::from_secs(second));
                let done = load.count().done;
                seconds.push(done - std::mem::replace(&mut before, done));
            }
        });
        inflict(fault, gateways.as_mut(), began)
    });
    if let Err(text) = ended {
        return Some(Err(text));
    }
    load.hold();
    sleep(GRACE);
    let count = load.count();
    let latencies = load.stop();
    // Rejected, lost, or still in flight.
    let other = count.offered - count.done - count.limited;
    let longest = latencies.last().map_or(0, |nanoseconds| nanoseconds.div_ceil(1_000_000));
    Some(Ok(Outcome { seconds, admitted: count.done, other, longest }))
}

/// Applies the fault to the store, and repairs it.
fn inflict(fault: Fault, gateways: &mut dyn Together, began: Instant) -> Result<(), String> {
    until(began, FAULT_AT);
    match (fault, gateways.rests_on()) {
        (Fault::Killed, Some(process)) => process.kill(),
        (Fault::Stopped, Some(process)) => process.signal(Signal::STOP),
        _ => {}
    }
    until(began, REPAIR_AT);
    match (fault, gateways.rests_on()) {
        (Fault::Killed, _) => gateways.repair()?,
        (Fault::Stopped, Some(process)) => process.signal(Signal::CONT),
        _ => {}
    }
    Ok(())
}

fn until(began: Instant, at: Duration) {
    sleep(at.saturating_sub(began.elapsed()));
}
