//! The boundary of teams, as the planner keeps it.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "a test fails by panicking")]

use machine::{
    FEATURE_LEVEL_MAX, Name, Registry, Tick, Wall,
    resource::{Change, Kind},
    secret::StoredSecret,
    team::TeamItem,
};
use resources::{ChangePlan, OwnerClaim, PlanError, Removal, ResourceKind};
use std::sync::Arc;

const PLATFORM: &str = "
teams:
  shop: { hosts: ['*.shop.example'], prefixes: [api.example/shop], targets: [10.1.0.0/16, '*.shop.internal'], uses: [limit/flood, issuer/own] }
  bank: { hosts: [bank.example], targets: [10.2.0.0/16] }
limits:
  flood: { rate: 100/s, per: ip, max_subjects: 100 }
  by-org: { rate: 100/s, per: 'attribute:org' }
issuers:
  own: { issuer: 'https://own.example', jwks_url: cluster, audiences: [a] }
";
const BANK: &str = "
upstreams:
  vault: { targets: ['http://10.2.0.1'] }
routes:
  accounts: { hosts: [bank.example], paths: ['/{*rest}'], upstream: vault }
consumers:
  teller: { roles: [secret-role], certificates: ['dns:teller.example'] }
policies:
  tellers: permit(principal, action, resource);
";
const ROUTE: &str = "hosts: [a.shop.example], paths: [/], respond: { status: 204 }";

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

fn as_admin(registry: &Registry, text: &str, owner: Option<&str>) -> Result<ChangePlan, PlanError> {
    let claim = OwnerClaim::As { owner: owner.map(name), take_over: true };
    resources::plan_removing(registry, &resources::parse("f.yaml", text).unwrap(), &Removal::Nothing, &claim)
}

fn as_shop(registry: &Registry, text: &str) -> Result<ChangePlan, PlanError> {
    let file = resources::parse("f.yaml", text).unwrap();
    resources::plan_for_team(None, registry, &file, &Removal::Nothing, &name("shop"))
}

fn applied(registry: &Registry, text: &str, owner: Option<&str>) -> Registry {
    registry.preview(&as_admin(registry, text, owner).unwrap().changes, Tick(0)).unwrap()
}

fn platform() -> Registry {
    let mut registry = applied(&Registry { feature_level: FEATURE_LEVEL_MAX, ..Registry::default() }, PLATFORM, None);
    for (secret, team) in [("of-shop", "shop"), ("of-bank", "bank")] {
        let stored = StoredSecret { key: [0; 16], sealed: [].into(), set_at: Wall(0), revision: 1 };
        registry.secrets.insert(name(secret), Arc::new(stored));
        registry.team_items.insert(TeamItem::Secret(name(secret)), name(team));
    }
    registry
}

fn outside(planned: Result<ChangePlan, PlanError>) -> (String, String) {
    match planned {
        Err(PlanError::Outside(mut places)) => {
            places.drain(..).map(|place| (place.field, place.message)).next().unwrap()
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn whatever_crosses_the_boundary_is_reported_at_its_field() {
    let registry = applied(&platform(), BANK, Some("bank"));
    let route = |fields: &str| format!("routes: {{ r: {{ {fields} }} }}");
    let at = |place: &str| route(&format!("{place}, respond: {{ status: 204 }}"));
    let upstream = |fields: &str| format!("upstreams: {{ u: {{ targets: ['http://10.1.0.1'], {fields} }} }}");
    let issuer = |fields: &str| format!("issuers: {{ i: {{ audiences: [a], {fields} }} }}");
    let ordered = |fields: &str| format!("certificates: {{ c: {{ acme: {{ terms_agreed: true, {fields} }} }} }}");
    for (text, field) in [
        (at("paths: [/shop]"), "routes.r.hosts"),
        (at("hosts: [shop.example], paths: [/]"), "routes.r.hosts[0]"),
        (at("hosts: ['*.example'], paths: [/shop]"), "routes.r.hosts[0]"),
        (at("hosts: [api.example], paths: [/shop, '/shop{*rest}']"), "routes.r.paths[1]"),
        (at("hosts: [api.example], paths: ['/{any}/a']"), "routes.r.paths[0]"),
        (route("hosts: [a.shop.example], paths: [/], upstream: vault"), "routes.r.upstream"),
        (route(&format!("{ROUTE}, limits: [flood, by-org]")), "routes.r.limits[1]"),
        (route("hosts: [a.shop.example], paths: [/], exchange: { issuer: own }"), "routes.r.exchange.issuer"),
        ("upstreams: { u: { targets: ['http://10.2.0.1'] } }".to_owned(), "upstreams.u.targets[0]"),
        (upstream("backup_targets: ['http://10.2.0.1']"), "upstreams.u.backup_targets[0]"),
        (upstream("identity_token: own"), "upstreams.u.identity_token"),
        (upstream("credentials: { bearer: 'secret:of-bank' }"), "upstreams.u.credentials.bearer"),
        (upstream("credentials: { bearer: 'env:HOME' }"), "upstreams.u.credentials.bearer"),
        (
            upstream("client_certificate: 'file:/etc/key.pem'").replace("http:", "https:"),
            "upstreams.u.client_certificate",
        ),
        (issuer("issuer: 'https://login.example'"), "issuers.i.issuer"),
        (issuer("issuer: i, jwks_url: 'https://10.2.0.1/keys'"), "issuers.i.jwks_url"),
        (issuer("issuer: 'https://own.example', jwks_url: cluster"), "issuers.i.issuer"),
        (issuer("issuer: 'https://a.shop.internal', as_consumer: teller"), "issuers.i.as_consumer"),
        (ordered("domains: [a.shop.example]"), "certificates.c.acme.directory"),
        (ordered("domains: [api.example], directory: 'https://ca.shop.internal/d'"), "certificates.c.acme.domains"),
        ("policies: { p: 'permit(principal, action, resource == Route::\"accounts\");' }".to_owned(), "policies.p"),
        ("consumers: { teller: {} }".to_owned(), "consumers.teller"),
        ("consumers: { c: { certificates: ['dns:teller.example'] } }".to_owned(), "consumers.c.certificates"),
        ("consumers: { c: {} }\nowners: { bank: [consumer/c] }".to_owned(), "consumers.c"),
        ("defaults: { on_revoke: finish }".to_owned(), "defaults"),
        ("teams: { shop: { hosts: [all.example] } }".to_owned(), "teams.shop"),
        ("suspensions: { s: { after: 1/s, of: [forbidden], per: ip, for: 1h } }".to_owned(), "suspensions.s"),
    ] {
        let (found, message) = outside(as_shop(&registry, &text));
        assert_eq!(found, field, "{text}: {message}");
        assert!(
            text.contains("consumers: { teller") || text.contains("as_consumer") || !message.contains("teller"),
            "{message}"
        );
    }
}

#[test]
fn a_plan_inside_the_territory_does_not_depend_on_other_teams() {
    let text = "
upstreams:
  u: { targets: ['http://10.1.0.1', 'http://a.shop.internal'], credentials: { bearer: 'secret:of-shop' } }
routes:
  a: { hosts: [api.example, '*.eu.shop.example'], paths: [/shop, '/shop/{*rest}'], upstream: u, limits: [flood] }
  b: { hosts: [b.shop.example], paths: [/], upstream: u, authenticate: [api_key, 'token:own'], accept_teams: [bank] }
policies:
  p: permit(principal in Role::\"secret-role\", action, resource == Route::\"a\");
";
    let [alone, beside] = [platform(), applied(&platform(), BANK, Some("bank"))].map(|it| as_shop(&it, text).unwrap());
    assert_eq!((&alone.changes, &alone.warnings), (&beside.changes, &beside.warnings));
    assert!(alone.warnings.iter().any(|one| one.field == "routes.b" && one.message.starts_with("no policy permits")));
}

#[test]
fn an_admin_keeps_territories_apart_and_around_their_resources() {
    let registry = applied(&platform(), BANK, Some("bank"));
    for (text, owner, field) in [
        ("teams: { new: { hosts: [a.shop.example] } }", None, "teams.new.hosts[0]"),
        ("teams: { new: { hosts: ['*.example'] } }", None, "teams.new.hosts[0]"),
        ("teams: { new: { prefixes: [api.example/shop/a] } }", None, "teams.new.prefixes[0]"),
        ("teams: { new: { uses: [limit/by-org] } }", None, "teams.new.uses[0]"),
        ("teams: { new: { uses: [upstream/none] } }", None, "teams.new.uses[0]"),
        ("teams: { api: {} }", None, "teams.api"),
        ("teams: { bank: { targets: [10.2.0.0/16] } }", None, "routes.accounts.hosts[0]"),
        ("teams: { bank: { hosts: [bank.example] } }", None, "upstreams.vault.targets[0]"),
        ("upstreams: { vault: { targets: ['http://10.2.0.1'] } }", None, "routes.accounts.upstream"),
        ("defaults: { on_revoke: finish }", Some("bank"), "defaults"),
    ] {
        assert_eq!(outside(as_admin(&registry, text, owner)).0, field, "{text}");
    }
    as_admin(&registry, "teams: { new: { prefixes: [api.example/shopping] } }", None).unwrap();
    assert!(resources::delete(&registry, ResourceKind::Document(Kind::Team), "bank").is_err());
    assert!(resources::delete(&registry, ResourceKind::Document(Kind::Limit), "flood").is_err());
    assert!(resources::delete(&registry, ResourceKind::Document(Kind::Team), "shop").is_ok());
}

#[test]
fn a_policy_that_leaves_its_team_gets_a_warning() {
    let registry = applied(&platform(), BANK, Some("bank"));
    let plan = as_admin(&registry, "policies: { tellers: 'permit(principal, action, resource);' }", None).unwrap();
    assert_eq!(plan.warnings[0].message, "leaves the team bank, and then applies to every route");
}

#[test]
fn exports_apply_without_a_change() {
    let registry =
        applied(&applied(&platform(), BANK, Some("bank")), &format!("routes: {{ r: {{ {ROUTE} }} }}"), Some("shop"));
    assert_eq!(as_admin(&registry, &resources::export(&registry), None).unwrap().changes, []);
    let own = resources::export(&resources::team::seen_by(&registry, &name("shop"), false));
    assert!(own.contains("a.shop.example") && !own.contains("bank"), "{own}");
    assert_eq!(as_shop(&registry, &own).unwrap().changes, []);
}

#[test]
fn an_mcp_route_counts_only_the_audiences_of_issuers_that_it_accepts() {
    let issuer = "issuers: { i: { issuer: 'https://a.shop.internal', audiences: ['https://m.example/mcp'] } }";
    let registry = applied(&platform(), issuer, Some("shop"));
    for (accepted, warns) in [("", true), ("accept_teams: [shop],", false)] {
        let text = format!(
            "routes: {{ m: {{ hosts: [m.example], paths: [/mcp], respond: {{ status: 204 }}, authenticate: ['token:i'], \
             {accepted} mcp: {{ resource: 'https://m.example/mcp' }} }} }}"
        );
        let warnings = as_admin(&registry, &text, None).unwrap().warnings;
        assert_eq!(warnings.iter().any(|one| one.message.contains("among its `audiences`")), warns, "{text}");
    }
}

fn warnings_with(planned: Result<ChangePlan, PlanError>, words: &str) -> Vec<String> {
    planned.unwrap().warnings.iter().map(ToString::to_string).filter(|text| text.contains(words)).collect()
}

/// A registry with a route that an earlier release has stored.
fn with_stored_route(registry: &Registry, json: &str) -> Registry {
    let put = Change::PutDocument { kind: Kind::Route, name: name("stored"), bytes: json.as_bytes().into() };
    registry.preview(&[put], Tick(0)).unwrap()
}

fn rejection(planned: Result<ChangePlan, PlanError>) -> String {
    planned.unwrap_err().into_places().iter().map(ToString::to_string).collect()
}

#[test]
fn a_team_is_not_blocked_by_the_routes_of_others() {
    let issuer = "issuers: { second: { issuer: 'https://a.shop.internal', audiences: [a] } }";
    let guests = format!("routes: {{ r: {{ {ROUTE}, authenticate: [token], accept_teams: [shop] }} }}");
    assert!(rejection(as_admin(&platform(), &guests, None)).contains("a team in `accept_teams`"));
    for more in ["", r#","accept_teams":["shop"]"#] {
        let route = format!(r#"{{"paths":["/x"],"respond":{{}},"authenticate":["token"]{more}}}"#);
        assert_eq!(as_shop(&with_stored_route(&platform(), &route), issuer).unwrap().warnings, []);
    }
}

#[test]
fn a_team_learns_which_of_its_routes_a_second_issuer_would_open() {
    let hidden = "issuers: { hidden: { issuer: 'https://hidden.example', audiences: [a] } }";
    let empty = Registry { feature_level: FEATURE_LEVEL_MAX, ..Registry::default() };
    let registry = applied(
        &empty,
        &format!("{}\n{hidden}", "teams: { shop: { hosts: [a.shop.example], targets: [id.example] } }"),
        None,
    );
    let registry = applied(&registry, &format!("routes: {{ r: {{ {ROUTE}, authenticate: [token] }} }}"), Some("shop"));
    let second = "issuers: { second: { issuer: 'https://id.example', audiences: [a] } }";
    let said = rejection(as_shop(&registry, second));
    assert!(said.contains("routes.r.authenticate: plain `token`") && !said.contains("hidden"), "{said}");
    assert!(rejection(as_admin(&registry, second, None)).contains("routes.r.authenticate"));
}

#[test]
fn a_stored_route_blocks_only_a_further_issuer() {
    let issuer =
        |name: &str, audience: &str| format!("{name}: {{ issuer: 'https://{name}.example', audiences: [{audience}] }}");
    let registry = applied(&platform(), &format!("issuers: {{ {} }}", issuer("corp", "a")), None);
    let registry = with_stored_route(&registry, r#"{"paths":["/x"],"respond":{},"authenticate":["token"]}"#);
    as_admin(&registry, &format!("issuers: {{ {} }}", issuer("corp", "b")), None).unwrap();
    let further = format!("issuers: {{ {}, {} }}", issuer("corp", "a"), issuer("partner", "a"));
    assert!(rejection(as_admin(&registry, &further, None)).contains("routes.stored.authenticate"));
}

#[test]
fn an_export_is_checked_with_the_teams_of_its_issuers() {
    let registry =
        applied(&platform(), "issuers: { i: { issuer: 'https://a.shop.internal', audiences: [a] } }", Some("shop"));
    let registry = applied(&registry, "routes: { r: { paths: [/x], respond: {}, authenticate: [token] } }", None);
    assert_eq!(resources::parse("f", &resources::export(&registry)).unwrap().offline_errors(), []);
}

#[test]
fn moving_a_limit_warns_that_its_records_move_too() {
    let limit = "limits: { plan: { quota: 5/day, per: consumer } }";
    let registry = applied(&platform(), limit, Some("shop"));
    let warnings = |owner| warnings_with(as_admin(&registry, limit, owner), "pass from the team shop to").len();
    assert_eq!([Some("shop"), Some("bank"), None].map(warnings), [0, 1, 1]);
}

#[test]
fn a_disabled_consumer_that_enters_a_team_is_barred() {
    let consumer = "consumers: { gone: {} }";
    let issuer = "issuers: { corp: { issuer: 'https://id.example', audiences: [a], consumer: sub } }";
    let mut registry = applied(&platform(), &format!("{consumer}\n{issuer}"), None);
    Arc::make_mut(registry.consumers.get_mut("gone").unwrap()).enabled = false;
    let mut moved = applied(&registry, consumer, Some("shop"));
    assert!(moved.is_barred(&name("gone")));
    moved.team_items.insert(TeamItem::Disabled(name("gone")), name("shop"));
    assert_eq!(warnings_with(as_admin(&moved, consumer, Some("bank")), "rejected on every route").len(), 1);
}

#[test]
fn a_team_opens_no_port_and_binds_only_to_listeners_that_it_uses() {
    let registry = applied(&platform(), "listeners: { side: { port: 10443, tls: true } }", None);
    assert!(registry.has_teams());
    let route = format!("routes: {{ r: {{ {ROUTE}, listeners: [side] }} }}");
    let order = "domains: [a.shop.example], terms_agreed: true, directory: 'https://ca.shop.internal'";
    let certificate = format!("certificates: {{ c: {{ acme: {{ {order} }}, listeners: [side] }} }}");
    assert_eq!(outside(as_shop(&registry, "listeners: { own: { port: 10080 } }")).0, "listeners.own");
    assert_eq!(outside(as_shop(&registry, &route)).0, "routes.r.listeners[0]");
    assert_eq!(outside(as_shop(&registry, &certificate)).0, "certificates.c.listeners[0]");

    let registry = applied(&registry, &PLATFORM.replace("uses: [", "uses: [listener/side, "), None);
    assert!(as_shop(&registry, &route).is_ok() && as_shop(&registry, &certificate).is_ok());
    assert_eq!(outside(as_shop(&registry, &route.replace("a.shop.example", "bank.example"))).0, "routes.r.hosts[0]");
    assert!(resources::delete(&registry, ResourceKind::Document(Kind::Listener), "side").is_err());
}
