//! The lifecycle of a key: expiry notice, rotation, and retirement of the old secret once no client uses it.

use std::fs;
use tests::{
    Cluster, Upstream,
    client::get,
    eventually,
    json::{Value, list, text},
    upstream::{Reply, Seen},
};

/// The ids of the keys in a message to the webhook.
fn told(message: &Seen) -> Vec<String> {
    let body: Value = serde_json::from_slice(&message.body).unwrap();
    list(&body, "keys").iter().map(|key| text(key, "id").to_owned()).collect()
}

#[test]
fn an_expiring_key_is_announced_and_rotated_and_its_old_secret_retired() {
    let upstream = Upstream::echo();
    // The webhook fails the first delivery of each message with 500, and accepts the retry.
    let refused = std::sync::Mutex::new(std::collections::BTreeSet::new());
    let webhook = Upstream::with(move |seen| {
        let id = seen.headers["webhook-id"].to_str().unwrap().to_owned();
        let is_new = refused.lock().unwrap().insert(id);
        Reply { status: if is_new { 500 } else { 204 }, ..Reply::default() }
    });
    let folder = tempfile::tempdir().unwrap();
    let secret = folder.path().join("webhook.secret");
    fs::write(&secret, "whsec_c2VjcmV0\n").unwrap();
    let mut cluster = Cluster::start_with(
        3,
        &[
            ("QUORATE_KEY_NOTICES_URL", &format!("{}/hook", webhook.url())),
            ("QUORATE_KEY_NOTICES_SECRET_FILE", secret.to_str().unwrap()),
            // The notice is due 1 s after a key with a lifetime of 1 h is created.
            ("QUORATE_KEY_NOTICES_BEFORE", "3599s"),
        ],
    );
    let ctl = cluster.ctl();
    cluster.apply_example(&upstream.url());
    let create = || ctl.json(["keys", "create", "--consumer", "acme", "--expires", "1h"]);
    let (first, lasting) = (create(), ctl.json(["keys", "create", "--consumer", "acme", "--expires", "90d"]));
    let (id, old) = (text(&first, "id"), text(&first, "key"));
    let call = |place: usize, key: &str| cluster.node(place).client().send(get("/guarded/x").key(key));

    // The first delivery failed, so it is retried with the same `webhook-id`.
    let messages = eventually("the webhook receives the notice and its retry", || match webhook.seen() {
        seen if seen.len() >= 2 => Ok(seen),
        seen => Err(format!("{seen:?}")),
    });
    assert_eq!((told(&messages[0]), &messages[0].target[..]), (vec![id.to_owned()], "/hook"));
    assert_eq!(messages[0].headers["webhook-id"], messages[1].headers["webhook-id"]);
    assert!(messages[0].headers["webhook-signature"].to_str().unwrap().starts_with("v1,"));
    let answer = call(1, old).ok();
    assert!(answer.header("x-quorate-key-expires").is_some_and(|end| end.ends_with(" GMT")), "{answer}");
    assert_eq!(call(1, text(&lasting, "key")).ok().header("x-quorate-key-expires"), None);

    // `--finish` refuses to retire the old secret if any node has seen it within the `--unused-for` period.
    let rotated = ctl.json(["keys", "rotate", id, "--overlap", "30min", "--expires", "90d"]);
    let new = text(&rotated, "key");
    call(2, old).ok();
    call(3, new).ok();
    let shown = ctl.json(["keys", "show", id]);
    assert!(shown["uses"]["previous_last_used_at"].is_string() && shown["uses"]["known_since"].is_string(), "{shown}");
    let refused = ctl.run_json(["keys", "rotate", id, "--finish", "--unused-for", "1s"]).refused(1);
    assert_eq!(text(&refused, "type"), "secret_in_use", "{refused}");
    let refused = ctl.run_json(["keys", "rotate", text(&lasting, "id"), "--finish"]).done();
    assert_eq!(refused["unused_since"], Value::Null, "the key has no old secret to retire: {refused}");
    let finished = ctl.json(["keys", "rotate", id, "--finish", "--unused-for", "0s"]);
    assert!(finished["unused_since"].is_string(), "{finished}");
    for place in 1..=3 {
        call(place, old).problem(401, "unauthenticated");
        call(place, new).ok();
    }

    // A new leader continues where the old one stopped, so each key is announced only once.
    let leader = cluster.leader();
    cluster.node_mut(leader).kill();
    let second = cluster.ctl().json_soon(&["keys", "create", "--consumer", "acme", "--expires", "1h"]);
    let messages = eventually("the webhook receives the notice for the second key", || {
        let taken: Vec<Seen> = webhook.seen();
        let of_second = taken.iter().filter(|message| told(message).contains(&text(&second, "id").to_owned()));
        if of_second.count() >= 2 { Ok(taken) } else { Err(format!("{taken:?}")) }
    });
    let of_first = messages.iter().filter(|message| told(message).contains(&id.to_owned())).count();
    assert_eq!(of_first, 2, "{messages:?}");

    // As a scheduled job would: rotate all keys that expire soon. Each new secret is printed on its own line.
    let renew = ["-o", "json", "keys", "renew", "--ending-within", "2h", "--expires", "90d", "--no-wait"];
    let renewed = cluster.ctl().run(renew);
    assert_eq!(renewed.code, 0, "{renewed}");
    let lines: Vec<Value> = renewed.stdout.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(lines.iter().map(|line| text(line, "id")).collect::<Vec<_>>(), [text(&second, "id")], "{renewed}");
    let place = leader % 3 + 1;
    eventually("the old and the new secret are accepted", || {
        let both = [text(&lines[0], "key"), text(&second, "key")];
        let client = cluster.node(place).client();
        let answers = both.map(|key| client.send(get("/guarded/x").key(key)).status);
        if answers == [200, 200] { Ok(()) } else { Err(format!("{answers:?}")) }
    });
}

#[test]
fn an_imported_key_can_be_given_in_place_of_its_id() {
    use aws_lc_rs::digest::{SHA256, digest};
    const KEY: &str = "legacy-0123456789";
    let cluster = Cluster::start(1);
    let ctl = cluster.ctl();
    ctl.apply("consumers: { acme: {} }\nlimits: { plan: { quota: 5/day, per: key } }");
    let hash: String = digest(&SHA256, KEY.as_bytes()).as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
    ctl.run_with_input(["-o", "json", "keys", "import", "-"], &format!("sha256,consumer\n{hash},acme\n")).done();
    let id = text(&ctl.json(["keys", "show", KEY]), "id").to_owned();
    assert_eq!(text(&ctl.json(["limits", "usage", "plan", "--subject", KEY]), "subject"), id);
    let unknown = ctl.run_json(["keys", "revoke", "legacy-unknown"]).refused(1).to_string();
    assert!(unknown.contains("nor an imported key") && !unknown.contains("legacy"), "{unknown}");
    ctl.json(["keys", "revoke", KEY]);
    assert_eq!(text(&ctl.json(["keys", "show", &id]), "state"), "revoked");
}

#[test]
fn a_renewal_keeps_both_secrets_and_the_log_tells_them_apart() {
    let (cluster, upstream) = (Cluster::start(1), Upstream::echo());
    let ctl = cluster.ctl();
    cluster.apply_example(&upstream.url());
    let old = ctl.json("keys create --consumer acme --expires 10d".split(' '));
    let id = text(&old, "id");
    let call = |path: &str, key: &Value| cluster.node(1).client().send(get(path).key(text(key, "key"))).status;
    assert_eq!(call("/guarded/0", &old), 200);
    let new = ctl.json(["keys", "rotate", id, "--overlap", "7d"]);
    let before = ctl.json(["keys", "show", id]);
    assert_eq!(
        ctl.json("keys renew --ending-within 14d --expires 90d".split(' ')),
        Value::Null,
        "no secret is printed"
    );
    let after = ctl.json(["keys", "show", id]);
    assert!(text(&after, "expires_at") > text(&before, "expires_at"), "{after}");
    assert_eq!(after["previous_expires_at"], before["previous_expires_at"]);
    ctl.json("keys renew --ending-within 100d --expires 1d".split(' '));
    assert_eq!(ctl.json(["keys", "show", id])["expires_at"], after["expires_at"], "a renewal shortens no secret");
    assert_eq!([call("/guarded/1", &old), call("/guarded/2", &new)], [200; 2]);

    ctl.json(["keys", "revoke", id]);
    assert_eq!([call("/guarded/3", &old), call("/guarded/4", &new)], [401; 2]);
    let shown = ctl.json(["keys", "show", id]);
    assert_eq!(
        [&shown["uses"]["last_used_at"], &shown["uses"]["previous_last_used_at"]].map(Value::is_string),
        [true; 2]
    );
    assert!(text(&shown["uses"], "last_used_at")[..19] <= text(&shown, "revoked_at")[..19], "{shown}");
    let lines = eventually("the requests are logged", || match cluster.node(1).access_log() {
        lines if lines.len() == 5 => Ok(lines),
        lines => Err(lines.len()),
    });
    for (place, secret) in
        [None, Some("previous"), Some("current"), Some("previous"), Some("current")].into_iter().enumerate()
    {
        let line = tests::json::find(&lines, "path", format!("/guarded/{place}")).unwrap();
        assert_eq!((text(line, "key_id"), line["key_secret"].as_str()), (id, secret), "{line}");
    }
}

#[test]
fn keys_have_the_scopes_of_oauth_also_on_import() {
    let (cluster, upstream) = (Cluster::start(1), Upstream::echo());
    let ctl = cluster.ctl();
    ctl.apply(&format!(
        "upstreams: {{ up: {{ targets: ['{}'] }} }}
consumers: {{ acme: {{}} }}
routes: {{ orders: {{ paths: [/orders], upstream: up }} }}
policies: {{ readers: 'permit(principal, action, resource) when {{ context.scopes.contains(\"orders:read\") }};' }}",
        upstream.url()
    ));
    let status = |key: &str| cluster.node(1).client().send(get("/orders").key(key)).status;
    let created = |scopes| ctl.json(["keys", "create", "--consumer", "acme", "--scopes", scopes]);
    let statuses =
        ["orders:read,https://example.com/a", "orders:write"].map(|scopes| status(text(&created(scopes), "key")));
    assert_eq!(statuses, [200, 403]);
    // The SHA-256 of `password`.
    let file = "sha256,consumer,scopes\n5e884898da28047151d0e56f8dc6292773603d0d6aabbdd62a11ef721d1542d8,acme,a/b orders:read\n";
    assert_eq!(ctl.run_with_input(["keys", "import", "-"], file).code, 0);
    assert_eq!(status("password"), 200);
    let error = ctl.run_json(["keys", "create", "--consumer", "acme", "--scopes", "a,b c"]).refused(1);
    assert!(text(&error, "message").starts_with("scope 2: a scope is"), "{error}");
}
