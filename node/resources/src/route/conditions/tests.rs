//! Conditions and prefixes that end inside a segment, from the resource file to the lookup.

use super::*;
use crate::{compile::Compiled, table::RouteMatch};
use http::HeaderMap;
use machine::{
    Name, Registry,
    resource::{Change, Document, Kind},
};

/// A file with one open route for each `name: fields` line.
fn file(routes: &str) -> String {
    let route = |line: &str| {
        let (name, fields) = line.trim().split_once(": ").unwrap();
        let open = if fields.contains("authenticate") { "" } else { "authenticate: [none]," };
        format!("  {name}: {{ {fields}, {open} policies: off, upstream: u }}\n")
    };
    format!("upstreams: {{ u: {{ targets: [http://a] }} }}\nroutes:\n{}", routes.lines().map(route).collect::<String>())
}

fn registry(text: &str) -> Registry {
    let mut registry = Registry::default();
    for change in crate::plan(&registry, &crate::parse("f", text).unwrap(), false).unwrap().changes {
        if let Change::PutDocument { kind, name, bytes } = change {
            registry.documents.insert((kind, name), Document { bytes, revision: 1 });
        }
    }
    registry
}

fn compiled(routes: &str) -> Compiled {
    Compiled::new(&registry(&file(routes)), &Compiled::default())
}

/// The errors, or else the warnings.
fn remarks(routes: &str) -> Vec<String> {
    let planned = crate::parse("f", &file(routes)).and_then(|file| crate::plan(&Registry::default(), &file, false));
    let remarks = planned.map_or_else(|errors| errors, |plan| plan.warnings);
    remarks.iter().map(|one| format!("{}: {}", one.field, one.message)).collect()
}

/// The result for `METHOD URL`, followed by headers after `|`.
fn found(compiled: &Compiled, request: &str) -> String {
    let mut lines = request.split('|');
    let (method, url) = lines.next().unwrap().split_once(' ').unwrap();
    let uri: http::Uri = url.parse().unwrap();
    let header = |(name, value): (&str, &str)| (name.parse::<HeaderName>().unwrap(), value.parse().unwrap());
    let headers: HeaderMap = lines.map(|line| header(line.split_once(':').unwrap())).collect();
    let is_tls = uri.scheme_str() == Some("https");
    let is_trusted = headers.contains_key("trusted");
    let inputs = ConditionInputs {
        headers: Some(&headers),
        query: uri.query(),
        is_tls,
        is_trusted,
        ..ConditionInputs::default()
    };
    let (host, path) = (uri.host().unwrap_or_default(), uri.path());
    match compiled.table.find_by(crate::table::RouteHost::of_settings(host), path, &method.parse().unwrap(), |route| {
        route.check(path, &inputs)
    }) {
        RouteMatch::Route(index) => compiled.routes[index].name.to_string(),
        RouteMatch::OtherMethods(methods) => format!("only {methods:?}"),
        RouteMatch::Ambiguous(_) if inputs.readings.is_exhausted() => "exhausted".to_owned(),
        RouteMatch::Ambiguous(_) => "ambiguous".to_owned(),
        RouteMatch::Nothing => "nothing".to_owned(),
    }
}

fn assert_found(compiled: &Compiled, cases: &[(&str, &str)]) {
    for (request, expected) in cases {
        assert_eq!(found(compiled, request), *expected, "{request}");
    }
}

#[test]
fn more_conditions_win_then_values_then_expressions() {
    let compiled = compiled(
        "a: paths: [/x]
         b: paths: [/x], match: { headers: { V: { present: true } } }
         c: paths: [/x], match: { headers: { V: { regex: '[0-9]|10' } } }
         d: paths: [/x], match: { headers: { V: ['2', '3'] } }
         e: paths: [/x], match: { headers: { V: { present: true } }, query: { beta: { present: true } } }
         f: paths: [/x], match: { headers: { W: '1' } }",
    );
    assert_found(
        &compiled,
        &[
            ("GET /x", "a"),
            ("GET /x|v:", "b"),
            ("GET /x|v:11", "b"),
            ("GET /x|v:10", "c"),
            ("GET /x|v:3", "d"),
            ("GET /x?beta|v:3", "e"),
            ("GET /x|w:1", "f"),
            ("GET /x|w:1|v:2", "d"),
        ],
    );
}

#[test]
fn a_route_whose_conditions_fail_counts_as_absent() {
    let compiled = compiled(
        "literal: hosts: [a.test], paths: [/o/7], methods: [GET], match: { query: { l: '1' } }
         number: hosts: [a.test], paths: ['/o/{id}'], match: { params: { id: { regex: '[0-8]+|é' } } }
         rest: hosts: [a.test], paths: ['/o/{*rest}'], match: { headers: { R: '1' } }
         below: hosts: ['*.test'], paths: ['/o/{id}'], match: { scheme: https }
         any: paths: ['/o/{id}'], methods: [GET]
         put: paths: ['/o/{id}'], methods: [PUT], match: { headers: { P: '1' } }",
    );
    assert_found(
        &compiled,
        &[
            ("GET http://a.test/o/7?l=%31", "literal"),
            ("PUT http://a.test/o/7?l=1", "only [GET]"),
            ("PUT http://a.test/o/7", "number"),
            ("GET http://a.test/o/%C3%A9", "number"),
            ("GET http://a.test/o/9|r:1", "rest"),
            ("GET https://a.test/o/9", "below"),
            ("GET http://a.test/o/9", "any"),
            ("PUT http://a.test/o/9", "only [GET]"),
            ("POST http://a.test/o/9|p:1", "only [PUT, GET]"),
            ("GET http://a.test/o/9/x", "nothing"),
            ("GET http://a.test/o/9|x-forwarded-proto:https", "any"),
            ("GET https://a.test/o/9|trusted:", "below"),
        ],
    );
    assert_eq!(compiled.vary(crate::table::RouteHost::of_settings("a.test"), "/o/7").unwrap(), "p, r");
    assert_eq!(compiled.vary(crate::table::RouteHost::of_settings("other"), "/o/7").unwrap(), "p");
    assert_eq!(compiled.vary(crate::table::RouteHost::of_settings("other"), "/x"), None);
}

#[test]
fn readings_that_disagree_are_ambiguous() {
    let compiled = compiled(
        "open: paths: ['/{*rest}']
         header: paths: [/h], match: { headers: { X-Mode: admin } }
         both: paths: [/b], match: { headers: { X-Mode: admin, Y: '1' } }
         cookie: paths: [/c], match: { headers: { Cookie: { regex: 'a=1; .*' } } }
         query: paths: [/q], match: { query: { the_mode: { regex: 'ad min.*' } } }
         present: paths: [/p], match: { query: { debug: { present: true } } }",
    );
    assert_found(
        &compiled,
        &[
            ("GET /h|X-MODE:admin", "header"),
            ("GET /h|x-mode:Admin", "open"),
            ("GET /h|x-mode:a|x-mode:b|x_mode:c", "open"),
            ("GET /h|x-mode:a|x-mode:admin", "ambiguous"),
            ("GET /h|x-mode:admin|x-mode:admin", "ambiguous"),
            ("GET /h|x_mode:admin", "ambiguous"),
            ("GET /h|x~mode:admin", "ambiguous"),
            ("GET /h|x-mode:admin|connection:close, X-Mode", "ambiguous"),
            ("GET /b|x_mode:admin", "open"),
            ("GET /c|cookie:a=1|cookie:b=2", "cookie"),
            ("GET /q?the%5Fmode=%61d+min", "query"),
            ("GET /q?the_mode=ad%20min%0A%FF", "query"),
            ("GET /q?the_mode=ad%2Bmin&a=1&a=2", "open"),
            ("GET /q?the_mode=x&the_mode=ad+min", "ambiguous"),
            ("GET /q?a=1;the_mode=ad+min", "ambiguous"),
            ("GET /q?THE_MODE=ad+min", "ambiguous"),
            ("GET /q?+the.mode[]=ad+min", "ambiguous"),
            ("GET /p?debug&debug=2", "present"),
            ("GET /p?debugger", "open"),
        ],
    );
}

#[test]
fn a_prefix_may_end_inside_a_segment() {
    let compiled = compiled(
        "root: paths: ['/{*rest}']
         short: paths: ['/adm{*rest}']
         long: paths: ['/admin{*rest}']
         below: paths: ['/admin/{*rest}']
         tenant: paths: ['/{tenant}/{*rest}']
         exact: paths: [/admin.txt]",
    );
    assert_found(
        &compiled,
        &[
            ("GET /ad", "root"),
            ("GET /adm", "short"),
            ("GET /admin", "long"),
            ("GET /admin.json", "long"),
            ("GET /admins/x", "long"),
            ("GET /admin/", "below"),
            ("GET /ad/x", "tenant"),
            ("GET /admin.txt", "exact"),
        ],
    );
}

#[test]
fn the_rest_of_a_prefix_is_rewritten() {
    let compiled = compiled(
        "a: paths: ['/{id}/@a{*rest}'], rewrite: { path: '/v2/{id}/{rest}' }
         b: paths: ['/b{*rest}'], rewrite: { path: '/v2{*rest}' }
         c: paths: ['/c/{*rest}'], rewrite: { path: '/v2{*rest}' }
         d: paths: ['/d/{id}/auth{*rest}'], rewrite: { path: '/{id}/auth{*rest}' }
         e: paths: ['/e/auth{*rest}'], rewrite: { path: '/v2/auth/{rest}' }",
    );
    for (route, spelled, rewritten, prefixes, alike) in [
        (0, "/7/@a", "/v2/7/", Some(("/7/@a", "/v2/7")), None),
        (0, "/7/%40a/%40x", "/v2/7/%40x", Some(("/7/@a", "/v2/7")), None),
        (0, "/7/@ax/y", "/v2/7/x/y", None, Some("/7/@a/x/y")),
        (1, "/b", "/v2", Some(("/b", "/v2")), None),
        (1, "/b/x", "/v2/x", Some(("/b", "/v2")), None),
        (1, "/b.json", "/v2.json", None, None),
        (2, "/c/x", "/v2x", None, None),
        (3, "/d/7/auth/x", "/7/auth/x", Some(("/d", "")), None),
        (3, "/d/7/auth.json", "/7/auth.json", Some(("/d", "")), None),
        (4, "/e/auth/x", "/v2/auth/x", Some(("/e", "/v2")), None),
        (4, "/e/authx", "/v2/auth/x", None, Some("/e/auth/x")),
    ] {
        let (route, path) = (&compiled.routes[route], spelled.replace("%40", "@"));
        assert_eq!(route.rewritten(&path, spelled).unwrap(), rewritten);
        let prefixes = prefixes.map(|(removed, added): (&str, &str)| (removed.to_owned(), added.to_owned()));
        assert_eq!(route.replaced_prefix(&path), prefixes, "{path}");
        assert_eq!(route.rewritten_alike(&path).as_deref(), alike, "{path}");
    }
}

#[test]
fn invalid_conditions_are_reported_with_their_place() {
    let many: Vec<String> = (0..=CONDITIONS_MAX).map(|number| format!("q{number}: a")).collect();
    for (conditions, expected) in [
        ("", ": at least one condition is required"),
        ("header: {}", ".header: unknown field `header`; did you mean `headers`?"),
        ("headers: { V: 2 }", ".headers.V: must be text"),
        ("headers: { V: [] }", ".headers.V: the list is empty"),
        ("headers: { V: a, v: b }", ".headers.v: duplicate condition on the header v"),
        ("headers: { X-Forwarded-Proto: https }", ".headers.X-Forwarded-Proto: \"X-Forwarded-Proto\" is a reserved"),
        ("query: { v: { regex: a, present: true } }", ".query.v: must have exactly one of"),
        ("query: { v: { regex: 'a)|(b' } }", ".query.v.regex: invalid regular expression: unopened group"),
        ("query: { v: { regex: '(a{999}){999}' } }", ".query.v.regex: the regular expression is too complex"),
        (&format!("query: {{ v: {} }}", "a".repeat(513)), ".query.v: too long: 513 bytes"),
        (&format!("query: {{ {} }}", many.join(", ")), ": too many conditions"),
        ("params: { other: a }", ".params.other: {other} is not a parameter of the path /{id}"),
        ("params: { id: { present: true } }", ".params.id: a path parameter is always present"),
        ("scheme: ws", ".scheme: must be http or https"),
    ] {
        let remarks = remarks(&format!("r: paths: ['/{{id}}'], match: {{ {conditions} }}"));
        assert!(remarks.len() == 1 && remarks[0].starts_with(&format!("routes.r.match{expected}")), "{remarks:?}");
    }
}

#[test]
fn ties_and_open_fallbacks_are_reported() {
    let route = |name: &str, conditions: &str| format!("{name}: paths: ['/{{id}}'], match: {{ {conditions} }}\n");
    let pair = |one, other| route("a", one) + &route("b", other);
    let guarded = "a: paths: ['/x/{id}'], authenticate: [api_key], match: { query: { v: a } }\nb: paths: ['/{*r}']";
    let crowd = (0..257).map(|number| route(&format!("r{number:03}"), &format!("query: {{ v: v{number} }}")));
    for (routes, expected) in [
        (pair("headers: { V: a }", "headers: { V: b }"), ""),
        (pair("headers: { V: { present: true } }", "headers: { V: { present: false } }"), ""),
        (pair("params: { id: a }", "params: { id: [b, c] }"), ""),
        (pair("headers: { V: a }", "headers: { v: [a] }"), "ambiguous: route"),
        (pair("headers: { V: a }", "headers: { V: [a, b] }"), "and then goes to \"a\""),
        (pair("headers: { V: a }", "query: { V: b }"), "and then goes to \"a\""),
        (guarded.to_owned(), "without a credential, through the route \"b\""),
        (format!("{guarded}\nc: paths: ['/x/{{id}}'], authenticate: [api_key]"), ""),
        // An authorization service protects a route too.
        (guarded.replace("authenticate: [api_key]", "forward_auth: { upstream: u }"), "through the route \"b\""),
        (format!("{guarded}, forward_auth: {{ upstream: u }}"), ""),
        (crowd.collect(), "routes.r256.match: too many routes"),
    ] {
        let remarks = remarks(&routes);
        assert!(remarks.is_empty() == expected.is_empty(), "{routes}: {remarks:?}");
        assert!(remarks.iter().all(|remark| remark.contains(expected)), "{routes}: {remarks:?}");
    }
}

#[test]
fn conditions_are_stored_in_one_form_and_exported() {
    let stored = registry(&file(
        r"r: paths: ['/{id}'], match: { scheme: https, query: { b: ['2', 'no', '2'], a: ['1'] }, params: { id: { regex: '\d+' } }, headers: { X-V: { present: false } } }",
    ));
    let json = String::from_utf8(stored.document(Kind::Route, &Name::new("r").unwrap()).unwrap().bytes.to_vec());
    let expected = r#""match":{"headers":{"x-v":{"present":false}},"params":{"id":{"regex":"\\d+"}},"query":{"a":"1","b":["2","no"]},"scheme":"https"}"#;
    assert!(json.as_ref().unwrap().contains(expected), "{json:?}");
    let exported = crate::parse("f", &crate::export(&stored)).unwrap();
    assert!(crate::plan(&stored, &exported, true).unwrap().changes.is_empty());
}

#[test]
fn an_unreadable_route_keeps_every_request_that_could_be_its_own() {
    let mut registry =
        registry(&file("open: paths: ['/{*rest}']\nother: paths: [/a, /b], match: { query: { o: '1' } }"));
    for (name, json) in [
        ("known", r#"{"paths":["/a"],"match":{"query":{"v":"1"}},"upstream":"u","newer":1}"#),
        ("get", r#"{"paths":["/b"],"methods":["GET"],"match":{"newer":1},"upstream":"u"}"#),
        ("unknown", r#"{"paths":["/b"],"match":{"query":{"v":"1"},"newer":1},"upstream":"u"}"#),
    ] {
        let document = Document { bytes: json.as_bytes().into(), revision: 2 };
        registry.documents.insert((Kind::Route, Name::new(name).unwrap()), document);
    }
    let compiled = Compiled::new(&registry, &Compiled::default());
    assert_found(
        &compiled,
        &[("GET /a?v=1", "known"), ("GET /a", "open"), ("GET /b?o=1", "get"), ("PUT /b?o=1", "unknown")],
    );
    assert!(compiled.routes.iter().filter(|route| route.upstream.is_err()).count() == 3);
}

#[test]
fn every_known_reading_of_a_query_is_tested() {
    let compiled = compiled(
        "open: paths: ['/{*rest}']
         absent: paths: [/a], match: { query: { task: { present: false } } }
         value: paths: [/v], match: { query: { task: drop } }
         nested: paths: [/n], match: { query: { 'f[a]': '1' } }",
    );
    for name in [
        "[task]",
        "%5Btask%5D",
        "[[task]]",
        "]task",
        "task]",
        "[task][a]",
        "task%00x",
        "!task",
        "?task",
        "t%u0061sk",
        "ta%C5%BFk",
    ] {
        assert_found(&compiled, &[(&format!("GET /a?{name}=1"), "ambiguous")]);
    }
    for query in ["f.a=1", "[f][a]=1", "f[a][]=1", "f[a]x=1", "f[%27a%27]=1", "f[a=1", "f[a]=1&f=2", "f[a]=1&F.A=2"] {
        assert_found(&compiled, &[(&format!("GET /n?{query}"), "ambiguous")]);
    }
    assert_found(
        &compiled,
        &[
            ("GET /a?tasks=1&a[task]=1&_task=1&=&[]=", "absent"),
            ("GET /n?f[a]=1&f[b]=2", "nested"),
            ("GET /n?f%5Ba%5D=1", "nested"),
            ("GET /n?f[b]=1&f=1", "open"),
            ("GET /v?task=dr%u006Fp", "ambiguous"),
            ("GET /v?task=%u00&task=%u", "open"),
            (&format!("GET /v?{}task=drop", "a&".repeat(999)), "value"),
            (&format!("GET /v?{}task=drop", "a&".repeat(1_000)), "ambiguous"),
        ],
    );
}

#[test]
fn a_header_that_the_gateway_drops_counts_as_absent() {
    for (name, from_proxy) in
        [("x-http-method-override", "open"), ("x-original-url", "open"), ("x_real_ip", "open"), ("x-real-ip", "tested")]
    {
        let routes = format!("open: paths: [/]\ntested: paths: [/], match: {{ headers: {{ {name}: a }} }}");
        let (sent, trusted) = (format!("GET /|{name}:a"), format!("GET /|{name}:a|trusted:"));
        assert_found(&compiled(&routes), &[(&sent, "open"), (&trusted, from_proxy)]);
        let is_warned = remarks(&routes).iter().any(|remark| remark.contains("always counts as absent"));
        assert_eq!(is_warned, from_proxy == "open", "{name}");
    }
}

#[test]
fn a_request_is_parsed_once_for_all_routes_and_its_steps_are_bounded() {
    let routes = |count: usize, conditions: &str| {
        let route = |number: usize| {
            format!("r{number}: paths: [/], match: {{ {} }}\n", conditions.replace('#', &number.to_string()))
        };
        compiled(&(0..count).map(route).collect::<String>())
    };
    let values = String::from_iter((0..900).map(|number| format!("v={number};a&")));
    let headers = String::from_iter((0..90).map(|number| format!("|v:{number}|connection:a{number}")));
    for (conditions, request) in
        [("query: { v: a# }", format!("GET /?{values}")), ("headers: { v: a# }", format!("GET /{headers}"))]
    {
        let allocated = |compiled: Compiled| {
            allocation_counter::measure(|| assert_found(&compiled, &[(&request, "nothing")])).bytes_total
        };
        let (one, many) = (allocated(routes(1, conditions)), allocated(routes(256, conditions)));
        assert!(many < one + 256 * 256, "{many} bytes with 256 routes, and {one} with one");
    }
    let searching = routes(256, "query: { v: { regex: 'a#.*' } }, headers: { cookie: { regex: '.*c=1.*' } }");
    let cookie = format!("|cookie:c=1{}", "x".repeat(8_000));
    assert_found(
        &searching,
        &[(&format!("GET /?v=b{cookie}"), "nothing"), (&format!("GET /?{values}{cookie}"), "exhausted")],
    );
}

#[test]
fn a_pair_may_be_split_elsewhere_or_ignored() {
    let compiled = compiled(
        "open: paths: ['/{*rest}']
         value: paths: [/v], match: { query: { role: admin } }
         present: paths: [/p], match: { query: { preview: { present: true } } }",
    );
    for request in ["v?role[x=y]=admin", "v?role%5Bx=y%5d=admin", "p?preview=1]=x", "p?preview=%zz", "p?preview=1%"] {
        assert_found(&compiled, &[(&format!("GET /{request}"), "ambiguous")]);
    }
    assert_found(&compiled, &[("GET /p?preview=a==&b=%zz&c=]=", "present"), ("GET /v?role[x=y]=user", "open")]);
}

#[test]
#[ignore = "in-process"]
fn a_search_is_charged_by_what_a_value_can_make_it_cost() {
    for (count, expression, bytes, expected) in [
        (20, ".*a.{60}#", 2_000, "exhausted"),
        (20, ".*a.{60}#", 200, "nothing"),
        (20, "(.*; *)?city=(?u:(?i:münchen|köln|düsseldorf|nürnberg))-#(;.*)?", 8_000, "nothing"),
        (256, "(?i)(.*; *)?tenant=customer-#-[0-9a-f]{32}(;.*)?", 8_000, "nothing"),
    ] {
        let route = |number: usize| {
            let regex = expression.replace('#', &number.to_string());
            format!("r{number}: paths: [/], match: {{ headers: {{ cookie: {{ regex: '{regex}' }} }} }}\n")
        };
        let compiled = compiled(&(0..count).map(route).collect::<String>());
        assert_eq!(found(&compiled, &format!("GET /|cookie:{}", "x".repeat(bytes))), expected, "{expression}");
    }
}
