//! Manual suspensions on the request path, and the rejections that a team's routes may count.

use super::{Company, shop};
use tests::{
    Upstream,
    client::get,
    eventually,
    json::{list, number},
    streams::{Backend, Talker},
    upstream::Reply,
};

fn suspend(company: &Company, option: &str, who: &str) {
    company.ctl.json(["suspensions", "add", option, who, "--for", "1h", "--reason", "ticket 7"]);
}

#[test]
fn a_manual_suspension_rejects_on_every_route_and_ends_streams() {
    let (company, backend) = (Company::start(), Backend::start());
    company.ctl.apply(&format!("upstreams: {{ main: {{ targets: ['{}'] }} }}", backend.url()));
    company.route("talk", "policies: off, accept_teams: [shop]");
    company.shop_route("cart", "authenticate: [api_key, anonymous], policies: off");
    let keys = ["acme", "buyer"].map(|name| company.key(name));
    let [mut acme, mut buyer] = keys.each_ref().map(|key| Talker::new(&company.cluster.node(1).gateway, "/talk", key));
    assert_eq!((acme.talk(), buyer.talk()), (Ok(()), Ok(())));

    suspend(&company, "--consumer", "acme");
    suspend(&company, "--ip", "127.9.0.0/16");
    suspend(&company, "--ip", "127.0.0.2");
    let answer = company.cluster.node(1).client().send(shop("/cart").key(&keys[0]));
    answer.problem(429, "suspended");
    assert!((3_500..=3_600).contains(&answer.header("retry-after").unwrap().parse().unwrap()));
    assert!(acme.talk().is_err());
    buyer.talk().unwrap();
    let explained = company.ctl.run(["explain", "--key", &keys[0], "GET", "/talk"]);
    assert!(explained.stdout.contains("is suspended by an operator"), "{explained}");

    suspend(&company, "--ip", "127.0.0.0/24");
    assert_eq!([shop("/cart"), get("/unknown")].map(|call| company.status(call)), [429, 429]);
    assert!(buyer.talk().is_err());
    for suspension in list(&company.ctl.json(["suspensions", "list"]), "") {
        company.ctl.json(["suspensions", "lift", &number(suspension, "id").to_string()]);
    }
    assert_eq!(company.status(shop("/cart").key(&keys[0])), 200);
}

#[test]
fn the_routes_of_a_team_get_only_its_own_callers_suspended() {
    let company = Company::start();
    company.ctl.apply("suspensions: { rude: { after: 2/min, of: [forbidden], per: consumer, for: 10min } }");
    company.shop_route("cart", "");
    let keys = ["acme", "buyer"].map(|name| company.key(name));
    let statuses = || keys.each_ref().map(|key| company.status(shop("/cart").key(key)));
    eventually("the team's consumer is suspended", || (statuses()[1] == 429).then_some(()).ok_or("not yet"));
    assert_eq!(statuses(), [403, 429]);
}

#[test]
fn the_statuses_of_a_teams_upstream_count_against_others_only_if_the_rule_names_the_route() {
    let (company, upstream) = (Company::start(), Upstream::with(|_| Reply { status: 404, ..Reply::default() }));
    company.as_shop(&format!("upstreams: {{ gone: {{ targets: ['{}'] }} }}", upstream.url()));
    company.as_shop("routes: { cart: { hosts: [shop.test], paths: [/cart], upstream: gone, policies: off } }");
    let rule = "after: 2/day, statuses: [404], for: 10min";
    company.ctl.apply(&format!("suspensions: {{ a: {{ {rule}, per: consumer }}, b: {{ {rule}, per: ip }} }}"));
    let keys = ["acme", "buyer"].map(|name| company.key(name));
    let call = |key: &String| shop("/cart").key(key).header("x-forwarded-for", "192.0.2.1");
    let statuses = || keys.each_ref().map(|key| company.status(call(key)));
    eventually("the team's consumer is suspended", || (statuses()[1] == 429).then_some(()).ok_or("not yet"));
    assert_eq!((statuses(), list(&company.ctl.json(["suspensions", "list"]), "").len()), ([404, 429], 1));

    for per in ["consumer", "ip"] {
        company.ctl.apply(&format!("suspensions: {{ named-{per}: {{ {rule}, routes: [cart], per: {per} }} }}"));
    }
    eventually("the address and the other consumer are suspended", || {
        statuses();
        let listed = company.ctl.json(["suspensions", "list"]).to_string();
        (listed.contains("\"192.0.2.1\"") && listed.contains("\"acme\"")).then_some(()).ok_or(listed)
    });
}
