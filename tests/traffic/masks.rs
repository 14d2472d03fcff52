//! Response masking: hashes that are equal on every node, masked headers, and masked paths in the access log.

use crate::shared::{ctl, dev};
use std::fs;
use tests::{Upstream, client::get, eventually, json::Value, upstream::Reply};

const ANN: &str = "ann@example.com";

#[test]
fn equal_values_have_equal_hashes_on_every_node() {
    let upstream = Upstream::with(|_| Reply {
        headers: vec![("content-type", "application/json".into()), ("x-customer", ANN.into())],
        body: format!(r#"{{"email":"{ANN}","orders":[{{"email":"{ANN}"}},{{"email":"bob@example.com"}}]}}"#).into(),
        ..Reply::default()
    });
    let resources = format!(
        r#"
upstreams: {{ masked: {{ targets: ["{}"] }} }}
consumers: {{ masked-reader: {{}}, masked-billing: {{ roles: [masked-billing] }} }}
routes:
  masked:
    hosts: [masked.test]
    paths: ["/{{*rest}}"]
    upstream: masked
    policies: off
    mask:
      - {{ fields: ["**.email"], headers: [X-Customer], with: hash, key: "secret:masked", unless_roles: [masked-billing] }}
      - {{ find: [email] }}
"#,
        upstream.url()
    );
    let refused = ctl().run_file("apply", &resources, &[]);
    assert!(refused.code == 1 && refused.to_string().contains("secrets set masked"), "{refused}");
    let set = |value: &str| ctl().run_with_input(["-o", "json", "secrets", "set", "masked"], value).done();
    set("the first key of these hashes\n");
    ctl().apply(&resources);
    let key = |consumer: &str| {
        let made = ctl().json(["keys", "create", "--consumer", consumer]);
        tests::json::text(&made, "key").to_owned()
    };
    let (reader, billing) = (key("masked-reader"), key("masked-billing"));
    let ask = |node: u64, key: &str| {
        let answer = dev().client(node).send(get(&format!("/users/{ANN}")).host("masked.test").key(key)).ok();
        let body: Value = serde_json::from_str(&answer.text()).unwrap();
        (body, answer.header("x-customer").unwrap().to_owned())
    };
    let (first, header) = ask(1, &reader);
    let hash = first["email"].as_str().unwrap();
    assert!(hash.len() == 32 && hash.bytes().all(|byte| byte.is_ascii_hexdigit()), "{first}");
    assert!(first["orders"][0]["email"] == hash && header == hash, "{first} {header}");
    assert_ne!(first["orders"][1]["email"], hash);
    for node in 2..=3 {
        assert_eq!(ask(node, &reader), (first.clone(), header.clone()), "node {node}");
    }
    // This role is exempt from the hash rule only. The `find: [email]` rule still applies.
    assert_eq!(
        ask(2, &billing),
        (serde_json::json!({"email": "***", "orders": [{"email": "***"}, {"email": "***"}]}), ANN.to_owned())
    );

    // A new hash key is in effect on every node when the command returns.
    set("another key for the same hashes\n");
    let others: Vec<Value> = (1..=3).map(|node| ask(node, &reader).0["email"].clone()).collect();
    assert!(others[0] != hash && others.iter().all(|other| *other == others[0]), "{others:?}");

    let log = dev().node(1).data_dir.join("../access.log");
    eventually("the log has the path without the address", || {
        let lines = fs::read_to_string(&log).unwrap_or_default();
        assert!(!lines.contains(ANN), "the log contains the masked value");
        if lines.contains(r#""path":"/users/***""#) { Ok(()) } else { Err("it is not there") }
    });
}

#[test]
fn the_path_of_a_request_without_a_route_is_masked_in_the_log() {
    ctl().apply(
        r#"
routes:
  masked-posts:
    { hosts: [masked-posts.test], paths: ["/posts/{id}"], methods: [POST], upstream: echo, mask: [{ find: [email] }] }
"#,
    );
    let log = dev().node(1).data_dir.join("../access.log");
    dev().client(1).send(get("/posts/eve%40example.com").host("masked-posts.test"));
    eventually("the log has the path without the address", || {
        let lines = fs::read_to_string(&log).unwrap_or_default();
        assert!(!lines.contains("/posts/eve"), "the log contains the masked value");
        if lines.contains(r#""path":"/posts/***","status":405"#) { Ok(()) } else { Err("it is not there") }
    });
}
