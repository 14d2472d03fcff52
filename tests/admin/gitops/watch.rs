//! `apply --watch`: what it rolls back, and what it must not mistake for a broken change.

use super::{assert_says, key, operator, routes, typed};
use std::{
    sync::{
        Arc,
        atomic::{AtomicU16, Ordering::Relaxed},
    },
    thread,
    time::Duration,
};
use tests::{
    Cluster, Ctl, Ran, Upstream,
    client::{Call, call, get},
    cluster::Node,
    eventually,
    free_port::free_port,
    json::number,
    load::Load,
    programs,
    upstream::Reply,
};

/// Repeats these requests, about 100 times a second.
pub(super) fn traffic(node: &Node, calls: &[Call]) -> Load {
    traffic_with_pause(node, calls, Duration::from_millis(10))
}

/// With a long pause, the rate stays the same when rejections replace slow responses.
pub(super) fn traffic_with_pause(node: &Node, calls: &[Call], pause: Duration) -> Load {
    let load = Load::start(1, |_| {
        let (client, calls) = (node.client(), calls.to_vec());
        move || {
            thread::sleep(pause);
            calls.iter().try_for_each(|call| client.try_send(call.clone()).map(drop))
        }
    });
    load.wait_for_more(20);
    load
}

/// Runs `apply` with these options, and `meanwhile` as soon as the change is applied.
fn apply_while(ctl: &Ctl, options: &str, file: &str, meanwhile: impl FnOnce()) -> Ran {
    let revision = || number(&ctl.json(["cluster", "status"]), "revision");
    let before = revision();
    thread::scope(|scope| {
        let applying = scope.spawn(|| typed(ctl, &format!("apply {options}"), file));
        eventually(
            "the change",
            || if revision() > before || applying.is_finished() { Ok(()) } else { Err("not yet") },
        );
        meanwhile();
        applying.join().unwrap()
    })
}

#[test]
#[ignore = "nodes"]
fn a_team_rolls_back_what_breaks_on_any_node_and_revives_no_credential() {
    let (cluster, echo) = (Cluster::start(2), Upstream::echo());
    cluster.ctl().apply("teams: { shop: { hosts: [shop.test], targets: [127.0.0.0/8] } }");
    let ctl = operator(&cluster, "deploy", "--role operator --team shop").at(&[&cluster.node(1).cluster]);
    let file = routes(&echo.url(), &["orders"]).replace("policies: off", "hosts: [shop.test]")
        + "policies: { all: 'permit(principal, action, resource);' }\nconsumers: { acme: {} }";
    ctl.apply(&file.replace("acme: {}", "acme: {}, gone: { certificates: ['dns:gone.shop.test'] }"));
    let call = get("/orders").host("shop.test").key(&key(&ctl, "acme"));
    let _load = traffic(cluster.node(2), std::slice::from_ref(&call));

    let closed = format!("http://127.0.0.1:{}", free_port());
    for (from, to, why) in [
        ("/orders", "/ordres", "requests to orders found no route"),
        (echo.url().as_str(), closed.as_str(), "failed to reach the upstream"),
        ("permit", "forbid", "were rejected as forbidden"),
    ] {
        let ran = typed(&ctl, "apply --prune --watch 5s", &file.replace(from, to));
        assert_says(&ran, 1, "and was rolled back");
        assert_says(&ran, 1, why);
        assert_eq!(typed(&ctl, "diff --prune --exit-code", &file).code, 0, "the consumer stays deleted");
    }
    eventually("the route", || {
        Some(()).filter(|()| cluster.node(2).client().send(call.clone()).status == 200).ok_or("fails")
    });
}

#[test]
#[ignore = "nodes"]
fn an_outage_or_a_revocation_is_not_blamed_on_the_change() {
    let (cluster, status) = (Cluster::start(1), Arc::new(AtomicU16::new(200)));
    let reply = Arc::clone(&status);
    let upstream = Upstream::with(move |_| Reply { status: reply.load(Relaxed), ..Reply::default() });
    let (ctl, file) = (cluster.ctl(), routes(&upstream.url(), &["orders", "other"]).replace(", policies: off", ""));
    let permit = "policies: { all: 'permit(principal in Role::\"user\", action, resource);' }\n";
    ctl.apply(&format!("{file}{permit}"));
    let names = ["acme", "revoked", "demoted", "excluded"];
    let keys = names.map(|name| {
        ctl.apply(&format!("consumers: {{ {name}: {{ roles: [user] }} }}"));
        key(&ctl, name)
    });
    let mut calls = Vec::from_iter(keys.iter().map(|key| get("/orders").key(key)));
    calls.push(get("/other").key(&keys[0]));
    let _load = traffic(cluster.node(1), &calls);
    let edited = |more: &str| file.replace("[/orders]", &format!("[/orders], {more}"));

    let withdrawn = format!(
        "{}consumers: {{ demoted: {{}} }}\npolicies: {{ no: 'forbid(principal == Consumer::\"excluded\", action, resource);' }}",
        edited("authenticate: [api_key, basic]")
    );
    let ran = apply_while(&ctl, "--watch 2s", &withdrawn, || drop(ctl.json(["keys", "revoke", &keys[1]])));
    assert_says(&ran, 0, "the change did not make more of them fail");

    let ran = apply_while(&ctl, "--watch 2s", &edited("response_timeout: 9s"), || status.store(500, Relaxed));
    assert!(ran.code == 0 && !ran.stdout.contains("did not make more of them fail"), "{ran}");

    // The upstream was failing before, and no route is untouched.
    let both = file.replace("upstream: up", "upstream: up, response_timeout: 8s");
    assert_says(&typed(&ctl, "apply --watch 2s", &both), 0, "the change did not make more of them fail");
}

#[test]
#[ignore = "nodes"]
fn a_watch_does_not_pass_while_a_rare_method_has_lost_its_route() {
    let cluster = Cluster::start(1);
    let file = |methods: &str| {
        let route = format!("paths: [/shop], methods: [{methods}], respond: {{ status: 200 }}, authenticate: [none]");
        format!("routes: {{ shop: {{ {route} }} }}")
    };
    let ctl = cluster.ctl();
    ctl.apply(&file("GET, POST"));
    let mut calls = vec![get("/shop"); 30];
    calls.push(call("POST", "/shop"));
    let _load = traffic(cluster.node(1), &calls);

    assert_says(&typed(&ctl, "apply --watch 2s", &file("GET, POST, PUT")), 0, "did not make more of them fail");
    let ran = typed(&ctl, "apply --watch 8s", &file("GET, PUT"));
    assert_says(&ran, 0, "cannot confirm that traffic is unharmed");
    assert_says(&ran, 0, "requests to shop found no route");
}

#[test]
fn a_role_that_leads_to_a_broken_route_does_not_pass_beside_another_edit() {
    let (cluster, closed) = (Cluster::start(1), free_port());
    let file = |roles: &str, body: &str| {
        format!(
            "consumers: {{ acme: {{ roles: [{roles}] }} }}
routes:
  stable: {{ paths: [/orders], respond: {{ status: 200 }}, policies: off }}
  canary: {{ paths: [/orders], match: {{ role: beta }}, upstream: closed, policies: off }}
  other: {{ paths: [/other], respond: {{ body: {body} }}, authenticate: [none] }}
upstreams: {{ closed: {{ targets: ['http://127.0.0.1:{closed}'] }} }}"
        )
    };
    let ctl = cluster.ctl();
    ctl.apply(&file("user", "old"));
    let _load = traffic(cluster.node(1), &[get("/orders").key(&key(&ctl, "acme")), get("/other")]);
    let ran = ctl.run_file("apply", &file("beta", "new"), &["--watch", "3s"]);
    assert!(ran.stdout.contains("\"verdict\"") && !ran.stdout.contains("\"passed\""), "{ran}");
}

#[test]
#[ignore = "nodes"]
fn no_rollback_readmits_a_caller_that_a_policy_singles_out() {
    let secret = "a_secret_of_more_than_thirty_two_bytes";
    let cluster = Cluster::start_with(1, &[("APP_SECRET", secret)]);
    let file = |policies: &str| {
        format!(
            "issuers: {{ id: {{ issuer: id, audiences: [api], shared_secret: 'env:APP_SECRET' }} }}
routes: {{ api: {{ paths: [/], respond: {{ status: 200 }}, authenticate: [token] }} }}
policies: {{ {} }}",
            policies.replace("ALL", "permit(principal, action, resource)")
        )
    };
    let expires = tests::admin::now_ms() / 1000 + 900;
    let claims = serde_json::json!({ "iss": "id", "aud": "api", "sub": "ann", "exp": expires });
    let call = get("/").bearer(&tests::token::hs256(secret, claims));
    // A moved `permit` singles out no caller. Its route has another name, so its failures are no baseline for the others.
    let office = r#"'ALL when { context.client.isInRange(ip("192.0.2.0/24")) };'"#;
    cluster.ctl().apply(&file(&format!("all: 'ALL;', office: {office}")).replace("api: {", "first: {"));
    let load = traffic(cluster.node(1), std::slice::from_ref(&call));
    let mistaken = file(&format!("all: 'ALL when {{ context.path == \"/typo\" }};', moved: {office}"))
        .replace("api: {", "first: {");
    assert_says(&typed(&cluster.ctl(), "apply --prune --watch 1min", &mistaken), 1, "and was rolled back");
    drop(load);

    for (policies, time, verdict) in [
        // The failures of a claim cannot be told from others. Restoring `all` would undo the new policy.
        (r#"most: 'ALL unless { context.claims.sub == "ann" };'"#, "1min", "not_rolled_back"),
        (r#"all: 'ALL;', barred: 'forbid(principal == Subject::"id/ann", action, resource);'"#, "3s", ""),
        (r#"all: 'ALL when { principal != Subject::"id/ann" };'"#, "3s", ""),
    ] {
        cluster.ctl().run_file("apply", &file("all: 'ALL;'"), &["--prune", "--yes"]).done();
        let _load = traffic(cluster.node(1), std::slice::from_ref(&call));
        let ran = cluster.ctl().run_file("apply", &file(policies), &["--prune", "--watch", time]);
        assert_eq!(cluster.node(1).client().send(call.clone()).status, 403, "{policies}: {ran}");
        assert_says(&ran, i32::from(!verdict.is_empty()), verdict);
    }
}

#[test]
#[ignore = "nodes"]
fn a_watch_without_a_verdict_says_why_and_leaves_the_change() {
    let (cluster, echo) = (Cluster::start(1), Upstream::echo());
    let (ctl, file) = (cluster.ctl(), |path: &str| routes(&echo.url(), &["orders"]).replace("/orders", path));
    assert_says(&typed(&ctl, "apply --watch 100ms", &file("/a")), 0, "too little traffic to judge");
    assert_eq!(
        ctl.run_file("apply", &file("/a"), &["--watch", "100ms"]).done()["watch"]["verdict"],
        "nothing_to_watch"
    );

    for (other, verdict) in [
        ("limits: { unused: { rate: 1/s, per: route } }", "nothing_to_watch"),
        ("suspensions: { s: { after: 1/min, of: [unauthenticated], per: ip, for: 1min } }", "too_little_traffic"),
    ] {
        assert_eq!(ctl.run_file("apply", other, &["--watch", "100ms"]).done()["watch"]["verdict"], verdict);
    }

    let ran = apply_while(&ctl, "--watch 1min", &file("/b"), || drop(ctl.apply(&file("/c"))));
    assert_says(&ran, 0, "Stopped watching, because revision");

    let pid = cluster.node(1).config().with_file_name("watch.pid");
    let script = format!("echo $$ > {}; exec \"$@\" > {0}.out", pid.display());
    let ran = thread::scope(|scope| {
        let watching =
            scope.spawn(|| typed(&ctl.clone().under(&["sh", "-c", &script, "sh"]), "apply --watch 1min", &file("/d")));
        eventually("the watch", || {
            let printed = std::fs::read_to_string(pid.with_extension("pid.out")).unwrap_or_default();
            if printed.contains("Revision") { Ok(()) } else { Err(printed) }
        });
        let pid = std::fs::read_to_string(&pid).unwrap().trim().parse().unwrap();
        tests::process::signal(pid, rustix::process::Signal::TERM);
        watching.join().unwrap()
    });
    assert_says(&ran, 3, "stays applied, but was not judged: the watch was interrupted");
    assert_eq!(typed(&ctl, "diff --exit-code", &file("/d")).code, 0);
}

#[test]
#[ignore = "nodes"]
fn a_watch_continues_after_its_leader_dies() {
    let (mut cluster, echo) = (Cluster::start(3), Upstream::echo());
    let (leader, file) =
        (cluster.leader(), routes(&echo.url(), &["orders"]).replace("policies: off", "authenticate: [none]"));
    let ctl = cluster.ctl();
    ctl.apply(&file);
    let survivor = leader % 3 + 1;
    drop(traffic(cluster.node(survivor), &[get("/orders")]));
    let mut load = None;
    let ran = apply_while(&ctl, "--watch 1min", &file.replace("/orders", "/ordres"), || {
        cluster.node_mut(leader).kill();
        load = Some(traffic(cluster.node(survivor), &[get("/orders")]));
    });
    assert_says(&ran, 1, "and was rolled back");
}

/// A watch that has to end with `said`. Returns the status of `request` afterwards.
fn watched(cluster: &Cluster, ctl: &Ctl, request: &Call, file: &str, said: &str) -> u16 {
    let _load = traffic(cluster.node(1), std::slice::from_ref(request));
    assert_says(&typed(ctl, "apply --watch 20s", file), 1, said);
    cluster.node(1).client().send(request.clone()).status
}

#[test]
#[ignore = "nodes"]
fn a_rollback_keeps_policies_with_the_consumers_that_they_were_written_for() {
    let cluster = Cluster::start(1);
    let file = |role: &str, permitted: &str, path: &str| {
        format!("consumers: {{ a: {{ roles: [{role}] }}, b: {{ roles: [staff] }} }}
policies: {{ a: 'permit(principal in Role::\"{role}\", action, resource);', b: 'permit(principal in Role::\"{permitted}\", action, resource);' }}
routes: {{ a: {{ paths: [{path}], respond: {{ status: 200 }} }}, b: {{ paths: [/b], respond: {{ status: 200 }} }} }}")
    };
    let ctl = cluster.ctl();
    ctl.apply(&file("buyer", "staff", "/a"));
    let (a, b) = (get("/a").key(&key(&ctl, "a")), get("/b").key(&key(&ctl, "b")));
    assert_eq!(watched(&cluster, &ctl, &a, &file("customer", "staff", "/typo"), "and was rolled back"), 200);
    assert_eq!(watched(&cluster, &ctl, &b, &file("client", "typo", "/moved"), "NOT rolled back"), 403);
    // The path is restored, and the mistyped policy stays with the edited consumer.
    ctl.apply(&file("client", "staff", "/a").replace("routes: { a:", "routes: { c:").replace("[/a]", "[/c]"));
    let both = file("guest", "typo", "/typo").replace("routes: { a:", "routes: { c:");
    assert_eq!(watched(&cluster, &ctl, &get("/c").key(&key(&ctl, "b")), &both, "did NOT help"), 403);
}

#[test]
#[ignore = "nodes"]
fn a_teams_typo_is_found_beside_a_default_route() {
    let cluster = Cluster::start(1);
    cluster.ctl().apply(
        "teams: { shop: { hosts: [shop.test] } }
routes: { default: { paths: ['/{*rest}'], respond: { status: 404 }, authenticate: [none], policies: off } }",
    );
    let ctl = operator(&cluster, "deploy", "--role operator --team shop");
    let file = "routes: { a: { hosts: [shop.test], paths: [/v1], respond: { status: 200 }, authenticate: [none], policies: off } }";
    ctl.apply(file);
    assert_eq!(
        watched(&cluster, &ctl, &get("/v1").host("shop.test"), &file.replace("v1", "vl"), "and was rolled back"),
        200
    );
    // A deleted route has no team any more.
    ctl.apply(&file.replace("{ a:", "{ b:").replace("v1", "v2"));
    let _load = traffic(cluster.node(1), &[get("/v2").host("shop.test")]);
    assert_says(&typed(&ctl, "apply --prune --yes --watch 20s", file), 1, "and was rolled back");
}

#[test]
fn a_mistyped_claim_of_consumers_fails_the_watch() {
    let secret = "a_secret_of_more_than_thirty_two_bytes";
    let cluster = Cluster::start_with(1, &[("APP_SECRET", secret)]);
    let file = "issuers: { id: { issuer: id, audiences: [api], shared_secret: 'env:APP_SECRET', consumer: azp } }
consumers: { a: {} }\npolicies: { p: 'permit(principal is Consumer, action, resource);' }
routes: { api: { paths: [/], respond: { status: 200 }, authenticate: [token] } }";
    cluster.ctl().apply(file);
    let expires = tests::admin::now_ms() / 1000 + 900;
    let claims = serde_json::json!({ "iss": "id", "aud": "api", "sub": "ann", "azp": "a", "exp": expires });
    let call = get("/").bearer(&tests::token::hs256(secret, claims));
    assert_eq!(watched(&cluster, &cluster.ctl(), &call, &file.replace("azp", "apz"), "NOT rolled back"), 403);
}

#[test]
#[ignore = "nodes"]
fn a_mistyped_tool_is_rolled_back() {
    let (cluster, echo) = (Cluster::start(1), Upstream::echo());
    let file = routes(&echo.url(), &["base", "group"])
        .replace("[/base]", "[/mcp], authenticate: [none], mcp: {}")
        .replace("[/group]", "[/mcp], authenticate: [none], mcp: { tools: [search] }");
    cluster.ctl().apply(&file);
    let body = r#"{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{"name":"search"}}"#;
    let search = call("POST", "/mcp").header("content-type", "application/json").body(body);
    assert_eq!(
        watched(&cluster, &cluster.ctl(), &search, &file.replace("search", "serach"), "and was rolled back"),
        200
    );
}

#[test]
fn no_rollback_restores_a_route_without_its_forbid() {
    let cluster = Cluster::start(1);
    let ctl = cluster.ctl();
    let file = "consumers: { a: { plan: v1 } }\nroutes: { a: { paths: [/v1], respond: { status: 200 } } }
policies: { all: 'permit(principal, action, resource);' }";
    ctl.apply(file);
    ctl.apply(
        r#"routes: { closed: { paths: [/closed], respond: { status: 200 } } }
policies: { closed: 'forbid(principal, action, resource == Route::"closed");' }"#,
    );
    let key = key(&ctl, "a");
    let _load = traffic(cluster.node(1), &[get("/v1").key(&key)]);
    assert_says(&typed(&ctl, "apply --prune --yes --watch 20s", &file.replace("v1", "v2")), 1, "NOT rolled back");
    assert_eq!(cluster.node(1).client().send(get("/closed").key(&key)).status, 404);
}

#[test]
#[ignore = "nodes"]
fn access_is_restored_whole_and_only_if_it_caused_the_failures() {
    let cluster = Cluster::start(1);
    let ctl = cluster.ctl();
    let file = "consumers: { a: { roles: [staff] }, b: {} }\npolicies: { p: 'permit(principal, action, resource);' }
routes: { a: { paths: [/v1], respond: { status: 200 } } }";
    let only = |role: &str| file.replace("principal", &format!("principal in Role::\"{role}\""));
    ctl.apply(file);
    let [a, b] = ["a", "b"].map(|name| get("/v1").key(&key(&ctl, name)));
    assert_eq!(watched(&cluster, &ctl, &a, &only("staff").replace("v1", "vl"), "traffic has recovered"), 200);
    assert_eq!(cluster.node(1).client().send(b).status, 403);

    ctl.apply(file);
    assert_eq!(watched(&cluster, &ctl, &a, &only("typo").replace("b: {}", "new: {}"), "and was rolled back"), 200);
    assert_eq!(
        typed(&ctl, "diff --prune --exit-code", file).code,
        0,
        "the new consumer must not get the earlier permit"
    );

    // A mistyped path hides a mistyped role. Another route has no earlier failures.
    let other = |file: &str| file.replace("routes: { a:", "routes: { b:").replace("v1", "v2");
    ctl.apply(&other(file));
    let both = other(&only("typo")).replace("v2", "vz");
    assert_eq!(watched(&cluster, &ctl, &get("/v2").key(&key(&ctl, "a")), &both, "and was rolled back"), 200);
}

#[test]
#[ignore = "nodes"]
fn another_teams_issuer_does_not_end_a_watch() {
    let cluster = Cluster::start(1);
    cluster.ctl().apply("teams: { shop: { hosts: [shop.test] }, bank: { hosts: [bank.test] } }");
    let [shop, bank] = ["shop", "bank"].map(|team| operator(&cluster, team, &format!("--role operator --team {team}")));
    let issuer = |name: &str| {
        format!("issuers: {{ {name}: {{ issuer: id, audiences: [api], shared_secret: 'secret:{name}' }} }}")
    };
    for (ctl, name) in [(&shop, "shop"), (&bank, "bank")] {
        assert_eq!(ctl.run_with_input(["secrets", "set", name], &name.repeat(10)).code, 0);
        ctl.apply(&issuer(name));
    }
    let file = "consumers: { a: {} }
routes: { a: { hosts: [shop.test], paths: [/v1], respond: { status: 200 }, authenticate: [api_key, token], policies: off } }";
    shop.apply(file);
    let calls = [get("/v1").host("shop.test").key(&key(&shop, "a"))];
    drop(traffic(cluster.node(1), &calls));
    let mut load = None;
    let ran = apply_while(&shop, "--watch 20s", &file.replace("v1", "vl"), || {
        bank.apply(&issuer("bank").replace("[api]", "[api, app]"));
        load = Some(traffic(cluster.node(1), &calls));
    });
    assert_says(&ran, 1, "and was rolled back");
}

#[test]
#[ignore = "nodes"]
fn a_rejection_of_any_kind_is_rolled_back() {
    let secret = "a_secret_of_more_than_thirty_two_bytes";
    let cluster = Cluster::start_with(1, &[("APP_SECRET", secret), ("OTHER_SECRET", &secret.replace('a', "b"))]);
    let file = "issuers: { id: { issuer: id, audiences: [api], shared_secret: 'env:APP_SECRET' } }
consumers: { a: {} }\nlimits: { free: { rate: 1/hour, per: ip, scope: node } }
routes:
  keyed: { paths: [/keyed], respond: { status: 200 }, policies: off, cors: { origins: ['https://a.test'] } }
  page: { paths: [/page], respond: { status: 200 }, policies: off, cors: { origins: ['https://b.test'] } }
  login: { paths: [/login], respond: { status: 200 }, policies: off, authenticate: ['token in cookie:auth'], cors: { origins: ['https://c.test'], credentials: true } }
  tier: { paths: [/tier], respond: { status: 200 }, policies: off, authenticate: [api_key, anonymous], key_headers: [apikey], anonymous_limits: [free] }
  token: { paths: [/token], respond: { status: 200 }, policies: off, authenticate: [token] }";
    let ctl = cluster.ctl();
    ctl.apply(file);
    let claims =
        serde_json::json!({ "iss": "id", "aud": "api", "sub": "ann", "exp": tests::admin::now_ms() / 1000 + 900 });
    let token = tests::token::hs256(secret, claims);
    let preflight =
        |path, origin| call("OPTIONS", path).header("origin", origin).header("access-control-request-method", "PUT");
    let login = call("POST", "/login").header("origin", "https://c.test").header("cookie", &format!("auth={token}"));
    for (request, from, to, said, status) in [
        (
            preflight("/keyed", "https://a.test"),
            ", cors: { origins: ['https://a.test'] }",
            "",
            "and was rolled back",
            204,
        ),
        (preflight("/page", "https://b.test"), "b.test", "typo.test", "preflights that `cors` does not allow", 204),
        (login, "c.test", "typo.test", "and was rolled back", 200),
        (get("/tier").header("apikey", &key(&ctl, "a")), "[apikey]", "[api-key]", "rejected by a limit", 200),
        // The earlier secret may have leaked, so it does not return.
        (get("/token").bearer(&token), "APP_SECRET", "OTHER_SECRET", "NOT rolled back", 401),
    ] {
        assert_eq!(watched(&cluster, &ctl, &request, &file.replace(from, to), said), status, "{from}");
    }
}

#[test]
#[ignore = "nodes"]
fn what_the_watch_cannot_blame_on_a_change_neither_passes_nor_rolls_it_back() {
    let (mut cluster, status) = (Cluster::start(3), Arc::new(AtomicU16::new(200)));
    let reply = Arc::clone(&status);
    let upstream = Upstream::with(move |_| Reply { status: reply.load(Relaxed), ..Reply::default() });
    let ctl = cluster.ctl_at(1);
    ctl.apply(&(routes(&upstream.url(), &["orders"]).replace(", policies: off", "") + "consumers: { a: {} }"));
    let permit = |name: &str| format!("policies: {{ {name}: 'permit(principal, action, resource);' }}");
    ctl.apply(&permit("first"));
    let _load = traffic(cluster.node(1), &[get("/orders").key(&key(&ctl, "a"))]);

    cluster.node_mut(3).stop();
    assert_says(&typed(&ctl, "apply --watch 2s", &permit("second")), 0, "does not report its traffic");

    // A policy cannot make an upstream fail.
    let ran = apply_while(&ctl, "--watch 6s", &permit("third"), || status.store(500, Relaxed));
    assert_says(&ran, 0, "requests to orders failed at the upstream");
    assert_says(&ran, 0, "The change stays");
}

#[test]
#[ignore = "nodes"]
fn requests_that_fail_before_routing_are_missed_on_their_route() {
    let cluster = Cluster::start(1);
    let file = "routes: { a: { paths: ['/{*rest}'], respond: { status: 200 }, authenticate: [none], policies: off } }";
    cluster.ctl().apply(file);
    let hidden = file.replace("respond: { status: 200 }", "decide_only: true");
    assert_eq!(watched(&cluster, &cluster.ctl(), &get("/a"), &hidden, "expected requests to a did not arrive"), 200);
}

#[test]
#[ignore = "tools"]
fn a_watch_shows_its_progress_to_people_only() {
    let (cluster, echo) = (Cluster::start(1), Upstream::echo());
    let (ctl, file) = (cluster.ctl(), |path: &str| routes(&echo.url(), &["orders"]).replace("/orders", path));
    let piped = typed(&ctl, "apply --watch 100ms", &file("/a"));
    assert!(piped.stderr.contains("Watching the traffic for 100ms."), "{piped}");
    assert!(piped.code == 0 && !piped.stdout.contains("Watching") && !piped.stderr.contains('\x1b'), "{piped}");
    let parsed = ctl.run_file("apply", &file("/b"), &["--watch", "100ms"]);
    assert_eq!((&parsed.done()["watch"]["verdict"], &*parsed.stderr), (&"too_little_traffic".into(), ""));
    let Some(script) = programs::installed("script") else { return };
    for (format, terminal) in [("table", "xterm"), ("json", "xterm"), ("yaml", "dumb")] {
        let path = cluster.node(1).config().with_file_name("watched.yaml");
        std::fs::write(&path, file(&format!("/{format}"))).unwrap();
        let [program, context, path] =
            [programs::quoratectl(), ctl.context(), &path].map(|it| it.display().to_string());
        let line = format!("TERM={terminal} {program} --context {context} -o {format} apply -f {path} --watch 100ms");
        let output = std::process::Command::new(&script).args(["-qc", &line, "/dev/null"]).output().unwrap();
        let shown = String::from_utf8(output.stdout).unwrap();
        assert!(shown.contains("Watching the traffic for") && shown.contains("too little"), "{shown}");
        assert_eq!(shown.contains("\x1b[KWatching: 0 requests, 0 failed, 0s left"), terminal != "dumb", "{shown}");
    }
}

#[test]
#[ignore = "nodes"]
fn a_deleted_certificate_is_restored_when_the_requests_for_its_host_vanish() {
    let address = format!("127.0.0.1:{}", free_port());
    let cluster = Cluster::single(&format!("gateway_tls.bind = \"{address}\"\n"));
    let (ctl, own) = (cluster.ctl(), rcgen::generate_simple_self_signed(["shop.test".to_owned()]).unwrap());
    let file = |body: &str| {
        format!(
            "routes:
  shop: {{ paths: [/], respond: {{ status: 200 }}, authenticate: [none], policies: off }}
  other: {{ paths: [/other], respond: {{ body: {body} }}, authenticate: [none], policies: off }}\n"
        )
    };
    assert_eq!(ctl.run_with_input(["secrets", "set", "shop"], &own.signing_key.serialize_pem()).code, 0);
    let chain = serde_json::json!(own.cert.pem());
    ctl.apply(&format!("{}certificates: {{ shop: {{ key: 'secret:shop', chain: {chain} }} }}", file("old")));
    let authority = cluster.node(1).config().with_file_name("shop.pem");
    std::fs::write(&authority, own.cert.pem()).unwrap();
    let secure = Load::start(1, |_| {
        let client = tests::Client::new(&address).tls(&authority).asking_for("shop.test");
        move || {
            thread::sleep(Duration::from_millis(30));
            client.try_send(get("/").host("shop.test")).map(drop)
        }
    });
    secure.wait_for_more(60);
    let _plain = traffic(cluster.node(1), &[get("/other")]);
    let ran = typed(&ctl, "apply --prune --yes --watch 30s", &file("new"));
    assert_says(&ran, 1, "and was rolled back");
    assert_says(&ran, 1, "expected requests to shop did not arrive");
    secure.wait_for_more(1);
}
