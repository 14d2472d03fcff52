//! What the upstreams of one route get: their own headers, and their shares of the copies.

use tests::{Cluster, Upstream, client::get, eventually};

#[test]
fn each_upstream_and_mirror_of_a_route_gets_its_own_headers_and_share() {
    let (cluster, servers) = (Cluster::start(1), [(); 5].map(|()| Upstream::echo()));
    let names = ["left", "right", "all", "half", "rare"];
    let upstream = |(name, server): (&&str, &Upstream)| {
        let changes = format!("{{ set: {{ X-Branch: {name} }}, remove: [X-Note] }}");
        format!("{name}: {{ targets: ['{}'], request_headers: {changes} }}", server.url())
    };
    cluster.ctl().apply(&format!(
        "upstreams: {{ {} }}
routes:
  app:
    paths: [/]
    authenticate: [none]
    split: {{ left: 1, right: 1 }}
    headers: {{ request: {{ set: {{ X-Branch: route, X-Note: route, X-Kept: route }} }} }}
    mirror: [{{ upstream: rare, fraction: 1/1000000 }}, {{ upstream: all }}, {{ upstream: half, fraction: 1/2 }}]",
        Vec::from_iter(names.iter().zip(&servers).map(upstream)).join(", ")
    ));
    for sent in 1..=60 {
        cluster.node(1).client().send(get("/").header("x-branch", "client")).ok();
        eventually("the copy arrives", || (servers[2].seen().len() == sent).then_some(()).ok_or_else(String::new));
    }
    for (name, server) in names.iter().zip(&servers) {
        for seen in server.seen() {
            let values =
                |header: &str| Vec::from_iter(seen.headers.get_all(header).iter().map(|it| it.to_str().unwrap()));
            assert_eq!([values("x-branch"), values("x-note"), values("x-kept")], [vec![*name], vec![], vec!["route"]]);
        }
    }
    let [left, right, _, half, rare] = servers.map(|server| server.seen().len());
    assert!(left + right == 60 && left * right > 0 && (5..=55).contains(&half) && rare <= 1, "{left} {half} {rare}");
}

#[test]
fn a_redirect_to_any_host_is_private() {
    let cluster = Cluster::start(1);
    let file =
        "routes: { all: { paths: ['/{*rest}'], authenticate: [none], redirect: { to: 'https://{host}/{rest}' } } }";
    assert_ne!(cluster.ctl().run_file("apply", file, &[]).code, 0);
    cluster.ctl().apply(&file.replace("to:", "any_host: true, to:"));
    let answer = cluster.node(1).client().send(get("/a?b").host("shop.test:8080"));
    assert_eq!(
        ["location", "cache-control"].map(|it| answer.header(it)),
        [Some("https://shop.test/a?b"), Some("private")]
    );
}
