//! Tokens that the jose library signs with a shared secret, or with a key whose public half is in the resource file.

use super::call;
use std::{path::Path, process::Command};
use tests::{
    Cluster, Upstream,
    client::get,
    json::{Value, json, text},
    programs,
};

const SECRET: &str = "a secret of more than thirty-two bytes";

/// The output of `sign.mjs`, or `None` if the library is not installed.
fn signed() -> Option<Value> {
    let node = programs::installed("node")?;
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("identity_provider");
    if !folder.join("node_modules").is_dir() {
        programs::skip("jose is not installed: npm ci --prefix tests/identity_provider");
        return None;
    }
    let output = Command::new(node).arg(folder.join("sign.mjs")).arg(SECRET).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    Some(serde_json::from_slice(&output.stdout).unwrap())
}

#[test]
#[ignore = "tools"]
fn tokens_are_verified_with_a_sealed_secret_or_with_keys_in_the_file() {
    let Some(mut signed) = signed() else { return };
    let (upstream, cluster) = (Upstream::echo(), Cluster::start(1));
    let (ctl, client) = (cluster.ctl(), cluster.node(1).client());
    let set_secret = |value: &str| ctl.run_with_input(["-o", "json", "secrets", "set", "app"], value).done();
    set_secret(SECRET);
    signed["issuers"]["shared"] = json!({ "issuer": "shared", "audiences": ["orders"], "shared_secret": "secret:app" });
    let all = Vec::from_iter(signed["issuers"].as_object().unwrap().keys().map(|name| format!("token:{name}")));
    let route = |path, methods| json!({ "paths": [path], "upstream": "u", "authenticate": methods, "policies": "off" });
    let resources = json!({
        "issuers": signed["issuers"],
        "upstreams": { "u": { "targets": [upstream.url()] } },
        "consumers": { "acme": {} },
        "routes": {
            "orders": route("/orders", json!(all)),
            "both": route("/both", json!({ "all": ["api_key", "token:shared"] })),
        },
    });
    ctl.apply(&resources.to_string());
    for (name, token) in signed["tokens"].as_object().unwrap() {
        let token = token.as_str().unwrap();
        assert_eq!(client.send(call(token)).status, 200, "{name}");
    }

    let created = ctl.json(["keys", "create", "--consumer", "acme"]);
    let (key, token) = (text(&created, "key"), text(&signed["tokens"], "HS256"));
    client.send(get("/both").key(key).header("authorization", &format!("Bearer {token}"))).ok();
    let explained = ctl.json(["explain", "--key", key, "--token", token, "GET", "/both"]);
    assert_eq!((&explained["allowed"], text(&explained, "consumer")), (&json!(true), "acme"), "{explained}");

    let deleted = ctl.run_json(["secrets", "delete", "app"]);
    assert!(deleted.stderr.contains("shared_secret"), "{deleted}");
    set_secret(&SECRET.to_uppercase());
    client.send(call(token)).problem(401, "unauthenticated");
}
