//! `policies test`, `apply --watch` and the commands that delete tell what a change really does.

use super::{
    assert_says, operator, routes, typed,
    watch::{traffic, traffic_with_pause},
};
use std::{fs, net::TcpListener, time::Duration};
use tests::{Cluster, Upstream, client::get, free_port::free_port};

#[test]
fn policies_are_tested_on_what_apply_would_leave() {
    let (cluster, folder) = (Cluster::start(1), tempfile::tempdir().unwrap());
    let ctl = cluster.ctl();
    ctl.apply(
        "teams: { shop: { hosts: [shop.test] } }
routes: { admin: { hosts: [admin.test], paths: [/], respond: {}, policies: off } }
consumers: { ann: {} }",
    );
    let open = "consumers: { buyer: {} }
routes: { orders: { hosts: [shop.test], paths: [/], respond: {} } }
policies: { all: 'permit(principal, action, resource);' }";
    let closed = open.replace("all:", "ban: 'forbid(principal, action, resource);', all:");
    ctl.run_file("apply", &closed, &["--owner", "shop"]).done();
    let viewer = operator(&cluster, "preview", "--role viewer --team shop");
    let test = |ctl, file: &str, options: &str, [consumer, host, expect]: [&str; 3]| {
        let path = folder.path().join("shop.yaml");
        fs::write(&path, file).unwrap();
        let options = options.replace("-r", &format!("-r {}", path.display()));
        let command = format!("policies test --var WHO={consumer} --var HOST={host} --var IS={expect} {options}");
        typed(ctl, command.trim_end(), "cases: [{ consumer: '${WHO}', url: 'http://${HOST}/', expect: '${IS}' }]")
    };
    let (denied, outside) = (["buyer", "shop.test", "deny"], ["ann", "admin.test", "allow"]);
    let renamed = closed.replace("ban:", "other:");
    for (ctl, file, options, case, code, words) in [
        (&ctl, open, "", denied, 0, "1 of 1"),
        (&ctl, open, "-r --owner shop", denied, 0, "1 of 1"),
        (&ctl, open, "-r --owner shop --prune", denied, 1, "allowed on route orders"),
        (&viewer, open, "-r --prune", denied, 1, "allowed on route orders"),
        (&viewer, open, "-r --owner bank", denied, 4, "acts for the team shop"),
        // A new `forbid` binds only its team's routes, and without a team all.
        (&ctl, &renamed, "-r --owner shop --prune", outside, 0, "1 of 1"),
        (&ctl, &renamed, "-r", outside, 1, "denied on route admin"),
        (&ctl, &closed.replace("forbid", "permit"), "-r --owner bank", denied, 5, "belongs to shop"),
        (&ctl, &closed.replace("forbid", "permit"), "-r", denied, 1, "allowed on route orders"),
        (&ctl, &closed.replace("forbid", "permit"), "-r --take-over", denied, 1, "allowed on route orders"),
        (&ctl, open, "--prune", denied, 2, "name the files with"),
    ] {
        assert_says(&test(ctl, file, options, case), code, words);
    }
    assert_eq!(ctl.run_file("diff", &closed, &["--owner", "shop", "--prune", "--exit-code"]).code, 0);
}

#[test]
fn a_deletion_says_who_gains_by_it() {
    let cluster = Cluster::start(1);
    let ctl = cluster.ctl();
    ctl.apply(
        "consumers: { ann: {}, one: { certificates: ['dns:one.test'] }, two: { certificates: ['dns:two.test'] } }
routes:
  admin: { paths: [/admin], methods: [GET], respond: { body: a } }
  site: { paths: ['/{*rest}'], respond: { body: b }, authenticate: [none] }
policies:
  all: permit(principal, action, resource);
  ban: forbid(principal == Consumer::\"ann\", action, resource);",
    );
    for (command, words) in [
        ("policies delete ban", "warning: ann gains admin GET"),
        ("routes delete admin", "move from admin to the open route site: anyone may gain them"),
        ("consumers delete one", "certificates of the consumer one may gain access"),
        ("consumers erase two", "certificates of the consumer two may gain access"),
    ] {
        assert_says(&ctl.run(command.split(' ').chain(["--yes"])), 0, words);
    }
    for command in ["consumers delete ann", "policies delete all"] {
        let ran = ctl.run(command.split(' ').chain(["--yes"]));
        assert!(ran.code == 0 && !ran.stderr.contains("gain"), "{ran}");
    }
}

#[test]
#[ignore = "nodes"]
fn a_watch_rolls_back_a_route_that_closes_requests_of_another() {
    let (cluster, echo) = (Cluster::start(1), Upstream::echo());
    let ctl = cluster.ctl();
    let route = |name: &str, fields: &str| format!("  {name}: {{ upstream: up, authenticate: [none], {fields} }}\n");
    let file = format!("limits: {{ many: {{ rate: 1000/s, per: route }} }}\n{}", routes(&echo.url(), &[]));
    ctl.apply(&(file + &route("site", "paths: ['/{*rest}']")));
    for (fields, lost, why) in [
        ("paths: [/upload], methods: [POST]", "/upload", "did not arrive"),
        ("paths: [/search], limits: [many]", "/search/", "guards another spelling"),
    ] {
        // A loss of three quarters stands out even in few requests.
        let _load =
            traffic_with_pause(cluster.node(1), &[lost, lost, lost, "/kept"].map(get), Duration::from_millis(50));
        let file = format!("routes:\n{}", route("new", fields));
        assert_says(&typed(&ctl, "diff", &file), 0, &format!("GET {lost} lose the route site"));
        let ran = typed(&ctl, "apply --watch 20s", &file);
        assert_says(&ran, 1, "and was rolled back");
        assert_says(&ran, 1, why);
    }
    for path in ["/search/", "/upload"] {
        cluster.node(1).client().send(get(path)).ok();
    }
}

#[test]
#[ignore = "nodes"]
fn a_watch_does_not_pass_beside_a_closed_listener() {
    let cluster = Cluster::start(1);
    let file = |port: u16, body: &str| {
        format!(
            "listeners: {{ side: {{ port: {port} }} }}
routes: {{ api: {{ listeners: [default, side], paths: [/], respond: {{ body: {body} }}, authenticate: [none] }} }}"
        )
    };
    let (ctl, first, second) = (cluster.ctl(), free_port(), free_port());
    ctl.apply(&file(first, "a"));
    let _load = traffic(cluster.node(1), &[get("/")]);
    let watch = |port, body| typed(&ctl, "apply --watch 2s", &file(port, body));
    assert_says(&watch(first, "b"), 0, "the change did not make more of them fail");
    assert_says(
        &watch(second, "b"),
        0,
        &format!("cannot confirm that traffic is unharmed: port {first} is closed now"),
    );

    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port();
    ctl.apply(&file(port, "b"));
    assert_says(&watch(port, "c"), 0, "cannot confirm that traffic is unharmed: the listener side was closed on n1");
}
