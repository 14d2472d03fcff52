//! What the comparison reports of listeners, rejections and the boundaries of teams.

use super::{NEIGHBOURS, changed, impact_of};
use crate::AccessImpact;
use machine::{
    Name, Registry, Tick,
    owner::Ownable,
    resource::{Change, Kind},
};
use resources::compile::Compiled;

#[test]
fn a_listener_is_compared_by_its_port() {
    let text = "listeners: { inner: { port: 81 }, outer: { port: 82 } }
routes:
  admin: { listeners: [inner], paths: [/admin], respond: {}, authenticate: [none] }
  shop: { listeners: [outer], paths: [/shop], respond: {}, authenticate: [none] }";
    for (to, gain, rejection) in [
        (
            "82 }, outer: { port: 81",
            "port 82 passes from the listener outer to inner: clients of port 82 may gain the route admin",
            "clients of port 81 may lose the route admin, because it passes to the listener outer",
        ),
        (
            "83 }, outer: { port: 82",
            "the listener inner moves to port 83: clients of port 83 may gain the route admin",
            "clients of port 81 may lose the route admin, because the port closes",
        ),
        (
            "81, tls: true }, outer: { port: 82",
            "the listener inner now takes connections with TLS: clients of port 81 may gain the route admin",
            "clients of port 81 may lose the route admin, because it now takes connections with TLS",
        ),
    ] {
        let impact = impact_of(text, "81 }, outer: { port: 82", to);
        assert_eq!([&impact.notes[0], &impact.rejections[0]], [gain, rejection]);
    }
    assert_eq!(impact_of(text, "listeners: {", "listeners: { idle: { port: 83 },"), AccessImpact::default());
}

#[test]
fn requests_that_a_new_route_closes_get_a_note() {
    let text = "upstreams: { u: { targets: [http://a] } }
limits: { l: { rate: 9/s, per: route } }
routes:
  site: { paths: ['/{*r}'], upstream: u, authenticate: [none] }";
    let spelling =
        "requests such as GET /a/ lose the route site, because the route new guards another spelling of their path";
    let moved =
        "requests such as GET /a leave the route site for the route new: callers without a credential may lose them";
    for (fields, expected) in [
        ("authenticate: [none]", None),
        ("authenticate: [none], limits: [l]", Some(spelling)),
        (
            "authenticate: [none], methods: [GET]",
            Some("requests such as POST /a lose the route site, and get 404 or 405"),
        ),
        ("policies: off", Some(moved)),
    ] {
        let new = format!("routes:\n  new: {{ paths: [/a], upstream: u, {fields} }}");
        let notes = impact_of(text, "routes:", &new).rejections;
        assert!(expected.map_or(notes.is_empty(), |it| notes.iter().any(|note| note == it)), "{fields}: {notes:#?}");
    }
    assert_eq!(impact_of(NEIGHBOURS, "[/health]", "[/health, /up]").rejections, [""; 0]);
}

const TEAMS: &str = r#"
teams: { shop: { hosts: [shop.test], targets: [a] } }
upstreams: { u: { targets: [http://a] } }
consumers: { buyer: {} }
routes:
  cart: { hosts: [shop.test], paths: [/cart], upstream: u, attributes: { env: prod }, mask: [{ fields: [pan], unless_roles: [x] }] }
  bank: { hosts: [bank.test], paths: [/pay], upstream: u, accept_teams: [shop] }
policies:
  readers: permit(principal in Role::"reader", action == Action::"GET", resource);
  own: permit(principal == Consumer::"buyer", action == Action::"PUT", resource);
owners: { shop: [upstream/u, consumer/buyer, route/cart, policy/readers, policy/own] }
"#;

#[test]
fn a_team_is_told_of_gains_outside_whichever_consumers_exist() {
    let admitted = ["callers outside the team may gain the route cart"];
    for (from, to, expected) in [
        (r#"action == Action::"GET""#, "action", admitted.as_slice()),
        (", attributes: { env: prod }", "", &admitted),
        ("[/cart],", "[/cart], policies: off,", &admitted),
        ("[x]", "[reader]", &["callers outside the team may see values that a mask of the route cart hid"]),
        ("buyer: {}", "buyer: { roles: [x] }", &["buyer may gain routes outside the team that accept its callers"]),
        (
            "[http://a]",
            "[http://a], exact_paths: true",
            &["routes outside the team use a changed resource: what their callers gain was not compared"],
        ),
        (r#"action == Action::"PUT""#, "action", &[]),
        ("[/cart],", "[/cart], priority: low,", &[]),
    ] {
        let [alone, beside] = ["{}", "{ spy: { roles: [reader] } }"].map(|others| {
            let before = changed(&Registry { feature_level: machine::FEATURE_LEVEL_MAX, ..Registry::default() }, TEAMS);
            let before = changed(&before, &format!("consumers: {others}"));
            let (old, after) =
                (Compiled::new(&before, &Compiled::default()), changed(&before, &TEAMS.replace(from, to)));
            AccessImpact::for_team(Some(&Name::new("shop").unwrap()), &old, &before, &after, || false)
        });
        assert_eq!(alone, beside, "{to}");
        assert_eq!(Vec::from_iter(alone.notes.iter().filter(|note| note.contains("outside"))), expected, "{to}");
    }
}

#[test]
fn a_move_between_teams_gets_the_notes_of_an_edit() {
    let text = r#"
teams: { shop: { hosts: [shop.test] } }
upstreams: { u: { targets: [http://a] } }
consumers: { ann: { roles: [staff] } }
routes:
  cards: { paths: [/cards], upstream: u, mask: [{ fields: [pan], unless_permitted: SEE-CARDS }] }
  site: { paths: [/], upstream: u, accept_teams: [shop] }
  staff: { paths: [/], upstream: u, match: { role: staff }, mask: [{ fields: [pan] }] }
policies:
  all: permit(principal, action in [Action::"GET", Action::"SEE-CARDS"], resource);
  ban: forbid(principal, action == Action::"SEE-CARDS", resource);
"#;
    let before = changed(&Registry { feature_level: machine::FEATURE_LEVEL_MAX, ..Registry::default() }, text);
    let name = |text| Name::new(text).unwrap();
    for (resource, expected) in [
        (Ownable::Document(Kind::Policy, name("ban")), "ann may see values that a mask of the route cards hid"),
        (Ownable::Consumer(name("ann")), "ann may move to or from the route staff by its `match`"),
    ] {
        let after = before.preview(&[Change::SetOwner { resource, owner: Some(name("shop")) }], Tick(0)).unwrap();
        let notes = super::access_impact(&before, &after, || false).notes;
        assert!(notes.iter().any(|note| note.starts_with(expected)), "{expected}: {notes:#?}");
    }
}
