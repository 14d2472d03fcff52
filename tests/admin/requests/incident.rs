//! The first commands of a person on call show an incident among routine events, and warn before they ask.

use super::{id, show};
use std::{process::Command, time::Duration};
use tests::{
    Cluster, Ctl, Upstream,
    client::get,
    eventually,
    json::{Value, json, list, number, text},
    programs,
    upstream::Reply,
};

/// What a command prints on a terminal, on which a question gets no answer. `None` after a skip.
fn on_terminal(ctl: &Ctl, arguments: &str) -> Option<String> {
    let line = format!("{} --context {} {arguments}", programs::quoratectl().display(), ctl.context().display());
    let mut command = Command::new(programs::installed("script")?);
    Some(
        String::from_utf8(command.args(["-qc", &line, "/dev/null"]).env("NO_COLOR", "1").output().unwrap().stdout)
            .unwrap(),
    )
}

fn statuses(reply: &Value) -> Vec<u64> {
    list(reply, "requests").iter().map(|one| number(one, "status")).collect()
}

#[test]
#[ignore = "tools"]
fn two_timeouts_are_not_buried_under_routine_rejections() {
    let cluster = Cluster::start(2);
    let upstream = Upstream::with(|_| Reply { after: Duration::from_secs(600), ..Reply::default() });
    let ctl = cluster.ctl();
    ctl.apply(&format!(
        "upstreams: {{ search: {{ targets: ['{}'], response_timeout: 20ms, retries: 0 }} }}\n\
         routes: {{ search: {{ paths: [/search], upstream: search, authenticate: [none] }}, \
         orders: {{ paths: [/orders], upstream: search, policies: off }} }}",
        upstream.url()
    ));
    for node in &cluster.nodes {
        let remedy = show(&ctl, id(&node.client().send(get("/search"))))["requests"][0]["remedy"].to_string();
        assert!(remedy.contains("response_timeout: 60s") && remedy.contains("load balancer"), "{remedy}");
    }
    for node in &cluster.nodes {
        (0..60).for_each(|_| assert_eq!(node.client().send(get("/orders")).status, 401));
    }
    let summary = eventually("all are recorded", || {
        let summary = ctl.json(["requests", "list", "--summary"]);
        if summary["groups"][1]["count"] == 120 { Ok(summary) } else { Err(summary) }
    });
    let groups =
        list(&summary, "groups").iter().map(|it| json!([it["route"], it["status"], it["reason"], it["count"]]));
    let expected = json!([["search", 504, "no-answer-in-time", 2], ["orders", 401, "no-credential", 120]]);
    assert_eq!(Value::from_iter(groups), expected);
    assert_eq!(summary["groups"][0]["latest"]["node_name"], "n2");
    let remedy = text(&summary["groups"][1]["latest"], "remedy");
    assert!(remedy.starts_with("Send what the route accepts: an API key in X-Api-Key or Authorization"), "{remedy}");

    assert_eq!(statuses(&ctl.json(["requests", "list"])), [401; 50]);
    for status in ["5xx", "504", "429,504"] {
        let listed = ctl.json(["requests", "list", "--status", status, "--limit", "2"]);
        assert_eq!((statuses(&listed), number(&listed, "omitted")), (vec![504; 2], 0), "{status}");
    }
    assert_eq!(number(&ctl.json(["requests", "list", "--status", "4xx", "--limit", "1"]), "omitted"), 119);
    for wrong in ["50x", "", "5xx,"] {
        assert_eq!(ctl.run(["requests", "list", "--status", wrong]).code, 2, "{wrong}");
    }

    assert!(!ctl.run(["requests", "list"]).stdout.contains("COUNT"), "a script gets only the list");
    let Some(read) = on_terminal(&ctl, "requests list") else { return };
    assert!(read.contains("504 on search: No response began"), "{read}");
}

#[test]
fn the_history_can_leave_out_sign_ups() {
    let cluster = Cluster::start(1);
    let ctl = cluster.ctl();
    ctl.apply("consumers: { staff: {} }");
    ctl.json(["consumers", "delete", "staff"]);
    ctl.apply("routes: { a: { paths: [/a], authenticate: [none], respond: { body: a } } }");
    for name in ["staff", "gone", "kept"] {
        ctl.json(["consumers", "create", name]);
    }
    ctl.json(["consumers", "disable", "kept"]);
    ctl.json(["consumers", "delete", "gone"]);
    let listed = |more: &[&str]| {
        let reply = ctl.json(["history", "--no-sign-ups"].iter().chain(more));
        let changes = list(&reply, "revisions").iter().flat_map(|revision| list(revision, "changes"));
        let changes = Vec::from_iter(changes.map(|it| format!("{} {}", text(it, "action"), text(it, "name"))));
        (changes, reply["next_before"].to_string())
    };
    let (first, before) = listed(&["--limit", "2"]);
    assert_eq!(first, ["create a", "delete staff"]);
    assert_eq!(listed(&["--before", &before]).0, ["create staff"]);
    assert_eq!(list(&ctl.json(["history"]), "revisions").len(), 8);
}

#[test]
#[ignore = "tools"]
fn a_warning_comes_before_its_prompt() {
    let cluster = Cluster::start(2);
    let ctl = cluster.ctl();
    ctl.apply("routes: { search: { paths: [/search], authenticate: [none], respond: { body: a } } }");
    (0..9).for_each(|_| drop(cluster.node(1).client().send(get("/search")).ok()));
    let file = cluster.node(1).directory.join("other.yaml");
    std::fs::write(&file, "consumers: { acme: {} }").unwrap();
    if programs::installed("script").is_none() {
        return;
    }
    for (command, warning) in [
        ("routes delete search", "search had 9 requests"),
        (&format!("apply --prune -f {}", file.display()), "search had 9 requests"),
        ("members remove n2", "only one node that may vote remains"),
        ("operators revoke admin", "will stop working"),
    ] {
        eventually(&format!("`{command}` warns first"), || {
            let printed = on_terminal(&ctl, command).unwrap();
            let is_first = printed.split_once("[y/N]").is_some_and(|(before, _)| before.contains(warning));
            if is_first { Ok(()) } else { Err(printed) }
        });
    }
    cluster.node(1).client().send(get("/search")).ok();
}
