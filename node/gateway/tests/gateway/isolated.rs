//! How a node without a lease responds.

use crate::{
    harness::*,
    tokens::{assert_cut, assert_open, endless},
};
use allowances::{AllowanceCaps, Allowances, Lease, RefreshSettings};
use clock::SystemClock;
use gateway::GatewayOptions;
use http::{Request, Response};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use machine::Wall;
use session::lease::LeaseKeeper;
use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

/// Makes a lease expire at this boot clock time, which may have passed.
pub fn set_lease(lease: &Lease, until_us: u64) {
    LeaseKeeper::default().granted(lease, 0, until_us, 0);
}

async fn cluster(lease: Lease, defaults: &str) -> (Cluster, Upstream) {
    let upstream = Upstream::echo().await;
    let mut with = settings();
    with.lease = Arc::new(lease);
    let text = format!(
        "defaults: {{ {defaults} }}
upstreams: {{ u: {{ targets: ['{}'] }} }}
consumers: {{ acme: {{}} }}
routes:
  plain: {{ paths: [/plain], upstream: u, authenticate: [none], policies: off }}
  denies: {{ paths: [/denies], upstream: u, authenticate: [none], policies: off, when_isolated: deny }}
  serves: {{ paths: [/serves], upstream: u, authenticate: [none], policies: off, when_isolated: serve }}
  guarded: {{ paths: [/guarded], upstream: u, policies: off, when_isolated: serve }}
",
        upstream.url()
    );
    (Cluster::start_with(with, &text).await, upstream)
}

async fn ask(cluster: &Cluster, path: &str) -> Reply {
    let mut client = Client::connect(cluster.address()).await;
    client.ask(Request::get(path).body(full("")).unwrap()).await
}

#[tokio::test]
async fn without_a_lease_only_routes_that_opt_in_are_served() {
    let (cluster, _upstream) = cluster(Lease::default(), "").await;
    for path in ["/plain", "/denies", "/nowhere"] {
        let reply = ask(&cluster, path).await;
        assert_eq!(reply.problem(), "503 isolated", "{path}");
        assert_eq!(reply.headers["retry-after"], "1");
    }
    assert_eq!(ask(&cluster, "/serves").await.status, 200);
    assert_eq!(ask(&cluster, "/guarded").await.problem(), "401 unauthenticated", "it opens nothing else");
    assert!(cluster.gateway.status().serves_isolated);
}

#[tokio::test]
async fn routes_inherit_when_isolated_from_the_defaults() {
    let (cluster, _upstream) = cluster(Lease::until(1), "when_isolated: serve").await;
    assert_eq!(ask(&cluster, "/plain").await.status, 200);
    assert_eq!(ask(&cluster, "/denies").await.problem(), "503 isolated");
    assert_eq!(ask(&cluster, "/nowhere").await.problem(), "404 no-route");
}

#[tokio::test]
async fn with_a_lease_all_routes_are_served() {
    let (cluster, _upstream) = cluster(Lease::until(u64::MAX), "").await;
    for path in ["/plain", "/denies", "/serves"] {
        assert_eq!(ask(&cluster, path).await.status, 200, "{path}");
    }
}

/// A gateway whose upstream streams without end, except for `/silent`, where it never responds.
struct Streaming {
    cluster: Cluster,
    lease: Arc<Lease>,
    allowances: Arc<Allowances>,
    key: String,
    /// The requests that have arrived at `/silent`. An accepted connection alone may not have carried one.
    unanswered: Arc<AtomicUsize>,
    _silent: Upstream,
    _upstream: Upstream,
}

impl Streaming {
    /// Its node waits through a fault of 30 s, so that a slow machine does not end the wait.
    async fn start() -> Self {
        let upstream = endless().await;
        let unanswered = Arc::new(AtomicUsize::new(0));
        let counter = unanswered.clone();
        let silent = Upstream::start(move |_| {
            counter.fetch_add(1, Ordering::SeqCst);
            std::future::pending::<Response<AnyBody>>()
        })
        .await;
        let pace = RefreshSettings { patience_us: 40_000_000, ..PACE };
        let allowances = Arc::new(Allowances::new(7, 1, pace, AllowanceCaps::default(), Arc::new(SystemClock)));
        let options = GatewayOptions { workers: 1, allowances: Arc::clone(&allowances), ..settings() };
        let lease = Arc::clone(&options.lease);
        let text = format!(
            "defaults: {{ allowance_wait: 10s }}
upstreams: {{ u: {{ targets: ['{}'] }}, silent: {{ targets: ['{}'] }} }}
consumers: {{ acme: {{}} }}
limits: {{ shared: {{ rate: 100/s, per: route }} }}
routes:
  strict: {{ paths: [/strict], upstream: u, policies: off }}
  silent: {{ paths: [/silent], upstream: silent, policies: off }}
  limited: {{ paths: [/limited], upstream: u, policies: off, limits: [shared] }}
  open: {{ paths: [/open], upstream: u, policies: off, authenticate: [none] }}
  finishes: {{ paths: [/finishes], upstream: u, policies: off, on_revoke: finish }}
  serves: {{ paths: [/serves], upstream: u, policies: off, when_isolated: serve }}
  briefly: {{ paths: [/briefly], upstream: u, policies: off, when_isolated: serve, isolated_max: 1h }}
",
            upstream.url(),
            silent.url()
        );
        let mut cluster = Cluster::start_with(options, &text).await;
        let key = cluster.create_key("acme", None, &[]).await.text().to_string();
        Self { cluster, lease, allowances, key, unanswered, _silent: silent, _upstream: upstream }
    }

    async fn stream_with(&self, path: &str, key: &str) -> Incoming {
        let response = Client::connect(self.cluster.address()).await.send(get(path, key)).await.unwrap();
        assert_eq!(response.status(), 200, "{path}");
        let mut body = response.into_body();
        assert!(soon("a piece", body.frame()).await.unwrap().is_ok());
        body
    }

    async fn stream(&self, path: &str) -> Incoming {
        self.stream_with(path, &self.key).await
    }

    /// Runs `change`, and waits for the worker's next periodic check, which cuts a stream whose key has expired.
    async fn check_after(&mut self, change: impl FnOnce(&Self)) {
        let expiry = self.cluster.clock.wall_ms.load(Ordering::SeqCst) + 1_000;
        let key = self.cluster.create_key("acme", Some(Wall(expiry)), &[]).await;
        let expiring = self.stream_with("/serves", &key.text()).await;
        change(self);
        self.cluster.clock.wall_ms.store(expiry, Ordering::SeqCst);
        assert_cut(expiring).await;
    }

    /// Ends the lease and the wait for a new one.
    fn cut_off(&self) {
        set_lease(&self.lease, 0);
    }
}

#[tokio::test]
async fn streams_survive_a_short_fault_and_end_after_a_long_one() {
    let mut node = Streaming::start().await;
    let mut strict = node.stream("/strict").await;
    node.check_after(|node| set_lease(&node.lease, SystemClock.boot_us())).await;
    assert_open(&mut strict).await;
    node.cut_off();
    assert_cut(strict).await;

    // The second outage is like the first.
    set_lease(&node.lease, u64::MAX);
    let mut strict = node.stream("/strict").await;
    node.check_after(|_| {}).await;
    assert_open(&mut strict).await;
    node.cut_off();
    assert_cut(strict).await;
}

#[tokio::test]
async fn a_request_without_a_response_is_told_that_the_node_is_isolated() {
    let node = Streaming::start().await;
    let reply = tokio::spawn(crate::harness::ask(node.cluster.address(), get("/silent", &node.key)));
    until("the request", || node.unanswered.load(Ordering::SeqCst) > 0).await;
    node.cut_off();
    assert_eq!(reply.await.unwrap().problem(), "503 isolated");
}

#[tokio::test]
async fn a_write_without_a_response_is_not_told_to_retry() {
    let node = Streaming::start().await;
    let mut request = get("/silent", &node.key);
    *request.method_mut() = http::Method::POST;
    let reply = tokio::spawn(crate::harness::ask(node.cluster.address(), request));
    until("the request", || node.unanswered.load(Ordering::SeqCst) > 0).await;
    node.cut_off();
    assert_eq!(reply.await.unwrap().problem(), "502 upstream-unavailable");
}

#[tokio::test]
async fn streams_that_opt_out_run_until_their_opt_out_ends() {
    let mut node = Streaming::start().await;
    let strict = node.stream("/strict").await;
    let (mut open, mut finishes) = (node.stream("/open").await, node.stream("/finishes").await);
    let (mut serves, mut briefly) = (node.stream("/serves").await, node.stream("/briefly").await);
    node.cut_off();
    assert_cut(strict).await;
    assert_open(&mut briefly).await;
    node.cluster.clock.wall_ms.fetch_add(3_600_000, Ordering::SeqCst);
    assert_cut(briefly).await;
    assert_open(&mut serves).await;
    // The route's current setting counts, not the one with which the stream began.
    node.cluster.apply("routes: { serves: { paths: [/serves], upstream: u, policies: off } }").await;
    assert_cut(serves).await;
    assert_open(&mut open).await;
    assert_open(&mut finishes).await;
}

#[tokio::test]
async fn serve_isolated_keeps_streams_until_it_ends() {
    let mut node = Streaming::start().await;
    let mut strict = node.stream("/strict").await;
    node.allowances.outage().order_serving(0, Duration::from_secs(3_600));
    node.check_after(Streaming::cut_off).await;
    assert_open(&mut strict).await;
    node.allowances.outage().order_serving(0, Duration::ZERO);
    assert_cut(strict).await;
}

#[tokio::test]
async fn a_wait_for_tokens_keeps_its_own_deadline() {
    let mut node = Streaming::start().await;
    let (address, request) = (node.cluster.address(), get("/limited", &node.key));
    let status = tokio::spawn(async move { Client::connect(address).await.send(request).await.unwrap().status() });
    until("the request", || node.cluster.gateway.status().in_flight == 1).await;
    node.check_after(Streaming::cut_off).await;
    set_lease(&node.lease, u64::MAX);
    let bank = crate::bank::Bank::default();
    bank.follow(&node.cluster.state);
    let _refresher = bank.serve(Arc::clone(&node.allowances));
    assert_eq!(status.await.unwrap(), 200);
}
