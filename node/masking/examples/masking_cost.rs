//! Measures the cost of masking a response, in microseconds of CPU time and in megabytes per second.
//!
//!     cargo run --release -p masking --example masking_cost
#![allow(clippy::print_stdout, clippy::unwrap_used)]

use masking::{MaskRule, MaskRules, Replacement, ValueKind};
use std::{hint::black_box, sync::Arc};

/// The same allocator as in `quorate`.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The size of the chunks in which the gateway receives a response.
const PIECE_BYTES: usize = 16 * 1024;

fn main() {
    let order = r#"{"id":4711,"customer":{"name":"Alice Miller","email":"alice@example.com","card":"4111111111111111"},"items":[{"sku":"A-100","count":2}],"note":"Please ring the bell, twice"}"#;
    let rule = |fields: &[&str], find: &[ValueKind], with: &str| {
        let fields = fields.iter().map(|field| field.parse().unwrap()).collect();
        let rules = MaskRules::new(vec![MaskRule {
            fields,
            find: find.to_vec(),
            headers: Vec::new(),
            with: Replacement::from(with.to_owned()),
        }]);
        rules.set_key(0, Some(b"a key of the right length"));
        Arc::new(rules)
    };
    let all = [ValueKind::Email, ValueKind::Iban, ValueKind::Card];
    let masks = [
        ("fields, ***", rule(&["customer.email", "**.card"], &[], "***")),
        ("fields, hash", rule(&["customer.email", "**.card"], &[], "hash")),
        ("find email, iban, card", rule(&[], &all, "***")),
    ];
    let list = |count| format!("[{}]", vec![order; count].join(","));
    let deep = 500;
    for (name, text) in [
        ("one order", order.to_owned()),
        ("a list of 100", list(100)),
        ("a list of 6,000", list(6_000)),
        // Responses that a malicious upstream could send.
        ("deep", format!("[{}]", vec![format!("{}1{}", r#"{"card":["#.repeat(deep), "]}".repeat(deep)); 20].join(","))),
        ("numbers", format!("[{}]", vec!["1"; 50_000].join(","))),
        ("digits", format!("[\"{}\"]", "4111 1111-".repeat(10_000))),
        ("at signs", format!("[\"{}\"]", "a@".repeat(50_000))),
        ("escapes", format!("[\"{}\"]", r"\u0061\u0040".repeat(8_000))),
    ] {
        let copied = measured(|| {
            let mut out = Vec::new();
            text.as_bytes().chunks(PIECE_BYTES).for_each(|piece| out.extend_from_slice(piece));
            black_box(out);
        });
        println!("{name:16} {:8} bytes   {copied:10.2} µs only copied", text.len());
        for (mask, rules) in &masks {
            let taken = measured(|| {
                let mut masker = rules.masker(1, "application/json").unwrap();
                for piece in text.as_bytes().chunks(PIECE_BYTES) {
                    let mut out = Vec::new();
                    // A response that is nested too deeply is aborted here.
                    if masker.push(piece, &mut out).is_err() {
                        return;
                    }
                }
                masker.finish(&mut Vec::new()).unwrap();
            });
            println!("  {mask:24}          {taken:10.2} µs {:6.0} MB/s", text.len() as f64 / taken);
        }
    }
}

/// Microseconds of CPU time for one round. Takes the best of three runs, because the machine is shared. The kernel
/// accounts CPU time in steps of a few milliseconds, so each run lasts many steps.
fn measured(round: impl Fn()) -> f64 {
    let runs = (0..3).map(|_| {
        let (start, mut rounds) = (processor_time(), 0_u32);
        for batch in (0..24).map(|doublings| 1_u32 << doublings) {
            (0..batch).for_each(|_| round());
            rounds += batch;
            if processor_time() - start > 150_000.0 {
                break;
            }
        }
        (processor_time() - start) / f64::from(rounds)
    });
    runs.fold(f64::MAX, f64::min)
}

/// The CPU time that this thread has used so far, in microseconds.
fn processor_time() -> f64 {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap();
    text.split(' ').next().unwrap().parse::<f64>().unwrap() / 1e3
}
