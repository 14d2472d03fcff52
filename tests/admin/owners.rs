//! Owners of resources: what one team's files may change and prune of another's.

use tests::{
    Cluster, Ctl,
    json::{Value, find, list, number, text},
};

fn team(upstream: &str, port: u16, route: &str) -> String {
    format!(
        "upstreams: {{ {upstream}: {{ targets: ['http://127.0.0.1:{port}'] }} }}\n\
         routes: {{ {route}: {{ paths: [/{route}], upstream: {upstream}, authenticate: [none], policies: off }} }}\n"
    )
}

fn changes(reply: &Value) -> Vec<String> {
    let one = |change: &Value| format!("{} {}", text(change, "action"), text(change, "name"));
    list(reply, "changes").iter().map(one).collect()
}

fn owner(ctl: &Ctl, kind: &str, name: &str) -> Value {
    ctl.json([kind, "get", name])["owner"].clone()
}

#[test]
fn teams_change_and_prune_only_their_own_resources() {
    let cluster = Cluster::start(1);
    let ctl = cluster.ctl();
    let apply = |file: &str, more: &[&str]| ctl.run_file("apply", file, more);
    let (base, shop) = (team("base", 1, "home"), team("backend", 2, "shop"));
    ctl.apply(&base);
    assert!(!ctl.run(["export"]).stdout.contains("owners"));
    apply(&shop, &["--owner", "shop"]).done();
    ctl.json(["consumers", "create", "acme"]);

    let clash = team("backend", 3, "billing");
    for more in [["--owner", "billing"].as_slice(), &[], &["--owner", "billing", "--dry-run"]] {
        let error = apply(&clash, more).refused(5);
        assert_eq!(
            (text(&error, "type"), text(&error["places"][0], "field")),
            ("owned", "upstreams.backend"),
            "{error}"
        );
    }
    apply("consumers: { acme: { plan: free } }", &[]).refused(5);
    ctl.run_json(["routes", "get", "billing"]).refused(1);
    ctl.run_file("validate", &clash, &[]).done();

    // No prune reaches beyond its owner, and the rule against deleting most counts within it.
    assert_eq!(changes(&apply(&base, &["--prune"]).done()), [""; 0]);
    assert_eq!(changes(&apply("{}", &["--owner", "billing", "--prune", "--take-over"]).done()), [""; 0]);
    assert_eq!(text(&apply("{}", &["--owner", "shop", "--prune"]).refused(1), "type"), "deletes_most");
    apply("{}", &["--owner", "api", "--prune", "--yes"]).refused(1);
    apply("{}", &["--owner", "no name"]).refused(1);

    // An export restores the owners in an empty cluster, and changes nothing in this one.
    let export = ctl.run(["export"]).stdout;
    assert_eq!(changes(&apply(&export, &["--prune"]).done()), [""; 0]);
    assert_eq!(
        changes(&apply("{}", &["--owner", "shop", "--prune", "--yes"]).done()),
        ["delete backend", "delete shop"]
    );
    ctl.json(["consumers", "delete", "acme"]);
    apply(export.split_once('\n').unwrap().1, &["--yes"]).done();
    assert_eq!([owner(&ctl, "routes", "shop"), owner(&ctl, "consumers", "acme")], ["shop", "api"]);

    let taken = apply(&clash, &["--owner", "billing", "--take-over"]).done();
    assert_eq!(changes(&taken), ["update backend", "create billing"]);
    assert_eq!([owner(&ctl, "upstreams", "backend"), owner(&ctl, "routes", "shop")], ["billing", "shop"]);
    assert_eq!(changes(&apply(&base, &["--owner", "platform"]).done()), ["adopt base", "adopt home"]);
    apply(&base, &["--take-over"]).done();
    assert_eq!(owner(&ctl, "routes", "home"), Value::Null);
}

#[test]
fn owners_and_allowed_roles_survive_a_restart_and_a_restore() {
    let (mut cluster, folder) = (Cluster::start(1), tempfile::tempdir().unwrap());
    let (context, backup) = (folder.path().join("signup.toml"), folder.path().join("backup"));
    let (context, backup) = (context.to_str().unwrap(), backup.to_str().unwrap());
    let ctl = cluster.ctl();
    ctl.run_file("apply", &team("backend", 2, "shop"), &["--owner", "shop"]).done();
    ctl.json(["operators", "create", "signup", "--role", "provisioner", "--allow-role", "customer", "--out", context]);
    let revision = number(&ctl.json(["consumers", "create", "acme"]), "revision").to_string();
    let check = |ctl: &Ctl| {
        let operators = ctl.json_soon(&["operators", "list"]);
        assert_eq!(find(list(&operators, ""), "name", "signup").unwrap()["allowed_roles"][0], "customer");
        assert_eq!([owner(ctl, "routes", "shop"), owner(ctl, "consumers", "acme")], ["shop", "api"]);
    };
    cluster.node_mut(1).kill();
    cluster.node_mut(1).run();
    check(&ctl);
    ctl.json(["snapshot", "save", backup]);
    cluster.node_mut(1).kill();

    let mut new = cluster.prepare("new");
    let config = new.config();
    let restore =
        ["snapshot", "restore", backup, "--config", config.to_str().unwrap(), "--accept-loss-after", &revision];
    let restored = tests::cluster::quorate(&restore);
    assert_eq!(restored.code, 0, "{restored}");
    new.run();
    check(&Ctl::new(new.data_dir().join("operator/context.toml")));
}

#[test]
fn an_export_is_rejected_if_it_undoes_later_changes_of_sign_ups() {
    let cluster = Cluster::start(1);
    let ctl = cluster.ctl();
    let [.., last] = ["s1", "s2", "s3"].map(|name| ctl.json(["consumers", "create", name]));
    let (export, exported_at) = (ctl.run(["export"]).stdout, number(&last, "revision").to_string());
    assert!(list(&ctl.apply(&export), "warnings").is_empty());
    ctl.json(["consumers", "delete", "s3"]);
    ctl.run_file("apply", &export, &["--if-revision", &exported_at]).refused(5);
    ctl.json(["consumers", "update", "s2", "--set", "plan=pro"]);
    for verb in ["diff", "apply"] {
        let error = ctl.run_file(verb, &export, &["--yes"]).refused(1);
        let places = Vec::from_iter(list(&error, "places").iter().map(|place| text(place, "field")));
        assert_eq!((text(&error, "type"), places), ("outdated_export", vec!["consumer s2", "consumer s3"]));
    }
    let (_, unstated) = export.split_once('\n').unwrap();
    assert_eq!(text(&ctl.run_file("apply", unstated, &[]).refused(1), "type"), "changes_sign_ups");
    Cluster::start(1).ctl().apply(&export);

    // Every loss is named before the consent to all of them.
    ctl.apply("limits: { q: { quota: 5/day, per: all, scope: node } }");
    let twice = format!("{unstated}\nlimits: {{ q: {{ quota: 5/month, per: all, scope: node }} }}");
    let error = ctl.run_file("apply", &twice, &[]).refused(1);
    let message = text(&error, "message");
    assert!(message.contains("restart the counts") && message.contains("; it also overwrites"), "{message}");

    // A new export can edit a sign-up, also after the enforced rules have changed.
    let rules = r#"@id("closed") forbid(principal, action, resource == Route::"other");"#;
    assert_eq!(ctl.run_with_input("cluster settings set --enforce-rules -".split(' '), rules).code, 0);
    let export = ctl.run(["export"]).stdout.replace("pro", "top");
    let revision = export.split([' ', '.']).nth(5).unwrap();
    assert_eq!(list(&ctl.run_file("apply", &export, &["--if-revision", revision]).done(), "changes").len(), 1);
}

#[test]
fn errors_say_what_a_prune_deletes_and_print_each_mistake_once() {
    let (cluster, folder) = (Cluster::start(1), tempfile::tempdir().unwrap());
    let ctl = cluster.ctl();
    ctl.json(["consumers", "create", "customer"]);
    ctl.apply("consumers: { a: {}, b: {}, c: {} }");
    ctl.json(["keys", "create", "--consumer", "c"]);
    for (file, deleted) in [
        ("consumers: { a: {}, b: {} }", "the only key without an owner, and keys cannot be restored"),
        ("consumers: { c: {} }", "2 of the 3 resources without an owner"),
        ("{}", "all 3 resources without an owner, and a key, which cannot be restored"),
    ] {
        let error = ctl.run_file("apply", file, &["--prune"]).refused(1);
        assert_eq!(text(&error, "message"), format!("nothing was changed: this deletes {deleted}"));
    }
    let path = folder.path().join("wrong.yaml");
    for (file, mistakes) in [("rotes: {}", 1), ("rotes: {}\nlimts: {}", 2)] {
        std::fs::write(&path, file).unwrap();
        let ran = ctl.run(["apply", "-f", path.to_str().unwrap()]);
        assert_eq!((ran.code, ran.stderr.matches("wrong.yaml:").count()), (1, mistakes), "{ran}");
    }
}
