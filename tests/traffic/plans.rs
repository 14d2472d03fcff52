//! Plans on three real nodes, beyond the guide in `docs/billing.md`: every kind of limit, tokens, overrides, resets,
//! notices and the history.

use serde_json::json;
use std::{
    collections::BTreeSet,
    fs,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};
use tests::{
    Cluster, Upstream,
    admin::now_ms,
    client::{Answer, Call, get},
    eventually,
    json::{Value, number, text},
    upstream::Reply,
};

const SECRET: &str = "a_secret_of_more_than_thirty_two_bytes";

fn resources(upstream: &str) -> String {
    format!(
        "defaults: {{ allowance_wait: 10s }}
upstreams: {{ api: {{ targets: ['{upstream}'] }} }}
issuers: {{ app: {{ issuer: app, audiences: [api], shared_secret: 'env:APP_SECRET' }} }}
consumers: {{ acme: {{}} }}
limits:
  quota: {{ quota: 3/month, per: key, plans: {{ pro: {{ quota: 6/month }}, top: unlimited }}, notify_at: [100%] }}
  rate: {{ rate: 1/day, burst: 3, per: consumer, plans: {{ pro: {{ rate: 1/day, burst: 6 }} }} }}
  local: {{ rate: 1/day, burst: 1, per: consumer, scope: node, plans: {{ pro: {{ rate: 1/day, burst: 2 }} }} }}
  costs: {{ quota: 30/week, per: [route, consumer], plans: {{ pro: {{ quota: 60/week }} }} }}
  tiers: {{ quota: 3/month, per: consumer, plan_by: 'claim:tier', plans: {{ pro: {{ quota: 6/month }} }} }}
routes:
  quota: {{ paths: [/quota], upstream: api, policies: off, limits: [quota] }}
  rate: {{ paths: [/rate], upstream: api, policies: off, limits: [rate] }}
  local: {{ paths: [/local], upstream: api, policies: off, limits: [local] }}
  costs: {{ paths: [/costs], upstream: api, policies: off, limits: [costs], cost: {{ reserve: 10, settle: 'header:x-cost' }} }}
  tiers: {{ paths: [/tiers], upstream: api, policies: off, limits: [tiers], authenticate: [token] }}
"
    )
}

fn backend() -> Upstream {
    Upstream::with(|_| Reply { headers: vec![("x-cost", "10".to_owned())], ..Reply::default() })
}

/// Repeats a request while the node has no lease or no keys. Such rejections cost nothing.
fn send(cluster: &Cluster, place: usize, call: &Call) -> Answer {
    eventually("the node decides a request", || {
        let answer = cluster.node(place).client().send(call.clone());
        if answer.status == 503 { Err(answer.to_string()) } else { Ok(answer) }
    })
}

/// Each node admits one more request, and then rejects one. Every node has then cached a denial.
fn spend_three(cluster: &Cluster, call: &Call) -> Answer {
    for place in 1..=3 {
        let answer = send(cluster, place, call);
        assert_eq!(answer.status, 200, "{answer}");
    }
    let mut rejected: Vec<Answer> = (1..=3).map(|place| send(cluster, place, call)).collect();
    rejected.iter().for_each(|answer| assert_eq!(answer.status, 429, "{answer}"));
    rejected.remove(0)
}

fn with_token(tier: &str, age_s: u64) -> Call {
    let now = now_ms() / 1000;
    let claims =
        json!({ "iss": "app", "aud": "api", "sub": "alice", "iat": now - age_s, "exp": now + 900, "tier": tier });
    get("/tiers").bearer(&tests::token::hs256(SECRET, claims))
}

#[test]
#[ignore = "nodes"]
fn every_kind_of_limit_follows_plans_overrides_and_resets() {
    let (upstream, cluster) = (backend(), Cluster::start_with(3, &[("APP_SECRET", SECRET)]));
    let ctl = cluster.ctl();
    ctl.apply(&resources(&upstream.url()));
    let created = ctl.json(["keys", "create", "--consumer", "acme"]);
    let (key, id) = (text(&created, "key"), text(&created, "id"));
    let policy = |call: &Call| spend_three(&cluster, call).header("ratelimit-policy").unwrap().to_owned();
    let calls = ["/quota", "/rate", "/local", "/costs"].map(|path| get(path).key(key));

    let free =
        [r#""quota";q=3;w=2678400"#, r#""rate";q=3;w=259200"#, r#""local";q=1;w=86400"#, r#""costs";q=30;w=604800"#];
    assert_eq!(calls.each_ref().map(policy), free);
    ctl.apply("consumers: { acme: { plan: pro } }");
    let pro =
        [r#""quota";q=6;w=2678400"#, r#""rate";q=6;w=518400"#, r#""local";q=2;w=172800"#, r#""costs";q=60;w=604800"#];
    assert_eq!(calls.each_ref().map(policy), pro);
    let explained = ctl.run_json(["explain", "--key", key, "GET", "http://localhost/quota"]).stdout;
    let explained = &serde_json::from_str::<Value>(&explained).unwrap()["limits"][0];
    assert_eq!((text(explained, "rule"), text(explained, "plan")), ("6/month", "pro"));
    eventually("the access log names the plan", || {
        let log = cluster.node(1).access_log();
        let is_pro = |line: &Value| line["limit"] == "quota" && line["plan"] == "pro" && line["limit_value"] == 6;
        if log.iter().any(is_pro) { Ok(()) } else { Err(log.len()) }
    });

    assert_eq!(policy(&with_token("free", 60)), r#""tiers";q=3;w=2678400"#);
    assert_eq!(policy(&with_token("pro", 0)), r#""tiers";q=6;w=2678400"#);

    let [quota, _, local, _] = &calls;
    ctl.json(["limits", "override", "local", "--subject", "acme", "--rate", "1/day", "--burst", "3"]);
    spend_three(&cluster, local);
    ctl.json(["limits", "override", "quota", "--subject", id, "--quota", "9/month"]);
    assert_eq!(policy(quota), r#""quota";q=9;w=2678400"#);
    let usage = ctl.json(["limits", "usage", "quota", "--subject", id]);
    assert_eq!((text(&usage, "source"), number(&usage, "limit_value"), number(&usage, "used")), ("override", 9, 9));
    let error = ctl.run_json(["limits", "override", "quota", "--subject", id, "--quota", "9/day"]).refused(1);
    assert!(text(&error, "message").contains("quota: must be a quota with the same window"), "{error}");

    // Without a request or a write, only the leader's job can end this override.
    ctl.json(["limits", "override", "quota", "--subject", id, "--quota", "unlimited", "--for", "3s"]);
    let answer = send(&cluster, 2, quota);
    assert_eq!((answer.status, answer.header("ratelimit-policy")), (200, None), "{answer}");
    eventually("the node has returned the share of the override", || {
        let usage = ctl.json_soon(&["limits", "usage", "quota", "--subject", id]);
        if usage["source"] == "plan" && number(&usage, "held") == 0 { Ok(()) } else { Err(usage) }
    });
    assert_eq!(send(&cluster, 2, quota).status, 429);

    ctl.apply("consumers: { acme: {} }");
    ctl.json(["limits", "reset", "quota", "--subject", id]);
    spend_three(&cluster, quota);
    let audit = ctl.json(["audit"]).to_string();
    assert!(audit.contains(&format!("limit/quota for {id}: 10 used")) && audit.contains("limit.override"), "{audit}");

    // The report outlives the consumer and the limit.
    for (kind, name) in [("routes", "quota"), ("limits", "quota"), ("consumers", "acme")] {
        ctl.json([kind, "delete", name, "--yes"]);
    }
    eventually("the report is final", || {
        let rows = ctl.json_soon(&["limits", "report", "quota"]);
        if rows[0]["subject"] == id && rows[0]["used"] == 13 && rows[0]["final"] == true { Ok(()) } else { Err(rows) }
    });
    assert_eq!(ctl.json(["limits", "report", "quota", "--window", "previous"]), json!([]));
    ctl.run_json(["limits", "report", "rate"]).refused(1);
}

#[test]
fn a_notice_survives_a_change_of_leader_with_its_id() {
    let accepts = Arc::new(AtomicBool::new(false));
    let is_open = Arc::clone(&accepts);
    let webhook = Upstream::with(move |_| Reply {
        status: if is_open.load(Ordering::SeqCst) { 204 } else { 500 },
        ..Reply::default()
    });
    let (upstream, folder) = (backend(), tempfile::tempdir().unwrap());
    let (url, file) = (webhook.url(), folder.path().join("webhook.secret"));
    fs::write(&file, SECRET).unwrap();
    let file = file.to_str().unwrap();
    let environment =
        [("QUORATE_KEY_NOTICES_URL", &*url), ("QUORATE_KEY_NOTICES_SECRET_FILE", file), ("APP_SECRET", SECRET)];
    let mut cluster = Cluster::start_with(3, &environment);
    cluster.ctl().apply(&resources(&upstream.url()));
    let created = cluster.ctl().json(["keys", "create", "--consumer", "acme"]);
    spend_three(&cluster, &get("/quota").key(text(&created, "key")));
    eventually("the first leader tries", || if webhook.seen().is_empty() { Err("no message") } else { Ok(()) });

    let leader = cluster.leader();
    cluster.node_mut(leader).kill();
    accepts.store(true, Ordering::SeqCst);
    eventually("the next leader delivers", || {
        let mut others =
            (1..=3).filter(|place| *place != leader).map(|place| cluster.node(place).ops().send(get("/metrics")));
        let has_sent = others.any(|metrics| metrics.text().contains("quorate_usage_notices_total{result=\"sent\"} 1"));
        if has_sent { Ok(()) } else { Err("not sent") }
    });
    let seen = webhook.seen();
    let ids: BTreeSet<&str> = seen.iter().map(|message| message.headers["webhook-id"].to_str().unwrap()).collect();
    let body: Value = serde_json::from_slice(&seen[0].body).unwrap();
    assert_eq!((seen.len() > 1, ids), (true, [text(&body, "id")].into()));
    assert_eq!(
        (text(&body, "subject"), number(&body, "percent"), number(&body, "used")),
        (text(&created, "id"), 100, 3)
    );
}
