//! A file means what its author sees, or is refused with the cause, whichever command reads it.

use super::{assert_says, operator, typed};
use std::{fs, os::unix::fs::symlink};
use tests::{Cluster, client::get, cluster::quorate, eventually};

#[test]
fn every_command_reads_a_folder_and_its_variables_alike() {
    let (cluster, top) = (Cluster::start(1), tempfile::tempdir().unwrap());
    let save = |name: &str, text: &str| {
        fs::write(top.path().join(name), text).unwrap();
        top.path().join(name).to_str().unwrap().to_owned()
    };
    save("a.yaml", "schemas: { order: { file: './${SCHEMA}.json' } }");
    save("order.json", r#"{ "type": "object" }"#);
    save(
        "B.YAML",
        "upstreams: { up: { targets: ['http://127.0.0.1:9'] } }\nroutes: { b: { paths: [/b], upstream: up, keep_request_id: '${KEEP}' } }",
    );
    let cases = save(".cases.yaml", "cases: [{ url: /b, expect: deny }]");
    let rules = save("rules.cedar", "forbid(principal, action, resource is Issuer);");
    let (audit, test) = (format!("audit policy --rules {rules} -f"), format!("policies test -f {cases} -r"));
    let all_say = |variables: &str, error: &str| {
        let file = save("values.env", variables);
        for command in ["check", "validate -f", "diff -f", &audit, &test, "apply -f"] {
            let line = format!("{command} {} --var-file {file}", top.path().display());
            let words: Vec<&str> = line.split(' ').collect();
            let ran = if command == "check" { quorate(&words) } else { cluster.ctl().run(words) };
            assert!((ran.code == 0) == error.is_empty() && ran.stderr.contains(error), "{command}, {error}: {ran}");
        }
    };
    all_say("SCHEMA: order\nKEEP=False\nHOST: *.example.com", "");
    for (variables, error) in [
        ("SCHEMA=order", "unknown variable KEEP"),
        ("A: &a order\nSCHEMA: *a", "an alias"),
        ("SCHEMA: >-\n  a=b", "a block"),
        (r#"SCHEMA: "\u006f""#, "an escape"),
        ("staging:\n  SCHEMA: order", "nested"),
        ("SCHEMA:\u{a0}order", "no-break space"),
        (r#"{ "SCHEMA": "order" }"#, "JSON"),
        ("[staging]", "section"),
    ] {
        all_say(variables, error);
    }
    fs::File::create(top.path().join("large.yaml")).unwrap().set_len(64 << 20).unwrap();
    all_say("", "bytes together");
    symlink("../not-checked-out", top.path().join("shared")).unwrap();
    all_say("", "shared cannot be read");
}

#[test]
fn what_can_have_no_effect_is_named() {
    let cluster = Cluster::start(1);
    let route = |more: &str| format!("routes: {{ a: {{ paths: ['/{{id}}'], respond: {{ status: 200 }}, {more} }} }}");
    let sets =
        |variable: &str| route(&format!("headers: {{ response: {{ set: {{ a: {{ from: '{variable}' }} }} }} }}"));
    for (command, file, warning) in [
        ("validate", "consumers: { a: { region: '${REGION}' } }".to_owned(), "REGION stays text"),
        ("validate --var FLAG=a", route("match: { query: { '${FLAG}': a } }"), "keys are not filled"),
        ("validate", sets("consumer").replace("respond", "authenticate: [none], respond"), "identifies no caller"),
        ("validate", sets("claim:org"), "takes no token"),
    ] {
        assert_says(&typed(&cluster.ctl(), command, &file), 0, warning);
    }
    assert!(!typed(&cluster.ctl(), "validate", &sets("param:id")).stderr.contains("never has a value"));
    for (rule, error) in [
        ("principal, action, resource is route)", "unknown type route"),
        ("principal, action, resource) when { resource == Routes::\"a\" }", "unknown type Routes"),
        ("principal, action, resource is Key) when { true && resource has limits }", "unknown attribute \"limits\""),
        ("principal is Consumer, action, resource)", "has no caller"),
        ("principal, action == Action::\"DELETE\", resource)", "has no request"),
        ("principal, action, resource == Route::“a”)", "curly"),
    ] {
        for command in ["audit policy --rules -", "cluster settings set --enforce-rules -"] {
            let ran = cluster.ctl().run_with_input(command.split(' '), &format!("forbid({rule};"));
            assert!(ran.code != 0 && ran.stderr.contains(error), "{rule}: {ran}");
        }
    }
}

#[test]
fn values_keep_their_type_and_spelling() {
    let (cluster, joined) = (Cluster::start(1), "نرم\u{200c}افزار");
    let file = "consumers: { a: {} }\nschemas:\n  s:\n    enum:\n      - &n ${N}\n    const: *n\n";
    assert_says(&typed(&cluster.ctl(), "apply --var N=5", file), 0, "create");
    assert_eq!(cluster.ctl().json(["export"])["schemas"]["s"]["const"], 5);
    cluster.ctl().json(["keys", "create", "--consumer", "a", "--name", joined]);
    let exported: serde_json::Value = cluster.ctl().run(["keys", "export"]).stdout.parse().unwrap();
    assert_eq!(exported["name"], joined);
    assert_says(&cluster.ctl().run(["keys", "list"]), 0, joined);
}

#[test]
fn a_preview_fails_for_what_only_the_state_machine_checks() {
    let cluster = Cluster::start(1);
    let ctl = cluster.ctl();
    let (team, limit) = ("teams: { shop: { hosts: [shop.test] } }", "limits: { m: { quota: 5/month, per: route } }");
    let route =
        "routes: { a: { paths: [/], authenticate: [none], policies: off, respond: { status: 200 }, limits: [m] } }";
    ctl.apply(&[team, limit, route].join("\n"));
    cluster.node(1).client().send(get("/")).ok();
    ctl.run_file("apply", team, &["--prune", "--yes"]).done();
    let viewer = operator(&cluster, "preview", "--role viewer --team shop");
    eventually("the name is taken", || match typed(&viewer, "diff", limit) {
        ran if ran.code != 0 && ran.stderr.contains("usage records of a deleted limit") => Ok(()),
        ran => Err(ran),
    });
    assert_says(&typed(&viewer, "diff", &limit.replace("m:", "other:")), 0, "create limit other");
    assert!(ctl.json(["export"]).get("limits").is_none());
}

#[test]
fn a_limit_without_a_team_cannot_take_the_records_of_a_team() {
    let cluster = Cluster::start(1);
    let ctl = cluster.ctl();
    let limit = "limits: { m: { quota: 5/month, per: route } }";
    let route = "routes: { a: { hosts: [shop.test], paths: [/], authenticate: [none], respond: { status: 200 }, limits: [m] } }";
    ctl.apply("teams: { shop: { hosts: [shop.test] } }");
    ctl.run_file("apply", &[limit, route].join("\n"), &["--owner", "shop"]).done();
    cluster.node(1).client().send(get("/").host("shop.test")).ok();
    ctl.run_file("apply", "consumers: { c: {} }", &["--owner", "shop", "--prune", "--yes"]).done();
    eventually("the name is taken", || match typed(&ctl, "diff", limit) {
        ran if ran.code != 0 && ran.stderr.contains("usage records of a deleted limit") => Ok(()),
        ran => Err(ran),
    });
    ctl.run_file("apply", limit, &["--owner", "platform"]).refused(5);
    ctl.run_file("apply", limit, &["--owner", "shop"]).done();
}

#[test]
fn a_refusal_names_its_cause_and_stays_small() {
    let (cluster, top) = (Cluster::start(1), tempfile::tempdir().unwrap());
    let save = |name: &str, text: &str| {
        fs::write(top.path().join(name), text).unwrap();
        top.path().join(name).to_str().unwrap().to_owned()
    };
    let teams = String::from_iter((0..30).map(|number| format!("t{number}: {{ hosts: [a.test] }}, ")));
    let names = String::from_iter((0..5_000).map(|number| format!("h{number}: a, ")));
    let headers = format!(
        "routes: {{ a: {{ paths: [/], upstream: u, headers: {{ request: {{ set_if_absent: {{ {names} }} }} }} }} }}"
    );
    for (ran, cause) in [
        (tests::Ctl::new(save("context.toml", "operator =\u{a0}\"a\"")).run(["routes", "list"]), "no-break space"),
        (
            quorate(&["import", "traefik", &save("dynamic.TOML", "[http.routers.a]\nrule =\u{a0}\"a\"")]),
            "no-break space",
        ),
        (cluster.ctl().run(["keys", "import", &save("keys.json", "[\n{ \"consumer\": \"a\" }\n]")]), "array"),
        (
            cluster.ctl().run([
                "audit",
                "policy",
                "--rules",
                &save("a.cedar", "@id(“a”) forbid(principal, action, resource);"),
            ]),
            "curly quote",
        ),
        (typed(&cluster.ctl(), "validate", &format!("teams: {{ {teams} }}")), "overlaps"),
        (typed(&cluster.ctl(), "policies test", "cases:\n  - url: /a\n    expect:\u{a0}deny\n"), "no-break space"),
        (typed(&cluster.ctl(), "validate", &headers), "maximum"),
    ] {
        assert!(ran.code != 0 && ran.stderr.contains(cause) && ran.stderr.lines().count() < 70, "{cause}: {ran}");
    }
}
