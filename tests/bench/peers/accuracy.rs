//! How accurately three gateways enforce one shared limit, and what happens when its store (Redis, or the cluster's
//! leader) is killed or paused.

use crate::{
    load::{Load, Pace, Protocol, Shape, Target},
    options::Options,
    peer::{Peer, Rule},
    site::Site,
};
use rustix::process::Signal;
use std::{
    thread::sleep,
    time::{Duration, Instant},
};

const RULE: Rule = Rule { gateways: 3, rate: 100, burst: 10 };
/// Time for the gateways that share a limit to find each other.
const SETTLE: Duration = Duration::from_secs(5);
/// Requests per second, over all gateways.
const OFFERED: u32 = 600;
const DURATION: Duration = Duration::from_secs(30);
const FAULT_AT: Duration = Duration::from_secs(10);
const REPAIR_AT: Duration = Duration::from_secs(20);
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
            Self::Killed => "killed for 10 s",
            Self::Stopped => "stopped for 10 s",
        }
    }
}

/// Measures every peer that supports a shared limit, with each fault, and prints the table.
pub fn run(options: &Options) {
    let may = RULE.burst + RULE.rate * DURATION.as_secs();
    println!(
        "\n## A limit of {}/s over {} gateways, {OFFERED}/s offered for {} s: {may} may pass\n\n\
         | | fault | admitted | of what may be | neither 200 nor 429 | longest ms |\n\
         | --- | --- | ---: | ---: | ---: | ---: |",
        RULE.rate,
        RULE.gateways,
        DURATION.as_secs()
    );
    for peer in options.peers.iter().filter(|peer| peer.version().is_some()) {
        for fault in [Fault::None, Fault::Killed, Fault::Stopped] {
            match once(peer.as_ref(), fault, &options.gateway_core) {
                None => {}
                Some(Ok((admitted, other, longest))) => println!(
                    "| {} | {} | {admitted} | {:.0} % | {other} | {longest:.0} |",
                    peer.name(),
                    fault.text(),
                    admitted as f64 * 100.0 / may as f64
                ),
                Some(Err(text)) => println!("| {} | {} | void: {text} |", peer.name(), fault.text()),
            }
        }
    }
}

/// Returns the admitted requests, those neither admitted nor limited, and the longest latency in milliseconds.
fn once(peer: &dyn Peer, fault: Fault, core: &str) -> Option<Result<(u64, u64, f64), String>> {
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
    let until = |at: Duration| sleep(at.saturating_sub(began.elapsed()));
    until(FAULT_AT);
    match (fault, gateways.rests_on()) {
        (Fault::Killed, Some(process)) => process.kill(),
        (Fault::Stopped, Some(process)) => process.signal(Signal::STOP),
        _ => {}
    }
    until(REPAIR_AT);
    match (fault, gateways.rests_on()) {
        (Fault::Killed, _) => {
            if let Err(text) = gateways.repair() {
                return Some(Err(text));
            }
        }
        (Fault::Stopped, Some(process)) => process.signal(Signal::CONT),
        _ => {}
    }
    until(DURATION);
    load.hold();
    sleep(GRACE);
    let count = load.count();
    let latencies = load.stop();
    // Rejected, lost, or still in flight.
    let other = count.offered - count.done - count.limited;
    let longest = latencies.last().map_or(f64::NAN, |nanoseconds| *nanoseconds as f64 / 1e6);
    Some(Ok((count.done, other, longest)))
}
