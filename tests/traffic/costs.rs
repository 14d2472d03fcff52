//! Limits whose cost is known only from the response, on real nodes. 100 parallel calls compete for 1,000 tokens while
//! the leader is killed. For comparison, the same calls run on a route that charges almost all of the cost afterwards.

mod presets;

use rustix::process::Signal;
use std::{
    collections::BTreeMap,
    sync::{
        Arc, Condvar, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tests::{
    Cluster, Upstream,
    client::{Call, call},
    cluster::PATIENT,
    eventually,
    json::text,
    process::signal,
    upstream::Reply,
};

/// The tokens that one call uses, and the tokens that it reserves.
const USED: u64 = 40;
const RESERVED: u64 = 100;
const QUOTA: u64 = 1_000;
const CALLS: usize = 100;

fn resources(upstream: &str) -> String {
    format!(
        "defaults: {{ allowance_wait: 10s }}
upstreams: {{ llm: {{ targets: ['{upstream}'], connections_max: 256 }} }}
consumers: {{ acme: {{}} }}
limits:
  tokens: {{ quota: {QUOTA}/month, per: consumer, unit: tokens }}
  afterwards: {{ quota: {QUOTA}/month, per: consumer, unit: tokens }}
routes:
  chat:
    paths: [/reserved]
    upstream: llm
    policies: off
    limits: [tokens]
    cost: {{ reserve: 'max_tokens or {RESERVED}', settle: usage.total_tokens }}
  counted:
    paths: [/afterwards]
    upstream: llm
    policies: off
    limits: [afterwards]
    cost: {{ reserve: 1, settle: usage.total_tokens }}
"
    )
}

/// Sends the call from 100 concurrent clients, spread over `nodes`. Returns the number of responses per status code;
/// status 0 means no response.
fn together(cluster: &Cluster, nodes: &[usize], asked: &Call) -> BTreeMap<u16, usize> {
    let answers: Mutex<BTreeMap<u16, usize>> = Mutex::default();
    std::thread::scope(|scope| {
        for place in 0..CALLS {
            let client = cluster.node(nodes[place % nodes.len()]).client();
            let answers = &answers;
            scope.spawn(move || {
                let status = client.try_send(asked.clone()).map_or(0, |answer| answer.status);
                *answers.lock().unwrap().entry(status).or_default() += 1;
            });
        }
    });
    answers.into_inner().unwrap()
}

/// Holds calls at the upstream until all of them are in flight.
#[derive(Default)]
struct Gate {
    arrived: Mutex<usize>,
    opened: Condvar,
}

impl Gate {
    /// Blocks until [`CALLS`] calls have arrived, or for 20 s, which is less than the timeouts of gateway and client.
    fn wait(&self) {
        let mut arrived = self.arrived.lock().unwrap();
        *arrived += 1;
        if *arrived == CALLS {
            self.opened.notify_all();
        }
        drop(self.opened.wait_timeout_while(arrived, Duration::from_secs(20), |arrived| *arrived < CALLS).unwrap());
    }
}

#[test]
#[ignore = "nodes"]
fn a_hundred_parallel_calls_share_the_last_thousand_tokens() {
    let used: Arc<[AtomicU64; 2]> = Arc::default();
    let log = Arc::clone(&used);
    let gate = Gate::default();
    let upstream = Upstream::with(move |seen| {
        // An early response would leave a debt that rejects later calls, so some node could owe less than the quota.
        if seen.target == "/afterwards" {
            tokio::task::block_in_place(|| gate.wait());
        }
        log[usize::from(seen.target == "/afterwards")].fetch_add(USED, Ordering::SeqCst);
        Reply {
            headers: vec![("content-type", "application/json".to_owned())],
            body: format!("{{\"choices\":[],\"usage\":{{\"total_tokens\":{USED}}}}}").into(),
            after: Duration::from_millis(300),
            ..Reply::default()
        }
    });
    let mut cluster = Cluster::start_with(3, &[PATIENT]);
    cluster.ctl().apply(&resources(&upstream.url()));
    let made = cluster.ctl().json(["keys", "create", "--consumer", "acme"]);
    let ask = |path: &str| {
        call("POST", path).key(text(&made, "key")).header("content-type", "application/json").body("{\"model\":\"m\"}")
    };
    let afterwards = together(&cluster, &[1, 2, 3], &ask("/afterwards"));
    let reserved = together(&cluster, &[1, 2, 3], &ask("/reserved"));
    assert!(reserved.contains_key(&200) && reserved.contains_key(&429), "{reserved:?}");

    // If unused reservations were not refunded, at most this many tokens could be used.
    let without_returns = QUOTA * USED / RESERVED;
    eventually("unused reservations are refunded", || {
        let answers = together(&cluster, &[1, 2, 3], &ask("/reserved"));
        if used[0].load(Ordering::SeqCst) > without_returns { Ok(()) } else { Err(format!("{answers:?}")) }
    });

    // The leader is killed while calls are sent to all nodes, and its allowance is lost. The other nodes keep admitting
    // calls until the quota is exhausted.
    let leader = cluster.leader();
    std::thread::scope(|scope| {
        let (calls, cluster) = (ask("/reserved"), &cluster);
        let crowd = scope.spawn(move || together(cluster, &[1, 2, 3], &calls));
        signal(cluster.node(leader).process.as_ref().unwrap().pid(), Signal::KILL);
        crowd.join().unwrap();
    });
    cluster.node_mut(leader).kill();
    let living: Vec<usize> = (1..=3).filter(|place| *place != leader).collect();
    eventually("every call is refused", || {
        let answers = together(&cluster, &living, &ask("/reserved"));
        if answers.get(&429) == Some(&CALLS) { Ok(()) } else { Err(format!("{answers:?}")) }
    });
    let [tokens, counted] = [&used[0], &used[1]].map(|used| used.load(Ordering::SeqCst));
    eprintln!(
        "of {QUOTA} tokens {tokens} were used with reservations, {counted} without: {reserved:?}, {afterwards:?}"
    );
    assert!(tokens <= QUOTA, "{tokens}");
    assert!(counted > QUOTA, "usage without reservations should exceed the quota: {counted}");

    // Usage beyond the quota is recorded as debt, so further calls are rejected.
    let refused = cluster.node(living[0]).client().send(ask("/afterwards"));
    refused.problem(429, "rate-limited");
    assert!(refused.header("ratelimit-policy").unwrap().contains("qu=\"tokens\""), "{refused}");
}

#[test]
fn metrics_count_tokens_charged_returned_and_owed() {
    let upstream = Upstream::with(|seen| {
        let cost = seen.target.trim_start_matches('/').to_owned();
        Reply { headers: vec![("x-cost", cost)], ..Reply::default() }
    });
    let cluster = Cluster::start(1);
    cluster.ctl().apply(&format!(
        "defaults: {{ allowance_wait: 10s }}
upstreams: {{ u: {{ targets: ['{}'] }} }}
limits: {{ rows: {{ quota: {QUOTA}/month, per: route }} }}
routes:
  all:
    paths: ['/{{cost}}']
    upstream: u
    authenticate: [none]
    policies: off
    limits: [rows]
    cost: {{ reserve: 3, settle: 'header:x-cost' }}
",
        upstream.url()
    ));
    let mut totals = [("charged", 0), ("returned", 0), ("owed", 0)];
    // The second round shows that a worker adds each call only once.
    for _ in 0..2 {
        for cost in [2_u64, 2, 7] {
            cluster.node(1).client().send(call("GET", &format!("/{cost}"))).ok();
        }
        totals.iter_mut().zip([11, 2, 4]).for_each(|((_, total), more)| *total += more);
        eventually("the workers report their sums", || {
            let metrics = cluster.node(1).ops().send(call("GET", "/metrics")).ok().text();
            let lines = totals.map(|(name, total)| format!("quorate_cost_{name}_total{{limit=\"rows\"}} {total}\n"));
            lines.into_iter().find(|line| !metrics.contains(line)).map_or(Ok(()), Err)
        });
    }
}
