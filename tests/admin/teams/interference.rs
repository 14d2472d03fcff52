//! Non-interference. The operator of the team `shop` runs seeded sequences of commands in two clusters, whose other
//! teams have different data. In each cluster, the others' responses and data must stay the same. Between the clusters,
//! all that the team is told must be the same.
//!
//! `interference/worlds.txt` has the clusters and the probes, `interference/commands.txt` the commands.

mod masks;
mod script;
mod world;

use crate::dated::DatedCluster;
use script::{Command, Expectation, Script};
use std::{collections::BTreeSet, ops::Range, thread, time::Instant};
use tests::{json::Value, json_api::METHODS};
use world::{Servers, World};

/// Enough seeds to take each line of `commands.txt` once.
const SEEDS_DEFAULT: Range<u64> = 0..24;
/// A generator whose writes all fail would prove little. Of a seed's eleven writes, five must be refused.
const ACCEPTED_PERCENT_MIN: usize = 33;

/// Prints the commands of a seed, and the line that repeats it, if the test fails.
struct Reproduction<'a> {
    seed: u64,
    commands: &'a [Command],
}

/// What the team's commands have achieved over all seeds.
#[derive(Default)]
struct Tally {
    commands: usize,
    writes: usize,
    accepted_writes: usize,
    accepted_methods: BTreeSet<String>,
}

#[test]
#[ignore = "generated"]
fn a_team_neither_affects_others_nor_learns_about_them() {
    // The worlds count on monthly quotas, and many seeds take hours.
    let dated = [("a", DatedCluster::start(1)), ("b", DatedCluster::start(1))];
    let (script, servers, seeds) = (Script::read(), Servers::start(dated[0].1.now_ms()), seeds());
    let clusters = dated.map(|(name, dated)| (name, dated.cluster));
    let mut worlds = thread::scope(|scope| {
        let (script, servers) = (&script, &servers);
        let building = clusters.map(|(name, cluster)| scope.spawn(move || World::new(cluster, name, script, servers)));
        building.map(|thread| thread.join().unwrap())
    });
    // A method that admits teams has commands in the script. So a newly admitted one fails here until it gets some.
    let admitted = script.admitted_methods();
    let exempt = script.lines("exempt");
    for method in METHODS.keys().filter(|method| !admitted.contains(*method) && !exempt.contains(method)) {
        let output = worlds[0].run(&format!("shop {method} {{}}"));
        assert_eq!(output["status"], 403, "{method} admits teams, but commands.txt has no use of it: {output}");
    }

    let (began, masks, mut tally) = (Instant::now(), masks::Masks::new(script.lines("masks team")), Tally::default());
    for seed in seeds.clone() {
        let commands = script.commands(seed);
        let _reproduction = Reproduction { seed, commands: &commands };
        let [first, second] = thread::scope(|scope| {
            let playing = worlds.each_mut().map(|world| scope.spawn(|| world.play(seed, &commands)));
            playing.map(|thread| thread.join().unwrap())
        });
        for ((line, one), (_, other)) in first.told.iter().zip(&second.told) {
            if std::env::var_os("QUORATE_TEAM_VERBOSE").is_some() {
                eprintln!("{line}\n    {one}");
            }
            masks.assert_same(one, other, &format!("what the team is told depends on the data of others: {line}"));
        }
        servers.assert_no_strays();
        commands.iter().zip(&first.statuses).for_each(|(command, status)| tally.count(command, status));
    }

    let Tally { commands, writes, accepted_writes, accepted_methods } = tally;
    eprintln!(
        "seeds {seeds:?}: {commands} commands, {accepted_writes} of {writes} writes accepted, {} methods, {:.0?}",
        accepted_methods.len(),
        began.elapsed()
    );
    if seeds.start == SEEDS_DEFAULT.start && seeds.end >= SEEDS_DEFAULT.end {
        script.assert_taken_by(SEEDS_DEFAULT.end);
        assert!(accepted_writes * 100 >= writes * ACCEPTED_PERCENT_MIN, "{accepted_writes} of {writes} writes");
        let missing: Vec<_> = admitted.difference(&accepted_methods).collect();
        assert!(missing.is_empty(), "no call of these methods was accepted: {missing:?}");
    }
}

fn seeds() -> Range<u64> {
    let Ok(range) = std::env::var("QUORATE_TEAM_SEEDS") else { return SEEDS_DEFAULT };
    let (start, end) = range.split_once("..").expect("QUORATE_TEAM_SEEDS is a range, such as 0..500");
    start.parse().unwrap()..end.parse().unwrap()
}

impl Tally {
    fn count(&mut self, command: &Command, status: &Value) {
        if command.expectation == Expectation::ByOthers {
            return;
        }
        self.commands += 1;
        self.writes += usize::from(command.is_write);
        if *status == 200 {
            self.accepted_writes += usize::from(command.is_write);
            self.accepted_methods.insert(command.method().to_owned());
        }
    }
}

impl Drop for Reproduction<'_> {
    fn drop(&mut self) {
        if thread::panicking() {
            self.commands.iter().for_each(|command| eprintln!("  {}", command.line));
            let (seed, next) = (self.seed, self.seed + 1);
            eprintln!(
                "QUORATE_TEAM_SEEDS={seed}..{next} cargo test --workspace teams::interference -- --include-ignored"
            );
        }
    }
}
