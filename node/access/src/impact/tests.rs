//! What the comparison reports for changes of small clusters.

mod moved;
mod surroundings;

use super::*;
use machine::Tick;

const BEFORE: &str = r#"
upstreams: { u: { targets: [http://a] } }
consumers:
  acme: { roles: [reader] }
  beta: { roles: [reader, writer] }
routes:
  orders: { paths: [/orders], upstream: u, methods: [GET, POST] }
  billing: { paths: [/billing], upstream: u }
policies:
  readers: permit(principal in Role::"reader", action == Action::"GET", resource);
  writers: permit(principal in Role::"writer", action, resource == Route::"orders");
"#;

pub(super) fn changed(registry: &Registry, text: &str) -> Registry {
    let file = resources::parse("f", text).unwrap();
    let plan = resources::plan(registry, &file, false).unwrap_or_else(|places| panic!("{places:#?}"));
    registry.preview(&plan.changes, Tick(0)).unwrap()
}

fn access_impact(before: &Registry, after: &Registry, stop: impl Fn() -> bool) -> AccessImpact {
    super::access_impact(&Compiled::new(before, &Compiled::default()), before, after, stop)
}

fn told(change: &str) -> Vec<String> {
    let before = changed(&Registry::default(), BEFORE);
    let impact = access_impact(&before, &changed(&before, change), || false);
    let told = impact.differences.iter().map(|one| {
        let AccessDifference { consumer, route, gains, loses, depends, policies, .. } = one;
        format!("{consumer} {route} +{gains:?} -{loses:?} ?{depends:?} {policies:?}").replace('"', "")
    });
    told.chain(impact.notes.iter().cloned()).collect()
}

#[test]
fn methods_beyond_the_maximum_get_a_note() {
    for (last, expected) in [('O', 0), ('Z', 1)] {
        let actions = Vec::from_iter(('A'..=last).map(|letter| format!(r#"Action::"X{letter}""#))).join(", ");
        let told = told(&format!("policies: {{ many: 'permit(principal, action in [{actions}], resource);' }}"));
        let notes = Vec::from_iter(told.iter().filter(|line| line.contains("were tested")));
        assert_eq!(notes.len(), expected, "{told:?}");
        assert!(notes.iter().all(|note| note.contains("up to XP") && note.ends_with("billing")), "{notes:?}");
    }
}

#[test]
fn access_changes_are_reported_per_consumer_and_route() {
    for (change, expected) in [
        ("limits: { l: { rate: 5/s, per: key } }", vec![]),
        (
            r#"policies: { no: 'forbid(principal == Consumer::"beta", action == Action::"POST", resource);' }"#,
            vec!["beta orders +[] -[POST] ?[] [no]"],
        ),
        (
            r#"policies: { writers: 'permit(principal in Role::"writer", action, resource);' }"#,
            vec!["beta billing +[DELETE, PATCH, POST, PUT, OTHER] -[] ?[] [writers]"],
        ),
        (
            r#"policies: { rare: 'permit(principal in Role::"writer", action in [Action::"HEAD", Action::"PROPFIND"], resource);' }"#,
            vec!["beta billing +[HEAD, PROPFIND] -[] ?[] [rare]"],
        ),
        (
            "consumers: { acme: { roles: [writer] } }",
            vec!["acme billing +[] -[GET] ?[] [readers]", "acme orders +[POST] -[] ?[] [writers]"],
        ),
        (
            r#"policies: { hours: 'forbid(principal, action, resource == Route::"billing") when { context.path like "/x*" };' }"#,
            vec!["acme billing +[] -[] ?[GET] [hours]", "beta billing +[] -[] ?[GET] [hours]"],
        ),
        (
            "routes: { billing: { paths: [/billing], upstream: u, authenticate: [client_certificate] } }",
            vec![
                "acme billing +[] -[GET] ?[] [readers]",
                "beta billing +[] -[GET] ?[] [readers]",
                "callers that authenticate with `client_certificate` may gain the route billing",
            ],
        ),
        (
            "routes: { new: { paths: [/new], upstream: u, methods: [GET] } }",
            vec!["acme new +[GET] -[] ?[] [readers]", "beta new +[GET] -[] ?[] [readers]"],
        ),
        (
            "routes: { new: { paths: [/new], upstream: u, methods: [GET], match: { role: writer } } }",
            vec!["beta new +[GET] -[] ?[] [readers]"],
        ),
        ("routes: { billing: { paths: [/billing], upstream: u, authenticate: [api_key, anonymous] } }", vec![]),
        (
            "routes: { orders: { paths: [/orders], upstream: u, methods: [GET, POST], authenticate: [none] } }",
            vec!["anonymous orders +[GET, POST] -[] ?[] []"],
        ),
        (
            r#"routes: { billing: { paths: [/billing], upstream: u, authenticate: [api_key, anonymous] } }
policies: { guests: 'permit(principal is Anonymous, action == Action::"GET", resource);' }"#,
            vec!["anonymous billing +[GET] -[] ?[] [guests]"],
        ),
        (
            "routes: { billing: { paths: [/billing], upstream: u, match: { scheme: https } } }",
            vec!["acme billing +[] -[] ?[GET] [readers]", "beta billing +[] -[] ?[GET] [readers]"],
        ),
    ] {
        assert_eq!(told(change), expected, "{change}");
    }
}

#[test]
fn a_deleted_consumer_loses_its_routes_and_a_created_one_gains_them() {
    let open = "routes: { open: { paths: [/open], upstream: u, authenticate: [none], policies: off } }";
    let without = changed(&changed(&Registry::default(), BEFORE), open);
    let with = changed(&without, "consumers: { carl: { roles: [reader] }, idle: {} }");
    let told = |before, after| {
        let differences = access_impact(before, after, || false).differences.into_iter();
        Vec::from_iter(
            differences
                .map(|one| format!("{} {} +{} -{}", one.consumer, one.route, one.gains.join(","), one.loses.join(","))),
        )
    };
    assert_eq!(told(&with, &without), ["carl billing + -GET", "carl orders + -GET"]);
    assert_eq!(told(&without, &with), ["carl billing +GET -", "carl orders +GET -"]);
}

#[test]
fn protection_that_no_consumer_shows_gets_a_note() {
    let text = "upstreams: { u: { targets: [http://a] } }
consumers: { ann: {} }
issuers: { corp: { issuer: 'https://id.example', audiences: [a] } }
routes:
  both: { paths: [/both], upstream: u, policies: off, authenticate: [{ all: [api_key, token] }] }
  inner: { paths: ['/pre{*r}'], upstream: u, policies: off }
  rest: { paths: ['/{*r}'], upstream: u, authenticate: [none] }";
    let before = changed(&Registry::default(), text);
    for (from, to, note) in [
        ("{ all: [api_key, token] }", "api_key", "the route both no longer needs two credentials: api_key is enough"),
        (
            "/pre{*r}",
            "/pre/{*r}",
            "requests such as GET /prex move from inner to the open route rest: anyone may gain them, without a credential",
        ),
        ("[a] }", "[a], as_consumer: ann }", "every token of the issuer corp gains the access of the consumer ann"),
    ] {
        let after = changed(&before, &text.replace(from, to));
        let impact = access_impact(&before, &after, || false);
        assert_eq!(impact.notes, [note]);
    }
}

#[test]
fn a_group_of_tools_loses_the_callers_that_its_base_route_stops_taking() {
    let route = |name: &str, fields: &str| {
        format!("routes: {{ {name}: {{ paths: [/mcp], upstream: u, policies: 'off', {fields} }} }}")
    };
    let empty = Registry { feature_level: machine::FEATURE_LEVEL_MAX, ..Registry::default() };
    let served = changed(&changed(&empty, BEFORE), &route("server", "mcp: {}"));
    let before = changed(&served, &route("search", "mcp: { tools: [search] }"));
    let after = changed(&before, &route("server", "mcp: {}, authenticate: [client_certificate]"));
    let impact = access_impact(&before, &after, || false);
    let of_group = impact.differences.iter().filter(|one| one.route.as_str() == "search");
    let losses = Vec::from_iter(of_group.map(|one| format!("{} {}", one.consumer, one.loses.concat())));
    assert_eq!(losses, ["acme POST", "beta POST"]);
}

#[test]
fn a_credential_that_is_no_longer_enough_gets_a_note() {
    let file = |methods: &str| {
        format!(
            "issuers: {{ corp: {{ issuer: 'https://id.example', audiences: [a] }} }}
routes: {{ billing: {{ paths: [/billing], upstream: u, authenticate: [{methods}] }} }}"
        )
    };
    for (from, to, lost) in [
        ("api_key, client_certificate", "api_key", Some("client_certificate")),
        ("api_key", "{ all: [api_key, token] }", Some("api_key")),
        ("api_key", "api_key, client_certificate", None),
        ("{ all: [api_key, token] }", "api_key", None),
        ("'token:corp'", "token", None),
        ("api_key", "none", None),
    ] {
        let before = changed(&changed(&Registry::default(), BEFORE), &file(from));
        let impact = access_impact(&before, &changed(&before, &file(to)), || false);
        let note = lost.map(|method| format!("callers that authenticate with `{method}` may lose the route billing"));
        assert_eq!(impact.rejections, note.as_slice(), "{from} to {to}");
    }
}

#[test]
#[ignore = "in-process"]
fn many_statements_for_many_consumers_are_not_compared() {
    let consumers = (0..900).map(|number| format!("c{number}: {{}}")).collect::<Vec<_>>().join(", ");
    let before = changed(&changed(&Registry::default(), BEFORE), &format!("consumers: {{ {consumers} }}"));
    let statement = |number| format!("p{number}: 'permit(principal in Role::\"r{number}\", action, resource);'");
    let policies = (0..1_200).map(statement).collect::<Vec<_>>().join(", ");
    let impact = access_impact(&before, &changed(&before, &format!("policies: {{ {policies} }}")), || false);
    assert!(impact.notes.iter().any(|note| note.ends_with("more would take too long")), "{:?}", impact.notes);
}

#[test]
fn many_consumers_are_sampled() {
    let mut text = String::from(
        "consumers:
",
    );
    for number in 0..2_500 {
        text.push_str(&format!(
            "  c{number:04}: {{ roles: [guest] }}
"
        ));
    }
    let before = changed(&changed(&Registry::default(), BEFORE), &text);
    let permit = r#"policies: { guests: 'permit(principal in Role::"guest", action == Action::"GET", resource == Route::"orders");' }"#;
    let impact = access_impact(&before, &changed(&before, permit), || false);
    assert_eq!(
        impact.notes,
        ["one in 3 of the 2502 consumers was compared, in name order, plus every consumer that changes"]
    );
    assert_eq!(impact.differences.len(), 834 - 1, "all of the sample but acme");
    assert!(access_impact(&before, &changed(&before, permit), || true).differences.is_empty());
}

#[test]
fn a_changed_attribute_that_a_condition_compares_with_the_request_is_reported() {
    let text = r#"
upstreams: { u: { targets: [http://a] } }
consumers: { acme: { network: "10.0.0.0/8" } }
routes: { orders: { paths: [/orders], upstream: u, methods: [GET], attributes: { site: a } } }
policies:
  office: permit(principal, action, resource) when { context.client.isInRange(ip(principal.network)) && context.host == resource.site };
"#;
    let before = changed(&Registry::default(), text);
    for (from, to, expected) in [("10.0.0.0/8", "0.0.0.0/0", 1), ("site: a", "site: b", 1), ("/orders", "/o", 0)] {
        let impact = access_impact(&before, &changed(&before, &text.replace(from, to)), || false);
        assert_eq!(impact.differences.iter().filter(|one| one.depends == ["GET"]).count(), expected, "{to}");
    }
}

const NEIGHBOURS: &str = r#"
upstreams: { u: { targets: [http://a] }, v: { targets: [http://b] } }
consumers: { ann: { roles: [staff] }, bob: {} }
routes:
  admin: { paths: ['/admin/{*r}'], upstream: u }
  cards: { hosts: [pay.test], paths: ['/cards/{id}'], upstream: v, mask: [{ fields: [pan], unless_permitted: SEE-CARDS }] }
  health: { hosts: [ops.test], paths: [/health], upstream: v, authenticate: [none] }
  rest: { hosts: ['*.site.test'], paths: ['/{*r}'], upstream: v, authenticate: [none] }
  shop: { paths: ['/{page}/{*r}'], upstream: u, policies: off, methods: [GET] }
policies:
  staff: permit(principal in Role::"staff", action == Action::"GET", resource);
"#;

fn impact_of(text: &str, from: &str, to: &str) -> AccessImpact {
    assert!(text.contains(from), "{from}");
    let before = changed(&Registry { feature_level: machine::FEATURE_LEVEL_MAX, ..Registry::default() }, text);
    access_impact(&before, &changed(&before, &text.replace(from, to)), || false)
}

#[test]
fn what_requests_gain_beside_other_routes_gets_a_note() {
    for (from, to, expected) in [
        (
            "'*.site.test'",
            "'*.site.test', a.test",
            "requests such as GET a.test/admin/x move from admin to the open route rest: anyone may gain them, \
             without a credential; they go to the upstream v",
        ),
        ("[/health]", "[/health, /debug]", "GET ops.test/debug had no route, and now reach the open route health"),
        ("hosts: [ops.test], ", "", "GET /health had no route, and now reach the open route health"),
        ("'/admin/{*r}'", "'/admin/{id}'", "move from admin to the route shop: bob may gain them"),
        ("'/cards/{id}'", "/cards/1", "bob may gain them; they go to the upstream u; a mask may no longer apply"),
        (
            "{*r}'], upstream: u }",
            "{*r}'], upstream: u, match: { scheme: https } }",
            "move from admin to the route shop",
        ),
        ("[/health], upstream: v", "[/health], upstream: u", "the route health now forwards to the upstream u"),
        (
            "[http://a]",
            "[http://a], exact_paths: true",
            "GET /ADMIN/x were guarded by admin, and now reach the route shop",
        ),
        (
            r#"== Action::"GET""#,
            r#"in [Action::"GET", Action::"SEE-CARDS"]"#,
            "ann may see values that a mask of the route cards",
        ),
        ("unless_permitted: SEE-CARDS", "unless_roles: [staff]", "ann may see values that a mask of the route cards"),
        ("mask: [", "mask: [{ fields: [pan], with: last4 }, ", "every caller of the route cards may see values"),
        ("[pan]", "[cvc]", "every caller of the route cards may see values"),
        (
            "policies: off",
            "policies: off, method_override: true",
            "`method_override` on the route shop was not compared",
        ),
    ] {
        let notes = impact_of(NEIGHBOURS, from, to).notes;
        assert!(notes.iter().any(|note| note.contains(expected)), "{to}: {notes:#?}");
    }
}

#[test]
fn a_change_that_gains_nothing_gets_no_note() {
    for (from, to) in [
        ("[pan]", "[pan, cvc]"),
        ("policies: off", "policies: off, priority: low"),
        ("[http://b]", "[http://b, http://c]"),
        ("'/{page}/{*r}'", "'/shop/{*r}'"),
        ("routes:", "routes:\n  inner: { hosts: ['*.site.test'], paths: [/inner], upstream: v }"),
    ] {
        assert_eq!(impact_of(NEIGHBOURS, from, to).notes, [""; 0], "{to}");
    }
}

#[test]
fn only_the_removal_of_a_required_log_gets_a_note() {
    let (usual, required) = ("[/health], upstream: v", "[/health], upstream: v, log: required");
    assert_eq!(impact_of(NEIGHBOURS, usual, required).notes, [""; 0]);
    let notes = impact_of(&NEIGHBOURS.replace(usual, required), required, usual).notes;
    assert_eq!(notes, ["the route health may now serve requests that are not logged"]);
}

#[test]
fn a_route_that_stops_logging_its_successes_gets_a_note() {
    let usual = "[/health], upstream: v";
    let quiet = "[/health], upstream: v, log: failures";
    assert_eq!(impact_of(NEIGHBOURS, usual, quiet).notes, ["the route health no longer logs its successful requests"]);
    assert_eq!(impact_of(&NEIGHBOURS.replace(usual, quiet), quiet, usual).notes, [""; 0]);
}

#[test]
fn other_weights_get_a_note() {
    let text = NEIGHBOURS.replace("[/health], upstream: v", "[/health], split: { u: 99, v: 1 }");
    let notes = impact_of(&text, "u: 99, v: 1", "u: 1, v: 99").notes;
    assert_eq!(notes, ["the change of `split` on the route health was not compared"]);
}

#[test]
fn exact_paths_lift_the_policies_from_other_spellings() {
    let text = format!(
        r#"{NEIGHBOURS}  keys: forbid(principal, action, resource) when {{ context.path like "/admin/keys*" }};"#
    );
    let notes = impact_of(&text, "[http://a]", "[http://a], exact_paths: true").notes;
    assert!(notes.iter().any(|note| note.starts_with("callers may gain paths of the route admin")), "{notes:#?}");
}

#[test]
fn a_changed_schema_gets_a_note() {
    let text = NEIGHBOURS.replace("policies: off", "policies: off, validate: { body: order }");
    let text = format!("{text}schemas: {{ order: {{ type: object, required: [id] }} }}");
    let notes = impact_of(&text, ", required: [id]", "").notes;
    assert!(notes.iter().any(|note| note.ends_with("order on the route shop was not compared")), "{notes:#?}");
}

#[test]
fn a_method_that_no_policy_names_is_compared() {
    let five =
        Vec::from_iter(resources::samples::COMMON_METHODS.map(|method| format!(r#"Action::"{method}""#))).join(", ");
    let text = NEIGHBOURS.replace(r#"== Action::"GET""#, &format!("in [{five}]"));
    let differences = impact_of(&text, &format!(" in [{five}]"), "").differences;
    assert!(differences.iter().any(|one| one.route.as_str() == "admin" && one.gains == ["OTHER"]), "{differences:?}");
}

#[test]
fn a_consumer_that_leaves_a_route_by_its_conditions_gets_a_note() {
    let route = "routes:\n  trial: { paths: ['/admin/{*r}'], upstream: v, match: { role: trial } }";
    let text = NEIGHBOURS.replace("routes:", route).replace("[staff]", "[staff, trial]");
    let notes = impact_of(&text, "[staff, trial]", "[staff]").notes;
    assert_eq!(notes, ["ann may move to or from the route trial by its `match`: what that gains was not compared"]);
}

#[test]
fn a_search_that_is_cut_short_says_so() {
    let before = changed(&Registry::default(), NEIGHBOURS);
    let notes = access_impact(&before, &changed(&before, &NEIGHBOURS.replace("/health]", "/up]")), || true).notes;
    assert!(notes[0].contains("were not compared from the route health on"), "{notes:?}");
}

#[test]
fn a_guard_that_leaves_the_servers_of_its_neighbour_gets_a_note() {
    let text = NEIGHBOURS.replace("http://b", "http://a").replace("{*r}'], upstream: u }", "{*r}'], upstream: v }");
    let notes = impact_of(&text, "v: { targets: [http://a]", "v: { targets: [http://b]").notes;
    assert!(notes.iter().any(|note| note.contains("guarded by admin, and now reach the route shop")), "{notes:#?}");
}

#[test]
fn a_guard_with_conditions_that_another_route_now_hides_gets_a_note() {
    let text = r"
upstreams: { u: { targets: [http://a] } }
routes:
  site: { paths: ['/{*r}'], upstream: u }
  staff: { paths: ['/a/{*r}'], match: { role: staff }, upstream: u, mask: [{ fields: [pan] }] }
  item: { hosts: [www.test], paths: ['/a/{id}'], upstream: u }
";
    for (to, is_hidden) in
        [("", true), ("match: { role: staff }, ", true), ("hosts: [www.test], policies: off, ", false)]
    {
        let notes = impact_of(text, "hosts: [www.test], ", to).notes;
        let has_note = notes.iter().any(|note| note.starts_with("other spellings") && note.ends_with(" staff"));
        assert_eq!(has_note, is_hidden, "{to}: {notes:?}");
    }
}

#[test]
fn a_new_guard_with_conditions_gets_a_note() {
    let text = "upstreams: { u: { targets: [http://a] } }\nroutes:\n  site: { paths: ['/{*r}'], upstream: u }\n";
    let guard =
        "routes:\n  staff: { paths: ['/a/{*r}'], match: { role: staff }, upstream: u, mask: [{ fields: [pan] }] }";
    let notes = impact_of(text, "routes:", guard).notes;
    assert!(notes.iter().any(|note| note.starts_with("other spellings") && note.ends_with(": staff")), "{notes:?}");
}
