//! The cost of a request through Quorate and through other gateways, loaded in turn within one run. This is a manual
//! benchmark; see docs/performance.md, and `--help` for the options:
//!
//!     cargo bench -p tests --bench peers                                    # everything
//!     cargo bench -p tests --bench peers -- --rows plain,keys --peers quorate,nginx
//!
//! Core 0 runs a gateway with one worker and all its dependencies. Core 1 runs this program, which is both load
//! generator and upstream. The result is the CPU time of the gateway and its dependencies per request. For Quorate that
//! covers all three nodes of a cluster, one of which gets the requests.
//!
//! Modules: `options` (what to measure), `row` (the scenarios), `site` (the shared upstream, keys and certificate),
//! `peer` (the gateways, one file each), `load` and `upstream` (the two ends of a request), `cpu` (CPU accounting),
//! `measure` (the rounds) and `report` (the tables). Some experiments are separate: `accuracy` (how accurately several
//! gateways enforce one limit), `saturation` (what happens to an overloaded backend) and `crowd` (many callers).
//!
//! The group `tools` also runs this program. It then measures nothing, and only has each installed peer validate its
//! generated configuration.
#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::print_stderr,
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "a measurement fails by panicking and answers on standard output"
)]

mod accuracy;
mod cpu;
mod crowd;
mod load;
mod measure;
mod options;
mod peer;
mod report;
mod row;
mod saturation;
mod site;
mod upstream;

use options::Options;

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if !arguments.iter().any(|argument| argument == "--bench") {
        return check(&arguments);
    }
    let options = match Options::parse(&arguments) {
        Ok(options) => options,
        Err(text) => {
            eprintln!("{text}");
            std::process::exit(2);
        }
    };
    cpu::move_to(&options.load_core);
    report::environment(&options);
    let mut all = Vec::new();
    for row in &options.rows {
        let measured = measure::row(row, &options);
        report::table(row, &measured);
        all.push((*row, measured));
        report::write(&options.out, &all);
    }
    if options.accuracy {
        accuracy::run(&options);
    }
    if options.saturation {
        saturation::run(&options);
    }
    crowd::run(&options);
    if !all.is_empty() {
        println!("\nEvery round is in {}.", options.out.display());
    }
    // A profile-guided build trains on this run, and would optimise the code of a void row for size.
    let is_void = |one: &measure::Measured| one.peer == "quorate" && one.failure.is_some();
    if let Some((row, _)) = all.iter().find(|(_, measured)| measured.iter().any(is_void)) {
        eprintln!("Quorate is void in the row {}.", row.name);
        std::process::exit(1);
    }
}

/// The `cargo test` mode: checks that the installed peers accept their generated configurations. It reads its arguments
/// as the usual test runner would for one test of the group `tools`.
fn check(arguments: &[String]) {
    let has = |flag: &str| arguments.iter().any(|argument| argument == flag);
    if has("--list") {
        return println!("configurations: test");
    }
    if !has("--ignored") && !has("--include-ignored") {
        return println!("test configurations ... ignored, tools");
    }
    let filters: Vec<&String> = arguments.iter().filter(|argument| !argument.starts_with('-')).collect();
    if !filters.is_empty() && !filters.iter().any(|filter| "configurations".contains(filter.as_str())) {
        return;
    }
    // The other peers are not among the tools of the tests.
    let Some(_) = tests::programs::installed("haproxy").and(tests::programs::installed("nginx")) else { return };
    let site = site::Site::start(load::Shape::Small);
    let mut failures = Vec::new();
    for peer in peer::all() {
        if peer.version().is_none() {
            eprintln!("{}: not installed", peer.name());
            continue;
        }
        for stack in row::Stack::ALL {
            let Some(solution) = peer.solve(stack, &site) else { continue };
            match solution.check() {
                Ok(()) => println!("{} {stack:?}: ok", peer.name()),
                Err(text) => failures.push(format!("{} {stack:?}: {text}", peer.name())),
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
