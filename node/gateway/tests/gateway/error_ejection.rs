//! Targets that respond with errors, and the healthy statuses of a health check.

use crate::harness::*;
use gateway::GatewayOptions;
use http::{Request, Response};
use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicU16, Ordering::SeqCst},
    },
};

/// Several times as many requests as it takes to eject one of two targets.
const PLENTY: usize = 300;

/// A gateway and its targets. Each target responds with its number and its status, but to `/bad` with 500.
struct Farm {
    cluster: Cluster,
    client: Client,
    urls: Vec<String>,
    statuses: Vec<Arc<AtomicU16>>,
}

impl Farm {
    async fn start(statuses: &[u16], fields: &str, workers: usize) -> Self {
        let statuses = Vec::from_iter(statuses.iter().map(|status| Arc::new(AtomicU16::new(*status))));
        let mut urls = Vec::new();
        for (number, status) in statuses.iter().cloned().enumerate() {
            let target = Upstream::start(move |request| {
                let status = if request.uri() == "/bad" { 500 } else { status.load(SeqCst) };
                let response = Response::builder().status(status).header("x-target", number);
                std::future::ready(response.body(full("")).unwrap())
            });
            urls.push(target.await.url());
        }
        let cluster = Cluster::start_with(GatewayOptions { workers, ..settings() }, &file(&urls, fields)).await;
        let client = Client::connect(cluster.address()).await;
        Self { cluster, client, urls, statuses }
    }

    /// Like [`Self::start`], but no ejection ends unless the test lets time pass.
    async fn timeless(statuses: &[u16], fields: &str) -> Self {
        let farm = Self::start(statuses, fields, 1).await;
        farm.cluster.clock.slow_down();
        farm
    }

    /// The numbers of the targets that respond to these requests.
    async fn serving(&mut self, requests: usize) -> BTreeSet<usize> {
        let mut numbers = BTreeSet::new();
        for _ in 0..requests {
            numbers.insert(target_of(&self.client.get("/", "").await));
        }
        numbers
    }

    /// The numbers of the targets that are ejected with this reason.
    fn ejected_for(&self, reason: &str) -> BTreeSet<usize> {
        let targets = self.cluster.gateway.targets().into_iter().enumerate();
        targets.filter(|(_, it)| it.away.is_some_and(|(why, _)| why.code() == reason)).map(|(at, _)| at).collect()
    }

    fn ejected(&self) -> BTreeSet<usize> {
        self.ejected_for("error-responses")
    }

    async fn until_ejected(&mut self, count: usize) {
        soon("an ejection", async {
            while self.ejected().len() < count {
                self.serving(1).await;
            }
        })
        .await;
    }
}

fn file(urls: &[String], fields: &str) -> String {
    format!(
        "upstreams: {{ u: {{ targets: {urls:?}, connect_timeout: 30s, {fields} }} }}
consumers: {{ acme: {{}} }}
routes:
  all: {{ paths: [/, /bad], upstream: u, authenticate: [none] }}
  mcp: {{ paths: [/mcp], upstream: u, policies: off, mcp: {{}} }}"
    )
}

fn target_of(reply: &Reply) -> usize {
    reply.headers.get("x-target").unwrap_or_else(|| panic!("{reply:?}")).to_str().unwrap().parse().unwrap()
}

/// The model: the targets with a 5xx are ejected, up to half of all, if some other succeeds. The rest serve.
#[tokio::test]
async fn every_mix_of_targets_loses_its_failing_ones_up_to_half() {
    let mixes: [&[u16]; 8] = [
        &[500],
        &[200, 500],
        &[503, 500],
        &[404, 500],
        &[200, 429],
        &[200, 200, 502],
        &[200, 500, 500],
        &[500, 302, 500, 500],
    ];
    for (mix, balance) in mixes.into_iter().flat_map(|mix| [(mix, "least-busy"), (mix, "round-robin")]) {
        let failing: BTreeSet<usize> = (0..mix.len()).filter(|at| mix[*at] >= 500).collect();
        let has_success = mix.iter().any(|status| *status < 400);
        let expected = if has_success { failing.len().min(mix.len() / 2) } else { 0 };
        let mut farm = Farm::timeless(mix, &format!("balance: {balance}")).await;
        farm.until_ejected(expected).await;
        let ejected = farm.ejected();
        let serving = farm.serving(PLENTY / 2).await;
        assert_eq!(farm.ejected().len(), expected, "{mix:?} {balance}");
        assert!(ejected.is_subset(&failing), "{mix:?} {balance}: {ejected:?}");
        assert!(ejected.is_disjoint(&serving), "{mix:?} {balance}: {serving:?}");
    }
}

#[tokio::test]
async fn a_caller_whose_every_second_request_fails_ejects_no_target() {
    for balance in ["least-busy", "round-robin"] {
        let mut farm = Farm::timeless(&[200, 200], &format!("balance: {balance}")).await;
        for (path, status) in [("/bad", 500), ("/", 200)].into_iter().cycle().take(PLENTY) {
            assert_eq!(farm.client.get(path, "").await.status, status);
        }
        assert!(farm.ejected().is_empty(), "{balance}");
    }
}

#[tokio::test]
async fn real_requests_try_a_target_after_its_ejection() {
    let mut farm = Farm::timeless(&[200, 500], "balance: round-robin").await;
    for seconds in [10, 20] {
        farm.until_ejected(1).await;
        if seconds == 20 {
            farm.statuses[1].store(200, SeqCst);
        }
        farm.cluster.clock.skip_seconds(seconds);
        until("the ejection has ended", || farm.ejected().is_empty()).await;
    }
    assert_eq!(farm.serving(PLENTY).await, BTreeSet::from([0, 1]));
    assert!(farm.ejected().is_empty());
}

#[tokio::test]
async fn an_ejection_holds_on_all_workers_and_through_an_edit() {
    let mut farm = Farm::start(&[200, 500], "", 2).await;
    farm.cluster.clock.slow_down();
    farm.until_ejected(1).await;
    farm.cluster.apply(&file(&farm.urls, "balance: round-robin")).await;
    for _ in 0..20 {
        assert_eq!(ask(farm.cluster.address(), get("/", "")).await.status, 200);
    }
}

#[tokio::test]
async fn an_ejected_target_serves_when_no_other_is_left() {
    let mut farm = Farm::timeless(&[200, 500], "").await;
    farm.until_ejected(1).await;
    let urls = [format!("http://{}", refusing_address()), farm.urls[1].clone()];
    farm.cluster.apply(&file(&urls, "")).await;
    assert_eq!(farm.ejected(), BTreeSet::from([1]));
    assert_eq!(farm.serving(5).await, BTreeSet::from([1]));
}

#[tokio::test]
async fn requests_that_a_hash_or_a_cookie_places_eject_no_target() {
    for balance in ["balance: 'hash:header:x-user'", "balance: 'hash:cookie:sid'"] {
        let mut farm = Farm::timeless(&[200, 500], balance).await;
        let mut serving = BTreeSet::new();
        for user in 0..PLENTY {
            let request = Request::get("/").header("x-user", user).header("cookie", format!("sid={user}"));
            serving.insert(target_of(&farm.client.ask(request.body(full("")).unwrap()).await));
        }
        assert_eq!(serving.len(), 2, "{balance}");
        assert!(farm.ejected().is_empty(), "{balance}");
    }
}

#[tokio::test]
async fn the_requests_of_an_mcp_session_neither_count_nor_move() {
    let mut farm = Farm::timeless(&[200, 200], "balance: round-robin").await;
    let key = farm.cluster.create_key("acme", None, &[]).await.text().to_string();
    let in_session = || {
        let request = Request::post("/mcp").header("x-api-key", &key).header("mcp-session-id", "one");
        request.body(full(r#"{"jsonrpc":"2.0","id":1,"method":"ping"}"#)).unwrap()
    };
    let own = target_of(&farm.client.ask(in_session()).await);
    farm.statuses[own].store(500, SeqCst);
    for _ in 0..PLENTY / 2 {
        assert_eq!(target_of(&farm.client.ask(in_session()).await), own);
    }
    // These are too few to eject the target, unless the session's errors count too.
    farm.serving(54).await;
    assert!(farm.ejected().is_empty());
    farm.until_ejected(1).await;
    assert_eq!(farm.ejected(), BTreeSet::from([own]));
    assert_eq!(target_of(&farm.client.ask(in_session()).await), own);
}

#[tokio::test]
async fn a_caller_cannot_aim_errors_through_the_connection_of_its_login() {
    let mut farm = Farm::timeless(&[200, 200], "balance: round-robin").await;
    let login = || Request::get("/").header("authorization", "NTLM a").body(full("")).unwrap();
    let mut other = Client::connect(farm.cluster.address()).await;
    assert_ne!(target_of(&farm.client.ask(login()).await), target_of(&other.ask(login()).await));
    for _ in 0..PLENTY / 2 {
        assert_eq!(farm.client.get("/bad", "").await.status, 500);
        assert_eq!(other.get("/", "").await.status, 200);
    }
    assert!(farm.ejected().is_empty());
}

#[tokio::test]
async fn a_health_check_passes_with_exactly_its_listed_statuses() {
    for (statuses, failing) in [("", [2, 3]), ("statuses: [401, 200],", [1, 3])] {
        let health = format!("health: {{ path: /, {statuses} interval: 1h, timeout: 1h }}");
        let farm = Farm::start(&[200, 302, 401, 503], &health, 1).await;
        let are_checked = || farm.cluster.gateway.targets().iter().all(|target| !target.is_untried);
        until("each target is checked", are_checked).await;
        until("two are ejected", || farm.ejected_for("check-status").len() >= 2).await;
        assert_eq!(farm.ejected_for("check-status"), BTreeSet::from(failing), "{statuses}");
    }
}

#[test]
fn statuses_that_can_have_no_effect_are_rejected() {
    for (health, message) in [
        ("tcp: true, statuses: [200]", "has no effect without `path`"),
        ("grpc: true, statuses: [200]", "has no effect without `path`"),
        ("path: /, statuses: []", "the list is empty"),
        ("path: /, statuses: [101]", "must be from 200 to 599"),
    ] {
        let text = format!("upstreams: {{ u: {{ targets: ['http://a'], health: {{ {health} }} }} }}");
        let places = resources::parse("test", &text).err().unwrap();
        assert_eq!(places.len(), 1, "{places:?}");
        assert!(places[0].field.starts_with("upstreams.u.health.statuses"), "{places:?}");
        assert!(places[0].message.contains(message), "{places:?}");
    }
}
