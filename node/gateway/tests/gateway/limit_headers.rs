//! `limit_headers`: the other forms in which responses report limits.

use crate::harness::*;
use http::Response;

/// A gateway whose upstream sends headers of its own. `/read` has a rule, so its response's headers are parsed.
async fn scene(limits: &str, forms: &str) -> Cluster {
    let upstream = Upstream::start(|_| {
        let response = Response::builder().header("X-RateLimit-Limit", "7").header("x-ratelimit-limit-tokens", "8");
        std::future::ready(response.body(full("")).unwrap())
    });
    let route = format!("upstream: u, authenticate: [none], limits: [{limits}], limit_headers: [{forms}]");
    Cluster::start(&format!(
        "upstreams: {{ u: {{ targets: ['{}'] }} }}
limits:
  monthly: {{ quota: 100/month, per: route, scope: node }}
  slow: {{ rate: 1/hour, burst: 2, per: route, scope: node }}
  single: {{ in_flight: 1, per: route, scope: node }}
routes:
  passed: {{ paths: [/passed], {route} }}
  read: {{ paths: [/read], {route}, headers: {{ response: {{ set: {{ X-A: b }} }} }} }}",
        upstream.await.url()
    ))
    .await
}

/// The `X-RateLimit-*` headers besides `Reset`, sorted, and the value of that.
fn older(reply: &Reply) -> (Vec<String>, Option<u64>) {
    let all =
        reply.headers.iter().filter_map(|(name, value)| Some((name.as_str().strip_prefix("x-ratelimit-")?, value)));
    let mut listed: Vec<String> = all
        .filter(|(name, _)| *name != "reset")
        .map(|(name, value)| format!("{name}={}", value.to_str().unwrap()))
        .collect();
    listed.sort();
    (listed, reply.headers.get("x-ratelimit-reset").map(|value| value.to_str().unwrap().parse().unwrap()))
}

#[tokio::test]
async fn x_ratelimit_reports_the_rate_or_quota_with_the_least_left() {
    let cluster = scene("monthly, slow, single", "x-ratelimit").await;
    for path in ["/passed", "/read"] {
        let mut client = Client::connect(cluster.address()).await;
        assert_eq!(older(&client.get(path, "").await).0, ["limit-tokens=8", "limit=2", "remaining=1"]);
        assert_eq!(older(&client.get(path, "").await).0, ["limit-tokens=8", "limit=2", "remaining=0"]);
        let rejected = client.get(path, "").await;
        let wait = rejected.headers["retry-after"].to_str().unwrap().parse().ok();
        assert_eq!(older(&rejected), (vec!["limit=2".to_owned(), "remaining=0".to_owned()], wait));
    }
}

#[tokio::test]
async fn each_form_is_sent_only_if_it_is_listed() {
    let reply = async |limits, forms| ask(scene(limits, forms).await.address(), get("/passed", "")).await;
    let (listed, reset) = older(&reply("monthly", "x-ratelimit").await);
    assert_eq!(listed, ["limit-tokens=8", "limit=100", "remaining=99"]);
    assert!((1..=31 * 86_400).contains(&reset.unwrap()));

    let (listed, reset) = older(&reply("monthly, slow", "x-ratelimit-by-window").await);
    let of_windows =
        ["limit-7200=2", "limit-month=100", "limit-tokens=8", "limit=7", "remaining-7200=1", "remaining-month=99"];
    assert_eq!((listed, reset), (of_windows.map(str::to_owned).to_vec(), None));

    for (forms, has_draft_12) in [("draft-12", true), ("", false)] {
        let reply = reply("monthly", forms).await;
        let after_left = reply.headers["ratelimit"].to_str().unwrap().strip_prefix("\"monthly\";r=99;t=").unwrap();
        let seconds = after_left.split(';').next().unwrap();
        assert_eq!(after_left, if has_draft_12 { format!("{seconds};a=99;w={seconds}") } else { seconds.to_owned() });
        assert_eq!(older(&reply).0, ["limit-tokens=8", "limit=7"]);
    }
}
