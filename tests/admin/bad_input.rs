//! Invalid input is rejected with a message that says what is wrong, where, and how to fix it. No state is lost.

use crate::shared::{Corner, ctl, dev, dev_echo};
use tests::{Cluster, cluster, json::text};

/// Asserts that `validate`, `diff` and `apply` all reject the file, each with a message that contains all `words`.
fn refuse(file: &str, words: &[&str]) {
    for verb in ["validate", "diff", "apply"] {
        let ran = ctl().run_file(verb, file, &[]);
        let code = ran.code;
        assert!(code == 1 || code == 2, "{ran}");
        ran.refused(code);
        for word in words {
            assert!(ran.stderr.contains(word), "{word:?} is not in the message of {verb}: {ran}");
        }
    }
}

#[test]
fn mistakes_in_a_resource_file_are_named_by_file_line_and_field() {
    let good = Corner::resources("mistaken", &dev_echo());
    refuse(&good.replace("methods:", "methos:"), &["resources.yaml", "7", "methos"]);
    refuse(&good.replace("upstream: mistaken }", "upstream: missing }"), &["resources.yaml", "missing"]);
    refuse(&good.replace("permit(", "permitt("), &["resources.yaml", "policies.mistaken"]);
    refuse(&good.replace("hosts: [\"mistaken.test\"]", "hosts: 5"), &["resources.yaml", "hosts"]);
    refuse("upstreams: [", &["resources.yaml"]);
    refuse("routes:\n  a: { paths: [\"no-slash\"], upstream: x }\n", &["resources.yaml:2", "paths"]);
    refuse(&good.replace("http://127", "ftp://127"), &["resources.yaml", "targets"]);
    // The cloud metadata endpoint, which serves instance credentials.
    let metadata = "upstreams:\n  m: { targets: [\"http://169.254.169.254\"] }\n";
    refuse(metadata, &["resources.yaml:2", "upstreams.m.targets[0]", "link_local_upstreams"]);
    // A duplicate top-level key.
    refuse(&format!("{good}\nupstreams: {{}}\n"), &["resources.yaml", "upstreams"]);
    // Limits: an invalid rate, a limit that does not exist, and one that counts by key on an open route.
    refuse("limits:\n  burst: { rate: 0.5/s, per: consumer }\n", &["resources.yaml:2", "limits.burst.rate", "30/min"]);
    let limited = good.replace("methods: [GET, POST]", "limits: [burst]");
    refuse(&limited, &["resources.yaml", "limits[0]", "unknown limit"]);
    let open = good.replace("authenticate: [none]", "authenticate: [none], limits: [burst]");
    refuse(&format!("{open}\nlimits: {{ burst: {{ rate: 5/s, per: key }} }}\n"), &["limits[0]", "counts by key"]);
    // Nesting this deep would overflow the parser's stack and crash the node.
    let (open, close) = ("(".repeat(2_000), ")".repeat(2_000));
    let deep = format!("policies:\n  p: \"permit(principal, action, resource) when {{ {open}true{close} }};\"\n");
    refuse(&deep, &["resources.yaml:2", "policies.p", "64 deep"]);
    refuse(
        "routes:\n  one: { paths: [\"/one\"], upstream: x, priority: urgent }\n",
        &["resources.yaml:2", "routes.one.priority", "low, normal or high"],
    );
    let answer = dev().client(1).send(tests::client::get("/open/x").host("mistaken.test"));
    answer.problem(404, "no-route");
}

#[test]
fn overlapping_routes_are_refused() {
    let corner = Corner::make("overlapping");
    let file = format!(
        "routes:\n  second: {{ hosts: [\"{}\"], paths: [\"/open/{{*other}}\"], upstream: overlapping, authenticate: [none], policies: off }}\n",
        corner.host
    );
    refuse(&file, &["resources.yaml", "second", "overlapping-open"]);
    dev().client(1).send(corner.open("x")).ok();
}

#[test]
fn applying_a_missing_file_fails_and_names_the_path() {
    let ran = ctl().run(["apply", "-f", "/nowhere/resources.yaml"]);
    assert_eq!(ran.code, 2, "{ran}");
    assert!(ran.stderr.contains("/nowhere/resources.yaml"), "{ran}");
}

#[test]
fn check_reads_settings_and_resource_files_offline() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("node.toml");
    let path = file.to_str().unwrap();
    std::fs::write(&file, "name = \"n1\"\n[gateway]\nbind = \"127.0.0.1:8080\"\n").unwrap();
    assert_eq!(cluster::quorate(&["check", path]).code, 0);
    std::fs::write(&file, "name = \"n1\"\nnames = \"n2\"\n").unwrap();
    let wrong = cluster::quorate(&["check", path]);
    assert_ne!(wrong.code, 0);
    assert!(wrong.stderr.contains("node.toml:2") && wrong.stderr.contains("names"), "{wrong}");
    let resources = directory.path().join("resources.yaml");
    std::fs::write(&resources, Corner::resources("checked", "http://127.0.0.1:1")).unwrap();
    assert_eq!(cluster::quorate(&["check", resources.to_str().unwrap()]).code, 0);
    std::fs::write(&resources, "routs: {}\n").unwrap();
    let wrong = cluster::quorate(&["check", resources.to_str().unwrap()]);
    assert_ne!(wrong.code, 0);
    assert!(wrong.stderr.contains("resources.yaml:1") && wrong.stderr.contains("routs"), "{wrong}");
}

#[test]
#[ignore = "nodes"]
fn init_join_and_run_refuse_a_data_directory_in_the_wrong_state() {
    let mut first = Cluster::first("");

    // `init` and `run` fail on the data directory of a running node. Once the node has stopped, `init` succeeds.
    let living = first.node(1).quorate("init", &[]);
    assert_ne!(living.code, 0, "{living}");
    assert!(living.stderr.contains("data"), "the error must name the data directory: {living}");
    let running = first.node(1).quorate("run", &[]);
    assert_ne!(running.code, 0, "{running}");
    first.node_mut(1).stop();
    let done = first.node(1).quorate("init", &[]);
    assert_eq!(done.code, 0, "a repeated init must succeed: {done}");
    first.node_mut(1).run();
    first.node_mut(1).wait_ready();

    // A node that has run neither `init` nor `join`.
    let bare = first.prepare("bare");
    let run = bare.quorate("run", &[]);
    assert_eq!(run.code, 78, "the systemd unit must not restart it: {run}");
    // It may have lost its data, and `init` would then begin a second cluster.
    let places = ["members replace bare", "quorate join", "quorate init"].map(|hint| run.stderr.find(hint));
    assert!(places[0].is_some() && places.is_sorted(), "{run}");

    // A member of this cluster tries to join another cluster.
    let second = Cluster::first_beside("");
    let (token, peer) = (second.token(), second.peer());
    let member = first.add(&[]);
    assert_eq!(member, 2);
    first.node_mut(2).stop();
    let other = first.node(2).quorate("join", &["--peer", &peer, "--token", &token]);
    assert_ne!(other.code, 0, "{other}");
    assert!(other.stderr.contains("cluster"), "{other}");
    let peer = first.peer();
    let own = first.node(2).quorate("join", &["--peer", &peer, "--token", &token]);
    assert_eq!(own.code, 0, "joining the same cluster again must succeed: {own}");
    first.node_mut(2).run();
    first.node_mut(2).wait_ready();

    // An operator of one cluster connects to another cluster.
    let stranger = first.ctl().at(&[&second.node(1).cluster]).run_json(["--timeout", "5s", "cluster", "status"]);
    assert!(matches!(stranger.code, 3 | 4), "{stranger}");
}

#[test]
fn wrong_used_or_expired_join_tokens_are_refused() {
    let mut cluster = Cluster::first("");
    let peer = cluster.peer();
    let used = cluster.token();
    let mut node = cluster.prepare("n2");
    let joined = node.quorate("join", &["--peer", &peer, "--token", &used]);
    assert_eq!(joined.code, 0, "{joined}");
    node.run();
    node.wait_ready();
    cluster.nodes.push(node);

    let other = cluster.prepare("n3");
    let refused = |token: &str, words: &[&str]| {
        let ran = other.quorate("join", &["--peer", &peer, "--token", token]);
        assert_ne!(ran.code, 0, "{ran}");
        for word in words {
            assert!(ran.stderr.contains(word), "{word:?} is not in {ran}");
        }
        // The token's secret must not appear in the error output.
        assert!(token.len() < 20 || !ran.stderr.contains(token), "{ran}");
    };
    refused(&used, &["already used"]);
    refused("nonsense", &["token"]);
    refused(&used[..used.len() - 1], &["token"]);
    // A typo in the token is detected locally, before any node is contacted.
    let at = used.len() / 3;
    let other_letter = if used.as_bytes()[at] == b'A' { "B" } else { "A" };
    refused(&format!("{}{other_letter}{}", &used[..at], &used[at + 1..]), &["this is not a join token"]);
    let another = tempfile::tempdir().unwrap();
    let init = tests::cluster::Node::prepare(another.path(), "n1", "").quorate("init", &[]);
    refused(&tests::cluster::printed_token(&init), &["does not chain to the CA", "another cluster"]);
    // A replacement node cannot join under the name of a member that has not been removed yet.
    let successor = tests::cluster::Node::prepare(another.path(), "n2", "");
    let ran = successor.quorate("join", &["--peer", &peer, "--token", &cluster.token()]);
    assert!(ran.stderr.contains("already exists") && ran.stderr.contains("quoratectl members remove"), "{ran}");
    let short = text(&cluster.ctl().json(["cluster", "join-token", "--expires", "1s"]), "token").to_owned();
    let clock = || cluster.ctl().json(["cluster", "clock"])["wall_ms"].as_u64().unwrap_or_default();
    let made_at = clock();
    tests::eventually("the join token has expired", || {
        let now = clock();
        if now > made_at + 1500 { Ok(()) } else { Err(format!("{now} of {}", made_at + 1500)) }
    });
    refused(&short, &["expired"]);
}

#[test]
fn the_error_for_a_port_in_use_names_the_address() {
    let cluster = Cluster::first("");
    let mut second = cluster.prepare("n2");
    let token = cluster.token();
    let joined = second.quorate("join", &["--peer", &cluster.peer(), "--token", &token]);
    assert_eq!(joined.code, 0, "{joined}");
    for address in [second.gateway.clone(), second.cluster.clone(), second.ops.clone()] {
        let _taken = std::net::TcpListener::bind(&address).expect("the port is free while the node is stopped");
        let run = second.quorate("run", &[]);
        assert_ne!(run.code, 0, "{run}");
        assert!(run.stderr.contains(&address), "{address} is not in {run}");
    }
    second.run();
    second.wait_ready();
}
