//! Bugs that can be injected into the program under test, to prove that a run can fail. Each lists the invariant that
//! must catch it and a run that exposes it. The bugs are implemented in the product, in test-only builds
//! (`raft/allowances/src/mutation.rs`).

use crate::run::report::say;
use anyhow::{Context as _, ensure};
use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
    time::Instant,
};

/// A bug, and the run that exposes it.
#[derive(Clone, Copy, Debug)]
pub struct Proof {
    /// The value of `QUORATE_MUTATION` that enables the bug.
    pub bug: &'static str,
    /// The invariant that must find it.
    pub found_by: &'static str,
    /// The faults that expose it.
    pub faults: &'static str,
    /// The duration of the fault phase.
    pub seconds: u64,
}

const fn proof(bug: &'static str, found_by: &'static str, faults: &'static str, seconds: u64) -> Proof {
    Proof { bug, found_by, faults, seconds }
}

/// Every bug.
pub const PROOFS: [Proof; 19] = [
    proof("ignores-the-lease", "revoked_stays_revoked", "cut-leader,cut-halves,pause-long", 40),
    proof("one-token-too-many", "never_overspend", "none", 15),
    proof("acknowledges-before-the-fence", "authority_is_exclusive_of_stale", "none", 20),
    proof("enforced-before-published", "authority_is_exclusive_of_stale", "none", 20),
    proof("skips-states", "revoked_stays_revoked", "none", 20),
    proof("stale-reads", "linearizable_admin", "cut-leader,cut-halves,cut-pair", 40),
    proof("acknowledges-before-the-commit", "acked_survives", "cut-leader,kill-leader", 45),
    proof("applies-in-its-own-way", "same_index_same_state", "none", 15),
    proof("skips-an-entry-after-a-start", "same_index_same_state", "kill", 40),
    proof("forgets-requests", "linearizable_admin", "kill-leader,cut-clients,pause-leader", 45),
    proof("logs-secrets", "no_secret_in_logs", "none", 15),
    proof("says-it-enforces-the-log", "applied_monotonic", "none", 15),
    proof("grants-without-a-majority", "revoked_stays_revoked", "cut-leader,cut-halves", 40),
    proof("short-leases", "keeps_serving", "none", 15),
    proof("lease-before-the-state", "authority_is_exclusive_of_stale", "pause-long,cut-halves", 40),
    proof("closes-as-spent", "charged_what_was_used", "pause-long", 30),
    proof("forgets-earlier-leases", "authority_is_exclusive_of_stale", "timing-partition", 40),
    proof("keeps-streams-when-cut-off", "revoked_streams_end", "cut-leader,cut-halves", 40),
    proof("stays-alone", "keeps_serving", "leader-storm,kill-leader", 30),
];

/// Injects each bug in turn and reports whether its invariant caught it. Up to `seeds` seeds are tried, because OS
/// scheduling is not reproducible. Returns whether all bugs were caught.
///
/// # Errors
/// If a bug name is unknown, or on a failure of this machine.
pub fn prove(quorate: &Path, only: &[String], first_seed: u64, seeds: u64) -> anyhow::Result<bool> {
    for name in only {
        ensure!(PROOFS.iter().any(|proof| proof.bug == name), "no bug {name:?}");
    }
    let mut missed = Vec::new();
    for proof in PROOFS.iter().filter(|proof| only.is_empty() || only.iter().any(|name| name == proof.bug)) {
        if !is_found(proof, quorate, first_seed, seeds)? {
            missed.push(proof.bug);
        }
    }
    if !missed.is_empty() {
        say(&format!("not found: {}", missed.join(", ")));
    }
    Ok(missed.is_empty())
}

fn is_found(proof: &Proof, quorate: &Path, first_seed: u64, seeds: u64) -> anyhow::Result<bool> {
    let Proof { bug, found_by, faults, seconds } = proof;
    let mut folder = String::new();
    for seed in first_seed..first_seed.saturating_add(seeds) {
        folder = format!("{}/quorate-mutation-{bug}-{seed}-{}", std::env::temp_dir().display(), std::process::id());
        fs::create_dir_all(&folder)?;
        let began = Instant::now();
        let output = Command::new(std::env::current_exe()?)
            .args(["run", "--seed", &seed.to_string(), "--seconds", &seconds.to_string(), "--faults", faults])
            .args(["--folder", &folder, "--quorate"])
            .arg(quorate)
            .env("QUORATE_MUTATION", bug)
            .stdin(Stdio::null())
            .stderr(Stdio::inherit())
            .output()
            .context("a run")?;
        let said = String::from_utf8_lossy(&output.stdout);
        // Matches the verdict format of the report.
        let red: Vec<&str> = said.lines().filter(|line| line.contains(" VIOLATED at ")).map(str::trim_start).collect();
        let names: Vec<&str> = red.iter().filter_map(|line| line.split_whitespace().next()).collect();
        let verdict = red.iter().find(|line| line.split_whitespace().next() == Some(*found_by));
        let found = verdict.map_or_else(|| "NOT RED".to_owned(), |line| line.chars().take(200).collect());
        let others: Vec<&str> = names.into_iter().filter(|name| name != found_by).collect();
        let took = began.elapsed().as_secs();
        say(&format!("{bug}, seed {seed}, {took} s: {found}; also red: [{}]", others.join(", ")));
        if verdict.is_some() {
            fs::remove_dir_all(&folder)?;
            return Ok(true);
        }
        fs::write(format!("{folder}/report"), &*said)?;
    }
    say(&format!("{bug}: the last of these runs is in {folder}"));
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A misspelled name would produce a run that finds nothing, or that fails only because of the name.
    #[test]
    fn proofs_name_existing_bugs_invariants_and_faults() {
        let invariants: Vec<_> = crate::invariant::all().iter().map(|invariant| invariant.name()).collect();
        let product =
            fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../raft/allowances/src/mutation.rs")).unwrap();
        for Proof { bug, found_by, faults, .. } in PROOFS {
            assert!(invariants.contains(&found_by), "{found_by}");
            assert!(product.contains(&format!("\"{bug}\"")), "{bug}");
            for name in faults.split(',').filter(|name| *name != "none") {
                assert!(crate::run::fault::ALL.iter().any(|kind| kind.name.starts_with(name)), "{name}");
            }
        }
        assert_eq!(product.matches("(Self::").count(), PROOFS.len(), "every bug of the product is proved here");
    }
}
