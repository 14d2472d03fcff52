//! What the comparison reports of requests that change their route, and of the routes that a change affects.

use super::{changed, impact_of};
use crate::{affects_route, request_moves};
use machine::{Name, Registry};
use resources::compile::Compiled;

const OPEN: &str = "respond: { status: 204 }, authenticate: [none], policies: off";

fn states(text: &str, change: &str) -> [(Registry, Compiled); 2] {
    let before = changed(&Registry { feature_level: machine::FEATURE_LEVEL_MAX, ..Registry::default() }, text);
    let after = changed(&before, change);
    let old = Compiled::new(&before, &Compiled::default());
    let new = Compiled::new(&after, &old);
    [(before, old), (after, new)]
}

#[test]
fn a_new_route_takes_the_requests_for_which_it_comes_first() {
    let file = |name: &str, fields: &str| format!("routes: {{ {name}: {{ {fields}, {OPEN} }} }}");
    for (theirs, ours, taken) in [
        ("paths: ['/a/{*r}']", "paths: [/a/b]", Some("GET /a/b")),
        ("paths: [/a/b]", "paths: ['/a/{*r}']", None),
        ("paths: [/a/b]", "paths: [/a/c]", None),
        ("paths: ['/{x}/b/c']", "paths: ['/a/{x}/c']", Some("GET /a/b/c")),
        ("paths: [/a/b]", "hosts: [api.example], paths: ['/{*r}']", Some("GET api.example/a/b")),
        ("hosts: [one.example], paths: ['/{*r}']", "hosts: [two.example], paths: [/a]", None),
        (
            "hosts: ['*.example'], paths: ['/a{*r}']",
            "hosts: [two.example], paths: ['/ab/{id}']",
            Some("GET two.example/ab/x"),
        ),
        ("paths: [/a], methods: [POST]", "paths: [/a], match: { query: { beta: '1' } }", Some("POST /a")),
        ("paths: [/a], methods: [POST]", "paths: [/a], methods: [GET]", None),
    ] {
        let [before, after] = states(&file("theirs", theirs), &file("ours", ours));
        let (moves, unsampled) = request_moves(
            (&before.0, &before.1),
            (&after.0, &after.1),
            &[Name::new("ours").unwrap()],
            &[&Name::new("theirs").unwrap()],
        );
        let examples = Vec::from_iter(moves.iter().map(|one| one.example.as_str()));
        assert_eq!(examples, Vec::from_iter(taken), "{ours} beside {theirs}");
        assert_eq!(unsampled, None);
    }
}

#[test]
fn only_moves_that_the_conditions_on_the_path_confirm_are_stated_as_certain() {
    let text = "upstreams: { u: { targets: [http://a] } }
routes:
  site: { hosts: [a], paths: ['/{*r}'], upstream: u, authenticate: [none], policies: off }
  guard: { hosts: [a], paths: ['/admin/{*r}'], upstream: u, policies: off }";
    let told = |regex: &str| {
        let condition = format!("['/{{*r}}'], match: {{ path: {{ regex: '{regex}' }} }}");
        let impact = impact_of(text, "['/admin/{*r}']", &condition);
        [impact.notes, impact.rejections].concat().join("\n")
    };
    let same = told("/admin/.*");
    for verb in ["move", "leave", "lose"] {
        let is_certain = |note: &str| note.starts_with("requests such as") && note.split(' ').nth(5) == Some(verb);
        assert!(!same.lines().any(is_certain), "{same}");
    }
    // No sample fails this condition, but other paths do.
    assert!(told("/admin/[x/]*").contains("may move from guard to the open route site"));
    assert!(told("/admin/users/.*").contains("GET a/admin/x move from guard to the open route site"));
}

#[test]
fn a_change_affects_the_routes_whose_requests_get_another_result() {
    let text = r#"
upstreams: { u: { targets: [http://a] }, v: { targets: [http://b] } }
consumers: { ann: { roles: [buyer] }, bob: {} }
routes:
  orders: { paths: ['/orders/{*r}'], upstream: u }
  other: { paths: [/other], upstream: v, policies: off }
policies:
  buyers: permit(principal in Role::"buyer", action, resource == Route::"orders");
"#;
    for (change, expected) in [
        ("routes: { one: { paths: ['/orders/{id}'], upstream: u } }", true),
        ("routes: { far: { paths: [/far], upstream: u } }", false),
        ("consumers: { ann: { roles: [byer] } }", true),
        ("consumers: { bob: { roles: [guest] }, new: { roles: [buyer] } }", false),
        ("upstreams: { u: { targets: [http://c] } }", true),
        ("upstreams: { v: { targets: [http://c] } }", false),
    ] {
        let [before, after] = states(text, change);
        let found = affects_route(&Name::new("orders").unwrap(), (&before.0, &before.1), (&after.0, &after.1));
        assert_eq!(found, expected, "{change}");
    }
}
