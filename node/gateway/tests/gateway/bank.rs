//! The cluster's side of limits, in memory: the buckets of the real core, and a task for each node that carries
//! allowance requests and responses, as the node's refresher does over the network.

use crate::harness::*;
use allowances::Allowances;
use clock::SystemClock;
use machine::{
    At, Name, State, Tick, Wall,
    allowance::{Buckets, Served, Sharing},
    bucket::{Limit, Terms},
    limit::Rule,
};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::{task::JoinHandle, time::sleep};

const TERMS: Terms = Terms { ttl_us: 20_000_000, margin_us: 1_000_000 };

/// The cluster's buckets and limit definitions.
#[derive(Clone, Default)]
pub struct Bank(Arc<Mutex<Safe>>);

#[derive(Default)]
struct Safe {
    buckets: Buckets,
    limits: BTreeMap<Name, Limit>,
}

/// The task that serves one node. It stops when dropped.
pub struct Refresher(JoinHandle<()>);

impl Bank {
    /// Copies the limits from the core's state.
    pub fn follow(&self, state: &State) {
        self.0.lock().unwrap().limits =
            state.registry.limits.iter().map(|(name, limit)| (name.clone(), *limit)).collect();
    }

    /// Adds a limit without a resource file.
    #[allow(dead_code, reason = "a benchmark needs no cluster")]
    pub fn add(&self, name: Name, rule: Rule) {
        let limit = Limit { rule, generation: 1, changed: Tick(0), spent_until: Wall(0) };
        self.0.lock().unwrap().limits.insert(name, limit);
    }

    pub fn serve(&self, allowances: Arc<Allowances>) -> Refresher {
        let bank = self.clone();
        Refresher(tokio::spawn(async move {
            loop {
                tokio::select! {
                    () = allowances.wanted() => {}
                    () = sleep(Duration::from_millis(2)) => {}
                }
                let now_us = SystemClock.boot_us();
                let Some(acquire) = allowances.collect(now_us) else { continue };
                let Served { answers, recalls } = {
                    let mut safe = bank.0.lock().unwrap();
                    let at = At { tick: Tick(SystemClock.boot_us()), wall: Wall(NOW_MS) };
                    let mut limits = machine::Registry::default().limits;
                    limits.extend(safe.limits.clone());
                    // Without members there are no standing shares. Only a member can hold places.
                    let members = u32::from(limits.values().any(|limit| limit.rule.is_in_flight()));
                    let sharing = Sharing::at_level(machine::FEATURE_LEVEL_MAX, members);
                    safe.buckets.serve(&limits, at, TERMS, sharing, std::slice::from_ref(&acquire))
                };
                // Simulates the network round trip.
                sleep(Duration::from_millis(1)).await;
                allowances.accept(acquire.request, &answers[0], SystemClock.boot_us());
                if !recalls.is_empty() {
                    allowances.recall(&recalls, SystemClock.boot_us());
                }
            }
        }))
    }
}

impl Drop for Refresher {
    fn drop(&mut self) {
        self.0.abort();
    }
}
