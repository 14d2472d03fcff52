//! Pauses, names and scopes of keys, through `quoratectl` and the JSON API.

use super::sign_ups::{curl, provisioner};
use serde_json::json;
use tests::{
    Cluster, Ctl,
    client::get,
    ctl::Ran,
    json::{list, text},
    programs,
};

const RESOURCES: &str = r#"consumers: { acme: {} }
routes: { api: { paths: [/api], respond: { body: ok } } }
policies: { readers: 'permit(principal, action, resource) when { context.scopes.contains("read") };' }"#;

fn run(ctl: &Ctl, line: &str) -> Ran {
    ctl.run_json(line.split(' '))
}

/// The id and the text of a new key with the scope `read`.
fn reader(ctl: &Ctl, consumer: &str) -> (String, String) {
    let created = run(ctl, &format!("keys create --consumer {consumer} --scopes read")).done();
    (text(&created, "id").to_owned(), text(&created, "key").to_owned())
}

fn status(cluster: &Cluster, node: usize, key: &str) -> u16 {
    cluster.node(node).client().send(get("/api").key(key)).status
}

#[test]
fn every_node_follows_an_edit_when_its_command_returns() {
    let cluster = Cluster::start(3);
    let ctl = cluster.ctl();
    ctl.apply(RESOURCES);
    let (id, key) = reader(&ctl, "acme");
    for (line, expected) in [
        ("pause KEY", 401),
        ("update KEY --name build", 401),
        ("resume KEY", 200),
        ("update KEY --scopes write", 403),
        ("update KEY --scopes read,write", 200),
        ("update KEY --no-scopes", 403),
        ("revoke KEY", 401),
    ] {
        run(&ctl, &format!("keys {}", line.replace("KEY", &key))).done();
        assert_eq!([1, 2, 3].map(|node| status(&cluster, node, &key)), [expected; 3], "{line}");
    }
    for line in ["resume ID", "pause ID", "update ID --scopes read"] {
        assert_eq!(run(&ctl, &format!("keys {}", line.replace("ID", &id))).refused(1)["type"], "key_revoked");
    }
    assert_eq!(run(&ctl, &format!("keys show {id}")).done()["name"], "build");
    let audit = ctl.json(["audit"]);
    let entries = list(&audit, "").iter().filter(|entry| entry["consumer"] == "acme");
    let entries = Vec::from_iter(entries.map(|entry| [text(entry, "action"), text(entry, "subject")].join(" ")));
    for expected in ["key.pause ID", "key.resume ID", "key.update ID, +scope/write, -scope/read"] {
        assert!(entries.contains(&expected.replace("ID", &id)), "{expected}: {entries:?}");
    }
}

#[test]
fn a_paused_key_is_listed_explained_and_guarded_like_a_valid_one() {
    let cluster = Cluster::start(1);
    let ctl = cluster.ctl();
    ctl.apply(RESOURCES);
    let (id, _) = reader(&ctl, "acme");
    run(&ctl, &format!("keys rotate {id} --overlap 1h")).done();
    run(&ctl, &format!("keys pause {id}")).done();
    assert_eq!(run(&ctl, "keys list --state paused").done()[0]["paused_by"], "operator");
    let explained = ctl.run(["explain", "--key-id", &id, "GET", "/api"]);
    assert!(explained.stdout.contains("paused-key"), "{explained}");
    let view = ctl.run(["consumers", "get", "acme"]);
    assert!(view.stdout.contains(&format!("quoratectl keys resume {id}")), "{view}");
    assert_eq!(run(&ctl, &format!("keys rotate {id} --overlap 1h")).refused(1)["type"], "rotation_in_progress");
    let pruned = ctl.run_file("apply", &RESOURCES.replace("acme", "other"), &["--prune"]);
    assert_ne!(pruned.code, 0, "{pruned}");
}

#[test]
fn who_could_leaves_a_key_out_while_it_was_paused() {
    let cluster = Cluster::start(1);
    let ctl = cluster.ctl();
    ctl.apply(RESOURCES);
    let (id, _) = reader(&ctl, "acme");
    for verb in ["pause", "resume"] {
        run(&ctl, &format!("keys {verb} {id}")).done();
    }
    let audit = ctl.json(["audit"]);
    for (action, callers) in [("key.create", 1), ("key.pause", 0), ("key.resume", 1)] {
        let entry = list(&audit, "").iter().rfind(|entry| entry["action"] == action).unwrap();
        let then = ctl.json(["audit", "who-could", "--at", text(entry, "at"), "api"]);
        assert_eq!(list(&then, "consumers").len(), callers, "{action}: {then}");
    }
}

#[test]
fn enforced_rules_judge_a_further_scope_like_a_new_key() {
    let cluster = Cluster::start(1);
    let ctl = cluster.ctl();
    ctl.apply(RESOURCES);
    let created = run(&ctl, "keys create --consumer acme --scopes admin,read").done();
    let rules = r#"@id("plain") forbid(principal, action, resource is Key)
when { resource.scopes.containsAny(["admin", "root"]) };"#;
    assert_eq!(ctl.run_with_input("cluster settings set --enforce-rules -".split(' '), rules).code, 0);
    let update = |scopes: &str| run(&ctl, &format!("keys update {} --scopes {scopes}", text(&created, "id")));
    assert_eq!(update("admin,read,root").refused(1)["type"], "violates_rules");
    update("admin").done();
    update("read,write").done();
    assert_eq!(update("admin").refused(1)["type"], "violates_rules");
}

#[test]
fn an_export_carries_a_pause_and_an_import_undoes_no_edit() {
    let clusters = [(); 2].map(|()| Cluster::start(1));
    let [first, second] = [&clusters[0], &clusters[1]].map(Cluster::ctl);
    first.apply(RESOURCES);
    second.apply(RESOURCES);
    let [paused, other] = [(); 2].map(|()| reader(&first, "acme"));
    let statuses = || [&paused, &other].map(|(_, key)| status(&clusters[1], 1, key));
    let export = || first.run(["keys", "export"]).stdout;
    let import = |lines: &str| second.run_with_input(["keys", "import", "-"], lines);
    let earlier = export();
    run(&first, &format!("keys pause {}", paused.0)).done();
    assert_eq!((import(&export()).code, statuses()), (0, [401, 200]));

    run(&second, &format!("keys update {} --no-scopes", other.0)).done();
    let repeated = import(&earlier);
    assert_eq!((repeated.code, statuses()), (0, [401, 403]));
    assert!(repeated.stderr.contains(&paused.0), "{repeated}");

    run(&second, &format!("keys resume {}", paused.0)).done();
    let wider = import(&export());
    assert_eq!((wider.code, statuses()), (1, [200, 403]));
    assert!(wider.stderr.contains("keys pause"), "{wider}");
}

#[test]
#[ignore = "tools"]
fn a_provisioner_edits_its_own_keys_and_cannot_undo_an_operators_pause() {
    let Some(_) = programs::installed("curl") else { return };
    let cluster = Cluster::start(1);
    let folder = tempfile::tempdir().unwrap();
    let ctl = cluster.ctl();
    ctl.apply(RESOURCES);
    let signup = provisioner(&ctl, folder.path());
    run(&signup, "consumers create ann").done();
    let (id, key) = reader(&signup, "ann");
    let (foreign, _) = reader(&ctl, "acme");
    let post = |verb: &str, body| curl(folder.path(), &cluster.node(1).cluster, &format!("/keys/{verb}"), &body).0;
    let call = |verb: &str| (post(verb, json!({ "id": id })), status(&cluster, 1, &key));
    assert_eq!([call("pause"), call("resume"), call("update")], [(200, 401), (200, 200), (422, 200)]);
    run(&ctl, &format!("keys pause {id}")).done();
    assert_eq!([call("resume"), call("pause"), call("resume")], [(403, 401), (200, 401), (403, 401)]);
    for verb in ["pause", "resume", "update"] {
        assert_eq!(post(verb, json!({ "id": foreign })), 403, "{verb}");
    }
    for (change, name, scopes) in [
        (json!({ "id": id, "name": "ci" }), "ci", json!(["read"])),
        (json!({ "id": id, "scopes": { "names": [] } }), "ci", json!([])),
        (json!({ "id": id, "name": "", "scopes": { "names": ["a:b"] } }), "", json!(["a:b"])),
    ] {
        assert_eq!(post("update", change), 200);
        let shown = run(&ctl, &format!("keys show {id}")).done();
        assert_eq!(json!([shown["name"], shown["scopes"], shown["state"]]), json!([name, scopes, "paused"]));
    }
}
