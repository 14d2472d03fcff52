//! A soak of a few seconds with few clients. It checks that nothing grows in that time, and mainly that the soak itself
//! works. Responses and latencies are not checked, because other processes share this machine.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use chaos::soak::{
    self, Options,
    verdict::{Judged, Verdict},
};
use std::time::Duration;

#[test]
#[ignore = "chaos"]
fn a_short_soak() {
    let options = Options {
        seed: 7,
        length: Duration::from_secs(15),
        connections: 150,
        keys: 1_500,
        buckets: 150,
        rate: 150,
        bad: 16,
        snapshot_entries: 100,
        samples: None,
    };
    let verdicts = soak::run(&options).unwrap();
    assert_eq!(verdicts.len(), 10, "{verdicts:#?}");
    for Verdict { name, judged, why } in &verdicts {
        match *name {
            "memory" | "files" | "log on disk" | "state on disk" => {
                assert_eq!(*judged, Judged::Held, "{name}: {why}");
            }
            // In such a short run not every kind of bad client finishes, and a busy machine may take no snapshot.
            "bad clients" | "snapshots" => assert_ne!(*judged, Judged::Violated, "{why}"),
            _ => {}
        }
    }
}
