//! `explain` and `policies test` for an operator of a team.

use super::{Company, FORBID_ALL, PERMIT_ALL};
use std::fs;
use tests::{Ctl, json::text};

#[test]
fn a_team_has_only_its_own_routes_and_callers_explained() {
    let (company, folder) = (Company::start(), tempfile::tempdir().unwrap());
    let [context, cases] = ["ci.toml", "cases.yaml"].map(|name| folder.path().join(name).to_str().unwrap().to_owned());
    company.ctl.json(["operators", "create", "ci", "--role", "operator", "--team", "shop", "--out", &context]);
    let team = Ctl::new(&context);
    company.route("orders", "policies: off");
    company.shop_route("cart", "");
    company.as_shop(&format!("policies: {{ open: {PERMIT_ALL} }}"));
    let (own, general) = (company.key("buyer"), company.key("acme"));
    let explain = |key: &str, url: &str| team.run_json(["explain", "--key", key, "GET", url]);

    let allowed = explain(&own, "http://shop.test/cart").done();
    assert_eq!((text(&allowed, "route"), &allowed["policies"][0]), ("cart", &"open".into()));
    assert_eq!(explain(&own, "http://api.test/orders").refused(4), explain(&own, "http://api.test/unknown").refused(4));
    explain(&general, "http://shop.test/cart").refused(4);
    // The route without hosts also serves the team's host.
    let [foreign, unknown] = ["orders", "orderz"].map(|path| explain(&own, &format!("http://shop.test/{path}")).stdout);
    assert!(unknown.contains("no-route") && foreign == unknown.replace("orderz", "orders"), "{foreign}");

    company.ctl.apply(&format!("policies: {{ lockdown: {FORBID_ALL} }}"));
    let denied = explain(&own, "http://shop.test/cart").stdout;
    assert!(denied.contains("a rule outside the team") && !denied.contains("lockdown"), "{denied}");

    let test = |consumer: &str, url: &str| {
        fs::write(&cases, format!("cases: [{{ consumer: {consumer}, url: '{url}', expect: deny }}]")).unwrap();
        team.run_json(["policies", "test", "-f", &cases])
    };
    test("buyer", "http://shop.test/cart").done();
    test("buyer", "http://api.test/orders").refused(4);
    assert_eq!(test("acme", "http://shop.test/cart").refused(4), test("unknown", "http://shop.test/cart").refused(4));
}
