//! A `forbid` holds when it fails, and on routes that need no `permit`.

use crate::harness::*;
use gateway::FailureFilter;
use reasons::Reason;

const ROUTES: &str = "routes:
  off: { paths: ['/off/{*rest}'], upstream: u, policies: off }
  prod: { paths: [/prod], upstream: u, policies: off, attributes: { env: prod } }";

async fn scene() -> (Cluster, Upstream, String) {
    let upstream = Upstream::echo().await;
    let mut cluster = Cluster::start(&resources(&upstream.url())).await;
    cluster.apply(ROUTES).await;
    let key = cluster.create_key("acme", None, &[]).await.text().to_string();
    (cluster, upstream, key)
}

async fn status(cluster: &Cluster, path: &str, key: &str) -> u16 {
    ask(cluster.address(), get(path, key)).await.status.as_u16()
}

#[tokio::test]
async fn a_forbid_that_fails_denies_and_is_named() {
    let (mut cluster, _upstream, key) = scene().await;
    let consumer = |network| format!("consumers: {{ acme: {{ roles: [reader], network: '{network}' }} }}");
    cluster.apply(&consumer("127.0.0.0/8")).await;
    let own = r#"forbid(principal, action, resource) unless { ip("127.0.0.1").isInRange(ip(principal.network)) };"#;
    cluster.apply(&format!("policies: {{ own: '{own}' }}")).await;
    assert_eq!(status(&cluster, "/a", &key).await, 200);
    cluster.apply(&consumer("127.0.0.0/8, 10.0.0.0/8")).await;
    for (path, expected) in [("/a", 403), ("/a", 403), ("/off/a", 403), ("/open/a", 200)] {
        assert_eq!(status(&cluster, path, &key).await, expected, "{path}");
    }
    let failures = || cluster.gateway.failures(FailureFilter { count_max: 10, ..FailureFilter::default() }).failures;
    until("three failures", || failures().len() == 3).await;
    for failure in failures() {
        assert_eq!((failure.reason, failure.failed_forbid.as_ref().unwrap().as_str()), (Reason::ForbidFailed, "own"));
    }
}

#[tokio::test]
async fn a_forbid_binds_routes_that_need_no_permit() {
    let (mut cluster, _upstream, key) = scene().await;
    let local = r#"when { context.client.isInRange(ip("127.0.0.0/8")) }"#;
    for (conditions, expected) in [
        (local, [403, 403]),
        (&format!(r#"{local} unless {{ resource == Route::"open" }}"#), [403, 200]),
        (r#"unless { principal == Consumer::"acme" }"#, [200, 200]),
        (r#"when { principal in Role::"reader" }"#, [403, 200]),
        (r#"when { resource == Route::"open" } unless { principal in Role::"reader" }"#, [200, 403]),
        (r#"when { context.path like "/OFF/A*" || context.path == "/open/a/" }"#, [403, 403]),
    ] {
        cluster.apply(&format!("policies: {{ no: 'forbid(principal, action, resource) {conditions};' }}")).await;
        let found = [status(&cluster, "/off/a", &key).await, status(&cluster, "/open/a", &key).await];
        assert_eq!(found, expected, "{conditions}");
    }
}

#[tokio::test]
async fn environments_are_separated_with_policies_off() {
    let (mut cluster, _upstream, key) = scene().await;
    for (consumer, expected) in [("{}", 200), ("{ env: prod }", 200), ("{ env: staging }", 403)] {
        cluster.apply(&format!("consumers: {{ acme: {consumer} }}")).await;
        assert_eq!([status(&cluster, "/prod", &key).await, status(&cluster, "/off/a", &key).await], [expected, 200]);
    }
}
