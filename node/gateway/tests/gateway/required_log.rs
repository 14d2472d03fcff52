//! `log: required` on a slow, failing and full disk, and the numbers by which a collector finds missing lines.
//! Also `log: failures`. `waits.rs` has the decision after the wait.

use crate::{
    bank::Bank,
    filters::{NOW_DATE, with_rules},
    harness::*,
    log_disk::{TestDisk, logging_to},
};
use allowances::Lease;
use gateway::{AccessLogTarget, GatewayOptions};
use http::{Request, Response};
use hyper::body::Incoming;
use serde_json::Value;
use std::{
    fs,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

const OPEN: &str = "authenticate: [none], policies: off";

/// A gateway with one worker, a required route `/r`, and `/usual` beside it.
struct Scene {
    cluster: Cluster,
    disk: Arc<TestDisk>,
    /// The requests that the upstream has got, without those of `/usual`.
    arrived: Arc<AtomicUsize>,
    path: PathBuf,
    _folder: tempfile::TempDir,
}

impl Scene {
    async fn start() -> Self {
        Self::with(|_| {}).await
    }

    async fn with(change: impl FnOnce(&mut GatewayOptions)) -> Self {
        let (folder, disk) = (tempfile::tempdir().unwrap(), Arc::new(TestDisk::default()));
        let mut options = logging_to(folder.path(), Arc::clone(&disk), with_rules());
        change(&mut options);
        let arrived = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&arrived);
        let upstream = Upstream::start(move |request: Request<Incoming>| {
            counter.fetch_add(usize::from(request.uri().path() != "/usual"), SeqCst);
            let response = Response::builder().header("date", NOW_DATE);
            async { response.header("cache-control", "max-age=60, stale-while-revalidate=600").body(full("")).unwrap() }
        })
        .await;
        let text = format!(
            "defaults: {{ allowance_wait: 10s, when_isolated: serve }}
upstreams: {{ u: {{ targets: ['{0}'] }}, copy: {{ targets: ['{0}'] }} }}
schemas: {{ any: {{ type: object }} }}
routes:
  r: {{ paths: [/r], upstream: u, log: required, {OPEN} }}
  usual: {{ paths: [/usual], upstream: u, {OPEN} }}",
            upstream.url()
        );
        let cluster = Cluster::start_with(options, &text).await;
        Self { cluster, disk, arrived, path: folder.path().join("access.log"), _folder: folder }
    }

    async fn require(&mut self, fields: &str) {
        self.cluster.apply(&format!("routes: {{ r: {{ paths: [/r], log: required, {OPEN}, {fields} }} }}")).await;
    }

    async fn get(&self, path: &str) -> Reply {
        ask(self.cluster.address(), get(path, "")).await
    }

    /// Shows that other routes are served. The only worker has then run every earlier request up to its wait.
    async fn serves_others(&self) {
        assert_eq!(self.get("/usual").await.status, 200);
    }

    fn text(&self) -> String {
        fs::read_to_string(&self.path).unwrap_or_default()
    }

    /// Waits for the final line of a request.
    async fn final_line(&self, reply: &Reply) -> Value {
        let find = || of_request(&self.text(), reply).find(|line| line["event"].is_null());
        until("the final line", || find().is_some()).await;
        find().unwrap()
    }

    /// Asserts that a power loss would keep the line of a request, and returns it.
    fn durable_line(&self, reply: &Reply) -> Value {
        let durable = self.disk.state().durable.clone();
        let line = of_request(&durable, reply).find(|line| line["event"] == "admitted");
        line.unwrap_or_else(|| panic!("{reply:?} has no line in {durable}"))
    }

    async fn assert_rejected(&self, reason: &str) {
        let reply = self.get("/r").await;
        assert_eq!(reply.problem(), "503 log-unavailable");
        assert_eq!(reply.headers["retry-after"], "1");
        until(reason, || {
            let all = gateway::FailureFilter { count_max: usize::MAX, ..Default::default() };
            let failures = self.cluster.gateway.failures(all).failures;
            failures.iter().any(|one| reply.headers["x-request-id"] == *one.request_id && one.reason == reason)
        })
        .await;
    }

    fn fault(&self) -> String {
        self.cluster.gateway.required_log_fault().unwrap_or_default()
    }
}

fn lines(text: &str) -> impl Iterator<Item = Value> {
    text.lines().filter_map(|line| serde_json::from_str(line).ok())
}

fn of_request(text: &str, reply: &Reply) -> impl Iterator<Item = Value> {
    lines(text).filter(move |line| line["request_id"] == reply.headers["x-request-id"].to_str().unwrap())
}

/// A method, a target, headers and a body.
type Sent = (&'static str, &'static str, &'static [(&'static str, &'static str)], &'static str);

const GET: Sent = ("GET", "/r", &[], "");
const JSON: &[(&str, &str)] = &[("content-type", "application/json")];
const HANDSHAKE: &[(&str, &str)] = &[
    ("connection", "upgrade"),
    ("upgrade", "websocket"),
    ("sec-websocket-version", "13"),
    ("sec-websocket-key", "MDEyMzQ1Njc4OWFiY2RlZg=="),
];

/// A route's fields, its request, and how many requests that causes at upstreams.
const KINDS: [(&str, Sent, usize); 12] = [
    ("upstream: u", GET, 1),
    ("split: { u: 1, copy: 1 }", ("POST", "/r", JSON, "{}"), 1),
    ("upstream: u, validate: { body: any }", ("POST", "/r", JSON, "{}"), 1),
    ("upstream: u, mirror: { upstream: copy }", GET, 2),
    ("upstream: u", ("GET", "/r", HANDSHAKE, ""), 1),
    ("upstream: u", ("POST", "/r", &[("content-type", "application/grpc")], "\0\0\0\0\0"), 1),
    ("upstream: u, mcp: {}", ("POST", "/r", JSON, r#"{"jsonrpc":"2.0","id":1,"method":"ping"}"#), 1),
    ("upstream: u, cache: {}", ("GET", "/r?fresh", &[], ""), 1),
    ("upstream: u, cache: {}", ("GET", "/r?stale", &[], ""), 1),
    ("decide_only: true", ("GET", "/ext-authz/r", &[], ""), 0),
    ("respond: { body: secret }", GET, 0),
    ("redirect: { to: 'https://secret.test/' }", GET, 0),
];

async fn send(addresses: gateway::listen::ListenerAddresses, (method, target, headers, body): Sent) -> Reply {
    let address = if target.starts_with("/ext-authz") { addresses.decisions } else { addresses.plain };
    let stream = TcpStream::connect(address.unwrap()).await.unwrap();
    let is_grpc = headers.iter().any(|(_, value)| value.ends_with("grpc"));
    let mut client = if is_grpc { Client::http2(stream).await } else { Client::http1(stream).await };
    let request = headers.iter().fold(Request::builder(), |request, (name, value)| request.header(*name, *value));
    client.ask(request.method(method).uri(target).body(full(body)).unwrap()).await
}

#[tokio::test]
async fn no_kind_of_route_discloses_anything_without_a_synced_line() {
    for (is_isolated, (fields, sent, forwarded)) in
        [false, true].into_iter().flat_map(|it| KINDS.map(|kind| (it, kind)))
    {
        let lease = Arc::new(Lease::until(if is_isolated { 1 } else { u64::MAX }));
        let mut scene = Scene::with(|options| options.lease = lease).await;
        scene.require(fields).await;
        let addresses = scene.cluster.gateway.addresses();
        let served = send(addresses, sent).await;
        assert!(served.status.as_u16() < 400, "{fields}: {served:?}");
        let line = scene.durable_line(&served);
        assert!(line["route"] == "r" && line["path"] == "/r" && line["opt_outs"].is_array() == is_isolated, "{line}");
        assert_eq!(scene.final_line(&served).await["decision"], "allowed");
        until("the upstream's requests", || scene.arrived.load(SeqCst) == forwarded).await;

        let is_stale = sent.1.ends_with("stale");
        scene.cluster.clock.wall_ms.fetch_add(if is_stale { 120_000 } else { 0 }, SeqCst);
        scene.disk.state().is_held = true;
        let failing = async {
            until("the second sync", || scene.disk.state().syncs == 2).await;
            scene.serves_others().await;
            scene.disk.state().fails_syncs = true;
            scene.disk.release();
        };
        let (rejected, ()) = tokio::join!(send(addresses, sent), failing);
        assert!(rejected.status == 503 || rejected.headers["grpc-status"] == "14", "{fields}: {rejected:?}");
        let line = scene.final_line(&rejected).await;
        let outcome = ["decision", "stage", "problem", "reason"].map(|field| line[field].as_str().unwrap());
        assert_eq!(outcome, ["refused", "log", "log-unavailable", "log-write-failed"], "{fields}");
        assert_eq!(scene.arrived.load(SeqCst), forwarded, "{fields}");

        scene.disk.state().fails_syncs = false;
        let served = send(addresses, sent).await;
        scene.durable_line(&served);
        if fields.contains("cache") {
            assert_eq!(scene.final_line(&served).await["cache"], if is_stale { "stale" } else { "hit" });
            until("the refresh", || scene.arrived.load(SeqCst) == 1 + usize::from(is_stale)).await;
        }
    }
}

#[tokio::test]
async fn no_kind_of_route_logs_a_success_with_log_failures() {
    let mut scene = Scene::start().await;
    // An exchange that this upstream cannot complete is no success.
    let is_complete = |(_, _, headers, _): Sent| headers.is_empty() || headers == JSON;
    for (fields, sent, _) in KINDS.into_iter().filter(|(_, sent, _)| is_complete(*sent)) {
        scene.cluster.apply(&format!("routes: {{ r: {{ paths: [/r], log: failures, {OPEN}, {fields} }} }}")).await;
        let served = send(scene.cluster.gateway.addresses(), sent).await;
        assert!(served.status.as_u16() < 400, "{fields}: {served:?}");
        until("the end of the request", || scene.cluster.gateway.status().in_flight == 0).await;
    }
    let last = scene.final_line(&scene.get("/usual").await).await;
    assert_eq!(last["sequence"], 1, "{}", scene.text());
}

#[tokio::test]
async fn log_failures_keeps_rejections_errors_and_requests_served_by_an_opt_out() {
    let routes = format!(
        r#"routes:
  r: {{ paths: [/r, /r/closed], upstream: u, log: failures, {OPEN} }}
  keyed: {{ paths: [/keyed], upstream: u, log: failures, policies: off }}
  down: {{ paths: [/down], respond: {{ status: 503 }}, log: failures, {OPEN} }}
policies:
  closed: forbid(principal, action, resource == Route::"r") when {{ context.path == "/r/closed" }};"#
    );
    let mut scene = Scene::start().await;
    scene.cluster.apply(&routes).await;
    for (path, status) in [("/r/closed", 403), ("/keyed", 401), ("/down", 503)] {
        assert_eq!(scene.final_line(&scene.get(path).await).await["status"], status, "{path}");
    }
    let mut isolated = Scene::with(|options| options.lease = Arc::new(Lease::until(1))).await;
    isolated.cluster.apply(&routes).await;
    let line = isolated.final_line(&isolated.get("/r").await).await;
    assert_eq!(line["status"], 200);
    assert!(line["opt_outs"].is_array(), "{line}");
}

#[tokio::test]
async fn requests_that_wait_together_share_one_sync() {
    let scene = Scene::start().await;
    scene.serves_others().await;
    scene.disk.state().is_held = true;
    let begin = || tokio::spawn(ask(scene.cluster.address(), get("/r", "")));
    let mut waiting = vec![begin()];
    until("the first sync", || scene.disk.state().syncs == 1).await;
    waiting.extend((0..20).map(|_| begin()));
    until("all requests", || scene.cluster.gateway.status().in_flight == 21).await;
    scene.serves_others().await;
    scene.disk.release();
    for reply in waiting {
        scene.durable_line(&reply.await.unwrap());
    }
    scene.final_line(&scene.get("/usual").await).await;
    assert_eq!(scene.disk.state().syncs, 2, "no other line is synced");
    let numbers = Vec::from_iter(lines(&scene.text()).map(|line| line["sequence"].as_u64().unwrap()));
    assert_eq!(numbers, Vec::from_iter(1..=3 + 2 * 21_u64));
    assert!(lines(&scene.text()).all(|line| line["process"] == "0123456789abcdef" && line["worker"] == 0));
}

#[tokio::test]
async fn a_request_without_a_line_takes_nothing_from_any_limit() {
    let (rate, metered) =
        ("rate: 1/hour, burst: 2", ", cost: [{ limit: tokens, reserve: 1, settle: 'header:x-used' }]");
    for (limit, more) in [
        (rate.to_owned(), "]".to_owned()),
        (format!("{rate}, scope: node"), "]".to_owned()),
        ("quota: 2/day".to_owned(), "]".to_owned()),
        ("quota: 2/day, scope: node".to_owned(), "]".to_owned()),
        (rate.to_owned(), ", tokens, place]".to_owned()),
        (rate.to_owned(), "], validate: { body: any }".to_owned()),
        (rate.to_owned(), format!(", tokens]{metered}")),
        (format!("{rate}, scope: node"), format!(", tokens]{metered}")),
        (format!("{rate}, scope: node, mode: shadow"), "]".to_owned()),
    ] {
        let mut allowances = None;
        let mut scene = Scene::with(|options| allowances = Some(Arc::clone(&options.allowances))).await;
        let limits = format!(
            "limits: {{ two: {{ {limit}, per: route }}, tokens: {{ quota: 3/day, per: route }},
  place: {{ in_flight: 1, per: route, scope: node }} }}"
        );
        scene.cluster.apply(&limits).await;
        scene.require(&format!("upstream: u, limits: [two{more}")).await;
        let bank = Bank::default();
        bank.follow(&scene.cluster.state);
        let _refresher = bank.serve(allowances.unwrap());
        for (fails, is_spent) in [(true, false); 4].into_iter().chain([(false, false), (false, false), (false, true)]) {
            scene.disk.state().fails_syncs = fails;
            let reply = send(scene.cluster.gateway.addresses(), ("POST", "/r", JSON, "{}")).await;
            let line = scene.final_line(&reply).await;
            let outcome = (reply.status == 503, reply.status == 429 || line["shadowed"].is_array());
            assert_eq!(outcome, (fails, is_spent), "{limit}, {more}: {line}");
        }
    }
}

#[tokio::test]
async fn a_client_that_holds_back_its_body_does_not_keep_a_rate_from_refilling() {
    let mut scene = Scene::start().await;
    scene.cluster.apply("limits: { one: { rate: 100/s, burst: 1, per: route, scope: node } }").await;
    scene.require("upstream: u, limits: [one], validate: { body: any }").await;
    let _held = begin_upload(&scene).await;
    soon("a token", async {
        while send(scene.cluster.gateway.addresses(), ("POST", "/r", JSON, "{}")).await.status != 200 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
}

/// Sends a request up to the last byte of its body.
async fn begin_upload(scene: &Scene) -> TcpStream {
    let mut stream = TcpStream::connect(scene.cluster.address()).await.unwrap();
    let head = "POST /r HTTP/1.1\r\nhost: a\r\ncontent-type: application/json\r\ncontent-length: 2\r\n\r\n{";
    stream.write_all(head.as_bytes()).await.unwrap();
    until("the request", || scene.cluster.gateway.status().in_flight == 1).await;
    scene.serves_others().await;
    stream
}

#[tokio::test]
async fn neither_another_spelling_nor_an_earlier_version_of_the_route_avoids_the_line() {
    let mut scene = Scene::start().await;
    scene.cluster.apply(&format!("routes: {{ rest: {{ paths: ['/{{*rest}}'], upstream: u, {OPEN} }} }}")).await;
    assert_eq!(scene.get("/R").await.problem(), "403 forbidden");

    let fields = "upstream: u, validate: { body: any }";
    scene.cluster.apply(&format!("routes: {{ r: {{ paths: [/r], {fields}, {OPEN} }} }}")).await;
    until("an idle gateway", || scene.cluster.gateway.status().in_flight == 0).await;
    let mut held = begin_upload(&scene).await;
    scene.require(fields).await;
    held.write_all(b"}").await.unwrap();
    let mut status = [0; 12];
    soon("a response", held.read_exact(&mut status)).await.unwrap();
    assert_eq!((&status, scene.arrived.load(SeqCst)), (b"HTTP/1.1 503", 0));
}

#[tokio::test]
async fn requests_do_not_pile_up_behind_a_silent_disk() {
    let scene = Scene::with(|options| options.access_log_writer.sync_timeout = Duration::from_millis(50)).await;
    scene.disk.state().is_held = true;
    scene.assert_rejected("log-timeout").await;
    until("the fault", || scene.disk.state().syncs == 1 && scene.fault().ends_with("for its disk")).await;
    scene.assert_rejected("log-timeout").await;
    scene.serves_others().await;
    scene.disk.release();
    scene.final_line(&scene.get("/usual").await).await;
    let admitted = lines(&scene.text()).filter(|line| line["event"] == "admitted").count();
    assert_eq!((admitted, scene.arrived.load(SeqCst)), (1, 0), "the second request has not waited");
    soon("a served request", async { while scene.get("/r").await.status != 200 {} }).await;
}

#[tokio::test]
async fn a_full_disk_stops_only_required_routes_and_leaves_a_gap() {
    let scene = Scene::start().await;
    scene.final_line(&scene.get("/r").await).await;
    assert_eq!(scene.fault(), "");
    scene.disk.state().room = Some(30);
    scene.assert_rejected("log-write-failed").await;
    scene.serves_others().await;
    scene.assert_rejected("log-write-failed").await;
    assert!(scene.fault().starts_with("cannot be written or synced: no storage space"), "{}", scene.fault());
    assert_eq!(scene.arrived.load(SeqCst), 1);

    scene.disk.state().room = None;
    let served = scene.get("/r").await;
    // Two lines for each of three requests, and one for the other route.
    assert_eq!(scene.durable_line(&served)["sequence"], 8);
    let text = scene.text();
    assert_eq!(text.lines().nth(2).map(str::len), Some(30), "the fragment stands alone: {text}");
    assert!(lines(&text).all(|line| ![3, 4, 5, 6].contains(&line["sequence"].as_u64().unwrap())), "{text}");
}

#[tokio::test]
async fn after_a_failed_sync_the_file_is_reopened_and_a_new_line_begins() {
    let scene = Scene::start().await;
    scene.final_line(&scene.get("/r").await).await;
    scene.disk.state().fails_syncs = true;
    scene.assert_rejected("log-write-failed").await;
    assert!(scene.fault().ends_with("the disk has failed"), "{}", scene.fault());
    scene.disk.state().fails_syncs = false;
    scene.durable_line(&scene.get("/r").await);
    assert_eq!(scene.text().lines().nth(3), Some(""), "the disk may lack the third line's end");
    assert_eq!(scene.disk.state().directory_syncs, 2, "once each time the file is opened");
}

#[tokio::test]
async fn a_rotated_or_deleted_file_is_replaced_and_its_directory_is_synced() {
    let scene = Scene::start().await;
    let rotate = || {
        fs::rename(&scene.path, scene.path.with_extension("1")).unwrap();
        scene.cluster.gateway.reopen_access_log();
    };
    let delete = || fs::remove_file(&scene.path).unwrap();
    let steps: [(&dyn Fn(), usize); 4] = [(&|| {}, 1), (&|| {}, 1), (&rotate, 2), (&delete, 3)];
    for (step, directory_syncs) in steps {
        step();
        until("the file after a rotation", || scene.path.exists() || directory_syncs == 3).await;
        let served = scene.get("/r").await;
        assert!(lines(&scene.text()).any(|line| line == scene.durable_line(&served)));
        assert_eq!(scene.disk.state().directory_syncs, directory_syncs);
        scene.final_line(&served).await;
    }
    fs::remove_dir_all(scene.path.parent().unwrap()).unwrap();
    scene.assert_rejected("log-write-failed").await;
    fs::create_dir(scene.path.parent().unwrap()).unwrap();
    scene.durable_line(&scene.get("/r").await);
}

#[tokio::test]
async fn a_log_that_is_off_or_no_regular_file_stops_only_required_routes() {
    for (log, fault) in
        [(AccessLogTarget::Off, "is off"), (AccessLogTarget::File("/dev/null".into()), "is not a regular file")]
    {
        let scene = Scene::with(|options| options.access_log = log).await;
        scene.assert_rejected("log-not-a-file").await;
        scene.serves_others().await;
        assert_eq!((scene.fault().as_str(), scene.arrived.load(SeqCst)), (fault, 0));
    }
}
