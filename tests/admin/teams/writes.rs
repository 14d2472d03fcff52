//! What the operators of a team may write, and what an admin may do to a team, through `quoratectl`.

use std::thread;
use tempfile::TempDir;
use tests::{
    Client, Cluster, Ctl, Ran, Upstream,
    client::get,
    cluster::{Node, printed_context, quorate},
    json::{Value, find, list, number, text},
};

const SHOP: &str =
    "teams: { shop: { hosts: [shop.test, old.test], prefixes: [api.test/shop], targets: [127.0.0.1/32] } }";
const BANK: &str = "teams: { bank: { hosts: [bank.test], prefixes: [api.test/bank] } }";
/// A route for every identified caller.
const VAULT: &str = "routes: { vault: { hosts: [bank.test], paths: [/], respond: { body: gold }, policies: off } }";

/// One node with the teams `shop` and `bank`, an operator of each, and the bank's route.
struct Company {
    cluster: Cluster,
    admin: Ctl,
    shop: Ctl,
    bank: Ctl,
    folder: TempDir,
}

impl Company {
    fn start() -> Self {
        let (cluster, folder) = (Cluster::start(1), tempfile::tempdir().unwrap());
        let admin = cluster.ctl();
        admin.apply(SHOP);
        admin.apply(BANK);
        let [shop, bank] = ["shop", "bank"]
            .map(|team| operator(&admin, &folder, &format!("ci-{team}"), &["--role", "operator", "--team", team]));
        bank.apply(VAULT);
        Self { cluster, admin, shop, bank, folder }
    }

    fn status(&self, host: &str) -> u16 {
        self.cluster.node(1).client().send(get("/").host(host)).status
    }
}

fn operator(admin: &Ctl, folder: &TempDir, name: &str, options: &[&str]) -> Ctl {
    let context = folder.path().join(format!("{name}.toml"));
    admin.json([&["operators", "create", name, "--out", context.to_str().unwrap()], options].concat());
    Ctl::new(context)
}

/// A file with one open route.
fn route(name: &str, fields: &str) -> String {
    format!("routes: {{ {name}: {{ {fields}, respond: {{ body: {name} }}, authenticate: [none], policies: off }} }}")
}

fn export(ctl: &Ctl) -> String {
    let ran = ctl.run(["export"]);
    assert_eq!(ran.code, 0, "{ran}");
    ran.stdout
}

fn assert_says(ran: &Ran, words: &[&str]) {
    assert_ne!(ran.code, 0, "{ran}");
    for word in words {
        assert!(ran.stderr.contains(word), "no {word:?} in {ran}");
    }
}

#[test]
fn a_write_outside_the_territory_names_the_field_and_the_territory_and_changes_nothing() {
    let Company { admin, shop, cluster: _cluster, folder: _folder, .. } = Company::start();
    let outside = Upstream::at([127, 0, 0, 2].into(), 1, |_| tests::upstream::Reply::default());
    let before = export(&admin);
    let cases: [(String, &[&str]); 7] = [
        (
            route("r", "hosts: [shop.test, bank.test], paths: [/x]"),
            &["routes.r.hosts[1]", "shop.test", "api.test/shop"],
        ),
        (route("r", "hosts: [api.test], paths: [/shop, /shopping]"), &["routes.r.paths[1]", "api.test/shop"]),
        (route("r", "paths: [/shop]"), &["routes.r.hosts", "shop.test"]),
        (
            format!("upstreams: {{ u: {{ targets: ['{}'] }} }}", outside.url()),
            &["upstreams.u.targets[0]", "127.0.0.1/32"],
        ),
        (route("vault", "hosts: [shop.test], paths: [/]"), &["routes.vault", "is taken"]),
        ("defaults: { on_revoke: finish }".to_owned(), &["defaults", "team shop"]),
        (SHOP.replace("old.test", "new.test"), &["teams.shop", "team shop"]),
    ];
    for (file, words) in cases {
        // The consumer alone would be accepted.
        let ran = shop.run_file("apply", &format!("{file}\nconsumers: {{ ann: {{}} }}"), &[]);
        assert_eq!(ran.refused(4)["type"], "not_permitted", "{ran}");
        assert_says(&ran, words);
    }
    shop.run_json(["routes", "delete", "vault"]).refused(4);
    shop.run_file("apply", VAULT, &["--owner", "shop", "--take-over"]).refused(4);
    assert_eq!(export(&admin), before);
    assert!(outside.seen().is_empty());
}

#[test]
fn only_admins_write_teams_and_their_territories_do_not_overlap() {
    let company = Company::start();
    let (admin, before) = (&company.admin, export(&company.admin));
    for role in ["operator", "security"] {
        let other = operator(admin, &company.folder, role, &["--role", role]);
        other.run_file("apply", "teams: { new: { hosts: [new.test] } }", &[]).refused(4);
        other.run_file("apply", &SHOP.replace("old.test", "new.test"), &[]).refused(4);
        other.run_json(["teams", "delete", "shop"]).refused(4);
    }
    for (territory, field) in [
        ("hosts: [SHOP.test]", "hosts[0]"),
        ("hosts: [new.test, api.test]", "hosts[1]"),
        ("prefixes: [api.test/shop/cart]", "prefixes[0]"),
        ("prefixes: [shop.test/cart]", "prefixes[0]"),
    ] {
        let ran = admin.run_file("apply", &format!("teams: {{ new: {{ {territory} }} }}"), &[]);
        assert_says(&ran, &[&format!("teams.new.{field}"), "overlaps", "team shop"]);
    }
    assert_eq!(export(admin), before);
    admin.apply("teams: { new: { prefixes: [api.test/shopping] } }");
}

#[test]
fn a_territory_does_not_shrink_and_a_team_is_not_deleted_under_its_resources() {
    let company = Company::start();
    let Company { admin, shop, .. } = &company;
    let (old, smaller) = (route("old", "hosts: [old.test], paths: [/]"), SHOP.replace(", old.test", ""));
    shop.apply(&old);
    assert_says(&admin.run_file("apply", &smaller, &[]), &["routes.old.hosts[0]", "take over"]);
    assert_says(&admin.run_json(["teams", "delete", "shop"]), &["routes.old", "shop"]);
    assert_eq!(company.status("old.test"), 200);

    admin.run_file("apply", &old, &["--owner", "platform", "--take-over"]).done();
    admin.apply(&smaller);
    admin.json(["teams", "delete", "shop"]);
    assert_eq!(company.status("old.test"), 200);
    // The operator of a deleted team is not set free.
    shop.run_file("apply", &route("new", "hosts: [shop.test], paths: [/]"), &[]).refused(4);
    assert!(!shop.run(["export"]).stdout.contains("vault"));
}

#[test]
fn of_a_withdrawal_of_a_host_and_a_concurrent_apply_to_it_only_one_succeeds() {
    let company = Company::start();
    let Company { admin, shop, .. } = &company;
    let (old, smaller) = (route("old", "hosts: [old.test], paths: [/]"), SHOP.replace(", old.test", ""));
    for _ in 0..6 {
        let [withdrawn, applied] = thread::scope(|scope| {
            let applying = [(admin, &smaller), (shop, &old)];
            applying
                .map(|(ctl, file)| scope.spawn(move || ctl.run_file("apply", file, &[])))
                .map(|it| it.join().unwrap())
        });
        assert_ne!(withdrawn.code == 0, applied.code == 0, "{withdrawn}\n{applied}");
        if withdrawn.code == 0 {
            assert_eq!(company.status("old.test"), 404);
            shop.run_file("apply", &old, &[]).refused(4);
            admin.apply(SHOP);
        } else {
            shop.json(["routes", "delete", "old"]);
        }
    }
}

#[test]
fn a_prune_deletes_only_what_the_files_of_the_team_defined() {
    let company = Company::start();
    let Company { admin, shop, .. } = &company;
    admin.apply(&route("unowned", "hosts: [www.test], paths: [/]"));
    let kept = route("kept", "hosts: [shop.test], paths: [/]");
    shop.apply(&format!("{kept}\nconsumers: {{ listed: {{}} }}"));
    shop.json(["consumers", "create", "signed-up"]);
    let pruned = shop.run_file("apply", &kept, &["--prune", "--yes"]).done();
    let names = Vec::from_iter(list(&pruned, "changes").iter().map(|change| text(change, "name")));
    assert_eq!(names, ["listed"]);
    assert!(find(list(&shop.json(["consumers", "list"]), ""), "name", "signed-up").is_some());
    assert_eq!(["www.test", "shop.test", "bank.test"].map(|host| company.status(host)), [200, 200, 401]);
}

#[test]
fn an_export_applies_without_changes_as_a_team_and_as_an_admin() {
    let company = Company::start();
    let Company { admin, shop, .. } = &company;
    shop.apply(&(route("front", "hosts: [shop.test], paths: [/]") + "\nconsumers: { ann: { roles: [buyer] } }"));
    shop.json(["consumers", "create", "signed-up"]);
    let (own, whole) = (export(shop), export(admin));
    assert!(own.contains("front") && !own.contains("vault") && !own.contains("bank"), "{own}");
    for (ctl, file) in [(shop, &own), (admin, &whole)] {
        let applied = ctl.run_file("apply", file, &["--prune", "--yes"]).done();
        assert!(list(&applied, "changes").is_empty(), "{applied}");
    }

    // A new cluster gets the same teams and owners from the admin's export.
    let copy = Cluster::first_beside("");
    copy.ctl().apply(&whole);
    let resources = |text: &str| Vec::from_iter(text.lines().filter(|line| !line.starts_with('#'))).join("\n");
    assert_eq!(resources(&export(&copy.ctl())), resources(&whole));
}

#[test]
fn a_team_sees_and_undoes_only_its_own_revisions_and_only_within_its_territory() {
    let company = Company::start();
    let Company { admin, shop, bank, .. } = &company;
    let revision = |applied: Value| number(&applied, "revision").to_string();
    shop.apply(&route("front", "hosts: [old.test], paths: [/]"));
    let moved = revision(shop.apply(&route("front", "hosts: [shop.test], paths: [/]")));
    let theirs = revision(bank.apply(&VAULT.replace("gold", "silver")));

    let history = shop.json(["history"]).to_string();
    assert!(history.contains("front") && !history.contains("vault") && !history.contains("bank"), "{history}");
    let ran = shop.run_json(["rollback", &theirs, "--yes"]);
    assert!(ran.code != 0 && !ran.stderr.contains("vault"), "{ran}");

    admin.apply(&SHOP.replace(", old.test", ""));
    let ran = shop.run_json(["rollback", &moved, "--yes"]);
    ran.refused(4);
    assert_says(&ran, &["old.test is outside"]);
    admin.apply(SHOP);
    shop.json(["rollback", &moved, "--yes"]);
    assert_eq!(["old.test", "shop.test"].map(|host| company.status(host)), [200, 404]);
}

#[test]
fn a_restored_cluster_keeps_the_boundary() {
    let company = Company::start();
    let Company { admin, shop, folder, .. } = &company;
    shop.apply(&VAULT.replace("vault", "till").replace("bank.test", "shop.test"));
    shop.json(["consumers", "create", "ann"]);
    let key = shop.json(["keys", "create", "--consumer", "ann"]);
    let statuses = |client: Client| {
        ["shop.test", "bank.test"].map(|host| client.send(get("/").host(host).key(text(&key, "key"))).status)
    };
    assert_eq!(statuses(company.cluster.node(1).client()), [200, 401]);

    let backup = folder.path().join("backup.quorate").display().to_string();
    admin.json(["snapshot", "save", &backup]);
    let revision = number(&admin.json(["snapshot", "inspect", &backup]), "revision").to_string();
    let mut node = Node::prepare(folder.path(), "restored", "");
    let config = node.config().display().to_string();
    let restored = quorate(&["snapshot", "restore", &backup, "--config", &config, "--accept-loss-after", &revision]);
    assert_eq!(restored.code, 0, "{restored}");
    node.run();
    assert_eq!(statuses(node.wait_ready().client()), [200, 401]);
    let admin = Ctl::new(printed_context(&restored));
    let shop = operator(&admin, folder, "after-restore", &["--role", "operator", "--team", "shop"]);
    shop.run_file("apply", &route("r", "hosts: [bank.test], paths: [/x]"), &[]).refused(4);
    shop.run_json(["routes", "delete", "vault"]).refused(4);
    shop.json(["keys", "revoke", text(&key, "id")]);
}

#[test]
fn a_route_and_its_secret_move_to_another_team_as_the_manual_says() {
    let (cluster, folder) = (Cluster::start(1), tempfile::tempdir().unwrap());
    let (admin, upstream) = (cluster.ctl(), Upstream::echo());
    let (_, steps) = include_str!("../../../docs/teams.md").split_once("## Moving routes to another team").unwrap();
    let lines = steps.lines().take_while(|line| !line.starts_with('#')).filter_map(|line| line.strip_prefix("       "));
    let moved = Vec::from_iter(lines).join("\n").replace("http://127.0.0.1:18092", &upstream.url());
    let (teams, rest) = moved.split_once("upstreams:").unwrap();
    admin.apply(&teams.replace(", api.example.com/cart", "").replace("/web]", "/web, api.example.com/cart]"));
    let [web, shop] = ["web", "shop"].map(|team| {
        let ctl = operator(&admin, &folder, team, &["--role", "operator", "--team", team]);
        assert_eq!(ctl.run_with_input(["secrets", "set", &format!("{team}-cart")], team).code, 0);
        ctl
    });
    let own = format!("upstreams:{}", rest.split_once("owners:").unwrap().0);
    web.apply(&format!(
        "{}consumers: {{ acme: {{}} }}",
        own.replace("shop-cart", "web-cart").replace(", accept_teams: [web]", "")
    ));
    let call = get("/cart").host("api.example.com").key(&web.key("acme"));
    cluster.node(1).client().send(call.clone()).ok();

    admin.run_file("apply", &moved, &["--take-over"]).done();
    web.json(["secrets", "delete", "web-cart"]);
    cluster.node(1).client().send(call).ok();
    let sent = Vec::from_iter(upstream.seen().iter().map(|seen| seen.headers["authorization"].clone()));
    assert_eq!(sent, ["Bearer web", "Bearer shop"]);
    assert_eq!(list(&shop.apply(&own), "changes"), &[] as &[Value]);
}
