//! Calls every method of the admin API as an operator of a team. A method that is opened to teams fails this test until
//! it has a row here.

use super::{HIDDEN, TwoTeams, resources};
use proto::admin::{TrafficRequest, traffic_client::TrafficClient};
use serde_json::json;
use std::collections::BTreeSet;
use tests::{
    json::{Value, text},
    json_api::METHODS,
    runtime::runtime,
};

/// How a method must respond to the request for the team's own things.
#[derive(Clone, Copy)]
enum Own {
    /// It succeeds.
    Done,
    /// It succeeds, and the reply has this text.
    Shows(&'static str),
    /// It passes the gate, and has nothing to act on here.
    Admitted,
}

/// The methods that teams may call, in an order in which all succeed. `TEAM` and `KEY` stand for a team and its key. A
/// request with either is first sent for the other team, which must be refused.
fn rows(file: &str, revision: &Value) -> Vec<(&'static str, Value, Own)> {
    use Own::{Admitted, Done, Shows};
    let files = json!([{ "name": "f.yaml", "text": file }]);
    let (customer, url) = ("TEAM-customer", "http://api.example.com/shop");
    let bucket = |more: Value| {
        let mut request = json!({ "name": "TEAM-quota", "subject": [customer] });
        request.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        request
    };
    vec![
        ("cluster/status", json!({}), Done),
        ("cluster/prove-membership", json!({}), Admitted),
        ("cluster/write-progress", json!({}), Admitted),
        ("operators/renew", json!({}), Admitted),
        ("operators/list", json!({}), Shows("ci-shop")),
        ("console/sign-in", json!({}), Admitted),
        ("firewall/rules", json!({}), Done),
        ("upstreams/health", json!({}), Shows("shop-backend")),
        ("audit/read", json!({}), Shows("shop-secret")),
        ("audit/policy", json!({}), Shows("shop-route")),
        ("requests/list", json!({}), Done),
        ("requests/show", json!({ "request_id": "unknown" }), Admitted),
        ("resources/validate", json!({ "files": files }), Done),
        ("resources/apply", json!({ "files": files }), Done),
        ("resources/watch", json!({ "revision": revision }), Admitted),
        ("resources/export", json!({}), Shows("shop-route")),
        ("resources/list", json!({ "kind": "route" }), Shows("shop-route")),
        ("resources/get", json!({ "kind": "route", "name": "TEAM-route" }), Shows("shop-backend")),
        ("resources/explain", json!({ "key_id": "KEY", "method": "GET", "url": url }), Shows("shop-route")),
        (
            "resources/test-policies",
            json!({ "cases": [{ "consumer": "shop-customer", "method": "GET", "url": url }] }),
            Done,
        ),
        ("history/list", json!({}), Shows("shop-route")),
        ("history/get", json!({ "revision": revision }), Shows("shop-route")),
        ("history/export", json!({ "revision": revision }), Shows("shop-route")),
        ("history/rollback", json!({ "revision": revision, "dry_run": true }), Admitted),
        ("lists/resources", json!({ "kind": "consumer", "sort": "changed" }), Shows("shop-customer")),
        ("lists/keys", json!({ "sort": "created" }), Shows("shop-customer")),
        ("limits/report", json!({ "name": "TEAM-quota" }), Shows("shop-customer")),
        ("limits/running-out", json!({ "name": "TEAM-quota" }), Done),
        ("limits/of-consumer", json!({ "consumer": customer }), Shows("shop-quota")),
        ("resources/limit-usage", bucket(json!({})), Done),
        ("limits/override", bucket(json!({ "quota": "5/month" })), Done),
        ("limits/grant", bucket(json!({ "amount": 5, "id": "order" })), Done),
        ("limits/take-back", bucket(json!({ "id": "order" })), Done),
        ("resources/reset-limit", bucket(json!({})), Done),
        ("usage/records", json!({}), Done),
        ("usage/correct", json!({ "record": "0-0", "by": 1, "id": "a", "reason": "b" }), Admitted),
        ("secrets/list", json!({}), Shows("upstreams.shop-backend")),
        ("secrets/set", json!({ "name": "TEAM-secret", "value": "bmV3" }), Done),
        ("secrets/delete", json!({ "name": "TEAM-secret" }), Admitted),
        ("cache/purge", json!({ "route": "TEAM-route" }), Done),
        ("revocations/revoke-tokens", json!({ "issuer": "TEAM-id", "subject": "ada" }), Done),
        ("suspensions/add", json!({ "consumer": customer, "lasts_ms": 60_000, "reason": "abuse" }), Done),
        ("suspensions/list", json!({}), Shows("shop-customer")),
        ("suspensions/lift", json!({ "id": 1 }), Admitted),
        ("keys/list", json!({}), Shows("shop-customer")),
        ("keys/show", json!({ "id": "KEY" }), Shows("shop-customer")),
        ("keys/uses", json!({ "id": "KEY" }), Done),
        ("keys/create", json!({ "consumer": customer }), Done),
        ("keys/import", json!({ "keys": [{ "consumer": customer, "sha256": "ab".repeat(32) }] }), Done),
        ("keys/rotate", json!({ "id": "KEY", "overlap_ms": 60_000 }), Done),
        ("keys/finish-rotation", json!({ "id": "KEY" }), Admitted),
        ("keys/update", json!({ "id": "KEY", "name": "new" }), Done),
        ("keys/pause", json!({ "id": "KEY" }), Done),
        ("keys/resume", json!({ "id": "KEY" }), Done),
        ("keys/revoke", json!({ "id": "KEY" }), Done),
        ("consumers/list", json!({}), Shows("shop-customer")),
        ("consumers/get", json!({ "name": customer }), Shows("shop-inc")),
        ("resources/set-consumer-enabled", json!({ "name": customer, "enabled": false }), Done),
        ("consumers/create", json!({ "name": "shop-new" }), Done),
        ("consumers/update", json!({ "name": "TEAM-new", "set": { "plan": "pro" } }), Done),
        ("consumers/delete", json!({ "name": "TEAM-new" }), Done),
        ("consumers/erase", json!({ "name": "TEAM-new" }), Done),
        ("resources/delete", json!({ "kind": "route", "name": "TEAM-route" }), Done),
    ]
}

#[test]
fn every_method_is_denied_to_a_team_or_confined() {
    let teams = TwoTeams::start();
    teams.hidden.json(["consumers", "create", "hidden-new"]);
    teams.hidden.json(["suspensions", "add", "--consumer", "hidden-new", "--for", "1h", "--reason", "abuse", "--yes"]);
    let applied = teams.shop.json(["routes", "get", "shop-route"]);
    let rows = rows(&resources("TEAM", &teams.upstream.url()), &applied["revision"]);
    let (mut shop, mut wrong) = (teams.json_operator(), Vec::new());
    for (method, request, own) in &rows {
        let of = |team: &str, key: &Value| -> Value {
            request.to_string().replace("TEAM", team).replace("KEY", text(key, "id")).parse().unwrap()
        };
        let (request, foreign) = (of("shop", &teams.shop_key), of(HIDDEN, &teams.hidden_key));
        if foreign != request {
            let (status, reply) = shop.call(method, &foreign);
            // An error may repeat the names of the request, and no others.
            let told = ["hidden-customer", "hidden-inc", "hidden-backend", "ci-hidden"];
            let leaks = told.iter().any(|name| reply.to_string().contains(name) && !foreign.to_string().contains(name));
            wrong.extend(
                (![403, 404].contains(&status) || leaks).then(|| format!("{method} of others: {status} {reply}")),
            );
        }
        let (status, reply) = shop.call(method, &request);
        let reply = reply.to_string();
        let is_right = match own {
            Own::Done => status == 200,
            Own::Shows(name) => status == 200 && reply.contains(name),
            Own::Admitted => status < 500 && !is_denied(&reply),
        };
        wrong.extend((!is_right || reply.contains(HIDDEN)).then(|| format!("{method}: {status} {reply}")));
    }
    let admitted: BTreeSet<&str> = rows.iter().map(|(method, ..)| *method).collect();
    // Any client may begin a login, without a certificate.
    for method in METHODS.keys().filter(|method| !admitted.contains(method.as_str()) && !method.starts_with("logins/"))
    {
        let (status, reply) = shop.call(method, &json!({}));
        wrong.extend(
            (status != 403 || !is_denied(&reply.to_string())).then(|| format!("{method} has no row: {status} {reply}")),
        );
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// The only method that the JSON API does not have.
#[test]
fn traffic_counts_only_the_routes_and_limits_of_the_team() {
    let teams = TwoTeams::start();
    let metrics = ["quorate_requests_total", "quorate_requests_in_flight"].map(str::to_owned).to_vec();
    let count = |ctl: &tests::Ctl| {
        let reply = runtime().block_on(async {
            let channel = tests::admin::connect(ctl.context(), &teams.cluster.node(1).cluster).await;
            TrafficClient::new(channel).count(TrafficRequest { metrics: metrics.clone(), buckets: 10 }).await
        });
        format!("{:?}", reply.unwrap().into_inner())
    };
    let has_all = |reply: &String| {
        ["shop-route", "shop-quota", "hidden-route", "hidden-quota"].iter().all(|name| reply.contains(name))
    };
    tests::wait::eventually("both quotas are used up", || {
        Some(count(&teams.cluster.ctl())).filter(has_all).ok_or("not yet")
    });
    let own = count(&teams.shop);
    assert!(own.contains("shop-route") && own.contains("shop-quota"), "{own}");
    assert!(!own.contains(HIDDEN) && !own.contains("in_flight"), "{own}");
}

fn is_denied(reply: &str) -> bool {
    reply.contains("this concerns the whole cluster") || reply.contains("this needs the role")
}
