//! Operators join a team, leave it, and leave the company.

use super::{HIDDEN, TEAMS, operator};
use std::{
    fs,
    io::{BufRead, BufReader, Read},
    process::{Command, Stdio},
};
use tests::{
    Cluster, Ctl,
    identity_provider::IdentityProvider,
    json::{Value, find, list, text},
    programs,
};

#[test]
fn an_operator_follows_its_current_team() {
    let (cluster, folder) = (Cluster::start(1), tempfile::tempdir().unwrap());
    let admin = cluster.ctl();
    admin.apply(TEAMS);
    let out = folder.path().join("refused.toml");
    for (role, team, kind) in [("admin", "shop", "invalid"), ("viewer", "shoq", "not_found")] {
        let create = ["operators", "create", "eve", "--role", role, "--team", team, "--out", out.to_str().unwrap()];
        assert_eq!(text(&admin.run_json(create).refused(1), "type"), kind);
    }
    let ada = operator(&admin, &folder, "ada", &["--role", "operator", "--team", "shop"]);
    ada.json(["consumers", "create", "acme"]);
    let listed = ada.json(["operators", "list"]);
    assert_eq!((list(&listed, "").len(), text(&listed[0], "team")), (1, "shop"));
    assert!(admin.run(["operators", "list"]).stdout.contains("TEAM"));
    ada.run_json(["members", "list"]).refused(4);
    admin.run_json(["operators", "update", "ada", "--role", "admin"]).refused(1);

    // A stream ends with the team for which it was opened.
    let mut follow = Command::new(programs::quoratectl());
    follow.arg("--context").arg(ada.context()).args(["audit", "--follow"]).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut follow = follow.spawn().unwrap();
    let (mut lines, mut line) = (BufReader::new(follow.stdout.take().unwrap()), String::new());
    lines.read_line(&mut line).unwrap();
    lines.read_line(&mut line).unwrap();
    assert!(line.contains("ada as operator of shop") && line.contains("acme"), "{line}");
    admin.json(["operators", "update", "ada", "--team", HIDDEN]);
    assert_eq!(follow.wait().unwrap().code(), Some(4));
    ada.run_json(["consumers", "get", "acme"]).refused(4);

    admin.json(["operators", "update", "ada", "--no-team", "--role", "viewer"]);
    ada.json(["members", "list"]);
    ada.json(["consumers", "get", "acme"]);
    ada.run_json(["consumers", "create", "beta"]).refused(4);
    admin.json(["operators", "update", "ada", "--no-team"]);
    assert!(find(list(&admin.json(["operators", "list"]), ""), "name", "ada").unwrap()["team"].is_null());
}

#[test]
fn revoking_an_operator_lists_what_it_leaves_behind() {
    let (cluster, folder) = (Cluster::start(1), tempfile::tempdir().unwrap());
    let admin = cluster.ctl();
    admin.apply("consumers: { acme: {} }");
    let key = |ctl: &Ctl| text(&ctl.json(["keys", "create", "--consumer", "acme"]), "id").to_owned();
    let bob = operator(&admin, &folder, "bob", &["--role", "admin"]);
    let (_untouched, rotated, kept, revoked) = (key(&admin), key(&admin), key(&bob), key(&bob));
    bob.json(["keys", "rotate", &rotated, "--overlap", "1h", "--yes"]);
    admin.json(["keys", "revoke", &revoked, "--yes"]);
    let hashes = format!("sha256,consumer\n{},acme\n{},acme\n", "ab".repeat(32), "cd".repeat(32));
    let imported = bob.run_with_input(["-o", "json", "keys", "import", "-"], &hashes).done();
    let token = bob.json(["cluster", "join-token"]);
    let second = operator(&bob, &folder, "bob2", &["--role", "admin"]);
    operator(&bob, &folder, "gone", &["--role", "viewer"]);
    admin.json(["operators", "revoke", "gone", "--yes"]);

    let names = |reply: &Value| {
        let mut names: Vec<String> =
            list(reply, "still_valid").iter().map(|one| text(one, "name").to_owned()).collect();
        names.sort();
        names
    };
    let mut expected = vec!["bob2", text(&token, "id"), &rotated, &kept];
    expected.extend(list(&imported, "ids").iter().filter_map(Value::as_str));
    expected.sort_unstable();
    let reply = admin.json(["operators", "revoke", "bob", "--yes"]);
    assert_eq!(names(&reply), expected);
    assert!(reply["notes"].is_null(), "{reply}");
    let again = admin.run(["operators", "revoke", "bob", "--yes"]);
    assert!(again.code == 0 && again.stdout.contains(&kept), "{again}");

    // An operator that revokes itself gets the list too, and is told that the log no longer has all of it.
    admin.json(["cluster", "settings", "set", "--audit-entries", "2", "--yes"]);
    let last = [(); 8].map(|()| key(&second)).into_iter().next_back().unwrap();
    let reply = second.json(["operators", "revoke", "bob2", "--yes"]);
    assert!(names(&reply).contains(&last) && reply["notes"].to_string().contains("the audit log begins at"), "{reply}");
}

#[test]
#[ignore = "tools"]
fn a_login_is_confined_to_the_team_of_its_group() {
    let Some(provider) = IdentityProvider::start() else { return };
    let cluster = Cluster::start_with(
        1,
        &[
            ("QUORATE_OPERATOR_LOGIN_ISSUER", &provider.issuer()),
            ("QUORATE_OPERATOR_LOGIN_CLIENT_ID", "quoratectl"),
            ("QUORATE_OPERATOR_LOGIN_VIEWERS", "platform"),
            ("QUORATE_OPERATOR_LOGIN_TEAM_OPERATORS", "hidden=others,shop=platform,hidden=platform"),
        ],
    );
    let (admin, folder) = (cluster.ctl(), tempfile::tempdir().unwrap());
    // An admin distributes a context without a certificate.
    let ada = operator(&admin, &folder, "template", &["--role", "viewer"]);
    let mut context: toml::Table = toml::from_str(&fs::read_to_string(ada.context()).unwrap()).unwrap();
    context.retain(|name, _| !["operator", "certificate_pem", "key_pem"].contains(&name));
    fs::write(ada.context(), toml::to_string(&context).unwrap()).unwrap();
    let log_in = || {
        let mut login = Command::new(programs::quoratectl());
        login.arg("--context").arg(ada.context()).arg("login").stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut login = login.spawn().unwrap();
        let (mut lines, mut told) = (BufReader::new(login.stderr.take().unwrap()), String::new());
        while !told.contains("the code ") {
            assert!(lines.read_line(&mut told).unwrap() > 0, "{told}");
        }
        provider.approve(told.split("the code ").nth(1).unwrap().trim());
        lines.read_to_string(&mut told).unwrap();
        let done = login.wait_with_output().unwrap();
        (done.status.code(), told + &String::from_utf8_lossy(&done.stdout))
    };
    let (code, told) = log_in();
    assert!(code == Some(4) && told.contains("the team shop, which does not exist"), "{told}");
    admin.apply(TEAMS);
    let (code, told) = log_in();
    assert!(code == Some(0) && told.contains("(operator of the team shop)"), "{told}");
    ada.run_json(["members", "list"]).refused(4);
    assert_eq!(ada.json(["operators", "list"])[0]["team"], "shop");
}
