//! Random sequences of changes among a few names, so that resources often collide. Whatever reuses earlier work must
//! give the result of a fresh start.

use super::*;
use crate::{OwnerClaim, Removal, plan_indexed, route::conditions::ConditionInputs};
use machine::{
    Tick,
    owner::Ownable,
    resource::{Change, Document},
};
use proptest::{prelude::*, sample::select};

const BASE: &str = "upstreams: {u0: {targets: [http://a]}, u1: {targets: [http://b]}}
limits: {l0: {rate: 9/s, per: route}, l1: {rate: 9/s, per: route}}
listeners: {n0: {port: 1}, n1: {port: 2, tls: true}}
schemas: {s0: {type: object}}
routes: {r0: {paths: [/first], upstream: u0}}";
const HOSTS: &[&str] = &[
    "",
    "",
    "listeners: [n0],",
    "listeners: [default, n0, n2], hosts: [h.test],",
    "listeners: [n1, n0], hosts: ['*.test'],",
    "hosts: [h.test],",
    "hosts: ['*.test'],",
    "hosts: [h.test, i.test],",
];
const PATHS: &[&str] = &["/a", "/a", "/b, /a", "'/a/{x}'", "'/{x}/b'", "'/a/{*r}'", "'/a{*r}'", "'/{*r}'"];
const MATCHES: &[&str] = &[
    "",
    "methods: [GET],",
    "methods: [PURGE],",
    "match: {query: {v: '1'}},",
    "match: {query: {w: '1'}},",
    "match: {headers: {x-v: '1'}},",
];
const TARGETS: &[&str] = &[
    "upstream: u0",
    "upstream: u0",
    "upstream: u1",
    "upstream: u2",
    "split: {u0: 50, u1: 50}",
    "upstream: u0, mirror: {upstream: u1}",
    "upstream: u0, forward_auth: {upstream: u1}",
];
const OPTIONS: &[&str] = &[
    "",
    "authenticate: [none]",
    "authenticate: [none], limits: [l0]",
    "authenticate: [token]",
    "limits: [l0, l1], cost: 5",
    "limits: [l2]",
    "limits: off",
    "cache: {ttl: 1s}",
    "policies: off",
    "limits: [l0], headers: {request: {set: {X-T: {from: consumer}}}}",
    "cors: {origins: ['*']}",
    "mask: [{find: [email], unless_permitted: SEE-ALL}]",
    "mask: [{find: [iban]}]",
    "mcp: {}, mask: [{find: [card], unless_permitted: SEE-ALL}]",
    "mcp: {}, mask: [{find: [iban]}]",
    "mcp: {}, limits: [l0], log: required, headers: {request: {set: {X-T: a}}}",
    "mcp: {tools: [t]}",
    "mcp: {tools: [u]}, mask: [{find: [iban]}]",
    "validate: {body: s0}",
    "key_headers: [X-Key], attributes: {team: a}",
    "accept_teams: [t0]",
];
const POLICIES: &[&str] = &[
    "permit(principal, action, resource);",
    "permit(principal, action, resource == Route::\"r0\");",
    "permit(principal, action, resource == Route::\"r1\"); forbid(principal, action, resource == Route::\"r2\");",
    "permit(principal in Role::\"a\", action == Action::\"PURGE\", resource) when { resource.team == \"a\" };",
    "forbid(principal, action, resource) unless { context.scheme == \"https\" };",
    "forbid(principal, action, resource) when { context.path like \"/x*\" };",
];
const OTHERS: &[&str] = &[
    "upstreams: {u#: {targets: [http://c]}}",
    "upstreams: {u#: {targets: [http://d]}}",
    "upstreams: {u#: {targets: [http://d], protocol: http2, balance: 'hash:header:X-T'}}",
    "limits: {l#: {rate: 2/s, per: 'header:X-T', scope: node}}",
    "upstreams: {u#: {targets: [http://d], request_headers: {set: {X-T: b}}}}",
    "limits: {l#: {in_flight: 2, per: route}}",
    "limits: {l#: {rate: 2/s, per: route}}",
    "limits: {l#: {rate: 9/s, per: key}}",
    "limits: {l#: {rate: 8/s, per: route}}",
    "listeners: {n#: {port: 2}}",
    "listeners: {n#: {port: 1#, tls: true}}",
    "certificates: {k#: {acme: {domains: [k.test], terms_agreed: true}, listeners: [n#]}}",
    "schemas: {s0: {type: array}}",
    "schemas: {s0: {type: object}}",
    "defaults: {when_isolated: serve}",
    "defaults: {key_headers: [X-Other]}",
    "defaults: {limits: [l#]}",
    "issuers: {i0: {issuer: 'https://id.test', audiences: [api]}}",
    "suspensions: {l#: {after: 10/min, of: [forbidden], for: 10min, per: ip, except: {routes: [r1]}}}",
    "suspensions: {s#: {after: 10/min, statuses: [401], routes: [r#], for: 10min, per: key, mode: shadow}}",
    "consumers: {c#: {roles: [a], plan: free}}",
    "consumers: {c#: {certificates: ['dns:one']}}",
    "consumers: {c#: {certificates: ['dns:one', 'dns:two']}}",
];
/// Only the compiler gets these: the planner would reject most of what the sequences give to a team.
const TEAMS: &[&str] = &["teams: {t#: {targets: [a]}}", "teams: {t#: {targets: [b, 10.0.0.0/8]}}"];

#[derive(Clone, Debug)]
enum SequenceStep {
    Apply(String),
    Delete(Kind, String),
    DeleteConsumer(String),
    /// Writes a document as a newer release might.
    Unreadable(Kind, String),
    /// Gives a resource to an owner, or to none.
    Own(Ownable, Option<String>),
}

/// One section of a file.
fn section() -> impl Strategy<Value = String> {
    let parts = (0..6, select(HOSTS), select(PATHS), select(MATCHES), select(TARGETS), select(OPTIONS));
    let route = parts.prop_map(|(number, hosts, paths, conditions, target, options)| {
        // Tools are called with POST.
        let conditions = if options.starts_with("mcp") && conditions.starts_with("methods") { "" } else { conditions };
        format!("routes: {{r{number}: {{{hosts} paths: [{paths}], {conditions} {target}, {options}}}}}")
    });
    let policy = (0..3, select(POLICIES)).prop_map(|(number, text)| format!("policies: {{p{number}: '{text}'}}"));
    let other = (0..3_u8, select(OTHERS)).prop_map(|(number, text)| text.replace('#', &number.to_string()));
    prop_oneof![8 => route, 1 => policy, 4 => other]
}

fn step() -> impl Strategy<Value = SequenceStep> {
    let kinds =
        [(Kind::Route, 'r'), (Kind::Route, 'r'), (Kind::Upstream, 'u'), (Kind::Limit, 'l'), (Kind::Policy, 'p')];
    let named =
        || (select(kinds.to_vec()), 0..3).prop_map(|((kind, letter), number)| (kind, format!("{letter}{number}")));
    let file = prop::collection::vec(section(), 1..3).prop_map(|mut sections| {
        sections.dedup_by_key(|section| section.split(':').next().map(str::to_owned));
        sections.join("\n")
    });
    prop_oneof![
        20 => file.prop_map(SequenceStep::Apply),
        4 => named().prop_map(|(kind, name)| SequenceStep::Delete(kind, name)),
        1 => (0..3).prop_map(|number| SequenceStep::DeleteConsumer(format!("c{number}"))),
        1 => named().prop_map(|(kind, name)| SequenceStep::Unreadable(kind, name)),
    ]
}

fn step_with_teams() -> impl Strategy<Value = SequenceStep> {
    let kinds =
        [(Kind::Route, 'r'), (Kind::Route, 'r'), (Kind::Upstream, 'u'), (Kind::Policy, 'p'), (Kind::Issuer, 'i')];
    let name = |letter: char, number: u8| Name::new(&format!("{letter}{number}")).unwrap();
    let resource = prop_oneof![
        5 => (select(kinds.to_vec()), 0..3_u8).prop_map(move |((kind, letter), number)| Ownable::Document(kind, name(letter, number))),
        1 => (0..3_u8).prop_map(move |number| Ownable::Consumer(name('c', number))),
    ];
    let owner = prop::option::weighted(0.8, (0..2).prop_map(|number| format!("t{number}")));
    prop_oneof![
        1 => (0..3, any::<bool>()).prop_map(|(number, is_owned)| {
            let route = Ownable::Document(Kind::Route, Name::new(&format!("r{number}")).unwrap());
            SequenceStep::Own(route, is_owned.then(|| "kubernetes".to_owned()))
        }),
        10 => step(),
        6 => (resource, owner).prop_map(|(resource, owner)| SequenceStep::Own(resource, owner)),
        3 => (0..2_u8, select(TEAMS)).prop_map(|(number, text)| SequenceStep::Apply(text.replace('#', &number.to_string()))),
        1 => (0..2).prop_map(|number| SequenceStep::Delete(Kind::Team, format!("t{number}"))),
    ]
}

fn base() -> Registry {
    let empty = Registry { feature_level: machine::FEATURE_LEVEL_MAX, ..Registry::default() };
    let changes = crate::plan(&empty, &crate::parse("f", BASE).unwrap(), false).unwrap().changes;
    empty.preview(&changes, Tick(0)).unwrap()
}

/// Takes a step without the planner's checks, so that references dangle and routes overlap.
fn force(registry: &mut Registry, step: &SequenceStep) {
    registry.revision += 1;
    let revision = registry.revision;
    let mut put = |kind, name: &str, json: String| {
        let document = Document { bytes: json.into_bytes().into(), revision };
        registry.documents.insert((kind, Name::new(name).unwrap()), document);
    };
    match step {
        SequenceStep::Apply(text) => {
            let mut consumers = Vec::new();
            for ((resource_kind, name), resource) in crate::parse("f", text).unwrap().resources {
                match (resource_kind, resource) {
                    (crate::ResourceKind::Document(kind), resource) => put(kind, name.as_str(), resource.json()),
                    (_, Resource::Consumer(spec)) => consumers.push(Change::PutConsumer { name, spec }),
                    _ => {}
                }
            }
            *registry = registry.preview(&consumers, Tick(0)).unwrap();
        }
        SequenceStep::Unreadable(kind, name) if name.ends_with('0') => put(*kind, name, "7".to_owned()),
        SequenceStep::Unreadable(kind, name) => put(*kind, name, r#"{"paths":["/a"],"newer":1}"#.to_owned()),
        SequenceStep::Delete(kind, name) => drop(registry.documents.remove(&(*kind, Name::new(name).unwrap()))),
        SequenceStep::DeleteConsumer(name) => drop(registry.consumers.remove(name.as_str())),
        SequenceStep::Own(resource, Some(owner)) => {
            drop(registry.owners.insert(resource.clone(), Name::new(owner).unwrap()))
        }
        SequenceStep::Own(resource, None) => drop(registry.owners.remove(resource)),
    }
}

/// Everything that requests can observe, without the indexes of routes.
fn observed(compiled: &Compiled) -> Vec<String> {
    let upstream = |upstream: &Arc<CompiledUpstream>| {
        (upstream.name.clone(), upstream.revision, upstream.targets.first().map(|target| target.boundary.clone()))
    };
    let route = |route: &Arc<CompiledRoute>| {
        assert!(Arc::ptr_eq(route, &compiled.routes[route.index]));
        let parts: Vec<_> = route.split.iter().chain(&route.mirror).map(|(one, _)| upstream(one)).collect();
        let first = route.upstream.as_ref().map(|first| first.as_ref().map(upstream));
        let schema = route.validation.as_ref().map(|validation| validation.schema.revision);
        let CompiledRoute { name, policies, mask_policies, limits, key_headers, serves_isolated, .. } = &**route;
        let own = (route.revision(), &route.team, policies, mask_policies, limits, key_headers, serves_isolated);
        format!("{name} {own:?} {first:?} {parts:?} {schema:?} {:?}", route.written())
    };
    let mut lines: Vec<String> = compiled.routes.iter().map(route).collect();
    lines.sort();
    let listeners = ["default", "n0", "n1"].map(|name| crate::document::ListenerName::new(Name::new(name).unwrap()));
    lines.push(format!("{:?}", compiled.listeners));
    for (listener, host) in
        listeners.iter().flat_map(|it| ["h.test", "i.test", "j.test", "other"].map(|host| (it, host)))
    {
        for path in ["/a", "/b", "/ab", "/a/b", "/a/c", "/c/b", "/a/b/c"] {
            for (method, query) in [(Method::GET, None), (Method::PUT, None), (Method::GET, Some("v=1&w=1"))] {
                let inputs = ConditionInputs { query, ..ConditionInputs::default() };
                lines.push(
                    match compiled.table.find_by(
                        crate::table::RouteHost { listener, name: host },
                        path,
                        &method,
                        |route| route.check(path, &inputs),
                    ) {
                        RouteMatch::Route(index) => format!("{host}{path} {}", compiled.routes[index].name),
                        other => format!("{host}{path} {other:?}"),
                    },
                );
            }
            lines.push(format!("{:?}", compiled.vary(crate::table::RouteHost { listener, name: host }, path)));
        }
    }
    let Compiled { features, unrouted_masks, unreadable, suspensions, limits, .. } = compiled;
    let owners = ["dns:one", "dns:two"].map(|certificate| compiled.consumers_by_certificate.get(certificate));
    let masked: Vec<_> = features.masked().map(|route| (&route.name, route.revision())).collect();
    let flags = (features.has_cache(), features.has_cors(), features.credential_headers(), compiled.routes.len());
    let upstreams: Vec<_> = compiled.upstreams.iter().map(upstream).collect();
    lines.push(format!("{:?}", (flags, masked, unrouted_masks, unreadable, suspensions, limits, owners, upstreams)));
    let teams = ["c0", "c1", "c2"].map(|name| compiled.team_of_consumer(&Name::new(name).unwrap()));
    let issuers = compiled.issuers.iter().map(|issuer| compiled.team_of_document(Kind::Issuer, &issuer.settings.name));
    lines.push(format!("{teams:?} {:?}", Vec::from_iter(issuers)));
    lines
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, max_shrink_iters: 100, ..ProptestConfig::default() })]

    #[test]
    #[ignore = "in-process"]
    fn any_sequence_of_changes_compiles_like_a_fresh_start(
        rounds in prop::collection::vec(prop::collection::vec(step_with_teams(), 1..6), 1..16),
    ) {
        let (mut registry, mut compiled) = (base(), Compiled::default());
        for steps in &rounds {
            steps.iter().for_each(|step| force(&mut registry, step));
            compiled = match compiled.has_documents_of(&registry) {
                true => compiled.with_consumers_of(&registry),
                false => Compiled::new(&registry, &compiled),
            };
            prop_assert_eq!(observed(&compiled), observed(&Compiled::new(&registry, &Compiled::default())));
        }
        // The admin service may go back to an older registry.
        let fresh = Compiled::new(&base(), &Compiled::default());
        prop_assert_eq!(observed(&Compiled::new(&base(), &compiled)), observed(&fresh));
    }

    #[test]
    #[ignore = "in-process"]
    fn any_file_is_planned_alike_with_and_without_an_index(steps in prop::collection::vec(step(), 10..40)) {
        let (mut registry, mut index) = (base(), ResourceIndex::default());
        for step in &steps {
            index = index.following(&registry);
            let changes = match step {
                SequenceStep::Apply(text) => {
                    let file = crate::parse("f", text).unwrap();
                    let [part, whole] = [Some(&index), None].map(|index| plan_indexed(index, &registry, &file, &Removal::Nothing, &OwnerClaim::NONE));
                    prop_assert_eq!(format!("{part:#?}"), format!("{whole:#?}"), "{}", text);
                    whole.ok().map(|plan| plan.changes)
                }
                SequenceStep::Delete(kind, name) => crate::delete(&registry, crate::ResourceKind::Document(*kind), name).ok(),
                SequenceStep::DeleteConsumer(name) => crate::delete(&registry, crate::ResourceKind::Consumer, name).ok(),
                SequenceStep::Unreadable(..) | SequenceStep::Own(..) => None,
            };
            registry = registry.preview(&changes.unwrap_or_default(), Tick(0)).unwrap();
        }
    }
}

#[test]
fn a_plan_reads_only_the_documents_around_its_file() {
    let routes: String =
        (0..50).map(|number| format!("  n{number}: {{paths: [/n{number}], upstream: u0}}\n")).collect();
    let file = crate::parse("f", &format!("routes:\n{routes}")).unwrap();
    let registry = base().preview(&crate::plan(&base(), &file, false).unwrap().changes, Tick(0)).unwrap();
    let index = ResourceIndex::default().following(&registry);
    for (text, expected) in [
        ("consumers: {c: {}}", vec![]),
        ("routes: {new: {paths: [/new], upstream: u0, limits: [l1]}}", vec!["l1"]),
        ("routes: {new: {paths: [/n7], upstream: u0}}\nupstreams: {u0: {targets: [http://a]}}", vec!["u0", "n7"]),
    ] {
        let set = resource_set::ResourceSet::around(&crate::parse("f", text).unwrap(), &registry, &index);
        assert_eq!(Vec::from_iter(set.documents.keys().map(|(_, name)| name.as_str())), expected, "{text}");
    }
}

/// Random files rarely hit this: the new route causes an error on a more specific one.
#[test]
fn an_open_route_is_checked_against_the_protected_routes_that_fall_to_it() {
    let guarded = "routes: {guarded: {paths: [/a/b], upstream: u0, match: {query: {v: '1'}}}}";
    let open = crate::parse("f", "routes: {open: {paths: ['/{*r}'], upstream: u0, authenticate: [none]}}").unwrap();
    let mut registry = base();
    for (text, is_ok) in [(guarded, false), ("routes: {between: {paths: ['/a/{x}'], upstream: u1}}", true)] {
        force(&mut registry, &SequenceStep::Apply(text.to_owned()));
        let index = ResourceIndex::default().following(&registry);
        assert_eq!(plan_indexed(Some(&index), &registry, &open, &Removal::Nothing, &OwnerClaim::NONE).is_ok(), is_ok);
    }
}

/// Random sequences rarely hit this.
#[test]
fn a_group_of_tools_follows_the_masks_of_its_base_route() {
    let (mut registry, mut compiled) = (base(), Compiled::default());
    let route = |more: &str| format!("routes: {{r5: {{hosts: [h.test], paths: [/a], upstream: u0, {more}}}}}");
    let group = "routes: {r0: {hosts: [h.test], paths: [/a], upstream: u0, mcp: {tools: [t]}}}".to_owned();
    for (text, masks) in [(group, 0), (route("mcp: {}, mask: [{find: [email]}]"), 1), (route(""), 0)] {
        force(&mut registry, &SequenceStep::Apply(text));
        compiled = Compiled::new(&registry, &compiled);
        assert_eq!(compiled.route_named(&Name::new("r0").unwrap()).unwrap().mask_settings().len(), masks);
    }
}
