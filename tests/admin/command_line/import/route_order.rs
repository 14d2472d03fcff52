//! Generated Kong and APISIX routes, imported: each request reaches the route and the upstream path that the old
//! gateway's rules give. The expected results come from a model of those rules, not from the gateways themselves.

use super::{migrate_edited, one_node};
use tests::{
    Upstream,
    client::call,
    json::{Value, json},
};

const SEEDS: u64 = 6;
const ROUTES: usize = 8;
const HOSTS: [&str; 4] = ["", "", "a.test", "*.test"];
const METHODS: [&[&str]; 4] = [&[], &[], &["GET"], &["GET", "POST"]];
const HEADERS: [&[&str]; 6] = [&[], &[], &[], &["x-a"], &["x-b"], &["x-a", "x-b"]];
const PATHS: [&str; 9] = ["/", "/a", "/a/", "/ab/c", "/a/b", "/a/bc/d", "/a/7", "/a/7/b", "/b"];

struct OldRouteModel {
    host: &'static str,
    path: &'static str,
    methods: &'static [&'static str],
    headers: &'static [&'static str],
    priority: usize,
}

#[test]
#[ignore = "nodes"]
fn kong_routes_keep_their_order() {
    let paths = ["/", "/a", "/a/", "/a/b", "/ab", "/a/7", r"~/a/\d+$", r"~/a/[^/]+/b"];
    let config = |routes: &[OldRouteModel], url: &str| {
        let service = |(index, route): (usize, &OldRouteModel)| {
            let headers: Value = route.headers.iter().map(|name| (*name, json!(["On"]))).collect();
            let hosts: Vec<&str> = [route.host].into_iter().filter(|host| !host.is_empty()).collect();
            let route = json!({ "paths": [route.path], "hosts": hosts, "methods": route.methods, "headers": headers,
                "regex_priority": route.priority });
            json!({ "name": format!("r{index}"), "url": format!("{url}/r{index}"), "routes": [route] })
        };
        json!({ "_format_version": "3.0", "services": routes.iter().enumerate().map(service).collect::<Value>() })
    };
    compare("kong", &[], &paths, config, |route, path| {
        let matched = match route.path.strip_prefix('~') {
            Some(expression) => regex::Regex::new(&format!("^{expression}")).unwrap().find(path)?.end(),
            None => path.starts_with(route.path).then_some(route.path.len())?,
        };
        let rest = match &path[matched..] {
            "" if path.len() > 1 && path.ends_with('/') => "/".to_owned(),
            "" => String::new(),
            rest => format!("/{}", rest.trim_start_matches('/')),
        };
        let kinds =
            [route.host.len(), route.methods.len(), route.headers.len()].iter().filter(|count| **count > 0).count();
        let (is_regex, last) = if route.path.starts_with('~') { (1, route.priority) } else { (0, route.path.len()) };
        Some((vec![kinds, usize::from(route.host == "a.test"), route.headers.len(), is_regex, last], rest))
    });
}

#[test]
#[ignore = "nodes"]
fn apisix_routes_keep_their_order() {
    compare_apisix(&[], &["/*", "/a*", "/a/*", "/a", "/a/b", "/a/b*", "/a/*", "/a/7"], true);
}

#[test]
#[ignore = "nodes"]
fn apisix_routes_keep_the_order_of_the_router_with_parameters() {
    let paths = ["/*", "/a*", "/a/*", "/a", "/a/b", "/a/:id", "/a/:id/b", "/a/7"];
    compare_apisix(&["--router", "radixtree_uri_with_parameter"], &paths, false);
}

/// Only the default router ranks by host. The others use it as a filter.
fn compare_apisix(flags: &[&str], paths: &[&'static str], ranks_hosts: bool) {
    let config = |routes: &[OldRouteModel], url: &str| {
        let route = |(index, route): (usize, &OldRouteModel)| {
            let vars: Value = route
                .headers
                .iter()
                .map(|name| json!([format!("http_{}", name.replace('-', "_")), "==", "on"]))
                .collect();
            let hosts: Vec<&str> = [route.host].into_iter().filter(|host| !host.is_empty()).collect();
            json!({ "id": format!("r{index}"), "uri": route.path, "hosts": hosts, "methods": route.methods, "vars": vars,
                "priority": route.priority, "upstream": { "nodes": { url.trim_start_matches("http://"): 1 } },
                "plugins": { "proxy-rewrite": { "regex_uri": ["^/(.*)", format!("/r{index}/$1")] } } })
        };
        json!({ "routes": routes.iter().enumerate().map(route).collect::<Value>() })
    };
    compare("apisix", flags, paths, config, |route, path| {
        let host = ["", "*.test", "a.test"].iter().position(|host| *host == route.host).filter(|_| ranks_hosts);
        let start = route.path.split(['*', ':']).next()?;
        let is_exact = start == route.path;
        let rank = vec![host.unwrap_or(0), usize::from(is_exact), start.len(), route.priority, route.path.len()];
        let expression = format!("^{}$", route.path.replace('*', ".*").replace(":id", "[^/]+"));
        regex::Regex::new(&expression).unwrap().is_match(path).then(|| (rank, path.to_owned()))
    });
}

/// `matches` gives a route's rank for a path, and the path that its upstream gets after `/rN`.
fn compare(
    product: &str,
    flags: &[&str],
    paths: &[&'static str],
    config: impl Fn(&[OldRouteModel], &str) -> Value,
    matches: impl Fn(&OldRouteModel, &str) -> Option<(Vec<usize>, String)>,
) {
    let (dev, upstream) = (one_node(), Upstream::echo());
    let (mut forwarded, mut connection) = (0, dev.client(1).connect().unwrap());
    for seed in 0..SEEDS {
        let mut state = seed;
        let mut below = |count: usize| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 33) as usize % count
        };
        let route = |_| OldRouteModel {
            host: HOSTS[below(HOSTS.len())],
            path: paths[below(paths.len())],
            methods: METHODS[below(METHODS.len())],
            headers: HEADERS[below(HEADERS.len())],
            priority: below(3),
        };
        let routes: Vec<OldRouteModel> = (0..ROUTES).map(route).collect();
        let text = config(&routes, &upstream.url()).to_string();
        // The model tells `/a` from `/a/`, so the test follows the import's remark about such servers.
        migrate_edited(&dev, product, &text, flags, |resources| {
            resources.replace("\n    targets:", "\n    exact_paths: true\n    targets:")
        });
        let places = ["a.test", "b.test", "other"].into_iter().flat_map(|host| PATHS.map(|path| (host, path)));
        for ((host, path), method) in places.flat_map(|place| ["GET", "POST", "PUT"].map(|method| (place, method))) {
            for headers in &HEADERS[2..] {
                let candidates = routes.iter().enumerate().filter(|(_, route)| {
                    host.ends_with(route.host.trim_start_matches('*'))
                        && (route.methods.is_empty() || route.methods.contains(&method))
                        && route.headers.iter().all(|name| headers.contains(name))
                });
                let matching = candidates.filter_map(|(index, route)| Some((index, matches(route, path)?)));
                // Of equal ranks, the first in the file wins.
                let winner = matching.rev().max_by_key(|(_, (rank, _))| rank.clone());
                let expected = winner.map(|(index, (_, rest))| format!("/r{index}{rest}"));
                let request = headers.iter().fold(call(method, path).host(host), |call, name| call.header(name, "on"));
                let response = connection.send(request);
                let actual = (response.status == 200).then(|| response.json()["path"].as_str().unwrap().to_owned());
                // Quorate rejects `/ab/c` if it is forwarded as `/b/c` while `/a/b/c` belongs to another route.
                if matches!(response.status, 400 | 403)
                    && path == "/ab/c"
                    && expected.as_ref().is_some_and(|to| to.ends_with("/b/c"))
                {
                    continue;
                }
                assert_eq!(actual, expected, "seed {seed}: {method} {host}{path} {headers:?}: {text}");
                forwarded += u64::from(actual.is_some());
            }
        }
    }
    assert!(forwarded > 100 * SEEDS, "{forwarded}");
}
