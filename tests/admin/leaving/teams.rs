//! A team's operator acts only on the team's consumers, keys, suspensions and failed requests.

use super::{column, entry, id, run, sign_up};
use tests::{
    Cluster, Ctl,
    client::get,
    json::{Value, number, text},
};

fn route(name: &str, host: &str) -> String {
    format!("routes: {{ {name}: {{ hosts: [{host}], paths: [/], respond: {{ status: 500 }}, policies: off }} }}")
}

#[test]
fn a_team_sees_and_changes_only_its_own_people() {
    let cluster = Cluster::start(1);
    let admin = cluster.ctl();
    admin.apply("teams: { shop: { hosts: [shop.test] }, bank: { hosts: [bank.test] } }");
    let [shop, bank] = ["shop", "bank"].map(|team| {
        let context = cluster.node(1).directory.join(format!("{team}.toml"));
        admin.json([
            "operators",
            "create",
            team,
            "--role",
            "operator",
            "--team",
            team,
            "--out",
            context.to_str().unwrap(),
        ]);
        Ctl::new(context)
    });
    shop.apply(&route("store", "shop.test"));
    bank.apply(&route("vault", "bank.test"));
    let (buyer, saver) = (sign_up(&shop, "buyer", &[]), sign_up(&bank, "saver", &[]));
    let send = |host: &str, key: &Value| cluster.node(1).client().send(get("/").host(host).key(text(key, "key")));

    run(&shop, "consumers update buyer --set plan=pro").done();
    assert_eq!(column(&run(&shop, "consumers list --limit 1").done(), "name"), ["buyer"]);
    assert_eq!(column(&run(&shop, "keys list --unused-for 1ms").done(), "consumer"), ["buyer"]);
    assert_eq!(text(&run(&shop, "consumers create saver").refused(5), "type"), "already_exists");

    // Failed requests stay with the team that had the route.
    let (own, foreign) = (send("shop.test", &buyer), send("bank.test", &saver));
    entry(&bank, &foreign);
    run(&shop, &format!("requests show {}", id(&foreign))).refused(1);
    run(&shop, "requests list --route vault").refused(4);
    run(&bank, "routes delete vault").done();
    shop.apply(&route("vault", "shop.test").replace("[/]", "[/vault]"));
    let listed = run(&shop, "requests list --limit 1").done();
    assert_eq!((column(&listed["requests"], "request_id"), number(&listed, "omitted")), (vec![id(&own)], 0));
    entry(&bank, &foreign);

    let of_bank = number(&run(&bank, "suspensions add --consumer saver --for 1h").done(), "id");
    let of_admin = number(&run(&admin, "suspensions add --consumer buyer --for 1h").done(), "id");
    assert_eq!(column(&run(&shop, "suspensions list").done(), "caller"), ["buyer"]);
    let key = text(&saver, "id");
    for command in [
        "consumers update saver --set plan=free",
        "consumers erase saver",
        "consumers list --owner bank",
        "keys create --consumer saver",
        "keys list --consumer saver",
        &format!("keys show {key}"),
        &format!("keys rotate {key} --overlap 0s"),
        &format!("keys rotate {key} --finish"),
        &format!("keys revoke {key}"),
        "requests list --consumer saver",
        "suspensions add --consumer saver --for 1h",
        "suspensions add --ip 192.0.2.1 --for 1h",
        "suspensions add --consumer buyer --for 1s",
        &format!("suspensions lift {of_bank}"),
        &format!("suspensions lift {of_admin}"),
    ] {
        let error = run(&shop, command).refused(4).to_string();
        assert!(["saver", "bank"].iter().all(|name| command.contains(name) || !error.contains(name)), "{error}");
    }
    assert_eq!(shop.run(["keys", "export"]).code, 4);

    // An import learns that a hash is taken, and not by whom.
    let import = |ctl: &Ctl, consumer: &str| {
        ctl.run_with_input(["keys", "import", "-"], &format!("sha256,consumer\n{},{consumer}\n", "ab".repeat(32)))
    };
    assert_eq!((import(&bank, "saver").code, import(&shop, "saver").code), (0, 4));
    let taken = import(&shop, "buyer");
    assert!(taken.code == 1 && !taken.stderr.contains("saver"), "{taken}");

    // Nor does a revoked key of another team tell whose it was.
    bank.json(["keys", "revoke", key]);
    assert!(entry(&shop, &send("shop.test", &saver))["consumer"].is_null());
    // An erasure would end the admin's suspension.
    run(&shop, "consumers erase buyer").refused(4);
    run(&admin, &format!("suspensions lift {of_admin}")).done();
    run(&shop, "consumers erase buyer").done();
    run(&shop, &format!("requests show {}", id(&own))).refused(1);
}
