//! Letter case and a final slash as readings of a path, and which of a route's neighbours guard a reading.

mod path_conditions;
mod servers;

use crate::harness::*;
use access::explain::{AssumedCaller, AssumedRequest, Explainer};
use http::Request;
use machine::{
    Command, Wall,
    resource::{Change, Kind},
};

/// `u` and `same` name one server, and `apart` another. In `routes`, `OPEN` is an open route to `u`.
struct Neighbours {
    cluster: Cluster,
    servers: [Upstream; 2],
    key: String,
}

impl Neighbours {
    async fn start(routes: &str, policies: &str) -> Self {
        let servers = [Upstream::echo().await, Upstream::echo().await];
        let [one, other] = servers.each_ref().map(Upstream::url);
        let routes = routes.replace("OPEN", "upstream: u, authenticate: [none]");
        let text = format!(
            "upstreams: {{ u: {{ targets: ['{one}'] }}, same: {{ targets: ['{one}'] }}, apart: {{ targets: ['{other}'] }} }}
consumers: {{ acme: {{ barred: /barred }} }}
policies: {{ all: 'permit(principal, action, resource); {}' }}
routes:\n{routes}",
            policies.replace('\n', " ")
        );
        let mut cluster = Cluster::start(&text).await;
        let key = cluster.create_key("acme", None, &[]).await.text().to_string();
        Self { cluster, servers, key }
    }

    /// Each path may follow a method and a colon. A `!` before both adds the header `X-Canary`.
    async fn expect(&self, has_key: bool, status: u16, requests: &str) {
        let mut client = Client::connect(self.cluster.address()).await;
        for request in requests.split_whitespace() {
            let plain = request.trim_start_matches('!');
            let (method, path) = plain.split_once(':').unwrap_or(("GET", plain));
            let keys = has_key.then_some(&self.key).into_iter();
            let head =
                keys.fold(Request::builder().method(method).uri(path), |head, key| head.header("x-api-key", key));
            let head = if plain == request { head } else { head.header("x-canary", "1") };
            assert_eq!(client.ask(head.body(full("")).unwrap()).await.status, status, "{request:.80}");
        }
    }

    async fn declare_exact(&mut self) {
        let url = self.servers[0].url();
        self.cluster.apply(&format!("upstreams: {{ u: {{ targets: ['{url}'], exact_paths: true }} }}")).await;
    }
}

#[tokio::test]
async fn a_stored_guard_with_a_mistaken_path_rejects_what_it_was_meant_to_cover() {
    let mut scene = Neighbours::start(
        "  all: { paths: ['/{*rest}', '/admin/help/{*rest}'], OPEN }
  keyed: { paths: ['/keyed/{*rest}'], upstream: u }",
        "",
    )
    .await;
    // An earlier release accepted these.
    let stored = "routes:
  admin: { paths: ['/admin/*', '/users/:id/keys', '/keyed/admin/*'], upstream: u }
  blocked: { paths: ['/debug*', '/*.php'], respond: { status: 404 }, authenticate: [none] }
  public: { paths: ['/keyed/public/*', '/cached/*'], upstream: u, authenticate: [none], cache: {} }
  literal: { paths: ['/jobs/:run'], upstream: u, attributes: { intended: literal } }";
    let put = |((_, name), route): ((_, _), resources::document::Resource)| Change::PutDocument {
        kind: Kind::Route,
        name,
        bytes: route.json().into_bytes().into(),
    };
    let changes = resources::parse("old", stored).unwrap().resources.into_iter().map(put).collect();
    let validated_against = scene.cluster.state.registry.plan_revision();
    scene.cluster.command(Command::ApplyResources { validated_against, changes }).await;
    for _ in 0..2 {
        scene.expect(false, 403, "/admin/7 /admin/a/b /ADMIN/7 POST:/users/7/keys /debug/vars").await;
        scene.expect(false, 401, "/keyed/public/a").await;
        scene.expect(false, 200, "/ /users/7 /admin/help/a /a.html /cached/a /jobs/7").await;
        scene.expect(true, 200, "/keyed/admin/7 /keyed/public/a").await;
        scene.declare_exact().await;
    }
}

#[tokio::test]
async fn no_spelling_bypasses_a_more_specific_route() {
    let mut scene = Neighbours::start(
        "  all: { paths: ['/{*rest}', '/{page}'], OPEN, allow_in_path: [encoded-slash, empty-segment] }
  admin: { paths: ['/admin/{*rest}', '/getUser', '/caf%C3%A9', '/pre{*rest}', '/x/dir/', '/x/end'], upstream: same }
  ui: { paths: ['/admin/ui/{*rest}', '/site/{*rest}'], upstream: apart }
  masked: { paths: ['/customers/{id}'], OPEN, mask: [{ fields: [card] }] }
  blocked: { paths: [/x/metrics], respond: { status: 404 }, authenticate: [none] }
  read: { paths: [/x/read], methods: [GET], OPEN }
  hosted: { hosts: ['*.test'], paths: ['/hosted/{*rest}'], upstream: u, attributes: { intended: fallback } }
  kinds: { paths: ['/k/{kind}/x'], match: { params: { kind: secret } }, upstream: u }
  codes: { paths: ['/codes/{code}'], match: { params: { code: { regex: '[A-Z]+' } } }, upstream: u }",
        "",
    )
    .await;
    let guarded = "/Admin/users /ADMIN/ui/x /admin /getuser /GETUSER/ /getUser/ /CAF%C3%89 /PREfix/x /x/dir /x/end/
        /customers/7/ /Customers/7 /cu%C5%BFtomers/7 /x/Metrics /x/metrics/ POST:/x/Read /Hosted/x /k/Secret/x /Codes/AB
        /codes/ab /Admin%2Fusers /x%2Fend/";
    let long = format!("/Admin/%2F{0} /x/end{1}", "x".repeat(5000), "/".repeat(5000));
    scene.expect(false, 403, guarded).await;
    scene.expect(false, 400, &long).await;
    scene.expect(false, 200, "/ /Admins /About/Us/ /Site/x /x/Read /x/read/ /customers/7/x /k/Other/x /codes/a1").await;
    let reply = ask(scene.cluster.address(), get("/Admin/users", "")).await;
    assert!(reply.json()["detail"].as_str().unwrap().contains("letter case"), "{reply:?}");

    let (caller, method, url) = (AssumedCaller::default(), "GET".into(), "/Admin/users".into());
    let request = AssumedRequest { caller, method, url, client: None, headers: Vec::new(), tool: None, listener: None };
    assert!(!Explainer::new(&scene.cluster.state.registry, Wall(NOW_MS)).explain(&request).allowed);
    scene.declare_exact().await;
    scene.expect(false, 200, &format!("{guarded} {long}")).await;
}

#[tokio::test]
async fn a_less_specific_route_blocks_no_spelling() {
    let scene = Neighbours::start(
        "  rest: { paths: ['/{*rest}', '/{page}', /a/], respond: { status: 404 }, authenticate: [none] }
  open: { paths: [/orders, /a, /Docs, '/docs/{*rest}', /b, '/users/{id}'], OPEN }
  closed: { paths: ['/orders/{*rest}', '/users/{id}/{*rest}', /b/, '/static/{*rest}'], upstream: u }
  slash: { paths: [/docs], redirect: { to: /docs/ }, authenticate: [none] }
  styles: { paths: ['/static/{*rest}'], match: { params: { rest: { regex: '.*[.]css' } } }, OPEN, allow_in_path: [semicolon] }",
        "",
    )
    .await;
    scene.expect(false, 200, "/orders /a /Docs /docs/ /docs/X/ /users/Ann /static/A.css /static/a;v/b.css").await;
    // Two routes name one resource.
    scene.expect(false, 403, "/b").await;
    scene.expect(false, 400, "/static/secret;.css").await;
}

#[tokio::test]
async fn an_ambiguous_path_is_guarded_only_by_more_specific_routes_to_its_server() {
    let scene = Neighbours::start(
        "  rest: { paths: ['/{*rest}'], respond: { status: 404 }, authenticate: [none] }
  packages: { paths: ['/packages/{name}', '/npm/{name}', '/files/{name}'], upstream: u, allow_in_path: [encoded-slash] }
  downloads: { paths: ['/npm/{*rest}'], methods: [GET], upstream: u }
  private: { paths: ['/packages/@private/{*rest}'], upstream: same }
  site: { paths: ['/files/secret/{*rest}', '/packages/@private/docs'], upstream: apart, authenticate: [none], allow_in_path: [encoded-slash] }
  other: { paths: ['/packages/@other/{*rest}'], upstream: apart, authenticate: [basic] }",
        r#"forbid(principal, action, resource) when { context.path like "/files/secret/*" };"#,
    )
    .await;
    scene.expect(true, 200, "/packages/@scope%2Fname PUT:/npm/@scope%2fname /packages/@other%2Fx").await;
    scene.expect(true, 400, "/packages/@private%2Fx /packages/@private%2Fdocs").await;
    scene.expect(true, 403, "/files/secret%2Fkeys /files/Secret%2Fkeys").await;
}

#[tokio::test]
async fn no_spelling_bypasses_a_policy_or_a_mask() {
    let mut scene = Neighbours::start(
        "  all: { paths: ['/{*rest}'], upstream: u, mask: [{ fields: [pin], unless_permitted: SEE-PIN }] }
  listed: { paths: ['/listed/{*rest}'], upstream: u }",
        r#"forbid(principal, action, resource) when { context.path like "/secret/*" || context.path == "/getKey" };
        forbid(principal, action, resource) when { context.path like "/Two/*" && context.path like "*/Parts" };
        forbid(principal, action, resource) when { ["/one", "/Other/"].contains(context.path) };
        forbid(principal, action, resource) unless { context.path != "/not" && !(context.path like "/files/*/*") };
        forbid(principal, action, resource == Route::"all") when { principal has barred && principal.barred == context.path };
        forbid(principal, action, resource == Route::"listed") unless { context.path == "/listed/Health" };
        permit(principal, action == Action::"SEE-PIN", resource) unless { context.path like "/masked/*" };"#,
    )
    .await;
    let denied = "/Secret/x /secret /getkey /getKey/ /two/x/parts /ONE /other /Not/ /Files/a/b /Barred/ /Masked/x";
    scene.expect(true, 403, denied).await;
    scene.expect(true, 200, "/secrets /Two/x /files/a /listed/Health /masked/X /About/").await;
    scene.declare_exact().await;
    scene.expect(true, 200, denied).await;
}

#[tokio::test]
async fn a_caller_without_a_credential_gets_few_readings_listed() {
    let forms = "allow_in_path: [encoded-slash, semicolon, empty-segment, encoded-backslash, encoded-percent]";
    let scene = Neighbours::start(
        &format!(
            "  keyed: {{ paths: ['/keyed/{{*rest}}'], upstream: u, {forms} }}
  free: {{ paths: ['/free/{{*rest}}'], upstream: u, authenticate: [api_key, anonymous], {forms} }}"
        ),
        r#"permit(principal is Anonymous, action, resource) unless { context.path like "/free/secret/*" };"#,
    )
    .await;
    // Only a listing finds the dot segment.
    scene.expect(false, 401, "/keyed/a%2F..%2Fb").await;
    scene.expect(true, 400, "/keyed/a%2F..%2Fb").await;
    let many = "/free/a%2Fb%5Cc//%2541;d";
    scene.expect(true, 200, many).await;
    scene.expect(false, 400, many).await;
    scene.expect(false, 200, "/free/a%2Fb//c;d").await;
}

#[tokio::test]
async fn a_weaker_mask_in_front_does_not_stand_for_a_full_one() {
    for (masks, status) in
        [("{ fields: [card], with: last4 }, FULL", 403), ("FULL, { fields: [card], with: last4 }", 200)]
    {
        let routes = format!(
            "  all: {{ paths: ['/{{*rest}}'], OPEN, mask: [{masks}] }}
  cards: {{ paths: [/cards], OPEN, mask: [FULL] }}"
        );
        Neighbours::start(&routes.replace("FULL", "{ fields: [card] }"), "")
            .await
            .expect(false, status, "/Cards")
            .await;
    }
}
