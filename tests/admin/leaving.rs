//! People and customers leave: unused keys, erasure and manual suspensions, and what a team sees of them.

mod erasure;
mod keys;
mod restarts;
mod teams;
mod tokens;

use std::time::Duration;
use tests::{
    Answer, Cluster, Ctl, Ran, Upstream,
    client::get,
    eventually,
    json::{Value, list, number, text},
    upstream::Reply,
};

/// A route that succeeds, and one that fails.
const ROUTES: &str = "
routes:
  ok: { paths: [/ok], respond: { body: ok }, policies: off }
  broken: { paths: [/broken], respond: { status: 500 }, policies: off }
";

/// Runs a command whose arguments contain no spaces, with JSON output.
fn run(ctl: &Ctl, command: &str) -> Ran {
    ctl.run_json(command.split(' '))
}

/// Creates a consumer and a key for it. `more` has further options of `consumers create`.
fn sign_up(ctl: &Ctl, name: &str, more: &[&str]) -> Value {
    ctl.json([&["consumers", "create", name], more].concat());
    ctl.json(["keys", "create", "--consumer", name])
}

fn send(cluster: &Cluster, place: usize, path: &str, key: &Value) -> Answer {
    cluster.node(place).client().send(get(path).key(text(key, "key")))
}

fn id(answer: &Answer) -> &str {
    answer.header("x-request-id").expect("a request id")
}

/// Waits for the entry of a request, which is made just after its response.
fn entry(ctl: &Ctl, answer: &Answer) -> Value {
    eventually("the request is in the record", || {
        let ran = ctl.run_json(["requests", "show", id(answer)]);
        if ran.code == 0 { Ok(ran.done()["requests"][0].clone()) } else { Err(ran) }
    })
}

/// One field of each item of a list.
fn column<'v>(items: &'v Value, field: &str) -> Vec<&'v str> {
    list(items, "").iter().map(|item| text(item, field)).collect()
}

#[test]
fn a_manual_suspension_holds_until_it_is_lifted() {
    let cluster = Cluster::start(1);
    let ctl = cluster.ctl();
    ctl.apply(ROUTES);
    let [acme, other] = ["acme", "other"].map(|name| sign_up(&ctl, name, &[]));
    let statuses = || [&acme, &other].map(|key| send(&cluster, 1, "/ok", key).status);
    for (who, expected) in [("--consumer acme", [429, 200]), ("--ip 127.0.0.0/8", [429, 429])] {
        run(&ctl, &format!("suspensions add {who} --for 1min --reason first")).done();
        let added = run(&ctl, &format!("suspensions add {who} --for 1h --reason abuse")).done();
        assert_eq!(statuses(), expected);
        let listed = run(&ctl, "suspensions list").done();
        assert_eq!(column(&listed, "reason"), ["abuse"]);
        assert!(who.ends_with(text(&listed[0], "caller")) && listed[0]["id"] == added["id"], "{listed}");
        run(&ctl, &format!("suspensions lift {}", number(&added, "id"))).done();
        assert_eq!(statuses(), [200, 200]);
    }
    for slip in ["--ip 0.0.0.0/0", "--ip ::/0", "--ip 127.0.0.1/16", "--ip acme", "--consumer absent"] {
        run(&ctl, &format!("suspensions add {slip} --for 1h --reason slip")).refused(1);
    }
    run(&ctl, "suspensions add --consumer acme --for 32d --reason long").refused(1);
    assert_eq!(run(&ctl, "suspensions add --consumer acme --ip ::1 --for 1h").code, 2);
    assert_eq!(statuses(), [200, 200]);
}

#[test]
fn the_record_has_slow_requests_and_the_owners_of_revoked_keys() {
    let cluster = Cluster::start(1);
    let (ctl, after) = (cluster.ctl(), Duration::from_millis(1050));
    let upstream = Upstream::with(move |_| Reply { after, ..Reply::default() });
    let target = upstream.url();
    ctl.apply(&format!(
        "{ROUTES}  slow: {{ paths: [/slow], upstream: up, policies: off }}\nupstreams: {{ up: {{ targets: ['{target}'] }} }}"
    ));
    let key = sign_up(&ctl, "acme", &[]);

    let slow = send(&cluster, 1, "/slow", &key).ok();
    let shown = entry(&ctl, &slow);
    assert_eq!((text(&shown, "reason"), number(&shown, "status"), text(&shown, "upstream")), ("slow", 200, "up"));
    assert!(text(&shown, "cause").contains("until the upstream responded"), "{shown}");
    assert_eq!(column(&run(&ctl, "requests list --slow").done()["requests"], "request_id"), [id(&slow)]);
    assert!(list(&run(&ctl, "requests list").done(), "requests").is_empty());

    // After the rotation, the first secret is a wrong one for the same id.
    let rotated = ctl.json(["keys", "rotate", text(&key, "id"), "--overlap", "0s"]);
    ctl.json(["keys", "revoke", text(&key, "id")]);
    let revoked = entry(&ctl, &send(&cluster, 1, "/ok", &rotated));
    assert_eq!((text(&revoked, "consumer"), &revoked["key_id"], number(&revoked, "status")), ("acme", &key["id"], 401));
    let wrong = entry(&ctl, &send(&cluster, 1, "/ok", &key));
    assert!(wrong["consumer"].is_null() && wrong["key_id"].is_null(), "{wrong}");
}
