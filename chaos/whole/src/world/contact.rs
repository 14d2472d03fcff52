//! Carries out changes of address and crash loops.

use super::World;
use crate::{address::Move, disk::Disk, seat::lock};
use std::sync::Arc;

/// The longest pause between two processes of a crash loop. It outlasts a lease, as a supervisor's backoff does.
const CRASH_PAUSE_MS_MAX: u64 = 5_000;
/// The longest life of a process in a crash loop: enough to catch up and be promoted.
const CRASH_LIFE_MS_MAX: u64 = 2_500;

impl World<'_> {
    pub(super) fn relocate(&mut self, at: usize, kind: Move, down_ms: u64) -> bool {
        let Some(seat) = self.seats.get(at).filter(|seat| seat.is_admitted()).map(Arc::clone) else { return false };
        if kind != Move::Mistyped && std::mem::replace(&mut self.has_moved, true) && !self.plan.names_peers {
            return false;
        }
        let [new, nowhere] = [(); 2].map(|()| format!("host{}:7000", self.cluster.number()));
        let here = lock(&seat.port).listens.clone();
        match kind {
            Move::New => self.restart_at(at, &new, &new, down_ms),
            Move::Mistyped => self.restart_at(at, &here, &nowhere, down_ms),
            Move::Lost => self.restart_at(at, &new, &nowhere, down_ms),
            Move::Exchange(other) => {
                let Some(there) = self.seats.get(other).map(|other| lock(&other.port).listens.clone()) else {
                    return false;
                };
                self.restart_at(at, &there, &there, down_ms);
                self.restart_at(other, &here, &here, down_ms / 2);
            }
        }
        true
    }

    pub(super) fn readdress(&mut self, at: usize) -> bool {
        let port = self.seats.get(at).map(|seat| lock(&seat.port).clone());
        let Some(port) = port.filter(|port| port.advertises != port.listens) else { return false };
        self.restart_at(at, &port.listens, &port.listens, 0);
        true
    }

    fn restart_at(&mut self, at: usize, listens: &str, advertises: &str, down_ms: u64) {
        if self.end(at, Disk::killed) {
            self.down.insert(at, Some(self.now_ms + down_ms));
        }
        self.to(at, |seat| {
            let mut port = lock(&seat.port);
            (port.listens, port.advertises) = (listens.to_owned(), advertises.to_owned());
        });
    }

    /// Kills the processes of crash loops whose time has come.
    pub(super) fn crash_again(&mut self) {
        for (at, due_ms) in self.crashing.clone() {
            if due_ms <= self.now_ms && self.end(at, Disk::killed) {
                let longest_ms = if self.random.chance(500) { CRASH_PAUSE_MS_MAX } else { 300 };
                let start_ms = self.now_ms + self.random.between(longest_ms / 2, longest_ms);
                self.down.insert(at, Some(start_ms));
                self.crashing.insert(at, start_ms + self.random.between(100, CRASH_LIFE_MS_MAX));
            }
        }
    }
}
