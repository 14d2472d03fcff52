//! Resources of all kinds, compiled together.

use super::*;
use machine::resource::{Change, Document};
use std::time::Duration;

fn registry(text: &str) -> Registry {
    let mut registry = Registry { resources_revision: 1, ..Registry::default() };
    let file = crate::parse("f", text).unwrap();
    for change in crate::plan(&registry, &file, false).unwrap().changes {
        if let Change::PutDocument { kind, name, bytes } = change {
            registry.documents.insert((kind, name), Document { bytes, revision: 1 });
        }
    }
    registry
}

fn put(registry: &mut Registry, kind: Kind, name: &str, json: &str) {
    registry.resources_revision += 1;
    let document = Document { bytes: json.as_bytes().into(), revision: registry.resources_revision };
    registry.documents.insert((kind, Name::new(name).unwrap()), document);
}

const TEXT: &str = "upstreams: {u: {targets: [http://a]}, v: {targets: [https://b]}}
routes:
  a: {paths: ['/a'], upstream: u}
  b: {paths: ['/b'], upstream: v, policies: off}
  all: {paths: ['/{*rest}'], upstream: u, authenticate: [none]}
policies:
  one: permit(principal, action, resource == Route::\"a\");
  any: forbid(principal, action, resource) when { context.path like \"/x*\" };
";

fn state(compiled: &Compiled, path: &str) -> String {
    match compiled.find("", path, &Method::GET) {
        RouteMatch::Route(index) => {
            let route = &compiled.routes[index];
            assert_eq!(route.index, index);
            match &route.upstream {
                Ok(Some(upstream)) => format!("{} to {} {:?}", route.name, upstream.name, route.policies),
                Ok(None) => format!("{} answers {:?}", route.name, route.policies),
                Err(reason) => format!("{} refused: {reason}", route.name),
            }
        }
        RouteMatch::OtherMethods(_) => "other methods".to_owned(),
        RouteMatch::Nothing | RouteMatch::Ambiguous(_) => "nothing".to_owned(),
    }
}

/// Reusing parts of the previous compilation does not change the result, whatever was edited.
#[test]
fn an_edit_compiles_to_the_same_as_a_fresh_start() {
    let mut registry = registry(TEXT);
    let route = |attributes: &str| {
        format!(r#"{{"paths":["/a"],"upstream":"u","authenticate":["api_key"],"attributes":{{{attributes}}}}}"#)
    };
    let edits: [(Kind, &str, String); 9] = [
        (Kind::Route, "a", route("")),
        (Kind::Route, "0", r#"{"paths":["/0"],"upstream":"v"}"#.to_owned()),
        (Kind::Policy, "any", r#""forbid(principal, action, resource == Route::\"b\");""#.to_owned()),
        (Kind::Policy, "new", r#""permit(principal, action, resource);""#.to_owned()),
        (Kind::Policy, "new", "7".to_owned()),
        (Kind::Policy, "new", r#""permit(principal, action, resource);""#.to_owned()),
        (Kind::Defaults, "defaults", r#"{"when_isolated":"serve"}"#.to_owned()),
        (Kind::Upstream, "u", r#"{"targets":["http://c"]}"#.to_owned()),
        (Kind::Upstream, "u", "7".to_owned()),
    ];
    let mut compiled = Compiled::new(&registry, &Compiled::default());
    for (kind, name, json) in edits {
        put(&mut registry, kind, name, &json);
        compiled = Compiled::new(&registry, &compiled);
        let fresh = Compiled::new(&registry, &Compiled::default());
        let show = |compiled: &Compiled| {
            let one = |path: &&str| (state(compiled, path), compiled.serves_isolated);
            let isolated: BTreeMap<Name, bool> =
                compiled.routes.iter().map(|route| (route.name.clone(), route.serves_isolated)).collect();
            (["/0", "/a", "/b", "/c"].iter().map(one).collect::<Vec<_>>(), isolated)
        };
        assert_eq!(show(&compiled), show(&fresh), "{kind:?} {name}");
    }
}

/// Run it by itself: `cargo test --release -p resources --lib -- --ignored --nocapture routes_cost`.
#[test]
#[ignore = "by-hand: it measures"]
fn routes_cost_the_same_however_many_there_are() {
    const FINDS: usize = 200_000;
    /// The CPU time of this thread in nanoseconds, which other load on the machine does not inflate.
    fn ran_ns() -> u64 {
        let text = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap();
        text.split(' ').next().unwrap().parse().unwrap()
    }
    println!("routes,find_ns,find_in_hosts_ns,compile_ms,edit_ms");
    for count in [10_u32, 100, 1_000, 10_000] {
        let mut registry =
            registry("upstreams: {u: {targets: [http://a]}}\npolicies: {one: 'permit(principal, action, resource);'}");
        for number in 0..count {
            let host = if number % 2 == 0 { String::new() } else { format!(r#""hosts":["h{number}.example.com"],"#) };
            let path = format!("/service-{}/v1/items-{number}/{{id}}", number % 100);
            let json = format!(r#"{{{host}"paths":["{path}"],"upstream":"u"}}"#);
            put(&mut registry, Kind::Route, &format!("r{number:05}"), &json);
        }
        let start = ran_ns();
        let compiled = Compiled::new(&registry, &Compiled::default());
        let resource_set = ran_ns() - start;
        put(&mut registry, Kind::Route, "r00003", r#"{"paths":["/other"],"upstream":"u"}"#);
        let start = ran_ns();
        let compiled = Compiled::new(&registry, &compiled);
        let edit = ran_ns() - start;
        let wanted = |which: u32| -> Vec<(String, String)> {
            let turns = (0..2_000).map(|turn: u32| (turn.wrapping_mul(2_654_435_761) % count / 2 * 2 + which) % count);
            turns
                .filter(|number| *number != 3)
                .map(|number| {
                    (format!("h{number}.example.com"), format!("/service-{}/v1/items-{number}/7", number % 100))
                })
                .collect()
        };
        let find = |wanted: &[(String, String)]| {
            // Linux accounts CPU time in steps of milliseconds.
            let start = ran_ns();
            for (host, path) in wanted.iter().cycle().take(FINDS) {
                assert!(matches!(compiled.find(host, path, &Method::GET), RouteMatch::Route(_)), "{host} {path}");
            }
            (ran_ns() - start) / FINDS as u64
        };
        let (any, hosts) = (find(&wanted(0)), find(&wanted(1)));
        println!("{count},{any},{hosts},{:.1},{:.1}", resource_set as f64 / 1e6, edit as f64 / 1e6);
    }
}

#[test]
fn each_route_has_its_slice_of_the_policies() {
    let compiled = Compiled::new(&registry(TEXT), &Compiled::default());
    assert_eq!(state(&compiled, "/a"), "a to u Some(Policies(2, Request))");
    assert_eq!(state(&compiled, "/b"), "b to v None");
    assert_eq!(state(&compiled, "/c"), "all to u Some(Policies(1, Request))", "the forbid does not read the caller");
    assert_eq!(compiled.unreadable, Vec::<String>::new());
}

#[test]
fn routes_know_their_limits_and_are_refused_without_them() {
    let text = TEXT.replace("upstream: v, policies: off}", "upstream: v, policies: off, limits: [y, x], cost: 3}");
    let limits = "limits: {x: {rate: 10/s, per: key}, y: {quota: 5/day, per: ip, scope: node, mode: shadow}}\n";
    let mut registry = registry(&format!("defaults: {{allowance_wait: 1s}}\n{limits}{text}"));
    for (change, json) in [
        ("x", r#"{"rate":"10/s","per":"key"}"#),
        ("y", r#"{"quota":"5/day","per":"ip","scope":"node","mode":"shadow"}"#),
    ] {
        put(&mut registry, Kind::Limit, change, json);
    }
    let before = Compiled::new(&registry, &Compiled::default());
    let route = before.routes.iter().find(|route| route.name.as_str() == "b").unwrap();
    let named: Vec<_> = route.limits.iter().map(|limit| (limit.name.as_str(), limit.is_enforced)).collect();
    assert_eq!(named, [("y", false), ("x", true)], "in the route's order");
    assert_eq!((route.cost, route.allowance_wait), (3, Some(Duration::from_secs(1))));
    put(&mut registry, Kind::Limit, "y", r#"{"quota":"6/day","per":"ip","scope":"node"}"#);
    let after = Compiled::new(&registry, &before);
    assert!(Arc::ptr_eq(&after.limits[0], &before.limits[0]) && !Arc::ptr_eq(&after.limits[1], &before.limits[1]));
    put(&mut registry, Kind::Limit, "y", r#"{"quota":"6/day","per":"moon"}"#);
    let unread = Compiled::new(&registry, &after);
    assert!(state(&unread, "/b").starts_with("b refused: limit y:"), "{}", state(&unread, "/b"));
    assert!(unread.unreadable[0].starts_with("limit y:"));
    assert_eq!(state(&unread, "/c"), state(&before, "/c"), "nothing else is");
    registry.documents.remove(&(Kind::Limit, Name::new("x").unwrap()));
    registry.documents.remove(&(Kind::Limit, Name::new("y").unwrap()));
    registry.resources_revision += 1;
    assert_eq!(state(&Compiled::new(&registry, &after), "/b"), "b refused: unknown limit \"y\"");
}

#[test]
fn unchanged_resources_are_reused() {
    let mut registry = registry(TEXT);
    let before = Compiled::new(&registry, &Compiled::default());
    put(&mut registry, Kind::Upstream, "u", r#"{"targets":["http://c"]}"#);
    let after = Compiled::new(&registry, &before);
    let find = |compiled: &Compiled, name: &str| {
        compiled.upstreams.iter().find(|one| one.name.as_str() == name).cloned().unwrap()
    };
    assert!(!Arc::ptr_eq(&find(&before, "u"), &find(&after, "u")));
    assert!(Arc::ptr_eq(&find(&before, "v"), &find(&after, "v")));
    let policies = |compiled: &Compiled| compiled.routes[0].policies.clone().unwrap();
    assert!(Arc::ptr_eq(&policies(&before), &policies(&after)));
    put(&mut registry, Kind::Route, "0", r#"{"paths":["/0"],"upstream":"v"}"#);
    put(&mut registry, Kind::Policy, "zero", r#""permit(principal, action, resource == Route::\"0\");""#);
    let last = Compiled::new(&registry, &after);
    assert_eq!(Vec::from_iter(after.routes.differences(&last.routes)), [3], "only the new route is compiled");
    assert!(Arc::ptr_eq(&after.upstreams, &last.upstreams));
}

#[test]
fn a_document_of_a_newer_release_closes_only_dependent_routes() {
    let resource_set = registry(TEXT);

    let mut registry = resource_set.clone();
    put(&mut registry, Kind::Route, "b", r#"{"paths":["/b"],"methods":["GET"],"upstream":"v","quantum":true}"#);
    let compiled = Compiled::new(&registry, &Compiled::default());
    assert!(
        state(&compiled, "/b").starts_with("b refused: route.b.quantum: unknown field"),
        "{}",
        state(&compiled, "/b")
    );
    assert_eq!(state(&compiled, "/a"), "a to u Some(Policies(2, Request))");
    assert_eq!(compiled.unreadable.len(), 1);

    let mut registry = resource_set.clone();
    put(&mut registry, Kind::Upstream, "v", r#"{"targets":["quic://b"]}"#);
    let compiled = Compiled::new(&registry, &Compiled::default());
    assert!(state(&compiled, "/b").starts_with("b refused: upstream v"));
    assert_eq!(state(&compiled, "/c"), "all to u Some(Policies(1, Request))");

    let mut registry = resource_set.clone();
    put(&mut registry, Kind::Policy, "any", r#""forbid everything on sundays;""#);
    let compiled = Compiled::new(&registry, &Compiled::default());
    assert_eq!(state(&compiled, "/a"), "a refused: a policy cannot be read");
    assert_eq!(state(&compiled, "/b"), "b refused: a policy cannot be read");

    let mut registry = resource_set;
    put(&mut registry, Kind::Defaults, "defaults", r#"{"gravity":"off"}"#);
    let compiled = Compiled::new(&registry, &Compiled::default());
    assert_eq!(state(&compiled, "/c"), "all refused: the defaults cannot be read");
}

#[test]
fn a_grpc_call_may_be_silent_for_an_hour_unless_idle_timeout_is_set() {
    for (field, seconds) in [("", (60, 3600)), (", idle_timeout: 5s", (5, 5))] {
        let registry = registry(&format!("upstreams: {{u: {{targets: [http://a]{field}}}}}"));
        let upstream = &Compiled::new(&registry, &Compiled::default()).upstreams[0];
        assert_eq!((upstream.idle_timeout.as_secs(), upstream.call_idle_timeout.as_secs()), seconds);
    }
}

#[test]
fn a_model_may_take_ten_minutes_unless_a_timeout_is_written() {
    let preset = "cost: {preset: openai}";
    for (of_route, of_upstream, defaults, seconds) in [
        ("", "", "", (30, 60)),
        (preset, "", "", (600, 600)),
        (preset, "response_timeout: 30s, idle_timeout: 60s", "", (30, 60)),
        (preset, "", "defaults: {response_timeout: 7s}", (7, 600)),
        ("cost: {preset: gemini}, response_timeout: 5s", "response_timeout: 1h", "", (5, 600)),
    ] {
        let registry = registry(&format!(
            "upstreams: {{u: {{targets: [http://a], {of_upstream}}}}}\nlimits: {{l: {{quota: 9999/day, per: route}}}}
routes: {{r: {{paths: [/], upstream: u, limits: [l], {of_route}}}}}\n{defaults}"
        ));
        let compiled = Compiled::new(&registry, &Compiled::default());
        let (route, upstream) = (&compiled.routes[0], &compiled.upstreams[0]);
        let timeouts = (route.response_timeout_of(upstream).as_secs(), route.idle_timeout_of(upstream).as_secs());
        assert_eq!(timeouts, seconds, "{of_route} {of_upstream} {defaults}");
        assert_eq!(upstream.connections_max, usize::MAX);
    }
}
