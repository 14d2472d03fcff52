//! `consumers erase`: on a node that is cut off, and through a restore.

use super::{ROUTES, column, entry, id, run, send, sign_up};
use tests::{
    Cluster, Ctl,
    cluster::quorate,
    eventually,
    json::{list, number, text},
    partition::Links,
};

const MAIL: &str = "ann@example.com";

/// Whether the resources, as of this revision, contain the customer's address.
fn had_mail(ctl: &Ctl, revision: u64) -> bool {
    let exported = ctl.run(["export", "--revision", &revision.to_string()]);
    assert_eq!(exported.code, 0, "{exported}");
    exported.stdout.contains(MAIL)
}

#[test]
fn an_erasure_reaches_the_history_and_a_node_that_was_cut_off() {
    let links = Links::default();
    let cluster = Cluster::start_changed(3, |node| links.attach(node));
    let (leader, away) = (cluster.leader(), cluster.leader() % 3 + 1);
    let ctl = cluster.ctl_at(leader);
    ctl.apply(ROUTES);
    let keys = [sign_up(&ctl, "c-1", &["--set", &format!("email={MAIL}")]), sign_up(&ctl, "c-2", &[])];
    let revision = number(&keys[1], "revision");
    let [erased, kept] = keys.each_ref().map(|key| send(&cluster, away, "/broken", key));

    // A deletion leaves the attributes and the failed requests.
    run(&ctl, "consumers delete c-1").done();
    assert!(had_mail(&ctl, revision) && text(&entry(&ctl, &erased), "consumer") == "c-1");

    links.cut(cluster.node(away));
    let done = run(&ctl, "consumers erase c-1 --no-wait").done();
    assert_eq!(
        column(&done["remains"], "place"),
        ["audit", "history", "usage", "raft-log", "logs", "backups", "barred-names"]
    );
    assert!(!had_mail(&ctl, revision));
    // The name passes to another customer before the node hears of the erasure.
    run(&ctl, "consumers create c-1 --no-wait").done();
    links.heal();
    eventually("the node has dropped only that consumer's request", || {
        let listed = ctl.json_soon(&["requests", "list"]);
        if column(&listed["requests"], "request_id") == [id(&kept)] { Ok(()) } else { Err(listed) }
    });
    assert_eq!(text(&run(&ctl, "consumers erase absent").refused(1), "type"), "not_found");
}

#[test]
fn a_restore_repeats_erasures_and_keeps_operators_in_their_teams() {
    let mut cluster = Cluster::start(1);
    let ctl = cluster.ctl();
    let path = |name: &str| cluster.node(1).directory.join(name).to_str().unwrap().to_owned();
    let (backup, context, survivor) = (path("backup"), path("ci.toml"), cluster.node(1).data_dir());
    ctl.apply("teams: { shop: { hosts: [shop.test, old.test] } }");
    let revision = number(&sign_up(&ctl, "c-1", &["--set", &format!("email={MAIL}")]), "revision");
    for name in ["moved", "stray"] {
        ctl.json(["operators", "create", name, "--role", "operator", "--out", &format!("{context}.{name}")]);
    }
    ctl.json(["operators", "create", "support", "--role", "operator", "--team", "shop", "--out", &context]);
    sign_up(&Ctl::new(&context), "c-3", &[]);
    ctl.apply("teams: { bank: { hosts: [bank.test] } }");
    ctl.json(["snapshot", "save", &backup]);

    run(&Ctl::new(&context), "consumers erase c-3").done();
    run(&ctl, "operators update support --role operator --team bank").done();
    ctl.apply("teams: { shop: { hosts: [shop.test] }, late: { hosts: [late.test] } }");
    for command in [
        "consumers erase c-1",
        "consumers create c-2",
        "consumers erase c-2",
        "suspensions add --ip 192.0.2.0/24 --for 1h",
        "operators update moved --role operator --team shop",
        "operators update stray --role operator --team late",
    ] {
        run(&ctl, command).done();
    }
    cluster.node_mut(1).kill();

    let mut node = cluster.prepare("restored");
    let (config, survivor) = (node.config(), survivor.to_str().unwrap());
    let command = ["snapshot", "restore", &backup, "--config", config.to_str().unwrap(), "--surviving", survivor];
    let asked = quorate(&command);
    let accepted = asked.stderr.split("--accept-loss-after ").nth(1).expect("a question").trim();
    let restored = quorate(&[&command[..], &["--accept-loss-after", accepted, "-o", "json"]].concat()).done();
    let lost = list(&restored, "lost_changes").iter().filter_map(|change| change.as_str()?.split(" (").next());
    assert_eq!(Vec::from_iter(lost), ["operator/stray", "suspended/ip 192.0.2.0/24", "team/late", "team/shop"]);

    node.run();
    node.wait_ready();
    let ctl = Ctl::new(text(&restored, "context"));
    let operators = ctl.json_soon(&["operators", "list"]);
    let of = |name: &str| tests::json::find(list(&operators, ""), "name", name).expect("an operator");
    assert_eq!((text(of("moved"), "team"), text(of("stray"), "state")), ("shop", "revoked"));
    run(&ctl, "consumers get c-1").refused(1);
    run(&ctl, "consumers get c-3").refused(1);
    assert!(!had_mail(&ctl, revision));
}
