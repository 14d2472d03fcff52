//! Tokens that stay out although no field says so.

use tests::{
    Cluster, Ctl,
    admin::now_ms,
    client::get,
    json::{Value, json},
    token::hs256,
};

const SECRET: &str = "a_secret_of_more_than_thirty_two_bytes";

fn issuer(name: &str, more: &str) -> String {
    format!("issuers: {{ {name}: {{ issuer: {name}, audiences: [api], shared_secret: 'env:APP_SECRET', {more} }} }}\n")
}

fn route(method: &str) -> String {
    format!("routes: {{ orders: {{ paths: [/orders], respond: {{}}, authenticate: ['{method}'], policies: off }} }}\n")
}

fn start(more: &str) -> (Cluster, Ctl) {
    let cluster = Cluster::start_with(1, &[("APP_SECRET", SECRET)]);
    let ctl = cluster.ctl();
    ctl.apply(&(issuer("corp", more) + &route("token")));
    (cluster, ctl)
}

fn status(cluster: &Cluster, more: &Value) -> u16 {
    let mut claims = json!({ "iss": "corp", "aud": "api", "sub": "ann", "exp": now_ms() / 1000 + 900 });
    claims.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    cluster.node(1).client().send(get("/orders").bearer(&hs256(SECRET, claims))).status
}

#[test]
fn a_second_issuer_opens_no_older_route() {
    let (cluster, ctl) = start("");
    let own = "issuers: { own: { issuer: own, audiences: [api], jwks_url: cluster } }";
    for second in [&issuer("partner", ""), own] {
        let rejected = ctl.run_file("apply", second, &[]);
        assert!(rejected.code != 0 && rejected.stderr.contains("routes.orders.authenticate"), "{rejected}");
    }
    ctl.apply(&(issuer("partner", "") + &route("token:corp")));
    assert_eq!([json!({}), json!({ "iss": "partner" })].map(|claims| status(&cluster, &claims)), [200, 401]);
}

#[test]
fn introspection_needs_an_audience() {
    let (_cluster, ctl) = start("");
    let introspection = "{ url: 'http://127.0.0.1:1/i', client_id: a, client_secret: 'env:APP_SECRET' }";
    let rejected =
        ctl.run_file("apply", &format!("issuers: {{ corp: {{ issuer: corp, introspection: {introspection} }} }}"), &[]);
    assert!(rejected.code != 0 && rejected.stderr.contains("needs `audiences`"), "{rejected}");
}

#[test]
fn an_id_token_is_rejected() {
    let (cluster, ctl) = start("");
    let statuses = || [json!({ "typ": "ID" }), json!({ "token_use": "id" })].map(|claims| status(&cluster, &claims));
    assert_eq!(statuses(), [401, 401]);
    ctl.apply(&issuer("corp", "allow_id_tokens: true"));
    assert_eq!(statuses(), [200, 200]);
}

#[test]
fn an_unverified_address_neither_names_nor_escapes_a_consumer() {
    let (cluster, ctl) = start("consumer: email");
    let marks = [json!(true), json!(false), Value::Null];
    let statuses = || {
        marks.each_ref().map(|mark| status(&cluster, &json!({ "email": "boss@example.com", "email_verified": mark })))
    };
    assert_eq!(statuses(), [200, 200, 200]);
    ctl.apply("consumers: { boss@example.com: {} }");
    assert_eq!(statuses(), [200, 403, 403]);
    ctl.json(["consumers", "disable", "boss@example.com"]);
    assert_eq!(statuses(), [401, 403, 403]);
}
