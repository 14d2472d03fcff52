//! Operators get new certificates and roles, and learn in time that a copy of their context is running out.

use std::fs;
use tests::{
    Cluster, Ctl, eventually,
    json::{find, list, text},
};

#[test]
fn an_operator_is_reissued_until_it_is_revoked() {
    let cluster = Cluster::start(1);
    let (admin, folder) = (cluster.ctl(), tempfile::tempdir().unwrap());
    let path = |name: &str| folder.path().join(name).display().to_string();
    let reads = |file: &str| Ctl::new(path(file)).run_json(["members", "list"]);
    admin.json(["operators", "create", "ci", "--role", "viewer", "--expires", "1s", "--out", &path("1")]);
    let expired = eventually("the certificate expires", || Some(reads("1")).filter(|ran| ran.code != 0).ok_or("valid"));
    assert!(expired.stderr.contains("operators reissue ci"), "{expired}");
    let taken = admin.run_json(["operators", "create", "ci", "--role", "viewer", "--out", &path("2")]);
    assert!(taken.stderr.contains("operators reissue"), "{taken}");

    assert_eq!(admin.json(["operators", "reissue", "ci", "--out", &path("2")])["role"], "viewer");
    admin.json(["operators", "reissue", "ci", "--expires", "1y", "--out", &path("3")]);
    assert_eq!([reads("2").code, reads("3").code], [0, 0]);
    let operators = admin.json(["operators", "list"]);
    let ci = find(list(&operators, ""), "name", "ci").unwrap();
    assert!(text(ci, "earlier_expires_at") < text(ci, "expires_at"), "{ci}");
    admin.json(["operators", "reissue", "ci", "--revoke-earlier", "--yes", "--out", &path("4")]);
    assert!(reads("2").code != 0 && reads("3").code != 0 && reads("4").code == 0);

    let signs_up = |name: &str| Ctl::new(path("4")).run_json(["consumers", "create", name]).code == 0;
    assert!(!signs_up("a"));
    admin.json(["operators", "update", "ci", "--role", "operator"]);
    assert!(signs_up("b"));
    admin.json(["operators", "update", "ci", "--role", "provisioner", "--no-roles"]);
    assert!(signs_up("c") && reads("4").code != 0);
    assert_eq!(admin.run_json(["operators", "update", "admin", "--role", "viewer"]).refused(1)["type"], "last_admin");

    admin.json(["operators", "revoke", "ci", "--yes"]);
    let refused = admin.run_json(["operators", "reissue", "ci", "--out", &path("5")]).refused(1);
    assert_eq!(refused["type"], "operator_revoked");
    assert!(!folder.path().join("5").exists());
    admin.json(["--timeout", "60s", "ca", "rotate"]);
    admin.json_soon(&["--timeout", "60s", "ca", "rotate", "--finish", "--yes"]);
    assert!(reads("4").stderr.contains("revoked"), "{}", reads("4"));
}

#[test]
fn a_context_that_is_copied_for_each_run_warns_before_it_expires() {
    let cluster = Cluster::start(1);
    let folder = tempfile::tempdir().unwrap();
    let [secret, copy] = ["secret", "copy"].map(|name| folder.path().join(name));
    let create = ["operators", "create", "ci", "--role", "viewer", "--expires", "20s", "--renew", "--out"];
    cluster.ctl().json(create.into_iter().chain(secret.to_str()));
    eventually("a run warns", || {
        fs::copy(&secret, &copy).unwrap();
        let ran = Ctl::new(&copy).run(["members", "list"]);
        assert_eq!(ran.code, 0, "{ran}");
        if ran.stderr.contains("superseded") && ran.stderr.contains("operators reissue ci") { Ok(()) } else { Err(ran) }
    });
}

#[test]
fn discarded_renewals_do_not_displace_a_reissued_certificate() {
    let cluster = Cluster::start(1);
    let folder = tempfile::tempdir().unwrap();
    let [secret, copy, next] = ["secret", "copy", "next"].map(|name| folder.path().join(name));
    let create = ["operators", "create", "ci", "--role", "viewer", "--expires", "20min", "--renew", "--out"];
    cluster.ctl().json(create.into_iter().chain(secret.to_str()));
    cluster.ctl().json(["operators", "reissue", "ci", "--expires", "20min", "--out"].into_iter().chain(next.to_str()));
    for _ in 0..10 {
        fs::copy(&secret, &copy).unwrap();
        Ctl::new(&copy).json(["members", "list"]);
    }
    Ctl::new(&next).json(["members", "list"]);
}

#[test]
fn a_sign_up_warns_of_a_mistyped_plan_but_not_of_a_usual_one() {
    let cluster = Cluster::start(1);
    let ctl = cluster.ctl();
    ctl.apply("limits: { plan: { quota: 10/month, per: consumer, plans: { pro: { quota: 100/month } } } }");
    let warns = |name: &str, plan: &str| {
        let ran = ctl.run(["consumers", "create", name, "--set", plan]);
        assert_eq!(ran.code, 0, "{ran}");
        ran.stderr.contains("no limit lists")
    };
    let found = [("a", "plan=free"), ("b", "plan=basic"), ("c", "plan=basic"), ("d", "plan=por")];
    assert_eq!(found.map(|(name, plan)| warns(name, plan)), [false, true, false, true]);
}
