//! Notices of quotas and keys: when they are sent, and how they reach a webhook that rejects, hangs or is slow.

use std::{
    collections::BTreeSet,
    fs,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};
use tempfile::TempDir;
use tests::{
    Cluster, Upstream,
    client::get,
    eventually,
    json::{Value, number, text},
    upstream::Reply,
};

const SECRET: &str = "whsec_c2VjcmV0";
const RESOURCES: &str = "defaults: { allowance_wait: 10s }
limits: { bill: { quota: 10/month, per: consumer, notify_at: [100%] } }
routes:
  all: { paths: [/all], respond: {}, policies: off, limits: [bill], cost: 10 }
  three: { paths: [/three], respond: {}, policies: off, limits: [bill], cost: 3 }
";

/// One node, and a webhook that records when each notice arrives.
struct Shop {
    cluster: Cluster,
    arrivals: Arc<Mutex<Vec<(Instant, Value)>>>,
    _webhook: Upstream,
    _folder: TempDir,
}

impl Shop {
    /// `reply` gets each notice, and the number of its earlier attempts.
    fn start(secret: &str, reply: impl Fn(&Value, usize) -> Reply + Send + Sync + 'static) -> Self {
        let arrivals: Arc<Mutex<Vec<(Instant, Value)>>> = Arc::default();
        let log = Arc::clone(&arrivals);
        let webhook = Upstream::with(move |seen| {
            let (notice, mut log) = (serde_json::from_slice::<Value>(&seen.body).unwrap(), log.lock().unwrap());
            let earlier = log.iter().filter(|(_, other)| *other == notice).count();
            log.push((Instant::now(), notice.clone()));
            reply(&notice, earlier)
        });
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("webhook.secret");
        fs::write(&file, secret).unwrap();
        let cluster = Cluster::start_with(
            1,
            &[
                ("QUORATE_KEY_NOTICES_URL", &webhook.url()),
                ("QUORATE_KEY_NOTICES_SECRET_FILE", file.to_str().unwrap()),
                // The notice is due 1 s after a key with a lifetime of 1 h is created.
                ("QUORATE_KEY_NOTICES_BEFORE", "3599s"),
            ],
        );
        let applied = cluster.ctl().apply(RESOURCES).to_string();
        assert!(!applied.contains("webhook"), "{applied}");
        Self { cluster, arrivals, _webhook: webhook, _folder: folder }
    }

    /// Creates a consumer, and returns its key.
    fn customer(&self, name: &str) -> String {
        self.cluster.ctl().apply(&format!("consumers: {{ {name}: {{}} }}"));
        text(&self.cluster.ctl().json(["keys", "create", "--consumer", name]), "key").to_owned()
    }

    fn request(&self, path: &str, key: &str, status: u16) {
        eventually("the request gets its status", || match self.cluster.node(1).client().send(get(path).key(key)) {
            answer if answer.status == status => Ok(()),
            answer => Err(answer.to_string()),
        });
    }

    /// Waits for `count` attempts whose `field` has this value, and returns all of them.
    fn attempts(&self, field: &str, value: &str, count: usize) -> Vec<(Instant, Value)> {
        eventually("the notices arrive", || {
            let all = self.arrivals.lock().unwrap().clone();
            let some: Vec<_> = all.iter().filter(|(_, notice)| notice[field] == value).cloned().collect();
            if some.len() >= count { Ok(some) } else { Err(format!("{all:?}")) }
        })
    }
}

fn status(status: u16) -> Reply {
    Reply { status, ..Reply::default() }
}

fn ids(attempts: &[(Instant, Value)]) -> BTreeSet<&str> {
    attempts.iter().map(|(_, notice)| text(notice, "id")).collect()
}

#[test]
fn a_threshold_is_announced_again_after_a_top_up() {
    let shop = Shop::start(SECRET, |_, _| status(204));
    let key = shop.customer("acme");
    shop.request("/all", &key, 200);
    shop.attempts("subject", "acme", 1);
    shop.cluster.ctl().json(["limits", "grant", "bill", "--subject", "acme", "--amount", "10", "--id", "order-1"]);
    shop.request("/all", &key, 200);
    let attempts = shop.attempts("subject", "acme", 2);
    let figures: Vec<_> = attempts.iter().map(|(_, it)| (number(it, "used"), number(it, "amount"))).collect();
    assert_eq!((figures, ids(&attempts).len()), (vec![(10, 10), (20, 20)], 2));
}

#[test]
fn a_threshold_is_announced_again_after_a_reset() {
    let shop = Shop::start(SECRET, |_, _| status(204));
    let key = shop.customer("acme");
    shop.request("/all", &key, 200);
    shop.attempts("subject", "acme", 1);
    shop.cluster.ctl().json(["limits", "reset", "bill", "--subject", "acme"]);
    shop.request("/all", &key, 200);
    let attempts = shop.attempts("subject", "acme", 2);
    assert_eq!((attempts.len(), ids(&attempts).len()), (2, 2), "{attempts:?}");
}

#[test]
fn a_cost_that_does_not_divide_the_quota_reaches_100_percent() {
    let shop = Shop::start(SECRET, |_, _| status(204));
    let key = shop.customer("acme");
    for status in [200, 200, 200, 429] {
        shop.request("/three", &key, status);
    }
    let (_, notice) = shop.attempts("subject", "acme", 1).remove(0);
    assert_eq!(["percent", "used", "amount"].map(|field| number(&notice, field)), [100, 9, 10]);
    let line = text(&notice, "text");
    assert!(line.starts_with("The quota `bill` has reached 100% for `acme`: 9 of 10 used. Its window"), "{line}");
}

#[test]
fn credit_that_is_less_than_one_reservation_reaches_100_percent() {
    let shop = Shop::start(SECRET, |_, _| status(204));
    let (key, ctl) = (shop.customer("acme"), shop.cluster.ctl());
    let upstream = Upstream::with(|_| Reply::default());
    ctl.apply(&format!("upstreams: {{ api: {{ targets: ['{}'] }} }}
limits: {{ bill: {{ quota: 0/month, per: consumer, notify_at: [100%] }} }}
routes: {{ all: {{ paths: [/all], upstream: api, policies: off, limits: [bill], cost: {{ reserve: 'header:x-max' }} }} }}", upstream.url()));
    ctl.json(["limits", "grant", "bill", "--subject", "acme", "--amount", "7", "--id", "order-1", "--credit"]);
    shop.cluster.node(1).client().send(get("/all").key(&key).header("x-max", "10")).problem(429, "rate-limited");
    assert_eq!(number(&shop.attempts("subject", "acme", 1)[0].1, "percent"), 100);
}

#[test]
fn a_rejected_or_hanging_notice_blocks_no_other_and_only_it_is_repeated() {
    let mut shop = Shop::start(SECRET, |notice, _| match text(notice, "subject") {
        "gone" => status(404),
        "slow" => Reply { after: Duration::from_secs(600), ..status(204) },
        _ => status(204),
    });
    for name in ["gone", "slow", "acme"] {
        shop.request("/all", &shop.customer(name), 200);
        shop.attempts("subject", name, 1);
    }
    assert_eq!(shop.attempts("subject", "slow", 1).len(), 1, "its first attempt has not timed out yet");
    let retries = shop.attempts("subject", "gone", shop.attempts("subject", "gone", 1).len() + 1);
    assert_eq!(ids(&retries).len(), 1);

    // A notice that is queued later is recorded no earlier than that of acme.
    shop.request("/all", &shop.customer("later"), 200);
    shop.attempts("subject", "later", 1);
    assert_eq!(shop.cluster.node_mut(1).stop(), Some(0));
    let before = shop.attempts("subject", "gone", 1).len();
    shop.cluster.node_mut(1).run();
    assert_eq!(ids(&shop.attempts("subject", "gone", before + 2)), ids(&retries));
    assert_eq!(shop.attempts("subject", "acme", 1).len(), 1, "a new leader does not repeat a delivered notice");
}

#[test]
fn a_webhook_that_is_down_gets_at_most_eight_attempts_a_second() {
    let shop = Shop::start(SECRET, |_, _| status(500));
    shop.cluster.ctl().apply(
        "limits: { many: { quota: 1/month, per: 'header:x-id', max_subjects: 100, notify_at: [100%] } }
routes: { many: { paths: [/many], respond: {}, authenticate: [none], limits: [many] } }",
    );
    let began = Instant::now();
    for id in 0..40 {
        shop.cluster.node(1).client().send(get("/many").header("x-id", &id.to_string())).ok();
    }
    let attempts = shop.attempts("limit", "many", 40);
    let (first, last) = (attempts[0].0, attempts[39].0);
    assert!(last - began >= Duration::from_secs(4) && last - first >= Duration::from_secs(3), "{:?}", last - first);
}

#[test]
fn both_kinds_of_notice_obey_retry_after_and_ignore_the_size_of_the_response() {
    let shop = Shop::start(SECRET, |_, earlier| match earlier {
        0 => Reply { headers: vec![("retry-after", "4".to_owned())], ..status(429) },
        _ => Reply { body: vec![b'a'; 1 << 20].into(), ..status(200) },
    });
    shop.request("/all", &shop.customer("acme"), 200);
    let name = "<!channel> & `co`";
    shop.cluster.ctl().json(["keys", "create", "--consumer", "acme", "--expires", "1h", "--name", name]);
    for (kind, metric) in [("quota.threshold", "usage"), ("key.ending", "key")] {
        let attempts = shop.attempts("type", kind, 2);
        assert!(attempts[1].0 - attempts[0].0 >= Duration::from_secs(4), "{attempts:?}");
        eventually("the notice counts as sent", || {
            let metrics = shop.cluster.node(1).ops().send(get("/metrics")).text();
            let sent = format!("quorate_{metric}_notices_total{{result=\"sent\"}} 1");
            if metrics.contains(&sent) { Ok(()) } else { Err(sent) }
        });
    }
    let (_, notice) = shop.attempts("type", "key.ending", 1).remove(0);
    assert_eq!(notice["keys"][0]["name"], name);
    assert!(text(&notice, "text").contains("(`&lt;!channel&gt; &amp; 'co'`) of `acme` expires at 2"), "{notice}");
    let log = shop.cluster.node(1).process.as_ref().unwrap().stderr();
    assert!(!log.contains("whsec_"), "{log}");
}

#[test]
fn a_secret_without_whsec_causes_a_warning_at_startup() {
    let shop = Shop::start("cGxhaW4gdGV4dA==", |_, _| status(204));
    eventually("the node warns", || {
        let log = shop.cluster.node(1).process.as_ref().unwrap().stderr();
        assert!(!log.contains("cGxhaW4"), "{log}");
        if log.contains("key_notices.secret_file does not start with whsec_") { Ok(()) } else { Err(log) }
    });
}

#[test]
fn diff_and_apply_warn_about_notify_at_without_a_webhook() {
    let cluster = Cluster::start(1);
    for verb in ["diff", "apply"] {
        let output = cluster.ctl().run_file(verb, RESOURCES, &[]).stdout;
        assert!(output.contains("limits.bill.notify_at") && output.contains("this node has no webhook"), "{output}");
    }
    let applied = cluster.ctl().apply("limits: { bill: { quota: 10/month, per: consumer } }").to_string();
    assert!(!applied.contains("webhook"), "{applied}");
}
