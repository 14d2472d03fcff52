//! The history of resources, and rollbacks: what they restore on every node, and what they never bring back.

use proto::admin::{RollbackRequest, WriteOptions, history_client::HistoryClient};
use tests::{
    Cluster, Ctl, Ran, Upstream,
    client::get,
    eventually,
    json::{Value, list, number, text},
};

const OPEN: &str = "policies: { all: 'permit(principal, action, resource);' }\n";

fn shop(target: &str, quota: u32) -> String {
    format!(
        "upstreams: {{ shop: {{ targets: ['{target}'] }} }}\n\
         limits: {{ plan: {{ quota: {quota}/month, per: consumer }} }}\n\
         routes: {{ shop: {{ paths: [/shop], upstream: shop, limits: [plan] }} }}\n\
         consumers: {{ acme: {{}} }}\n"
    )
}

fn revision(reply: &Value) -> String {
    number(reply, "revision").to_string()
}

fn changes(reply: &Value) -> Vec<String> {
    let one = |change: &Value| format!("{} {} {}", text(change, "action"), text(change, "kind"), text(change, "name"));
    list(reply, "changes").iter().map(one).collect()
}

fn rollback(ctl: &Ctl, revision: &str, more: &[&str]) -> Ran {
    ctl.run_json(["rollback", revision].iter().chain(more))
}

/// An export without its first line, which names the revision.
fn export(ctl: &Ctl, more: &[&str]) -> String {
    let ran = ctl.run(["export"].iter().chain(more));
    assert_eq!(ran.code, 0, "{ran}");
    ran.stdout.split_once('\n').unwrap().1.to_owned()
}

/// Waits for a response other than 503, which a node gives while it is starved of CPU.
fn status(cluster: &Cluster, node: usize, key: &str) -> u16 {
    eventually("the node decides", || match cluster.node(node).client().send(get("/shop").key(key)) {
        answer if answer.status == 503 => Err(answer.to_string()),
        answer => Ok(answer.status),
    })
}

#[test]
fn a_bad_apply_is_found_and_undone_on_every_node() {
    let (mut cluster, upstream) = (Cluster::start(3), Upstream::echo());
    let ctl = cluster.ctl();
    let apply = |file: &str| revision(&ctl.run_file("apply", file, &["--owner", "shop", "--prune"]).done());
    let good = apply(&(shop(&upstream.url(), 1000) + OPEN));
    let created = ctl.json(["keys", "create", "--consumer", "acme"]);
    let (key, before) = (text(&created, "key"), export(&ctl, &[]));
    assert_eq!(status(&cluster, 1, key), 200);
    let bad = apply(&shop("http://127.0.0.1:1", 2000));
    assert_eq!(status(&cluster, 2, key), 403);
    ctl.json(["consumers", "create", "unrelated"]);

    // The versions and their owners survive a restart, and every node has them.
    cluster.node_mut(3).kill();
    cluster.node_mut(3).run();
    let third = cluster.ctl_at(3);
    let page = third.json_soon(&["history", "upstream", "shop", "--limit", "1"]);
    let [newest] = list(&page, "revisions") else { panic!("{page}") };
    assert_eq!((revision(newest), text(newest, "actor")), (bad.clone(), "admin"));
    assert!(text(&newest["changes"][0], "diff").contains("127.0.0.1:1"), "{newest}");
    let page = third.json(["history", "upstreams", "shop", "--before", &page["next_before"].to_string()]);
    assert_eq!((revision(&page["revisions"][0]), &page["next_before"]), (good.clone(), &Value::Null));
    assert_eq!(export(&third, &["--revision", &good]), before);
    let shown = ctl.json(["history", "--revision", &bad]);
    assert_eq!(changes(&shown), ["update upstream shop", "delete policy all", "update limit plan"]);

    let preview = rollback(&ctl, &bad, &["--dry-run"]).done();
    assert_eq!([text(&preview["access"][0], "consumer"), text(&preview["access"][0], "route")], ["acme", "shop"]);
    assert!(!list(&preview["access"][0], "gains").is_empty(), "{preview}");
    assert_eq!(status(&cluster, 2, key), 403);
    assert_eq!(text(&rollback(&ctl, &bad, &["--owner", "billing"]).refused(5), "type"), "owned");
    let conflict = rollback(&ctl, &good, &["--yes"]).refused(5);
    assert!(text(&conflict, "message").contains(&format!("changed again in revision {bad}")), "{conflict}");

    let undone = rollback(&cluster.ctl_at(2), &bad, &["--owner", "shop"]).done();
    assert_eq!(list(&undone, "fence").len(), 3, "{undone}");
    assert_eq!([1, 2, 3].map(|node| status(&cluster, node, key)), [200; 3]);
    assert_eq!(ctl.json(["policies", "get", "all"])["owner"], "shop");
    eventually("the quota keeps its use", || match ctl.json(["limits", "usage", "plan", "--subject", "acme"]) {
        usage if usage["rule"] == "1000/month" && usage["used"] == 4 => Ok(()),
        usage => Err(usage.to_string()),
    });
    assert_eq!(ctl.json(["history"])["revisions"][0]["rollback_of"].to_string(), bad);
    assert_eq!(list(&ctl.json(["audit", "--subject", &format!("rollback of {bad},")]), "").len(), 1);
    assert_eq!(changes(&rollback(&ctl, &bad, &[]).done()), [""; 0]);

    // The rollback is rolled back, and a retry of that request at another node gets the same outcome.
    let write = WriteOptions {
        request_random: vec![7; 16],
        request_issued_ms: tests::admin::now_ms(),
        if_revision: Some(number(&undone, "revision")),
        ..WriteOptions::default()
    };
    let request = RollbackRequest { write: Some(write), revision: number(&undone, "revision"), ..Default::default() };
    let [first, retry] = [1, 2].map(|node| {
        tests::runtime::runtime().block_on(async {
            let channel = tests::admin::connect(ctl.context(), &cluster.node(node).cluster).await;
            HistoryClient::new(channel).rollback(request.clone()).await.unwrap().into_inner()
        })
    });
    assert_eq!((first.changes.len(), retry.changes.len()), (3, 0));
    assert_eq!(first.result.unwrap().revision, retry.result.unwrap().revision);
    assert_eq!(status(&cluster, 1, key), 403);

    for (revision, message) in
        [("0", "is not kept: the history has"), ("9999", "the newest is"), (&revision(&created), "it is a key.create")]
    {
        let error = rollback(&ctl, revision, &[]).refused(1);
        assert!(text(&error, "message").contains(message), "{error}");
    }
    assert_eq!(text(&ctl.run_json(["export", "--revision", "0"]).refused(1), "type"), "unknown_past");
    ctl.run_json(["history", "rout"]).refused(1);
}

#[test]
fn a_rollback_revives_no_credential() {
    let (cluster, upstream) = (Cluster::start(1), Upstream::echo());
    let ctl = cluster.ctl();
    let set_secret = |value| assert_eq!(ctl.run_with_input(["secrets", "set", "token"], value).code, 0);
    let plain = shop(&upstream.url(), 1000) + OPEN;
    set_secret("first-value");
    ctl.apply(&plain.replace("targets:", "credentials: { bearer: 'secret:token' }, targets:"));
    let revoked = ctl.json(["keys", "create", "--consumer", "acme"]);
    let changed = revision(&ctl.apply(&plain.replace("acme: {}", "acme: { roles: [vip] }")));
    ctl.json(["keys", "revoke", text(&revoked, "id")]);
    ctl.json(["secrets", "delete", "token"]);
    let error = rollback(&ctl, &changed, &[]).refused(1);
    assert!(text(&error, "message").contains("token"), "{error}");
    set_secret("second-value");
    let undone = rollback(&ctl, &changed, &[]).done();
    assert!(undone["warnings"].to_string().contains("the secret token keeps the value"), "{undone}");
    assert_eq!(status(&cluster, 1, text(&revoked, "key")), 401);

    let signed_up = revision(&ctl.json(["consumers", "create", "customer"]));
    let deleted = ctl.json(["keys", "create", "--consumer", "customer"]);
    eventually("the upstream gets the current secret", || {
        let echoed = cluster.node(1).client().send(get("/shop").key(text(&deleted, "key"))).text();
        if echoed.contains("second-value") { Ok(()) } else { Err(echoed) }
    });
    assert_eq!(text(&rollback(&ctl, &signed_up, &[]).refused(1), "type"), "deletes_keys");
    let preview = rollback(&ctl, &signed_up, &["--dry-run"]).done();
    assert_eq!(text(&preview["access"][0], "consumer"), "customer");
    assert!(!list(&preview["access"][0], "loses").is_empty(), "{preview}");
    let removed = revision(&rollback(&ctl, &signed_up, &["--yes"]).done());
    let restored = rollback(&ctl, &removed, &[]).done();
    assert!(restored["warnings"].to_string().contains("with no keys"), "{restored}");
    let customer = ctl.json(["consumers", "get", "customer"]);
    assert_eq!((text(&customer, "owner"), number(&customer, "keys")), ("api", 0));
    assert_eq!(status(&cluster, 1, text(&deleted, "key")), 401);
    let disabled = revision(&ctl.json(["consumers", "disable", "customer"]));
    assert_eq!(text(&rollback(&ctl, &disabled, &[]).refused(1), "type"), "not_undoable");
    let gone = revision(&ctl.json(["consumers", "delete", "customer"]));
    let error = rollback(&ctl, &gone, &[]).refused(1);
    assert!(text(&error["places"][0], "message").contains("consumers disable customer"), "{error}");
    assert!(!ctl.json(["history"]).to_string().contains("-value"));

    // A resource that a later revision began to use is not deleted.
    let spare = revision(&ctl.apply("upstreams: { spare: { targets: ['http://127.0.0.1:1'] } }"));
    ctl.apply("routes: { spare: { paths: [/spare], upstream: spare } }");
    assert_eq!(text(&rollback(&ctl, &spare, &[]).refused(1)["places"][0], "field"), "routes.spare.upstream");
}

#[test]
fn a_changed_window_and_its_rollback_warn_about_the_counts() {
    let (cluster, upstream) = (Cluster::start(1), Upstream::echo());
    let (ctl, monthly) = (cluster.ctl(), shop(&upstream.url(), 5) + OPEN);
    ctl.apply(&monthly);
    let key = ctl.json(["keys", "create", "--consumer", "acme"]);
    assert_eq!(status(&cluster, 1, text(&key, "key")), 200);
    let typo = monthly.replace("/month", "/min");
    let (diff, applied) = (ctl.run_file("diff", &typo, &[]).done(), ctl.apply(&typo));
    let undo = |more: &[&str]| rollback(&ctl, &revision(&applied), more).done();
    assert_eq!(text(&rollback(&ctl, &revision(&applied), &[]).refused(1), "type"), "restarts_quota");
    for reply in [&diff, &applied, &undo(&["--dry-run"]), &undo(&["--yes"])] {
        let [warning, ..] = list(reply, "warnings") else { panic!("{reply}") };
        assert!(text(warning, "message").contains("`quoratectl limits report plan --window all`"), "{warning}");
    }
    // The commands that the warning names.
    eventually("the report has the earlier use", || {
        let report = ctl.run(["limits", "report", "plan", "--window", "all", "--csv"]);
        if report.stdout.contains("acme,") { Ok(()) } else { Err(report.to_string()) }
    });
    ctl.json(["limits", "override", "plan", "--subject", "acme", "--quota", "4/month", "--for", "7d"]);
}

#[test]
fn an_owners_prune_needs_consent_to_delete_a_valid_key() {
    let cluster = Cluster::start(1);
    let ctl = cluster.ctl();
    let file = |names: &[&str]| format!("consumers: {{ {}: {{}} }}", names.join(": {}, "));
    let key = |consumer| text(&ctl.json(["keys", "create", "--consumer", consumer]), "id").to_owned();
    let prune = |names, more: &[&str]| ctl.run_file("apply", &file(names), &[&["--prune"], more].concat());
    prune(&["a", "b", "c"], &["--owner", "shop"]).done();
    let keys = ["a", "b", "c"].map(key);
    let error = prune(&["a", "b"], &["--owner", "shop"]).refused(1);
    assert_eq!((text(&error, "type"), text(&error["places"][0], "field")), ("deletes_keys", "consumer c"));
    ctl.json(["keys", "revoke", &keys[2]]);
    assert_eq!(changes(&prune(&["a", "b"], &["--owner", "shop"]).done()), ["delete consumer c"]);
    assert_eq!(changes(&prune(&["a"], &["--owner", "shop", "--yes"]).done()), ["delete consumer b"]);

    prune(&["x", "y"], &[]).done();
    let _keys = ["x", "y"].map(key);
    assert_eq!(text(&prune(&["x"], &[]).refused(1), "type"), "deletes_keys");
}
