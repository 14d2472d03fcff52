//! A spent quota can be told from a rate: by the key `quota-spent` of `errors`, and by the headers of the cost presets.

use std::{path::Path, process::Command};
use tests::{
    Cluster, Upstream,
    client::{Answer, Call, call, get},
    eventually,
    json::text,
    programs,
    upstream::Reply,
};

/// Repeats a request until it is told to wait for more than 10 s.
fn until_long_wait(cluster: &Cluster, call: &Call) -> Answer {
    eventually("the limit is used up", || {
        let answer = cluster.node(1).client().send(call.clone());
        let wait: u64 = answer.header("retry-after").map_or(0, |wait| wait.parse().unwrap());
        if wait > 10 { Ok(answer) } else { Err(answer.to_string()) }
    })
}

fn chat(path: &str, key: &str, max_tokens: u64) -> Call {
    let body = format!(r#"{{"model":"m","messages":[],"max_tokens":{max_tokens}}}"#);
    call("POST", path).key(key).header("content-type", "application/json").body(body)
}

/// A node with a route for each preset under one quota, a model that uses all of it in one call, and a key.
fn models() -> (Cluster, Upstream, String) {
    let upstream = Upstream::with(|_| Reply {
        headers: vec![("content-type", "application/json".to_owned())],
        body: r#"{"type":"message","usage":{"input_tokens":9000,"output_tokens":1000}}"#.into(),
        ..Reply::default()
    });
    let routes = [
        ("openai", "openai", "tokens", "{}"),
        ("anthropic", "anthropic", "tokens", "{}"),
        ("gemini", "gemini", "tokens", "{}"),
        ("paid", "gemini", "tokens", "{ quota-spent: { status: 402 } }"),
        ("patient", "anthropic", "tokens", "{ quota-spent: { headers: { x-should-retry: 'true' } } }"),
        ("rate", "anthropic", "rate", "{ quota-spent: { status: 402 } }"),
    ];
    let routes = routes.map(|(name, preset, limit, errors)| {
        format!(
            "  {name}: {{ paths: ['/{name}/{{*rest}}'], upstream: llm, policies: off, limits: [{limit}], \
             cost: {{ preset: {preset} }}, errors: {errors} }}\n"
        )
    });
    let cluster = Cluster::start(1);
    cluster.ctl().apply(&format!(
        "defaults: {{ allowance_wait: 10s, key_headers: [x-api-key, x-goog-api-key, 'Authorization: Bearer'] }}
upstreams: {{ llm: {{ targets: ['{}'] }} }}
consumers: {{ acme: {{}} }}
limits:
  tokens: {{ quota: 10000/month, per: consumer }}
  rate: {{ rate: 1/hour, burst: 10000, per: consumer }}
routes:
{}",
        upstream.url(),
        routes.concat()
    ));
    let key = text(&cluster.ctl().json(["keys", "create", "--consumer", "acme"]), "key").to_owned();
    (cluster, upstream, key)
}

#[test]
fn errors_tell_a_spent_quota_from_a_rate_and_set_headers() {
    let cluster = Cluster::start(1);
    cluster.ctl().apply(
        "defaults:
  errors:
    quota-spent: { status: 402, headers: { X-Plans: 'https://example.com/plans' } }
    rate-limited: { headers: { x-slow: down } }
limits:
  quota: { quota: 1/month, per: route }
  local: { quota: 1/month, per: route, scope: node }
  rate: { rate: 1/hour, burst: 1, per: route }
routes:
  quota: { paths: [/quota], respond: {}, authenticate: [none], limits: [quota] }
  local: { paths: [/local], respond: {}, authenticate: [none], limits: [local] }
  rate: { paths: [/rate], respond: {}, authenticate: [none], limits: [rate] }
  own: { paths: [/own], respond: {}, authenticate: [none], limits: [quota], errors: { rate-limited: { status: 503 } } }",
    );
    let plans = Some("https://example.com/plans");
    for (path, status, headers) in [
        ("/quota", 402, [plans, None, None]),
        ("/local", 402, [plans, None, None]),
        ("/rate", 429, [None, Some("down"), None]),
        ("/own", 503, [None; 3]),
    ] {
        let answer = until_long_wait(&cluster, &get(path));
        answer.problem(status, "rate-limited");
        assert_eq!(["x-plans", "x-slow", "x-should-retry"].map(|name| answer.header(name)), headers, "{path}");
    }
}

#[test]
fn a_header_that_an_error_cannot_have_is_rejected_by_its_field() {
    let cluster = Cluster::start(1);
    let many: String = (0..17).map(|number| format!("h{number}: a, ")).collect();
    for (headers, expected) in [
        ("Retry-After: '1'", "headers.Retry-After: the gateway decides"),
        ("RateLimit-Policy: a", "headers.RateLimit-Policy: the gateway decides"),
        ("Content-Type: text/html", "with `content_type`"),
        ("Content-Length: '1'", "is a reserved header"),
        ("a: \"b\\r\\nc: d\"", "headers.a: "),
        ("a: b, A: c", "duplicate header"),
        (&format!("a: {}", "b".repeat(1025)), "headers.a: the value is too long"),
        (&many, "headers: too many headers: 17"),
        ("", "headers: the map is empty"),
    ] {
        let file = format!("defaults: {{ errors: {{ quota-spent: {{ headers: {{ {headers} }} }} }} }}");
        let ran = cluster.ctl().run_with_input(["apply", "-f", "-"], &file);
        assert!(ran.code != 0 && ran.stderr.contains(expected), "{ran}");
    }
    assert!(!cluster.ctl().run(["export"]).stdout.contains("quota-spent"));
}

#[test]
fn presets_stop_retries_only_for_a_spent_quota() {
    let (cluster, _upstream, key) = models();
    let hints = |answer: &Answer| {
        let [retry, wait] = ["x-should-retry", "retry-after-ms"].map(|name| answer.header(name).unwrap_or("-"));
        format!("{} {retry} {wait}", answer.status)
    };
    let too_large = cluster.node(1).client().send(chat("/anthropic/v1/messages", &key, 20_000));
    assert_eq!((&*hints(&too_large), too_large.header("retry-after")), ("429 false -", None));
    for (route, expected) in [
        ("anthropic", "429 false -"),
        ("openai", "429 false -"),
        ("gemini", "429 false 0"),
        ("paid", "402 false 0"),
        ("patient", "429 true -"),
        ("rate", "429 - -"),
    ] {
        let answer = until_long_wait(&cluster, &chat(&format!("/{route}/v1/messages"), &key, 100));
        assert_eq!((&*hints(&answer), text(&answer.json(), "type")), (expected, "rate-limited"), "{route}");
    }
}

#[test]
fn a_quota_whose_last_tokens_are_only_reserved_is_not_spent() {
    let (cluster, _upstream, key) = models();
    let slow = Upstream::with(|_| Reply { after: std::time::Duration::from_secs(600), ..Reply::default() });
    cluster.ctl().apply(&format!("upstreams: {{ llm: {{ targets: ['{}'] }} }}", slow.url()));
    let (client, call) = (cluster.node(1).client(), chat("/paid/v1/messages", &key, 6000));
    let long_call = std::thread::spawn({
        let (client, call) = (cluster.node(1).client(), call.clone());
        move || client.try_send(call)
    });
    eventually("the first call is running", || if slow.seen().is_empty() { Err("no call") } else { Ok(()) });
    let answer = client.send(call);
    assert_eq!((answer.status, answer.header("x-should-retry")), (429, None), "{answer}");
    drop(cluster);
    long_call.join().unwrap().unwrap_err();
}

#[test]
#[ignore = "tools"]
fn the_providers_sdks_do_not_sleep_on_a_spent_quota() {
    let Some(python) = programs::python_with("openai, anthropic, google.genai") else { return };
    let (mut cluster, _upstream, key) = models();
    // No SDK calls this route. Workers write their log lines in any order, so only the route tells the calls apart.
    until_long_wait(&cluster, &chat("/patient/v1/messages", &key, 100));
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("suites/language_models.py");
    // The SDKs take addresses, proxies and credentials from the environment.
    let gateway = &cluster.node(1).gateway;
    let output = Command::new(python).env_clear().arg(script).args(["spent", gateway, &key]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    // A node that stops completes its log.
    assert_eq!(cluster.node_mut(1).stop(), Some(0));
    let log = cluster.node(1).access_log();
    let calls = |route| log.iter().filter(|line| line["route"] == route).count();
    // Google's SDK makes one attempt to generate content, and five for the interaction.
    assert_eq!(["openai", "anthropic", "gemini", "paid"].map(calls), [1, 1, 6, 1], "{log:?}");
}
