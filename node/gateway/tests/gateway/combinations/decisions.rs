//! `decide_only` with every other route option: `apply` refuses the pair, or each probe gets the status that the same
//! route gives with an upstream.

use super::{CombinationRig, DESTINATIONS, GET, GuardProbe, OPTIONS, RouteFields, merged, teams_for};
use crate::{
    harness::*,
    tokens::shared_secrets::{SECRET, signed},
};
use http::Request;
use serde_json::json;
use std::collections::BTreeMap;

#[tokio::test]
async fn an_option_is_refused_with_decide_only_or_decides_alike() {
    let (mut rig, mut accepted) = (CombinationRig::start().await, 0);
    for option in OPTIONS.iter().filter(|option| !DESTINATIONS.contains(&option.fields[0].0)) {
        let proxied = merged(&[option]).unwrap();
        let mut decided = proxied.clone();
        decided.retain(|field, _| !DESTINATIONS.contains(field));
        let fields: String = decided.iter().map(|(field, value)| format!(", {field}: {value}")).collect();
        let teams = teams_for(&decided);
        let text = format!("{teams}routes: {{ r: {{ paths: ['/{{*rest}}'], decide_only: true{fields} }} }}");
        let planned =
            resources::parse("test", &text).and_then(|file| resources::plan(&rig.cluster.state.registry, &file, false));
        if let Err(errors) = planned {
            let reasons = ["cannot be combined with decide_only", "applies only to a route with a split"];
            assert!(reasons.iter().any(|reason| format!("{errors:?}").contains(reason)), "{text}: {errors:?}");
            continue;
        }
        accepted += 1;
        for probe in option.probes.iter().chain([&GET]) {
            assert!(rig.apply(&proxied).await);
            let id = rig.random(usize::MAX);
            let own = [rig.send(probe, &proxied, id).await.status, rig.send(probe, &proxied, id).await.status];
            rig.cluster.apply(&text).await;
            let id = rig.random(usize::MAX);
            let asked = [decide(&mut rig, probe, &decided, id).await, decide(&mut rig, probe, &decided, id).await];
            assert_eq!(asked, own, "{text}: {} {:?}", probe.target, probe.header);
        }
    }
    assert!(accepted >= 15, "{accepted}");
}

#[tokio::test]
async fn a_decision_names_the_subject_of_a_token() {
    let mut rig = CombinationRig::start().await;
    rig.cluster
        .apply("routes: { r: { paths: [/], decide_only: true, authenticate: ['token:app'], policies: off } }")
        .await;
    let token = signed(SECRET, &json!({ "iss": "app", "aud": "api", "sub": "ann b", "exp": NOW_MS / 1000 + 60 }));
    let request = Request::get("/ext-authz/").header("authorization", format!("Bearer {token}"));
    let reply = ask(rig.cluster.gateway.addresses().decisions.unwrap(), request.body(full("")).unwrap()).await;
    let values = |name| Vec::from_iter(reply.headers.get_all(name).iter().map(|value| value.to_str().unwrap()));
    assert_eq!([values("x-quorate-consumer"), values("x-quorate-subject")], [[""], ["app/ann%20b"]], "{reply:?}");
}

async fn decide(rig: &mut CombinationRig, probe: &GuardProbe, fields: &RouteFields, id: usize) -> http::StatusCode {
    let unique = rig.random(usize::MAX).to_string();
    let value = probe.header.1.replace("PROBE", &id.to_string()).replace("KEY", &rig.key);
    let token = signed(SECRET, &json!({ "iss": "app", "aud": "api", "sub": "ann", "exp": NOW_MS / 1000 + 60 }));
    let mut headers = BTreeMap::from([
        ("x-app", if fields["authenticate"].contains("X-App") { token.as_str() } else { "" }),
        ("x-api-key", rig.key.as_str()),
        ("x-call", unique.as_str()),
        ("x-budget", unique.as_str()),
    ]);
    headers.insert(probe.header.0, &value);
    let mut request = Request::builder().method(probe.method).uri(format!("/ext-authz/{}", probe.target));
    for (name, value) in headers.into_iter().filter(|(_, value)| !value.is_empty()) {
        request = request.header(name, value);
    }
    ask(rig.cluster.gateway.addresses().decisions.unwrap(), request.body(full("")).unwrap()).await.status
}

#[tokio::test]
async fn a_route_that_hides_one_of_the_other_listener_gets_a_warning() {
    let mut rig = CombinationRig::start().await;
    let (proxied, decided) = ("upstream: u", "decide_only: true");
    for (broad, narrow, is_hidden) in [
        (proxied, decided, true),
        (decided, proxied, true),
        ("respond: { body: ok }", decided, true),
        ("respond: { status: 404 }", decided, false),
        (decided, decided, false),
    ] {
        rig.cluster.apply(&format!("routes: {{ broad: {{ paths: ['/{{*rest}}'], {broad} }} }}")).await;
        let file = resources::parse("test", &format!("routes: {{ narrow: {{ paths: [/a], {narrow} }} }}")).unwrap();
        let warnings = resources::plan(&rig.cluster.state.registry, &file, false).unwrap().warnings;
        assert_eq!(format!("{warnings:?}").contains("get 404"), is_hidden, "{broad}, {narrow}: {warnings:?}");
    }
}
