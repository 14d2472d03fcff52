//! Measures the cost of inspecting a request, in microseconds of CPU time and in the cost units of the search budget.
//!
//!     cargo run --release -p firewall --example inspect -- /usr/share/modsecurity-crs [PARANOIA [NAME]]
#![allow(clippy::print_stdout, clippy::unwrap_used)]

use firewall::{FirewallMode, FirewallProfile, FirewallRules, RuleFiles, SearchBudget, SearchedRequest};
use std::{path::Path, time::Instant};

/// The same allocator as the node uses.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() {
    let mut arguments = std::env::args().skip(1);
    let folder = arguments.next().unwrap_or_else(|| "/usr/share/modsecurity-crs".to_owned());
    let paranoia = arguments.next().map_or(1, |level| level.parse().unwrap());
    let wanted = arguments.next().unwrap_or_default();
    let start = Instant::now();
    let rules = FirewallRules::compile(&RuleFiles::read(Path::new(&folder)).unwrap()).unwrap();
    println!("{} rules, compiled in {:.1?}, paranoia {paranoia}", rules.len(), start.elapsed());
    rules.unsupported().iter().for_each(|one| println!("{}: rule {}: {}", one.place, one.rule, one.reason));
    let profile = FirewallProfile::new(&rules, paranoia, FirewallMode::Report, &[]);

    let order = r#"{"customer":"Alice Miller","items":[{"sku":"A-100","count":2}],"note":"Please ring the bell, twice","express":true}"#;
    let orders = format!("[{}]", vec![order; 240].join(","));
    let distinct: Vec<String> =
        (0..900).map(|one| format!(r#"{{"name":"Customer {one}","city":"Town-{one}"}}"#)).collect();
    let distinct = format!("[{}]", distinct.get(..490).unwrap().join(","));
    let triggers = r#"' OR 1=1--\\x3c&#60;script>%u0041/*;cat+$(ls)|../ON x=\u003c"#;
    let hostile_wide: Vec<String> = (0..300).map(|one| format!(r#"{{"a{one}":"{one}{triggers}"}}"#)).collect();
    let hostile_wide = format!("[{}]", hostile_wide.join(","));
    let hostile_long = format!("a={}", triggers.repeat(400).replace('&', "%26"));
    let hostile_quotes = format!("a={}", "'\"`".repeat(7_000));
    let hostile_blank = format!("a={}", "$ ( ".repeat(5_000));
    let hostile_letters = format!("a={}", "select".repeat(3_500));
    let form = "name=Alice+Miller&mail=alice%40example.com&text=Hello%2C+this+is+a+message+with+some+words.&consent=on";
    let json = "application/json";
    for (name, method, target, media, body) in [
        ("GET", "GET", "/orders/4711", "", ""),
        ("GET, 5 arguments", "GET", "/orders?from=2026-01-01&to=2026-12-31&sort=-date&limit=50&q=red+shoes", "", ""),
        ("POST, small JSON", "POST", "/orders", json, order),
        ("POST, form", "POST", "/contact", "application/x-www-form-urlencoded", form),
        ("POST, JSON of 29 KB, values repeat", "POST", "/orders", json, &orders),
        ("POST, JSON of 20 KB, values differ", "POST", "/orders", json, &distinct),
        ("hostile: many values", "POST", "/orders", json, &hostile_wide),
        ("hostile: a long value", "POST", "/orders", "application/x-www-form-urlencoded", &hostile_long),
        ("hostile: quotes", "POST", "/orders", "application/x-www-form-urlencoded", &hostile_quotes),
        ("hostile: blanks", "POST", "/orders", "application/x-www-form-urlencoded", &hostile_blank),
        ("hostile: letters", "POST", "/orders", "application/x-www-form-urlencoded", &hostile_letters),
        ("SQL injection", "GET", "/orders?id=1%27%20OR%20%271%27=%271", "", ""),
    ] {
        if !name.contains(&wanted) {
            continue;
        }
        let length = body.len().to_string();
        let mut headers: Vec<(&[u8], &[u8])> = vec![
            (b"host", b"api.example.com"),
            (b"user-agent", b"Mozilla/5.0 (X11; Linux x86_64; rv:140.0) Gecko/20100101 Firefox/140.0"),
            (b"accept", b"application/json, text/plain, */*"),
            (b"accept-language", b"en-US,en;q=0.5"),
            (b"accept-encoding", b"gzip, deflate, br"),
            (b"cookie", b"session=b1c2d3e4f5a697887766554433221100; theme=dark"),
        ];
        if !body.is_empty() {
            headers.extend([(&b"content-type"[..], media.as_bytes()), (b"content-length", length.as_bytes())]);
        }
        let request = SearchedRequest {
            method: method.as_bytes(),
            target: target.as_bytes(),
            protocol: b"HTTP/1.1",
            headers: &headers,
            body: body.as_bytes(),
            address: [192, 0, 2, 1].into(),
        };
        let budget = SearchBudget { cost_max: u64::MAX, is_over: &|| false };
        let inspect = || rules.inspect(&profile, &request, &budget);
        let rounds = if body.len() > 10_000 { 20 } else { 3_000 };
        (0..rounds / 3).for_each(|_| drop(inspect()));
        // Take the best of several runs, because the machine is shared.
        let best = (0..7).map(|_| {
            let start = processor_time();
            (0..rounds).for_each(|_| drop(inspect()));
            (processor_time() - start) / f64::from(rounds)
        });
        let best = best.fold(f64::MAX, f64::min);
        let verdict = inspect();
        let hits: Vec<u32> = verdict.hits.iter().map(|hit| hit.rule).collect();
        println!(
            "{name:36} {:6} bytes {:8.1} µs   cost {:8}   {:?} {hits:?}",
            body.len(),
            best,
            verdict.cost,
            verdict.outcome
        );
    }
}

/// This thread's CPU time in microseconds. Wall time would include other load on the machine.
fn processor_time() -> f64 {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap();
    text.split(' ').next().unwrap().parse::<f64>().unwrap() / 1e3
}
