//! Slowness as an incident: `top`, the console and the gauges name what is slower than usual, and nothing else.

use super::{Browser, Chromium};
use std::{
    fs,
    io::{BufRead, BufReader, Read, Write},
    net::{TcpListener, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    thread,
    time::Duration,
};
use tests::{
    Cluster, Upstream,
    client::get,
    eventually, eventually_within,
    free_port::free_port,
    json::{Value, list, number, text},
    upstream::Reply,
};

/// The nodes learn for 12 s, and judge the last 12 s.
const SPEED: &str = "slowness_speed = 5\n";
const PATIENCE: Duration = Duration::from_secs(120);
/// How long the clients and the streams of the routes that must raise nothing take.
const DAWDLE: Duration = Duration::from_millis(1_200);
/// The routes, each with its number of clients.
const ROUTES: [(&str, usize); 8] = [
    ("orders", 2),
    ("search", 3),
    ("stuck", 4),
    ("metered", 2),
    ("reports", 2),
    ("download", 2),
    ("events", 2),
    ("upload", 2),
];

fn backend(is_incident: &Arc<AtomicBool>, usual_ms: u64, incident_ms: u64) -> Upstream {
    let is_incident = Arc::clone(is_incident);
    Upstream::with(move |_| {
        let after = Duration::from_millis(if is_incident.load(Relaxed) { incident_ms } else { usual_ms });
        Reply { after, ..Reply::default() }
    })
}

/// During the incident, bodies take long, and so do the heads of `/events`.
fn streaming_backend(is_incident: &Arc<AtomicBool>) -> String {
    let (listener, is_incident) = (TcpListener::bind("127.0.0.1:0").unwrap(), Arc::clone(is_incident));
    let url = format!("http://{}", listener.local_addr().unwrap());
    thread::spawn(move || {
        for mut socket in listener.incoming().flatten() {
            let pause = if is_incident.load(Relaxed) { DAWDLE } else { Duration::ZERO };
            thread::spawn(move || {
                let head: String =
                    BufReader::new(&socket).lines().map_while(Result::ok).take_while(|it| !it.is_empty()).collect();
                thread::sleep(if head.contains("/events") { pause } else { Duration::ZERO });
                let _ = socket.write_all(b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 2\r\n\r\na");
                thread::sleep(2 * pause);
                let _ = socket.write_all(b"b");
            });
        }
    });
    url
}

/// Sends one request. The client of `upload` holds back its body for `pause`.
fn send(gateway: &str, route: &str, caller: &str, pause: Duration) -> std::io::Result<()> {
    let mut socket = TcpStream::connect(gateway)?;
    let (method, more) = match route {
        "upload" => ("POST", "content-length: 1\r\n"),
        "events" => ("GET", "accept: text/event-stream\r\n"),
        _ => ("GET", ""),
    };
    let head =
        format!("{method} /{route} HTTP/1.1\r\nhost: a\r\nconnection: close\r\nx-caller: {caller}\r\n{more}\r\n");
    socket.write_all(head.as_bytes())?;
    if route == "upload" {
        thread::sleep(pause);
        socket.write_all(b"x")?;
    }
    socket.read_to_end(&mut Vec::new()).map(drop)
}

/// Keeps every route busy until the result is dropped.
fn start_clients(gateway: &str, is_incident: &Arc<AtomicBool>) -> Arc<()> {
    let running = Arc::new(());
    for (route, client) in ROUTES.into_iter().flat_map(|(route, clients)| (0..clients).map(move |it| (route, it))) {
        let (gateway, is_incident, running) = (gateway.to_owned(), Arc::clone(is_incident), Arc::downgrade(&running));
        thread::spawn(move || {
            for round in (0..u64::MAX).take_while(|_| running.strong_count() > 0) {
                // Before the incident no caller is new, or a busy machine's commits would be part of the baseline.
                let (pause, caller) = if is_incident.load(Relaxed) { (DAWDLE, round) } else { (Duration::ZERO, 0) };
                // Requests fail while the node restarts.
                let _ = send(&gateway, route, &format!("{client}-{caller}"), pause);
                thread::sleep(Duration::from_millis(300));
            }
        });
    }
    running
}

/// Waits until `top` has these findings, each as route, target and cause. Returns all.
fn top_shows(cluster: &Cluster, wanted: &[[&str; 3]]) -> Vec<Value> {
    eventually_within(PATIENCE, "top shows what is slow", || {
        let slow = list(&cluster.ctl_at(1).json(["top"]), "slow").to_vec();
        let has =
            |row: &[&str; 3]| slow.iter().any(|it| ["route", "target", "cause"].map(|field| text(it, field)) == *row);
        if wanted.iter().all(has) { Ok(slow) } else { Err(format!("{slow:#?}")) }
    })
}

/// One test, because most of its time is spent waiting for baselines. Node 2 has the traffic, and node 1 is asked.
#[test]
#[ignore = "tools"]
fn what_is_slower_than_usual_is_shown_with_its_cause_also_after_a_restart() {
    let (is_incident, faults) = (Arc::new(AtomicBool::new(false)), tempfile::NamedTempFile::new().unwrap());
    fs::write(&faults, SPEED).unwrap();
    let mut cluster = Cluster::start_changed(2, |node| {
        let script = r#"exec "$@" --unsafe-test-faults "$0""#;
        node.under = ["sh", "-c", script, faults.path().to_str().unwrap()].map(str::to_owned).into();
        node.environment.push(("QUORATE_CONSOLE_BIND", format!("127.0.0.1:{}", free_port())));
    });
    let backends = [(0, 0), (0, 0), (0, 1_500), (0, 600_000), (1_200, 1_200)];
    let backends = backends.map(|(usual_ms, incident_ms)| backend(&is_incident, usual_ms, incident_ms));
    let ([fast, other, slow, stuck, always], streams) =
        (backends.each_ref().map(Upstream::url), streaming_backend(&is_incident));
    let open = "authenticate: [none], policies: off";
    cluster.ctl().apply(&format!(
        r#"
upstreams:
  fast: {{ targets: ["{fast}"] }}
  orders: {{ targets: ["{slow}"] }}
  search: {{ targets: ["{fast}", "{other}", "{slow}"], balance: round-robin }}
  stuck: {{ targets: ["{stuck}"], response_timeout: 10min }}
  reports: {{ targets: ["{always}"] }}
  streams: {{ targets: ["{streams}"] }}
limits:
  callers: {{ rate: 100/s, per: "header:X-Caller", max_subjects: 100000 }}
routes:
  orders: {{ paths: [/orders], upstream: orders, {open} }}
  search: {{ paths: [/search], upstream: search, {open} }}
  stuck: {{ paths: [/stuck], upstream: stuck, {open} }}
  metered: {{ paths: [/metered], upstream: fast, limits: [callers], {open} }}
  reports: {{ paths: [/reports], upstream: reports, {open} }}
  download: {{ paths: [/download], upstream: streams, {open} }}
  events: {{ paths: [/events], upstream: streams, {open} }}
  upload: {{ paths: [/upload], upstream: fast, {open} }}
"#
    ));
    let _clients = start_clients(&cluster.node(2).gateway, &is_incident);
    eventually_within(PATIENCE, "every route has a baseline", || {
        let saved = fs::read_to_string(cluster.node(2).data_dir().join("latencies")).unwrap_or_default();
        let saved: Value = serde_json::from_str(&saved).unwrap_or_default();
        if saved["routes"].as_array().is_some_and(|it| it.len() == ROUTES.len()) {
            Ok(())
        } else {
            Err(saved.to_string())
        }
    });

    is_incident.store(true, Relaxed);
    // Each request of `metered` now has a new caller, whose first tokens take a log entry.
    fs::write(&faults, format!("{SPEED}sync_delay_ms = 350")).unwrap();
    let orders = ["orders", "", "upstream"];
    let found = top_shows(
        &cluster,
        &[orders, ["search", &slow, "upstream"], ["stuck", "", "upstream"], ["metered", "", "limit"]],
    );
    fs::write(&faults, SPEED).unwrap();
    for one in &found {
        let is_expected = ["orders", "search", "stuck", "metered"].contains(&text(one, "route"));
        // On an overloaded machine, the gateway is rightly found slow.
        let is_machine = one["cause"] == "gateway" && number(one, "slow_us") < 1_200_000;
        assert!(is_machine || (is_expected && ![&*fast, &*other].contains(&text(one, "target"))), "{one}");
    }
    assert!(found.iter().any(|one| one["route"] == "stuck" && one["waiting"] == 4), "{found:#?}");
    let metrics = cluster.node(2).ops().send(get("/metrics")).text();
    for line in [r#"quorate_route_slow{route="orders",cause="upstream"} 1"#, r#"slow_targets{upstream="search"} 1"#] {
        assert!(metrics.contains(line), "{line}");
    }

    let browser = Browser::following(&cluster.ctl_at(1));
    browser.showing("/", &["routes slow", "Route orders is slow", "The time goes to <b>the upstream</b>"]);
    browser.showing("/routes?name=stuck", &["Route stuck is slow", "Still without a response: 4"]);
    browser.showing("/upstreams?name=search", &["A target of route search is slow", "badge warn\">Slow<"]);
    if let Some(chromium) = Chromium::installed() {
        chromium.walk_at(&cluster.node(1).cluster, &cluster.ctl(), "incident.mjs", &["slow"]);
    }

    cluster.node_mut(2).kill();
    cluster.node_mut(2).run();
    cluster.node_mut(2).wait_ready();
    top_shows(&cluster, &[orders]);

    let metrics = cluster.node(2).ops().send(get("/metrics")).text();
    let downloads = |le: &str| -> u64 {
        let start = r#"quorate_request_duration_seconds_bucket{route="download""#;
        let lines = metrics.lines().filter(|line| line.starts_with(start) && line.contains(&format!("le=\"{le}\"")));
        lines.filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok()).sum()
    };
    assert!(downloads("1") > 0, "the histogram ends at the response headers: {}", downloads("+Inf"));

    is_incident.store(false, Relaxed);
    eventually("the gauge returns to 0", || {
        let metrics = cluster.node(2).ops().send(get("/metrics")).text();
        metrics.contains(r#"quorate_route_slow{route="orders",cause="upstream"} 0"#).then_some(()).ok_or("it is 1")
    });
}
