//! Compares the compiled routes of generated objects with a model of the standard's matching, which shares no code with
//! the translation. `SEEDS=FIRST..LAST` chooses other seeds.

use super::{routes::GUARD, *};

const LISTENER_HOSTS: [&str; 5] = ["", "*.com", "*.x.com", "a.x.com", "*.eu.x.com"];
const ROUTE_HOSTS: [&str; 6] = ["*.com", "*.x.com", "a.x.com", "b.x.com", "*.eu.x.com", "a.eu.x.com"];
const REQUEST_HOSTS: [&str; 7] = ["x.org", "x.com", "a.x.com", "b.x.com", "eu.x.com", "a.eu.x.com", "c.d.eu.x.com"];
const PATHS: [&str; 6] = ["/", "/a", "/a/", "/a/b", "/a/b/c", "/b"];
const REQUEST_PATHS: [&str; 9] = ["/", "/a", "/a/", "/ab", "/a/b", "/a/b/", "/a/b/c/d", "/a/c", "/b"];
const METHODS: [&str; 3] = ["GET", "POST", "PUT"];

const SERVICES: [&str; 3] = ["a", "b", "a"];

struct Dice(u64);

impl Dice {
    fn below(&mut self, count: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        usize::try_from(self.0 >> 33).unwrap() % count
    }

    fn pick(&mut self, items: &[&'static str]) -> &'static str {
        items[self.below(items.len())]
    }

    /// Each item with a chance of one in `odds`.
    fn some(&mut self, items: &[&'static str], odds: usize) -> Vec<&'static str> {
        items.iter().copied().filter(|_| self.below(odds) == 0).collect()
    }

    fn values(&mut self, names: &[&'static str], odds: usize) -> Vec<(&'static str, &'static str)> {
        self.some(names, odds).into_iter().map(|name| (name, self.pick(&["1", "1", "2"]))).collect()
    }
}

/// A match, or a request.
struct Parts {
    path: &'static str,
    is_exact: bool,
    method: Option<&'static str>,
    headers: Vec<(&'static str, &'static str)>,
    query: Vec<(&'static str, &'static str)>,
}

struct Route {
    name: String,
    created: usize,
    listener: Option<usize>,
    hosts: Vec<&'static str>,
    rules: Vec<Vec<Parts>>,
}

struct Model {
    listeners: Vec<(u16, &'static str)>,
    routes: Vec<Route>,
}

/// How specific a hostname is for a host, or `None` if it does not match.
fn specificity(hostname: &str, host: &str) -> Option<usize> {
    match hostname.strip_prefix('*') {
        Some(suffix) => host.ends_with(suffix).then_some(suffix.len()),
        None if hostname.is_empty() => Some(0),
        None => (hostname == host).then_some(1000),
    }
}

impl Model {
    fn new(dice: &mut Dice) -> Self {
        let mut listeners = vec![(80, dice.pick(&["", "", "*.x.com"]))];
        for port in [80, 81] {
            let hosts = dice.some(&LISTENER_HOSTS, 4).into_iter().map(|host| (port, host));
            listeners.extend(Vec::from_iter(hosts.filter(|one| !listeners.contains(one))));
        }
        // Few paths put many matches on one.
        let paths = &PATHS[..=dice.below(PATHS.len())];
        let parts = |dice: &mut Dice| Parts {
            path: dice.pick(paths),
            is_exact: dice.below(4) == 0,
            method: (dice.below(4) == 0).then(|| dice.pick(&METHODS[..2])),
            headers: dice.values(&["h", "i", "j"], 4),
            query: dice.values(&["q", "r"], 3),
        };
        let route = |number| Route {
            name: format!("{}{number}", dice.pick(&["a", "a-", "a."])),
            created: dice.below(3),
            listener: (dice.below(3) == 0).then(|| dice.below(listeners.len())),
            hosts: dice.some(&ROUTE_HOSTS, 7),
            rules: (0..=dice.below(3)).map(|_| (0..=dice.below(2)).map(|_| parts(dice)).collect()).collect(),
        };
        let routes = (0..5).map(route).collect();
        Self { listeners, routes }
    }

    /// Each rule replaces the path with its own name, followed by the rest if all its matches are prefixes. A
    /// route's second rule has another Service, and its third a guard.
    fn install(&self, world: &mut World) {
        let listener = |(at, (port, host)): (usize, &(u16, &str))| {
            json!({ "name": format!("l{at}"), "port": port, "protocol": "HTTP", "hostname": host,
"allowedRoutes": { "namespaces": { "from": "All" } } })
        };
        let listeners = Vec::from_iter(self.listeners.iter().enumerate().map(listener));
        let spec = json!({ "gatewayClassName": "quorate", "listeners": listeners });
        world.apply("[{ kind: RouteGuard, metadata: { name: g }, spec: {} }]");
        world.put(json!({ "kind": "Gateway", "metadata": { "name": "edge" }, "spec": spec }));
        for route in &self.routes {
            let pairs = |all: &[(&str, &str)]| {
                Vec::from_iter(all.iter().map(|(name, value)| match *name {
                    "j" | "r" => json!({ "name": name, "type": "RegularExpression", "value": format!("[{value}]") }),
                    _ => json!({ "name": name, "value": value }),
                }))
            };
            let of_parts = |it: &Parts| {
                let path = json!({ "type": if it.is_exact { "Exact" } else { "PathPrefix" }, "value": it.path });
                json!({ "path": path, "method": it.method, "headers": pairs(&it.headers), "queryParams": pairs(&it.query) })
            };
            let rule = |(at, matches): (usize, &Vec<Parts>)| {
                let name = format!("/{}/{at}", route.name);
                let path = match matches.iter().any(|it| it.is_exact) {
                    true => json!({ "type": "ReplaceFullPath", "replaceFullPath": name }),
                    false => json!({ "type": "ReplacePrefixMatch", "replacePrefixMatch": name }),
                };
                let mut filters = vec![json!({ "type": "URLRewrite", "urlRewrite": { "path": path } })];
                filters.extend((at == 2).then(|| yaml(GUARD)));
                json!({
                    "matches": Vec::from_iter(matches.iter().map(of_parts)), "filters": filters,
                    "backendRefs": [{ "name": SERVICES[at], "port": 80 }],
                })
            };
            world.put(json!({
                "kind": "HTTPRoute",
                "metadata": { "name": route.name, "creationTimestamp": format!("2020-01-01T00:00:0{}Z", route.created) },
                "spec": {
                    "parentRefs": [{ "name": "edge", "sectionName": route.listener.map(|at| format!("l{at}")) }],
                    "hostnames": route.hosts, "rules": Vec::from_iter(route.rules.iter().enumerate().map(rule)),
                },
            }));
        }
    }

    fn decide(&self, port: u16, host: &str, request: &Parts) -> Option<String> {
        let on_port = self.listeners.iter().enumerate().filter(|(_, listener)| listener.0 == port);
        let (of_listener, listener) = on_port.filter_map(|(at, it)| Some((specificity(it.1, host)?, at))).max()?;
        let mut found = Vec::new();
        for route in self.routes.iter().filter(|route| route.listener.is_none_or(|own| own == listener)) {
            let own = route.hosts.iter().filter_map(|hostname| specificity(hostname, host)).max();
            let Some(of_host) = own.or(route.hosts.is_empty().then_some(0)) else { continue };
            for (rule, matches) in route.rules.iter().enumerate() {
                for one in matches {
                    let prefix = one.path.trim_end_matches('/');
                    let rest =
                        request.path.strip_prefix(prefix).filter(|rest| rest.is_empty() || rest.starts_with('/'));
                    let holds = (if one.is_exact { one.path == request.path } else { rest.is_some() })
                        && one.method.is_none_or(|method| Some(method) == request.method)
                        && one.headers.iter().all(|header| request.headers.contains(header))
                        && one.query.iter().all(|parameter| request.query.contains(parameter));
                    let rest = rest.filter(|_| matches.iter().all(|it| !it.is_exact)).unwrap_or_default();
                    let rank = (
                        of_host.max(of_listener),
                        one.is_exact,
                        prefix.len(),
                        one.method.is_some(),
                        one.headers.len(),
                        one.query.len(),
                    );
                    let order = (std::cmp::Reverse(rank), route.created, &route.name, rule);
                    let (service, guarded) = (SERVICES[rule], if rule == 2 { " guarded" } else { "" });
                    found.extend(
                        holds.then(|| (order, format!("shop.{service} /{}/{rule}{rest}{guarded}", route.name))),
                    );
                }
            }
        }
        found.into_iter().min().map(|(_, decision)| decision)
    }
}

/// Objects that are invalid in one way each. Those of `shop` match only `/bad`, which no request has. Those of `bank`
/// would close every path, if that protected a backend.
fn bad_objects() -> Vec<Value> {
    let rule = |more: &str| {
        format!("{{ matches: [{{ path: {{ value: /bad }} }}], backendRefs: [{{ name: b, port: 80 }}], {more} }}")
    };
    let filter = |kind: &str, settings: &str| rule(&format!("filters: [{{ type: {kind}, {settings} }}]"));
    let rules = [
        "7".to_owned(),
        rule("retry: { backoff: 1s }"),
        rule("timeouts: { request: soon }"),
        filter("CORS", "cors: { allowOrigins: [none] }"),
        filter("ExtensionRef", "extensionRef: { group: quorate.dev, kind: RouteGuard, name: bad }"),
        filter("RequestHeaderModifier", "requestHeaderModifier: { set: [{ name: Host, value: x }] }"),
        filter("RequestHeaderModifier", r#"requestHeaderModifier: { add: [{ name: A, value: "a\r\nB: b" }] }"#),
        filter("URLRewrite", "urlRewrite: { path: { type: ReplaceFullPath, replaceFullPath: '/{rest}' } }"),
        "{ matches: [{ path: { type: RegularExpression, value: '(' } }], backendRefs: [{ name: b, port: 80 }] }"
            .to_owned(),
        "{ matches: [{ headers: [{ name: Host, value: x }] }], backendRefs: [{ name: b, port: 80 }] }".to_owned(),
    ];
    // The first one has no match that could be read, so it closes its host.
    let route = |(at, rule): (usize, &String)| {
        let hosts = if at == 0 { "[bad.example]" } else { "[]" };
        yaml(&format!(
            "{{ kind: HTTPRoute, metadata: {{ name: bad }}, spec: {{ parentRefs: [{{ name: edge }}], hostnames: {hosts}, rules: [{rule}] }} }}"
        ))
    };
    let others = yaml(
        "- { kind: Gateway, metadata: { name: bad }, spec: { gatewayClassName: quorate, listeners: 7 } }
- { kind: RouteGuard, metadata: { name: bad }, spec: { policies: ['permit('] } }
- { kind: ReferenceGrant, metadata: { name: bad }, spec: [] }
- { kind: Service, metadata: { name: bad }, spec: { ports: none } }
- { kind: Secret, metadata: { name: bad }, type: kubernetes.io/tls, data: { tls.crt: 7 } }
- { kind: BackendTLSPolicy, metadata: { name: bad, namespace: bank }, spec: { targetRefs: 7 } }",
    );
    let guarded = |matches: &str| {
        format!("{{ matches: [{matches}], filters: [{GUARD}], backendRefs: [{{ name: a, port: 80 }}] }}")
    };
    let foreign = [
        ("HTTPRoute", guarded("{ path: { type: RegularExpression, value: '.*[.php' } }")),
        ("HTTPRoute", guarded("{ path: { value: /a }, headers: [{ name: h, type: RegularExpression, value: '(' }] }")),
        ("HTTPRoute", guarded(&["{}"; 65].join(", "))),
        ("GRPCRoute", guarded("{ method: { service: pkg.Service } }")),
    ];
    let foreign = foreign.map(|(kind, rule)| {
        let spec = format!("{{ parentRefs: [{{ name: edge, namespace: shop }}], rules: [{rule}] }}");
        yaml(&format!("{{ kind: {kind}, metadata: {{ name: bad, namespace: bank }}, spec: {spec} }}"))
    });
    rules.iter().enumerate().map(route).chain(others.as_array().unwrap().clone()).chain(foreign).collect()
}

/// Objects of `bank` that share hosts with the model's. The last route loses to all of those.
const NEIGHBOURS: &str = "
- { kind: RouteGuard, metadata: { name: g, namespace: bank }, spec: { authenticate: [api_key] } }
- { kind: Service, metadata: { name: a, namespace: bank }, spec: { ports: [{ name: p, port: 80 }] } }
- kind: BackendTLSPolicy
  metadata: { name: p, namespace: bank }
  spec:
    targetRefs: [{ group: '', kind: Service, name: a }]
    validation: { wellKnownCACertificates: System, hostname: a.test }
- kind: GRPCRoute
  metadata: { name: calls, namespace: bank, creationTimestamp: '2019-01-01T00:00:00Z' }
  spec:
    parentRefs: [{ name: edge, namespace: shop }]
    rules: [{ matches: [{ method: { service: pkg.Service } }], backendRefs: [{ name: a, port: 80 }] }]
- kind: HTTPRoute
  metadata: { name: admin, namespace: bank, creationTimestamp: '2019-01-01T00:00:00Z' }
  spec:
    parentRefs: [{ name: edge, namespace: shop }]
    hostnames: [a.x.com]
    rules:
      - matches: [{ path: { type: PathPrefix, value: /admin }, headers: [{ name: h, value: '1' }] }]
        filters: [{ type: ExtensionRef, extensionRef: { group: quorate.dev, kind: RouteGuard, name: g } }]
        backendRefs: [{ name: a, port: 80 }]
- kind: HTTPRoute
  metadata: { name: site, namespace: bank, creationTimestamp: '2021-01-01T00:00:00Z' }
  spec:
    parentRefs: [{ name: edge, namespace: shop }]
    rules: [{ backendRefs: [{ name: a, port: 80 }] }]
- kind: RouteGuard
  metadata: { name: t, namespace: bank }
  spec:
    authenticate: [api_key]
    targetRefs: [{ group: gateway.networking.k8s.io, kind: HTTPRoute, name: vault }]
";

/// The target of the guard `bank/t`.
const VAULT: &str = "{ hostnames: [a.x.com], rules: [{ matches: [{ path: { value: /vault } }], backendRefs: [{ name: a, port: 80 }] }] }";

/// The object with each text of its `spec` misspelt.
fn misspellings(object: &Value) -> Vec<Value> {
    let text = object["spec"].to_string();
    let ends = text.match_indices('"').skip(1).step_by(2);
    let misspelt = |(at, _)| {
        let mut copy = object.clone();
        copy["spec"] = serde_json::from_str(&format!("{}x{}", &text[..at], &text[at..])).unwrap();
        copy
    };
    ends.map(misspelt).collect()
}

#[test]
#[ignore = "generated"]
fn a_fault_in_one_namespace_changes_no_response_of_another() {
    let neighbours = yaml(NEIGHBOURS).as_array().unwrap().clone();
    let mut compared = 0;
    for (seed, object) in (0..).zip(&neighbours) {
        let (mut dice, mut world) = (Dice(seed), World::new());
        Model::new(&mut dice).install(&mut world);
        let alone = Served::new(world.translate());
        let request = |_| {
            let (method, host, path) = (dice.pick(&METHODS), dice.pick(&REQUEST_HOSTS), dice.pick(&REQUEST_PATHS));
            let request = format!("{method} {host}{path}?q={} h={}", dice.pick(&["1", "2"]), dice.pick(&["1", "2"]));
            Some((alone.decide_on("edge+80", &request), request)).filter(|(decision, _)| decision.starts_with("shop."))
        };
        let won = BTreeMap::from_iter((0..200).filter_map(request).map(|(decision, request)| (request, decision)));
        world.apply(NEIGHBOURS).route("bank/vault", VAULT).settle();
        let kind = KubeKind::ALL.into_iter().find(|kind| object["kind"] == kind.kind()).unwrap();
        let key = key(kind, &format!("bank/{}", object["metadata"]["name"].as_str().unwrap()));
        let is_guard = kind == KubeKind::RouteGuard;
        let mistakes =
            closing::mistakes(object).into_iter().chain(misspellings(object).into_iter().filter(|_| is_guard));
        let mistakes = mistakes.map(|it| (it, false));
        for (fault, is_rejected) in mistakes.chain([false, true].map(|is_rejected| (object.clone(), is_rejected))) {
            world.put(fault.clone());
            let rejection = ClusterRejection { message: "no".to_owned(), is_repeated: false };
            world.rejected.extend(is_rejected.then(|| (key.clone(), rejection)));
            let served = Served::new(world.translate());
            for (request, decision) in &won {
                assert_eq!(served.decide_on("edge+80", request), *decision, "{request} beside {fault}");
            }
            compared += won.len();
            assert_ne!(served.decide_on("edge+80", "GET a.x.com/vault"), "bank.a", "{fault}");
            // Without its parent, the route is not this controller's.
            let parent = |it: &Value| {
                ["name", "namespace"].map(|name| it.pointer(&format!("/spec/parentRefs/0/{name}")).cloned())
            };
            if parent(&fault) == parent(object) {
                assert_ne!(served.decide_on("edge+80", "GET a.x.com/admin h=1"), "bank.a", "{fault}");
            }
        }
    }
    assert!(compared > 1000, "{compared}");
}

#[test]
#[ignore = "generated"]
fn generated_routes_decide_as_the_standard_does_even_beside_a_bad_object() {
    let seeds = std::env::var("SEEDS").unwrap_or_else(|_| "0..40".to_owned());
    let (first, last) = seeds.split_once("..").unwrap();
    let (bad, mut forwarded, mut translator) = (bad_objects(), 0, GatewayTranslator::default());
    for seed in first.parse::<u64>().unwrap()..last.parse().unwrap() {
        let (mut dice, mut world) = (Dice(seed), World { translator, ..World::new() });
        let model = Model::new(&mut dice);
        model.install(&mut world);
        let route_statuses = |translation: &GatewayTranslation| {
            let all = translation.all_statuses(&enforced()).into_iter();
            let own = all.filter(|it| it.key.kind == KubeKind::HttpRoute && it.key.name != "bad");
            Vec::from_iter(own.map(|it| it.status))
        };
        world.seconds = 2_000_000_000;
        let alone = world.translate();
        let bad = &bad[usize::try_from(seed).unwrap() % bad.len()];
        world.put(bad.clone());
        world.seconds = 2_000_000_000;
        let beside = world.translate();
        assert_eq!(route_statuses(&alone), route_statuses(&beside), "SEEDS={seed}..{}", seed + 1);
        let both = [Served::new(alone), Served::new(beside)];
        let mut samples: BTreeMap<_, [Option<String>; 2]> = BTreeMap::new();
        for _ in 0..300 {
            let (port, host) = (if dice.below(4) == 0 { 81 } else { 80 }, dice.pick(&REQUEST_HOSTS));
            let (path, method) = (dice.pick(&REQUEST_PATHS), dice.pick(&METHODS));
            let odds = 1 + dice.below(2);
            let (headers, query) = (dice.values(&["h", "i", "j"], odds), dice.values(&["q", "r"], odds));
            let joined = |all: &[(&str, &str)], by: &str| {
                all.iter().fold(String::new(), |text, it| format!("{text}{by}{}={}", it.0, it.1))
            };
            let text = format!("{method} {host}{path}?z{}{}", joined(&query, "&"), joined(&headers, " "));
            let expected =
                model.decide(port, host, &Parts { path, is_exact: true, method: Some(method), headers, query });
            forwarded += usize::from(expected.is_some());
            if let Some(decision) = &expected {
                samples.entry((port, host)).or_default()[usize::from(decision.ends_with("guarded"))] =
                    Some(text.clone());
            }
            // A request that had no route may be closed.
            let compared = if expected.is_none() && bad["metadata"]["namespace"] == "bank" { 1 } else { 2 };
            for served in &both[..compared] {
                let decided = served.decide_on(&format!("edge+{port}"), &text);
                let expected = expected.as_deref().unwrap_or("404");
                assert_eq!(
                    decided,
                    expected,
                    "SEEDS={seed}..{}: {port} {text}\n{}",
                    seed + 1,
                    served.translation.file()
                );
            }
        }
        for ((port, _), pair) in samples {
            let [Some(open), Some(guarded)] = pair else { continue };
            assert!(
                both[0].is_watched(&format!("edge+{port}"), &open, &guarded),
                "SEEDS={seed}..{}: {open}, {guarded}",
                seed + 1
            );
        }
        translator = world.translator;
    }
    assert!(forwarded > 0);
}
