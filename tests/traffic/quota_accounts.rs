//! Callers are charged what they used: the accounts of a quota on three real nodes that are paused and killed.

use rustix::process::Signal;
use tests::{
    Cluster, Upstream,
    client::{Answer, get},
    eventually,
    json::{Value, list, number, text},
    upstream::Reply,
    witness::Witness,
};

const MONTHLY: u64 = 1_000_000;

struct Billed {
    cluster: Cluster,
    witness: Witness,
    key: String,
    _model: Upstream,
}

impl Billed {
    fn start() -> Self {
        let (cluster, witness) = (Cluster::start(3), Witness::new());
        let model = Upstream::with(|_| Reply { headers: vec![("x-cost", "190".to_owned())], ..Reply::default() });
        cluster.ctl().apply(&format!(
            "defaults: {{ allowance_wait: 10s }}
upstreams: {{ api: {{ targets: ['{}'] }}, model: {{ targets: ['{}'] }} }}
consumers: {{ acme: {{}} }}
limits:
  monthly: {{ quota: {MONTHLY}/month, per: consumer }}
  tokens: {{ quota: 1000/month, per: consumer }}
  burst: {{ rate: 10/s, per: consumer }}
routes:
  api: {{ paths: [/api], upstream: api, policies: off, limits: [monthly] }}
  chat: {{ paths: [/chat], upstream: model, policies: off, limits: [tokens], cost: {{ reserve: 10, settle: 'header:x-cost' }} }}
",
            witness.url(),
            model.url()
        ));
        let key = text(&cluster.ctl().json(["keys", "create", "--consumer", "acme"]), "key").to_owned();
        Self { cluster, witness, key, _model: model }
    }

    /// Repeats a request while the node has no lease. Such rejections cost nothing.
    fn send(&self, place: usize, path: &str) -> Answer {
        eventually("the node decides a request", || {
            let answer = self.witness.try_send(&self.cluster.node(place).client(), get(path).key(&self.key))?;
            if answer.status == 503 { Err(answer.to_string()) } else { Ok(answer) }
        })
    }

    /// Sends two requests to each node, and checks the remainder that each response shows.
    fn round(&self) {
        for place in [1, 2, 3, 1, 2, 3] {
            let answer = self.send(place, "/api");
            assert_eq!(answer.status, 200, "{answer}");
            let shown =
                answer.header("ratelimit").unwrap().split(';').find_map(|part| part.strip_prefix("r=")).unwrap();
            assert!(shown.parse::<u64>().unwrap().abs_diff(MONTHLY - self.witness.admitted()) <= 200, "{answer}");
        }
    }

    fn usage_when(&self, place: usize, limit: &str, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
        eventually(what, || {
            let usage = self.cluster.ctl_at(place).json_soon(&["limits", "usage", limit, "--subject", "acme"]);
            if holds(&usage) { Ok(usage) } else { Err(usage) }
        })
    }

    /// Waits until the cluster has ended the shares of a node that does not run.
    fn usage_without(&self, place: usize) -> Value {
        let usage = self.usage_when(place % 3 + 1, "monthly", "the node's share has ended", |usage| {
            list(usage, "outstanding").iter().all(|held| number(held, "node") != place as u64)
        });
        assert!(number(&usage, "used") <= self.witness.admitted(), "{usage}");
        usage
    }

    fn wait_for_gauge(&self, name: &str, value: u64) {
        let line = format!("{name}{{limit=\"monthly\"}} {value}");
        eventually(&line, || {
            let metrics = self.cluster.node(1).ops().send(get("/metrics")).text();
            let found = metrics.lines().find(|it| it.starts_with(name) && it.contains("monthly")).unwrap_or_default();
            if found == line { Ok(()) } else { Err(found.to_owned()) }
        });
    }
}

#[test]
#[ignore = "nodes"]
fn paused_nodes_lose_nothing() {
    let mut billed = Billed::start();
    for place in 1..=3 {
        billed.round();
        billed.cluster.node_mut(place).process.as_mut().unwrap().signal(Signal::STOP);
        billed.usage_without(place);
        billed.cluster.node_mut(place).process.as_mut().unwrap().signal(Signal::CONT);
    }
    assert_eq!(billed.witness.admitted(), 18);
    let is_exact = |usage: &Value| (number(usage, "used"), number(usage, "unconfirmed")) == (18, 0);
    let usage = billed.usage_when(1, "monthly", "the late closes have arrived", is_exact);
    assert_eq!(number(&usage, "available") + number(&usage, "held"), MONTHLY - 18, "{usage}");
}

#[test]
#[ignore = "nodes"]
fn a_crash_leaves_few_tokens_unconfirmed_and_an_operator_can_forgive_them() {
    let mut billed = Billed::start();
    for place in 1..=3 {
        billed.round();
        billed.cluster.node_mut(place).kill();
        billed.usage_without(place);
        billed.cluster.node_mut(place).run();
        billed.cluster.node_mut(place).wait_ready();
        billed.usage_when(place, "monthly", "each crash cost at most 32", |it| {
            number(it, "unconfirmed") <= 32 * place as u64
        });
    }
    let usage = billed
        .usage_when(1, "monthly", "all use is counted", |it| number(it, "used") + number(it, "unconfirmed") >= 18);
    let unconfirmed = number(&usage, "unconfirmed");
    assert!(number(&usage, "used") <= 18 && unconfirmed > 0, "{usage}");
    billed.wait_for_gauge("quorate_quota_unconfirmed_tokens", unconfirmed);

    let ctl = billed.cluster.ctl();
    ctl.json_soon(&["limits", "reset", "monthly", "--subject", "acme", "--unconfirmed"]);
    let after = billed.usage_when(2, "monthly", "nothing is unconfirmed", |it| number(it, "unconfirmed") == 0);
    assert!(number(&after, "available") >= number(&usage, "available") + unconfirmed, "{after}");
    let audit = ctl.json(["audit"]).to_string();
    assert!(audit.contains(&format!("{unconfirmed} unconfirmed of limit/monthly for acme")), "{audit}");
    let error = ctl.run_json(["limits", "reset", "burst", "--subject", "acme", "--unconfirmed"]).refused(1);
    assert!(text(&error, "message").contains("is a rate"), "{error}");
}

#[test]
fn one_command_returns_the_unconfirmed_tokens_of_all_subjects() {
    let mut cluster = Cluster::start(1);
    let ctl = cluster.ctl();
    ctl.apply(
        "defaults: { allowance_wait: 10s }
consumers: { acme: {} }
limits:
  monthly: { quota: 100000/month, per: 'header:x-user', max_subjects: 1000 }
  burst: { rate: 10/s, per: consumer }
routes: { api: { paths: [/], respond: {}, policies: off, limits: [monthly] } }",
    );
    let key = ctl.json(["keys", "create", "--consumer", "acme"]);
    // More subjects than one log entry holds. Each leaves the node with a share.
    for user in 0..machine::cap::FORGIVEN_SUBJECTS_MAX + 10 {
        let request = || get("/").key(text(&key, "key")).header("x-user", &user.to_string());
        eventually("the request is admitted", || {
            let answer = cluster.node(1).client().try_send(request())?;
            if answer.status == 200 { Ok(()) } else { Err(answer.to_string()) }
        });
    }
    cluster.node_mut(1).kill();
    cluster.node_mut(1).run();
    cluster.node_mut(1).wait_ready();
    let sums = || {
        let report = ctl.json_soon(&["limits", "report", "monthly"]);
        ["held", "unconfirmed", "forgiven"]
            .map(|field| list(&report, "").iter().map(|row| number(row, field)).sum::<u64>())
    };
    let lost = eventually("the shares have ended", || match sums() {
        [0, lost, 0] if lost > 0 => Ok(lost),
        other => Err(format!("{other:?}")),
    });
    let reset = |limit| ["limits", "reset", limit, "--unconfirmed", "--all-subjects"];
    for _ in 0..2 {
        ctl.json_soon(&reset("monthly"));
        assert_eq!(sums(), [0, 0, lost]);
    }
    assert!(text(&ctl.run_json(reset("burst")).refused(1), "message").contains("is a rate"));
    ctl.run_json(["limits", "reset", "monthly", "--all-subjects"]).refused(2);
}

#[test]
#[ignore = "nodes"]
fn calls_in_turn_overrun_a_quota_once_and_are_charged_in_full() {
    let billed = Billed::start();
    let statuses: Vec<u16> = (0..9).map(|call| billed.send(call % 3 + 1, "/chat").status).collect();
    assert_eq!(statuses, [200, 200, 200, 200, 200, 200, 429, 429, 429]);
    billed.usage_when(1, "tokens", "the overruns are booked", |usage| number(usage, "used") == 6 * 190);

    // A share counts as held, less what its node reports without being asked.
    billed.send(1, "/api").ok();
    billed.wait_for_gauge("quorate_quota_held_tokens", 31);
}
