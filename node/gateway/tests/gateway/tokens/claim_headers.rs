//! Headers that a route takes from the caller's token.

use super::*;

#[tokio::test]
async fn claims_become_headers_that_keep_different_values_apart() {
    let upstream = Upstream::echo().await;
    let mut cluster = start(&upstream).await;
    let rules =
        "{ X-V: { from: 'claim:org.v' }, X-Subject: { from: subject }, X-Token: { from: 'header:Authorization' } }";
    let route = format!(
        "paths: [/v], upstream: u, authenticate: [token], policies: off, headers: {{ request: {{ set: {rules} }} }}"
    );
    cluster.apply(&format!("routes: {{ v: {{ {route} }} }}")).await;
    for (claim, expected) in [
        (json!("Ann Lee, PhD"), Some("Ann Lee, PhD")),
        (json!(" admin "), Some("%20admin%20")),
        (json!("a\r\nX-Admin: 1"), Some("a%0D%0AX-Admin: 1")),
        (json!("\u{e9}%C3%A9"), Some("%C3%A9%25C3%25A9")),
        (json!(["a,b", 7, true]), Some("a%2Cb, 7, true")),
        (json!({ "a": 1 }), Some(r#"{"a":1}"#)),
        (json!([]), None),
        (json!(""), None),
        (json!(null), None),
    ] {
        let mut request = call("/v", &token(json!({ "org": { "v": claim } })));
        request.headers_mut().insert("x-v", "forged".parse().unwrap());
        let reply = ask(cluster.address(), request).await;
        assert_eq!(reply.received("x-v").as_deref(), expected, "{claim}");
        assert_eq!(reply.received("x-subject").as_deref(), Some("corp/alice"));
        assert_eq!(reply.received("x-token"), None, "a rule cannot read a credential that is not forwarded");
    }
}

#[tokio::test]
async fn a_role_of_both_the_consumer_and_the_token_is_listed_once() {
    let upstream = Upstream::echo().await;
    let mut cluster = start(&upstream).await;
    let rules = "headers: { request: { set: { X-Roles: { from: roles } } } }";
    cluster
        .apply(&format!(
            "routes: {{ v: {{ paths: [/v], upstream: u, authenticate: [token], policies: off, {rules} }} }}"
        ))
        .await;
    let request = call("/v", &token(json!({ "azp": "acme", "roles": ["reader", "partner"] })));
    assert_eq!(ask(cluster.address(), request).await.received("x-roles").as_deref(), Some("partner, reader"));
}
