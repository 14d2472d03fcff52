//! Searches for work that grows faster than its input and is not charged. Every list and map of the field tables, and
//! every kind of pattern, is grown alone and in pairs. The allocations of reading, planning and compiling must follow
//! the length of the file and the budget's estimate.

use super::*;
use crate::{
    compile::Compiled,
    field::{FieldShape, tables},
    table::RouteTable,
};
use machine::Tick;
use serde_json::{Value as Json, json};

/// Bytes allocated in all for each byte of the file, and for each estimated byte. Most are freed at once.
const PER_FILE_BYTE: i64 = 1_000;
const PER_ESTIMATED_BYTE: i64 = 16;
/// Cedar and the schema validator allocate far more for each byte than the other readers.
const PER_EMBEDDED_BYTE: i64 = 10_000;
/// Allows for collections that double, and for the tables that the difference of a longer text needs.
const SLACK_BYTES: i64 = 96 * 1024;

/// What can grow: its field, its maximum size, and a part of a file. `<<…>>` is repeated, with `#` as a number,
/// `$` as a word and `^` as a status. A part holds fields of the route `r@`, unless it begins with `{`. Routes with `@`
/// in their name are copied for `file.routes`.
#[rustfmt::skip]
const DIMENSIONS: &[(&str, usize, &str)] = &[
    ("file.routes", 200, "{}"),
    ("file.upstreams", 200, "{upstreams: {<<v#: {targets: ['http://a']},>>}}"),
    ("file.consumers", 200, "{consumers: {<<c#: {roles: [a], plan: none},>>}}"),
    ("file.limits", 200, "{limits: {<<m#: {rate: 9/s, per: consumer, plans: {a#: unlimited}},>>}}"),
    ("file.issuers", 200, "{issuers: {<<j#: {issuer: 'https://j#', audiences: [a]},>>}}"),
    ("file.policies", 40, "{policies: {<<p#: 'forbid(principal == Consumer::\"c#\", action, resource);',>>}}"),
    ("file.schemas", 40, "{schemas: {<<s#: {type: object},>>}}"),
    ("file.apis", 40, "{apis: {<<a#: {openapi: 3.1.0, paths: {/a: {get: {}}}},>>}}"),
    ("file.suspensions", 200, "{suspensions: {<<t#: {after: 9/min, of: [forbidden], per: ip, for: 1m},>>}}"),
    ("file.certificates", 200, "{certificates: {<<d#: {acme: {domains: [d#.test], terms_agreed: true}},>>}}"),
    ("file.listeners", 200, "{listeners: {<<la#: {port: 1#},>>}}"),
    ("listeners: route.listeners", 20, "{listeners: {<<lb#: {port: 2#},>>}, routes: {r@: {listeners: [<<lb#,>>]}}}"),
    ("certificate.listeners", 20, "{listeners: {<<lc#: {port: 3#, tls: true},>>}, certificates: {l: {acme: {domains: [l.test], terms_agreed: true}, listeners: [<<lc#,>>]}}}"),
    ("file.owners", 200, "{consumers: {<<o#: {},>>}, owners: {<<team#: [consumer/o#],>>}}"),
    ("file.teams", 200, "{teams: {<<x#: {hosts: [x#.test]},>>}}"),
    ("team.hosts", 200, "{teams: {xa: {hosts: [<<xa#.test,>>]}}}"),
    ("team.prefixes", 200, "{teams: {xb: {prefixes: [<<xb.test/a#,>>]}}}"),
    ("team.targets", 200, "{teams: {xc: {targets: [<<10.0.#.0/24,>>]}}}"),
    ("team.uses", 200, "{upstreams: {<<x#: {targets: ['http://a']},>>}, teams: {xd: {uses: [<<upstream/x#,>>]}}}"),
    ("teams: route.accept_teams", 200, "{teams: {<<xe#: {},>>}, routes: {x@: {paths: [/x@], upstream: u, accept_teams: [<<xe#,>>]}}}"),
    ("defaults.key_headers", 200, "{defaults: {key_headers: [<<'K#: aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa',>>]}}"),
    ("defaults.limits", 8, "{limits: {<<d#: {rate: 9000/s, per: route},>>}, defaults: {limits: [<<d#,>>]}}"),
    ("defaults.errors", 10, "{defaults: {errors: {<<'^': {body: LONG},>>}}}"),
    ("upstream.targets", 200, "{upstreams: {u: {targets: [<<'http://t#',>>]}}}"),
    ("upstream.backup_targets", 50, "{upstreams: {u: {backup_targets: [<<'http://b#',>>]}}}"),
    ("upstream.subject_alt_names", 16, "{upstreams: {ut: {targets: ['https://a'], subject_alt_names: [<<n#.test,>>]}}}"),
    ("addresses.networks", 64, "{upstreams: {ua: {targets: ['http://a'], addresses: {operator: o, networks: [<<10.#.0.0/16,>>]}}}}"),
    ("listener.hosts", 64, "{listeners: {lh: {port: 9, tls: true, hosts: {<<h#.test: [],>>}}}}"),
    ("mirror: route.mirror", 8, "{routes: {mi@: {paths: [/mi@], upstream: u, mirror: [<<{upstream: u},>>]}}}"),
    ("path: match.path", 200, "{routes: {mp@: {paths: ['/mp@/{t}'], upstream: u, match: {path: [<</mp@/t#,>>]}}}}"),
    ("upstream.retry_on", 10, "{upstreams: {u: {retry_on: [<<^,>>]}}}"),
    ("health.statuses", 10, "{upstreams: {uh: {targets: ['http://a'], health: {path: /, statuses: [<<^,>>]}}}}"),
    ("upstream.remove_headers", 200, "{upstreams: {u: {remove_headers: [<<u#,>>]}}}"),
    ("consumer.roles", 30, "{consumers: {c: {roles: [<<a#,>>]}}}"),
    ("consumer.certificates", 8, "{consumers: {c: {certificates: [<<'dns:a#',>>]}}}"),
    ("consumer: attributes", 30, "{consumers: {c: {<<a#: b,>>}}}"),
    ("limit.per", 8, "{limits: {l: {rate: 9/s, max_subjects: 9, per: [<<'header:a#',>>]}}}"),
    ("limit.exempt_networks", 200, "{limits: {x: {rate: 9/s, per: key, exempt_networks: [<<'10.0.0.0/8',>>]}}}"),
    ("limit.unbilled_statuses", 10, "{limits: {ub: {quota: 9/day, per: key, unbilled_statuses: [<<^,>>]}}}"),
    ("limit.plans", 30, "{limits: {n: {rate: 9/s, per: consumer, plans: {<<a#: unlimited,>>}}}}"),
    ("limit.notify_at", 4, "{limits: {q: {quota: 900/day, per: consumer, notify_at: [<<1#%,>>]}}}"),
    ("issuer.allowed_roles", 16, "{issuers: {i: {issuer: 'https://i', audiences: [a], allowed_roles: [<<a#,>>]}}}"),
    ("issuer.audiences", 16, "{issuers: {i: {issuer: 'https://i', audiences: [<<a#,>>]}}}"),
    ("suspension.statuses", 7, "{suspensions: {w: {after: 9/min, statuses: [<<^,>>], per: ip, for: 1m}}}"),
    ("suspension.routes", 20, "{suspensions: {x: {after: 9/min, statuses: [401], per: ip, for: 1m, routes: [<<sr#,>>]}}, routes: {<<sr#: {paths: [/sr#], upstream: u},>>}}"),
    ("except.routes", 20, "{suspensions: {s: {after: 9/min, of: [forbidden], per: ip, for: 1m, except: {routes: [<<e#,>>]}}}, routes: {<<e#: {paths: [/e#], upstream: u},>>}}"),
    ("except.consumers", 20, "{suspensions: {t: {after: 9/min, of: [forbidden], per: consumer, for: 1m, except: {consumers: [<<e#,>>]}}}}"),
    ("except.networks", 20, "{suspensions: {v: {after: 9/min, of: [forbidden], per: ip, for: 1m, except: {networks: [<<10.0.#.0/24,>>]}}}}"),
    ("acme.domains", 100, "{certificates: {d: {acme: {domains: [<<a#.test,>>], terms_agreed: true}}}}"),
    ("respond.headers", 60, "{routes: {f@: {paths: [/f@], respond: {headers: {<<a#: b,>>}}}}}"),
    ("split: route.split", 16, "{upstreams: {<<w#: {targets: ['http://a']},>>}, routes: {s@: {paths: [/s@], split: {<<w#: 1,>>}}}}"),
    ("usage: route.usage", 16, "{limits: {<<g#: {quota: 9/day, per: consumer},>>}, routes: {g@: {paths: [/g@], usage: [<<g#,>>]}}}"),
    ("limits: route.limits", 8, "{limits: {<<k#: {rate: 9000/s, per: key},>>}, routes: {r@: {limits: [<<k#,>>]}}}"),
    ("anonymous: route.anonymous_limits", 8, "{limits: {<<y#: {rate: 9000/s, per: route},>>}, routes: {y@: {paths: [/y@], upstream: u, authenticate: [api_key, anonymous], anonymous_limits: [<<y#,>>]}}}"),
    ("attributes: match.attributes", 16, "{routes: {t@: {paths: [/t@], upstream: u, match: {attributes: {<<t#: a,>>}}}}}"),
    ("claims: match.claims", 16, "{routes: {j@: {paths: [/j@], upstream: u, authenticate: [token], match: {claims: {<<t#: a,>>}}}}}"),
    ("role: match.role", 200, "{routes: {o@: {paths: [/o@], upstream: u, match: {role: [<<t#,>>]}}}}"),
    ("plan: match.plan", 200, "{routes: {n@: {paths: [/n@], upstream: u, match: {plan: [<<t#,>>]}}}}"),
    ("tools: mcp.tools", 200, "{routes: {b@: {paths: [/b@], upstream: u, mcp: {}}, bt@: {paths: [/b@], upstream: u, mcp: {tools: [<<t#,>>]}}}}"),
    ("scopes: mcp.scopes", 200, "{routes: {bs@: {paths: [/bs@], upstream: u, mcp: {resource: 'https://a.test/bs@', scopes: [<<s#,>>]}}}}"),
    ("route.hosts", 200, "hosts: [<<h#.test,>>]"),
    ("route.paths", 200, "paths: [<<'/r@/p#/{id}',>>]"),
    ("route.methods", 200, "methods: [<<M$,>>]"),
    ("route.mask", 20, "mask: [<<{fields: [m#], unless_permitted: SEE-$},>>]"),
    ("route.errors", 10, "errors: {<<'^': {body: a},>>}"),
    ("errors.headers", 16, "errors: {default: {headers: {<<e#: a,>>}}}"),
    ("route.key_headers", 200, "key_headers: [<<k#,>>]"),
    ("route.attributes", 30, "attributes: {<<a#: b,>>}"),
    ("match.headers", 7, "match: {headers: {<<h#: a,>>}}"),
    ("match.query", 6, "match: {query: {<<q#: {regex: 'grown#[0-9]+@'},>>}}"),
    ("params: match.params", 16, "{routes: {p@: {paths: ['/p@<</{p#}>>'], upstream: u, match: {params: {<<p#: a,>>}}}}}"),
    ("header_changes.set", 20, "headers: {request: {set: {<<s#: a,>>}}}"),
    ("header_changes.set_if_absent", 20, "headers: {request: {set_if_absent: {<<t#: a,>>}}}"),
    ("header_changes.append", 20, "headers: {request: {append: {<<p#: a,>>}}}"),
    ("header_changes.remove", 60, "headers: {response: {remove: [<<u#,>>]}}"),
    ("mask.fields", 60, "mask: [{fields: [<<a.f#,>>]}]"),
    ("mask.headers", 60, "mask: [{headers: [<<m#,>>]}]"),
    ("mask.unless_roles", 60, "mask: [{fields: [a], unless_roles: [<<r#,>>]}]"),
    ("cache.vary", 16, "cache: {vary: [<<v#,>>]}"),
    ("cache.ignore_headers", 16, "cache: {ignore_headers: [<<i#,>>]}"),
    ("compress.types", 20, "compress: {types: [<<text/a#,>>]}"),
    ("cors.origins", 200, "cors: {origins: [<<'https://o#.test',>>]}"),
    ("cors.methods", 200, "cors: {origins: ['https://m.test'], methods: [<<M$,>>]}"),
    ("cors.headers", 200, "cors: {origins: ['https://h.test'], headers: [<<h#,>>]}"),
    ("cors.expose", 200, "cors: {origins: ['https://e.test'], expose: [<<e#,>>]}"),
    ("firewall.exclude", 60, "firewall: {exclude: [<<{tags: [a#]},>>]}"),
    ("exclusion.rules", 60, "firewall: {exclude: [{rules: [<<9421#,>>]}]}"),
    ("exclusion.tags", 60, "firewall: {exclude: [{tags: [<<t#,>>]}]}"),
    ("exclusion.targets", 60, "firewall: {exclude: [{tags: [a], targets: [<<'ARGS:a#',>>]}]}"),
    ("forward_auth.copy_headers", 30, "forward_auth: {upstream: u, copy_headers: [<<c#,>>]}"),
    ("forward_auth.client_headers", 30, "forward_auth: {upstream: u, client_headers: [<<c#,>>]}"),
    ("prices: cost.prices", 200, "{limits: {z: {quota: 9000000/day, per: key}}, routes: {c@: {paths: [/c@], upstream: u, limits: [z], cost: {preset: openai, prices: {<<m#: [1, 2],>>}}}}}"),
    ("route: values of a condition", 200, "match: {query: {v: [<<a#,>>]}}"),
    ("route: segments of a path", 29, "paths: ['/r@/{id}<</s#>>']"),
    ("route: labels of a host", 60, "hosts: ['<<a.>>test']"),
    ("route: repetitions in an expression", 40, "match: {query: {e: {regex: '@<<g[a-z]{9}>>'}}}"),
    ("route: names in the path of a mask", 8, "mask: [{fields: ['<<a#.>>b']}]"),
    ("route: segments of a rewrite", 29, "rewrite: {path: '<</a#>>'}"),
    ("file.policies: statements", 40, "{policies: {p: '<<permit(principal == Consumer::\"c#\", action, resource);>>'}}"),
];

const STATUSES: [&str; 10] = ["400", "401", "403", "404", "405", "413", "429", "502", "503", "504"];

/// Lists that have a few fixed members, or at most eight numbers.
const SHORT: [&str; 7] = [
    "route.authenticate",
    "route.cost",
    "all_of.all",
    "cost.reserve",
    "cost.settle",
    "issuer.algorithms",
    "issuer.public_keys",
];

fn repeated(part: &str, count: usize) -> String {
    let part = part.replace("LONG", &"a".repeat(1_000));
    let letters = |number: usize| String::from_iter([number / 26, number % 26].map(|at| char::from(b'A' + at as u8)));
    let piece = |piece: &str| match piece.split_once(">>") {
        Some((item, rest)) => {
            let one = |number: usize| {
                item.replace('#', &number.to_string())
                    .replace('^', STATUSES[number % STATUSES.len()])
                    .replace('$', &letters(number))
            };
            (0..count).map(one).collect::<String>() + rest
        }
        None => piece.to_owned(),
    };
    part.split("<<").map(piece).collect()
}

fn merge(into: &mut Json, part: Json) {
    match (into, part) {
        (Json::Object(into), Json::Object(part)) => {
            part.into_iter().for_each(|(key, value)| merge(into.entry(key).or_insert(Json::Null), value));
        }
        (Json::Array(into), Json::Array(part)) => into.extend(part),
        (into, part) => *into = part,
    }
}

/// A file in which these dimensions have these sizes.
fn file(sizes: &[(usize, usize)]) -> Json {
    let mut file = json!({
        "upstreams": {"u": {"targets": ["http://u"]}},
        "routes": {"r@": {"paths": ["/r@/{id}"], "upstream": "u"}},
    });
    for (dimension, size) in sizes {
        let part = repeated(DIMENSIONS[*dimension].2, *size);
        let part = if part.starts_with('{') { part } else { format!("{{routes: {{r@: {{{part}}}}}}}") };
        let tree = crate::tree::read("f", &part).unwrap_or_else(|error| panic!("{part}: {error}"));
        merge(&mut file, crate::tree::to_json(&tree).unwrap());
    }
    let copies = sizes.iter().find(|(dimension, _)| *dimension == 0).map_or(1, |(_, size)| *size);
    let routes = file["routes"].to_string();
    for copy in 0..copies {
        let copy: Json = serde_json::from_str(&routes.replace('@', &copy.to_string())).unwrap();
        file["routes"].as_object_mut().unwrap().extend(copy.as_object().unwrap().clone());
    }
    file["routes"].as_object_mut().unwrap().retain(|name, _| !name.contains('@'));
    file
}

/// The bytes that a file makes a node allocate, and the bytes that its length and its estimate allow.
fn measure(sizes: &[(usize, usize)]) -> Result<[i64; 2], String> {
    let (file, mut estimate, mut result) = (file(sizes), 0, Ok(()));
    let text = file.to_string();
    let memory = allocation_counter::measure(|| {
        result = crate::parse("f", &text).and_then(|file| {
            let registry = Registry { feature_level: machine::FEATURE_LEVEL_MAX, ..Registry::default() };
            let changes = crate::plan(&registry, &file, false)?.changes;
            let compiled = Compiled::new(&registry.preview(&changes, Tick(0)).unwrap(), &Compiled::default());
            for route in compiled.routes.iter().map(|route| &route.source.1) {
                let expressions = route.conditions.iter().flat_map(|all| all.expressions());
                estimate += expressions.map(|one| one.bytes()).sum::<usize>();
                estimate += RouteTable::bytes_of(route);
            }
            Ok(())
        });
    });
    result.map_err(|errors| errors[0].to_string())?;
    let embedded = ["policies", "schemas", "apis"].iter().filter_map(|section| file.get(section));
    let embedded: usize = embedded.map(|section| section.to_string().len()).sum();
    let allowed = [(text.len(), PER_FILE_BYTE), (embedded, PER_EMBEDDED_BYTE), (estimate, PER_ESTIMATED_BYTE)];
    Ok([memory.bytes_total as i64, allowed.iter().map(|(bytes, factor)| *bytes as i64 * factor).sum()])
}

fn grows(shape: &FieldShape) -> bool {
    match shape {
        FieldShape::List(item) => !matches!(item, FieldShape::Choice(_)),
        FieldShape::Map(_) => true,
        FieldShape::Either(shapes) => shapes.iter().any(grows),
        _ => false,
    }
}

#[test]
fn every_list_and_map_of_the_field_tables_is_grown() {
    let fields = tables().into_iter().flat_map(|table| table.fields.iter().map(move |field| (table.name, field)));
    let mut growing: Vec<_> =
        fields.filter(|(_, field)| grows(&field.shape)).map(|(of, it)| format!("{of}.{}", it.name)).collect();
    let is_grown = |field: &str| DIMENSIONS.iter().any(|(name, ..)| name.rsplit(' ').next() == Some(field));
    // The map in `chain` is `{ file: … }`.
    growing.retain(|field| !is_grown(field) && !SHORT.contains(&field.as_str()) && field != "certificate.chain");
    assert!(growing.is_empty(), "add these to DIMENSIONS: {growing:?}");
}

#[test]
#[ignore = "in-process"]
fn work_grows_no_faster_than_the_file_or_the_budget() {
    let mut faults = Vec::new();
    let mut judge = |what: String, [used, allowed]: [i64; 2]| {
        if used > allowed.max(0) + SLACK_BYTES {
            faults.push(format!("{what}: {used} more bytes were allocated, and {allowed} are allowed"));
        }
    };
    let (mut alone, mut invalid) = (Vec::new(), Vec::new());
    let paired_size = |dimension: usize| DIMENSIONS[dimension].1.min(20);
    for (dimension, (name, most, _)) in DIMENSIONS.iter().enumerate() {
        // The first run also builds what a process builds once.
        let sizes = [2, (most / 10).max(2), *most, paired_size(dimension)];
        match sizes.into_iter().map(|size| measure(&[(dimension, size)])).collect::<Result<Vec<_>, _>>() {
            Ok(all) => {
                judge((*name).to_owned(), [0, 1].map(|at| all[2][at] - all[1][at]));
                alone.push(all[3]);
            }
            Err(error) => {
                invalid.push(format!("{name}: {error}"));
                alone.push([0; 2]);
            }
        }
    }
    let (base, mut pairs) = (measure(&[]).unwrap(), 0);
    // Parts of different resources meet through the number of routes, consumers or limits, or through a policy.
    let is_of_route = |dimension: usize| !DIMENSIONS[dimension].2.starts_with('{');
    let name = |dimension: usize| DIMENSIONS[dimension].0;
    let meets = |one: usize, other: usize| match name(one) {
        "file.routes" => true,
        "file.consumers" | "file.limits" => !is_of_route(other),
        "file.policies" => ["route.mask", "route.methods", "route.attributes", "route.paths"].contains(&name(other)),
        _ => is_of_route(one) && is_of_route(other),
    };
    for (one, other) in (0..DIMENSIONS.len()).flat_map(|other| (0..other).map(move |one| (one, other))) {
        let both = meets(one, other).then(|| measure(&[one, other].map(|it| (it, paired_size(it)))));
        // Some options exclude each other.
        let Some(Ok(both)) = both else { continue };
        let product = [0, 1].map(|at| both[at] - alone[one][at] - alone[other][at] + base[at]);
        judge(format!("{} with {}", name(one), name(other)), product);
        pairs += 1;
    }
    faults.extend(invalid);
    assert!(faults.is_empty() && pairs > 500, "{pairs} pairs: {faults:#?}");
}
