//! What the console's pages cost a node with 1,000 customers and with 100,000. Each customer has a plan and a key. This
//! is a manual benchmark, not a test:
//!
//!     cargo bench -p tests --bench console_cost -- [quotas]
//!
//! With `quotas`, each customer also uses a monthly quota, and one in ten uses it up. The cost is the CPU time of the
//! whole process of a single node, less what it uses when idle for as long.
#![allow(
    clippy::expect_used,
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "a measurement fails by panicking and answers on standard output"
)]

use aws_lc_rs::digest::{SHA256, digest};
use std::{
    ops::Range,
    time::{Duration, Instant},
};
use tests::{
    Client, Dev, DevOptions,
    client::{call, get},
    json::text,
    process::cpu_seconds,
};

const BASE: &str = "limits: {monthly: {quota: 1000/month, per: consumer, plans: {trial: {quota: 1/month}}}}
routes: {counted: {paths: [/counted], limits: [monthly], respond: {body: ok}}}
policies: {customers: 'permit(principal in Role::\"customer\", action, resource);'}";
const PAGES: [&str; 11] = [
    "/",
    "/consumers",
    "/consumers?sort=plan",
    "/consumers?sort=-changed&plan=trial",
    "/consumers?search=9e3779b9",
    "/consumers?search=customer",
    "/consumers?name=customer-9e3779b9",
    "/keys",
    "/keys?sort=-created",
    "/limits?name=monthly",
    "/explain?url=/counted",
];
/// Loads of a page in one measurement. The process's CPU time has a resolution of 10 ms.
const LOADS: u32 = 50;
/// Consumers or keys in one request that fills the cluster.
const BATCH: usize = 5_000;
/// Connections that use the quotas.
const CLIENTS: usize = 32;
/// Long enough for the checkpoint that follows a large change.
const SETTLING: Duration = Duration::from_secs(15);

fn main() {
    let uses_quotas = std::env::args().any(|argument| argument == "quotas");
    let arguments = vec!["--nodes".to_owned(), "1".to_owned()];
    let [few, many] = [1_000, 100_000].map(|size| {
        let options =
            DevOptions { config: Some(BASE.to_owned()), arguments: arguments.clone(), ..DevOptions::default() };
        let dev = Dev::start_with(options);
        (0..size).step_by(BATCH).for_each(|first| add_customers(&dev, first..size.min(first + BATCH)));
        if uses_quotas {
            use_quotas(&dev, size);
        }
        std::thread::sleep(SETTLING);
        measure(&dev)
    });
    println!(
        "| page | 1,000, ms | 100,000, ms | ratio | first load of 100,000, ms |\n| --- | ---: | ---: | ---: | ---: |"
    );
    for ((page, (_, few)), (first, many)) in PAGES.iter().zip(few).zip(many) {
        println!("| `{page}` | {few:.1} | {many:.1} | {:.2} | {first:.0} |", many / few);
    }
}

/// Names are scattered, so that their order is not that of their creation.
fn customer(number: usize) -> String {
    format!("customer-{:08x}", u32::try_from(number).unwrap().wrapping_mul(0x9e37_79b9))
}

fn key(number: usize) -> String {
    format!("key-of-the-benchmark-{number:020}")
}

fn add_customers(dev: &Dev, numbers: Range<usize>) {
    let plan = |number: usize| if number.is_multiple_of(10) { "trial" } else { "free" };
    let line = |number| format!("  {}: {{roles: [customer], plan: {}}}\n", customer(number), plan(number));
    let consumers: String = numbers.clone().map(line).collect();
    dev.ctl().run_file("apply", &format!("consumers:\n{consumers}"), &["--timeout", "120s"]).done();
    let row = |number| {
        let hash: String =
            digest(&SHA256, key(number).as_bytes()).as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
        format!("{hash},{},,,\n", customer(number))
    };
    let file = tempfile::Builder::new().suffix(".csv").tempfile().expect("a temporary file");
    let rows: String = numbers.map(row).collect();
    std::fs::write(file.path(), format!("sha256,consumer,name,scopes,expires\n{rows}")).expect("a file");
    dev.ctl().json(["--timeout", "120s", "keys", "import", file.path().to_str().unwrap()]);
}

fn use_quotas(dev: &Dev, customers: usize) {
    std::thread::scope(|scope| {
        for first in 0..CLIENTS {
            let client = dev.client(1);
            scope.spawn(move || {
                let mut connection = client.connect().expect("a connection");
                for number in (first..customers).step_by(CLIENTS) {
                    // A busy machine may fail to confirm a limit in time.
                    let mut statuses = (0..20).map(|_| connection.send(get("/counted").key(&key(number))).status);
                    assert_eq!(statuses.find(|status| *status != 503), Some(200));
                }
            });
        }
    });
}

/// The node's CPU time in milliseconds for the first load of each page, which may build an index, and for a later one.
fn measure(dev: &Dev) -> [(f64, f64); PAGES.len()] {
    let (host, pid) = (dev.node(1).console.clone().expect("a console"), dev.node(1).pid);
    let (client, printed) = (Client::new(&host), dev.ctl().json(["console"]));
    let code = text(&printed, "address").split_once('#').expect("a code").1;
    let sign_in = call("POST", "/sign-in").host(&host).header("origin", &format!("http://{host}"));
    let signed_in = client.send(sign_in.body(format!("code={code}")));
    let cookie = signed_in.header("set-cookie").and_then(|cookie| cookie.split(';').next()).expect("a session");
    PAGES.map(|page| {
        let cost_ms = |loads: u32| {
            // The console closes a connection that is idle during the pause below.
            let mut connection = client.connect().expect("a connection");
            let (began, before) = (Instant::now(), cpu_seconds(pid));
            for _ in 0..loads {
                let status = connection.send(get(page).host(&host).header("cookie", cookie)).status;
                // On a busy machine, an unoptimised build may still be building an index when the page times out.
                assert!(status == 200 || (status == 504 && loads == 1), "{page}: {status}");
            }
            let (elapsed, after) = (began.elapsed(), cpu_seconds(pid));
            std::thread::sleep(elapsed);
            (after - before - (cpu_seconds(pid) - after)) * 1e3 / f64::from(loads)
        };
        (cost_ms(1), cost_ms(LOADS))
    })
}
