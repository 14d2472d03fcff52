//! Prints what limits cost with many nodes, and what an overloaded leader still serves.
//!
//! `cargo run --profile test -p sim --example crowd -- [light | new | disk | slow]`

#![allow(clippy::cast_precision_loss, clippy::print_stdout, reason = "a measurement, run by hand")]

use sim::crowd::Crowd;

fn print(name: &str, crowd: Crowd) {
    let it = crowd.run(1);
    let (seconds, requests) = (crowd.seconds as f64, it.requests as f64);
    println!(
        "{name:52} {:>10.0} {:>10.0} {:>7.1}% {:>6.1}% {:>9.1} {:>11.3} {:>6}",
        requests / seconds,
        it.admitted as f64 / seconds,
        it.admitted as f64 * 100.0 / it.ideal as f64,
        it.waited as f64 * 100.0 / requests,
        it.entries as f64 / seconds,
        it.entries as f64 / requests,
        it.excess,
    );
}

fn main() {
    println!("{:52} requests/s admitted/s of ideal  waited entries/s per request excess", "");
    let is_chosen = |part: &str| std::env::args().nth(1).is_none_or(|chosen| chosen == part);
    for nodes in [3, 30, 100].into_iter().filter(|_| is_chosen("light")) {
        for (percent, spread) in [50, 90].into_iter().flat_map(|percent| [1, 2, nodes].map(|it| (percent, it))) {
            let crowd = Crowd { per_second: percent / 2, ..Crowd::light(nodes, spread) };
            let name = format!("{percent} % of the rate, on {spread} of {nodes} nodes");
            print(&name, crowd);
        }
    }
    for nodes in [3, 10, 30, 100].into_iter().filter(|_| is_chosen("new")) {
        print(&format!("new callers on {nodes} nodes"), Crowd { item_us: 1, ..Crowd::new_callers(nodes, 5_000) });
    }
    for (item_us, rate) in [(10, 2_000), (250, 1_500), (250, 3_000)].into_iter().filter(|_| is_chosen("disk")) {
        let crowd = Crowd { item_us, disk_us: (0, 200_000), ..Crowd::new_callers(3, rate) };
        print(&format!("new callers, an erratic disk, {item_us} µs an item"), crowd);
    }
    let busy =
        [500, 1_000, 1_500, 2_000, 3_000].map(|callers| (format!("{callers} busy callers"), Crowd::busy(callers)));
    let new = [3, 30].into_iter().flat_map(|nodes| {
        [1_500, 2_000, 4_000, 8_000]
            .map(|rate| (format!("new callers on {nodes} nodes"), Crowd::new_callers(nodes, rate)))
    });
    for (name, crowd) in busy.into_iter().chain(new).filter(|_| is_chosen("slow")) {
        print(&format!("{name}, a slow leader"), crowd);
        print("  without a budget", Crowd { has_budget: false, ..crowd });
    }
}
