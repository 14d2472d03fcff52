//! Paths and queries reach the upstream as the client spelled them, and every spelling meets the same rules.

use crate::harness::*;
use http::Request;

async fn scene() -> (Cluster, Upstream) {
    let upstream = Upstream::echo().await;
    let open = "upstream: u, authenticate: [none]";
    let text = format!(
        "upstreams: {{ u: {{ targets: ['{}'] }} }}
limits: {{ once: {{ quota: 1/day, per: route, scope: node }} }}
routes:
  closed: {{ paths: ['/{{*rest}}', '/open/a:b', '/open/c++/{{*rest}}', '/open/d%2Be'], upstream: u }}
  open: {{ paths: ['/open/{{*rest}}', '/@me', '/open/f:g'], {open} }}
  checked: {{ paths: ['/open/checked/{{*rest}}'], {open}, forward_auth: {{ upstream: u }} }}
  unchecked: {{ paths: ['/open/checked/@me'], {open} }}
  limited: {{ paths: ['/open/l:1'], {open}, limits: [once] }}
  moved: {{ paths: ['/open/m:1/{{id}}/{{*rest}}'], {open}, rewrite: {{ path: '/v2/{{id}}/{{rest}}' }} }}
  away: {{ paths: ['/away/{{*rest}}'], authenticate: [none], redirect: {{ to: '/open/{{rest}}' }} }}
  cached: {{ paths: ['/cached/{{*rest}}'], {open}, cache: {{ ttl: 1h }} }}
",
        upstream.url()
    );
    (Cluster::start(&text).await, upstream)
}

#[tokio::test]
async fn escapes_are_kept_and_pass_no_route_that_the_plain_path_meets() {
    let (cluster, _upstream) = scene().await;
    let mut client = Client::connect(cluster.address()).await;
    for (path, status, seen) in [
        ("/open/f%3Ag", 200, "/open/f%3Ag"),
        ("/open/m%3a1/a%40b/c%2C/%64%3D?e=%3A", 200, "/v2/a%40b/c%2C/d%3D?e=%3A"),
        ("/open/%2B1+2", 200, "/open/%2B1+2"),
        ("/open/a%3Ab", 401, ""),
        ("/open/l:1", 200, "/open/l:1"),
        ("/open/l%3A1", 429, ""),
        ("/open/c%2B%2b/x", 403, ""),
        ("/open/c+%2B/x", 403, ""),
        ("/open/d+e", 403, ""),
        // As it is spelled, this path belongs to the closed route.
        ("/%40me", 200, "/@me"),
        ("/open/checked/%40me", 200, "/open/checked/@me"),
    ] {
        let reply = client.get(path, "").await;
        let json = reply.json();
        assert_eq!((reply.status.as_u16(), json["target"].as_str().unwrap_or_default()), (status, seen), "{path}");
    }
    assert_eq!(client.get("/away/a%3Ab", "").await.headers["location"], "/open/a%3Ab");
}

#[tokio::test]
async fn spellings_are_cached_apart_and_invalidated_together() {
    let (cluster, _upstream) = scene().await;
    let mut client = Client::connect(cluster.address()).await;
    let is_hit = async |client: &mut Client, path: &str| {
        let reply = client.get(path, "").await;
        assert_eq!(reply.json()["target"], path);
        reply.headers["cache-status"].to_str().unwrap().contains("hit")
    };
    // By the test clock, the upstream's `Date` could make every response stale.
    cluster.clock.wall_ms.store(0, std::sync::atomic::Ordering::SeqCst);
    for (paths, written) in
        [(["/cached/a:b", "/cached/a%3Ab"], "/cached/a%3ab"), (["/cached/a+b", "/cached/a%2Bb"], "/cached/a%2bb")]
    {
        for path in paths {
            assert!(!is_hit(&mut client, path).await, "{path}");
            assert!(is_hit(&mut client, path).await, "{path}");
        }
        client.ask(Request::put(written).body(full("new")).unwrap()).await;
        for path in paths {
            assert!(!is_hit(&mut client, path).await, "{path}");
        }
    }
}

const ESCAPED: &str = "/open/x?f={%22a%22:%22%3C%E4%3E%22}";

#[tokio::test]
async fn an_unescaped_query_is_accepted_over_http_1() {
    let (cluster, _upstream) = scene().await;
    let sent = b"GET /open/x?f={\"a\":\"<\xe4>\"} HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n";
    let reply = raw(cluster.address(), sent).await;
    assert!(reply.starts_with("HTTP/1.1 200") && reply.contains(ESCAPED), "{reply}");
}
