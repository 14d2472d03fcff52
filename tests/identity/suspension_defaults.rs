//! What suspension rules do without further fields: for other spellings of a path, beside other rules, with few
//! customers, and with passwords.

use aws_lc_rs::digest::{SHA256, digest};
use std::cell::Cell;
use tests::{
    Cluster, Upstream,
    client::{Call, get},
    eventually,
    json::{Value, find, list, text},
    upstream::Reply,
};

const LOGINS: &str = "after: 2/day, statuses: [401], routes: [login], per: ip, for: 15min";
const CLIENT: &str = "192.0.2.1";

/// One node whose routes all lead to an upstream that responds with 401.
fn start(rules: &str) -> (Cluster, Upstream) {
    let (cluster, upstream) = (Cluster::start(1), Upstream::with(|_| Reply { status: 401, ..Reply::default() }));
    cluster.ctl().apply(&format!(
        "upstreams: {{ app: {{ targets: ['{}'] }} }}
routes:
  login: {{ paths: [/login], upstream: app, authenticate: [none], policies: off }}
  site: {{ paths: ['/{{*rest}}'], upstream: app, authenticate: [none], policies: off }}
  orders: {{ paths: [/orders], upstream: app, authenticate: [api_key, basic], policies: off }}
suspensions: {{ {rules} }}",
        upstream.url()
    ));
    (cluster, upstream)
}

fn status(cluster: &Cluster, call: Call) -> u16 {
    cluster.node(1).client().send(call.header("x-forwarded-for", CLIENT)).status
}

fn repeat_until_suspended(cluster: &Cluster, call: impl Fn() -> Call) {
    eventually("the caller is suspended", || match status(cluster, call()) {
        429 => Ok(()),
        other => Err(other.to_string()),
    });
}

#[test]
fn another_spelling_escapes_no_rule_and_gains_no_exemption() {
    let (cluster, _upstream) = start("");
    let everywhere = "after: 1000/day, statuses: [401], per: ip, for: 15min";
    for (rule, expected) in [
        (LOGINS.to_owned(), 403),
        (format!("{LOGINS}, mode: shadow"), 401),
        (format!("{everywhere}, routes: [login, site]"), 401),
        (format!("{everywhere}, routes: [site]"), 401),
        (format!("{everywhere}, except: {{ routes: [site] }}"), 403),
        (format!("{everywhere}, except: {{ routes: [login] }}"), 401),
        (everywhere.to_owned(), 401),
    ] {
        cluster.ctl().apply(&format!("suspensions: {{ rule: {{ {rule} }} }}"));
        for path in ["/login/", "/LOGIN"] {
            assert_eq!(status(&cluster, get(path)), expected, "{path} with {rule}");
            let explained = cluster.ctl().json(["explain", "GET", path]);
            assert_eq!(explained["allowed"], expected != 403, "{path} with {rule}: {explained}");
        }
        assert_eq!(status(&cluster, get("/About/")), 401, "{rule}");
    }
}

#[test]
fn the_exemption_of_one_rule_does_not_switch_another_off() {
    let guessers = "after: 2/day, of: [unauthenticated], per: ip, for: 1h, except: { routes: [login] }";
    let (cluster, _upstream) = start(&format!("logins: {{ {LOGINS} }}, guessers: {{ {guessers} }}"));
    let guesses = Cell::new(0);
    repeat_until_suspended(&cluster, || get("/orders").key(&format!("guess{}", guesses.replace(guesses.get() + 1))));
    repeat_until_suspended(&cluster, || get("/login"));

    // Each route names the last suspension that binds it.
    for (path, rule, seconds) in [("/login", "logins", 1..=900), ("/orders", "guessers", 901..=3_600)] {
        let answer = cluster.node(1).client().send(get(path).header("x-forwarded-for", CLIENT));
        assert!(seconds.contains(&answer.header("retry-after").unwrap().parse::<u64>().unwrap()), "{answer}");
        let explained = cluster.ctl().json(["explain", "--client", CLIENT, "GET", path]);
        assert!(text(&explained, "reason").contains(&format!("suspended by {rule}")), "{explained}");
    }
    let listed = cluster.ctl().json(["suspensions", "list"]);
    let id = find(list(&listed, ""), "rule", "logins").unwrap()["id"].to_string();
    cluster.ctl().json(["suspensions", "lift", id.trim_matches('"')]);
    assert_eq!([status(&cluster, get("/login")), status(&cluster, get("/orders"))], [401, 429]);
}

#[test]
fn a_broken_upstream_suspends_two_of_twelve_customers() {
    let rule = |more: &str| format!("failures: {{ after: 1/day, statuses: [401], per: key, for: 1h{more} }}");
    let (cluster, _upstream) = start(&rule(""));
    let keys = Vec::from_iter((0..12).map(|number| {
        cluster.ctl().json(["consumers", "create", &format!("c{number}")]);
        cluster.ctl().key(&format!("c{number}"))
    }));
    let suspended = || keys.iter().filter(|key| status(&cluster, get("/orders").key(key)) == 429).count();
    eventually("health reports the cap", || {
        suspended();
        let health: Value = serde_json::from_str(&cluster.ctl().run_json(["cluster", "health"]).stdout).unwrap();
        let problem = find(list(&health, "problems"), "code", "suspensions_capped");
        problem.filter(|it| text(it, "message").contains("of 2,")).map(drop).ok_or(health.to_string())
    });
    assert_eq!([suspended(), suspended()], [2, 2]);

    cluster.ctl().apply(&format!("suspensions: {{ {} }}", rule(", suspended_max: 20")));
    eventually("the written cap applies", || (suspended() == 12).then_some(()).ok_or("not yet"));
}

#[test]
fn no_digest_of_a_credential_is_shown_and_no_password_is_suspended() {
    let (cluster, _upstream) = start("broken: { after: 1/day, of: [unauthenticated], per: key, for: 1h }");
    let password = || get("/orders").header("authorization", "Basic dGlsbDpTdW1tZXI=");
    assert_eq!([(); 3].map(|()| status(&cluster, password())), [401; 3]);
    repeat_until_suspended(&cluster, || get("/orders").key("weak"));
    assert_eq!(status(&cluster, password()), 401);

    let listed = cluster.ctl().json(["suspensions", "list"]);
    assert_eq!(list(&listed, "").len(), 1, "{listed}");
    cluster.ctl().json(["suspensions", "lift", list(&listed, "")[0]["id"].to_string().trim_matches('"')]);
    let process = cluster.node(1).process.as_ref().unwrap();
    let shown = format!("{listed} {} {} {}", cluster.ctl().json(["audit"]), process.stdout(), process.stderr());
    let hash = digest(&SHA256, b"x-api-key\0weak\0");
    let start = Vec::from_iter(hash.as_ref()[..8].iter().map(|byte| format!("{byte:02x}"))).concat();
    assert!(shown.contains("credential (hidden) by broken") && !shown.contains(&start), "{shown}");
}
