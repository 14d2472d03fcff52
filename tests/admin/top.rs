//! `quoratectl top`: the live view of the cluster, with and without a quorum.

use tests::{
    Cluster, Upstream,
    client::get,
    eventually,
    json::{find, list, text},
};

fn resources(upstream: &str) -> String {
    format!(
        r#"
upstreams:
  backend: {{ targets: ["{upstream}"] }}
  sick: {{ targets: ["http://127.0.0.1:1"] }}
limits: {{ few: {{ quota: 3/day, per: route }} }}
routes:
  open: {{ paths: ["/open"], upstream: backend, authenticate: [none], policies: off }}
  few: {{ paths: ["/few"], upstream: backend, authenticate: [none], policies: off, limits: [few] }}
  sick: {{ paths: ["/sick"], upstream: sick, authenticate: [none], policies: off }}
"#
    )
}

#[test]
#[ignore = "nodes"]
fn one_frame_of_top_shows_problems_with_and_without_a_majority() {
    let mut cluster = Cluster::start(3);
    let upstream = Upstream::echo();
    cluster.ctl().apply(&resources(&upstream.url()));
    let (client, first) = (cluster.node(1).client(), cluster.node(1).name.clone());
    // Keep sending requests while `top` runs, because it computes rates from the difference between two samples.
    let seen = eventually("the frame shows traffic, refusals, the limit and the target", || {
        let ctl = cluster.ctl();
        let asked = std::thread::spawn(move || ctl.json(["top"]));
        while !asked.is_finished() {
            for path in ["/open", "/few", "/sick", "/nowhere"] {
                client.send(get(path));
            }
        }
        let seen = asked.join().expect("top ends");
        let has = |field: &str, name: &str, value: &str| find(list(&seen, field), name, value).is_some();
        let has_all = has("routes", "route", "open")
            && has("refusals", "problem", "rate-limited")
            && has("limits", "limit", "few")
            && has("targets", "upstream", "sick");
        if has_all { Ok(seen) } else { Err(seen.to_string()) }
    });
    let node = find(list(&seen, "nodes"), "name", first.as_str()).expect("the node");
    assert!(node["requests_per_second"].as_f64().is_some_and(|rate| rate > 0.0), "{seen}");
    assert_eq!(find(list(&seen, "routes"), "route", "sick").unwrap()["refused_per_second"], 0.0, "{seen}");

    // `top` must also work without a quorum, when operators need it most.
    for place in [2, 3] {
        cluster.node_mut(place).kill();
    }
    eventually("the frame says that there is no majority", || {
        let ran = cluster.ctl_at(1).run(["top", "--once"]);
        let is_told =
            ran.code == 0 && ran.stdout.contains("a write waits for a leader: 1 of 3 voters respond, 2 required");
        if is_told && ran.stdout.contains("BUSIEST ROUTES") { Ok(()) } else { Err(format!("{ran}")) }
    });
    let seen = cluster.ctl_at(1).json(["top", "--once"]);
    assert!(
        seen["leader"].is_null()
            && !text(find(list(&seen, "nodes"), "name", first.as_str()).unwrap(), "version").is_empty(),
        "{seen}"
    );
}

#[test]
fn idle_routes_have_few_series_and_do_not_hide_a_busy_one() {
    const ROUTES: usize = 1_000;
    let cluster = Cluster::start(1);
    let route = |number| {
        format!("  a-route-with-a-long-name-{number}: {{ paths: [/{number}], respond: {{}}, authenticate: [none] }}\n")
    };
    cluster.ctl().apply(&format!("routes:\n{}", (0..ROUTES).map(route).collect::<String>()));
    let (ctl, client) = (cluster.ctl(), cluster.node(1).client());
    let idle = eventually("the route has its series", || {
        let metrics = cluster.node(1).ops().send(get("/metrics")).text();
        let idle = Vec::from_iter(metrics.lines().filter(|line| line.contains("name-7\"")).map(str::to_owned));
        if idle.len() >= 8 { Ok(idle) } else { Err("not yet") }
    });
    let has = |status: u16| idle.iter().any(|line| line.contains(&format!(r#"status="{status}""#)));
    assert!(idle.len() <= 10 && [500, 502, 503, 504].into_iter().all(has), "{idle:#?}");
    eventually("top shows the busy route", || {
        let ctl = ctl.clone();
        let asked = std::thread::spawn(move || ctl.json(["top"]));
        while !asked.is_finished() {
            client.send(get("/7")).ok();
        }
        let seen = asked.join().expect("top ends");
        if seen["routes"][0]["route"] == "a-route-with-a-long-name-7" { Ok(()) } else { Err(seen.to_string()) }
    });
}
