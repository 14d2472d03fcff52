//! A team's consumers and issuers count only on the routes that accept the team.

use super::{Company, SECRET, shop};
use crate::traffic::https;
use base64::{Engine, engine::general_purpose::STANDARD};
use tests::{
    Client, Cluster, Upstream,
    client::{Call, call, get},
    eventually,
    free_port::free_port,
    json::{json, text},
    openssl::{Openssl, Signing},
    streams::{Backend, Talker},
    upstream::Reply,
};

fn token(issuer: &str, subject: &str) -> String {
    let expires = tests::admin::now_ms() / 1000 + 900;
    let claims = json!({ "iss": issuer, "aud": "api", "sub": subject, "exp": expires });
    tests::token::hs256(SECRET, claims)
}

fn bearer(call: Call, token: &str) -> Call {
    call.header("authorization", &format!("Bearer {token}"))
}

fn issuer(name: &str, claim: &str) -> String {
    format!(
        "issuers: {{ {name}: {{ issuer: {claim}, audiences: [api], shared_secret: 'secret:app', consumer: sub }} }}"
    )
}

/// The consumer that the upstream is told of. `None` for a subject.
fn consumer(company: &Company, call: Call) -> Option<String> {
    company.cluster.node(1).client().send(call).ok();
    let seen = company.upstream.seen().pop().unwrap();
    let name = seen.headers.get("x-quorate-consumer").map(|name| name.to_str().unwrap().to_owned());
    name.filter(|name| !name.contains('/'))
}

/// The token that the route `/token` gives for a credential.
fn exchanged(company: &Company, kind: &str, credential: &str) -> String {
    let form = format!(
        "grant_type=urn:ietf:params:oauth:grant-type:token-exchange&subject_token={credential}&subject_token_type={kind}"
    );
    eventually("the cluster signs a token", || {
        let request = call("POST", "/token").header("content-type", "application/x-www-form-urlencoded");
        let answer = company.cluster.node(1).client().send(request.body(form.clone()));
        if answer.status == 200 { Ok(text(&answer.json(), "access_token").to_owned()) } else { Err(answer.status) }
    })
}

#[test]
fn keys_and_passwords_of_a_team_are_accepted_only_where_it_is() {
    let company = Company::start();
    let methods = "authenticate: [api_key, basic, anonymous], policies: off";
    company.route("orders", methods);
    company.route("shared", &format!("{methods}, accept_teams: [shop]"));
    company.shop_route("cart", methods);
    let (own, general) = (company.key("buyer"), company.key("acme"));
    let created = company.ctl.json(["keys", "create", "--consumer", "buyer", "--basic-user", "till"]);
    let basic = format!("Basic {}", STANDARD.encode(format!("till:{}", text(&created, "password"))));
    let statuses = |with: &dyn Fn(Call) -> Call| {
        [shop("/cart"), get("/shared"), get("/orders")].map(|call| company.status(with(call)))
    };
    assert_eq!(statuses(&|call| call.key(&general)), [200, 200, 200]);
    assert_eq!(statuses(&|call| call.key(&own)), [200, 200, 401]);
    assert_eq!(statuses(&|call| call.header("authorization", &basic)), [200, 200, 401]);
    company.logs("other-team-key");

    let problem = |key: &str| {
        let answer = company.cluster.node(1).client().send(get("/orders").key(key));
        (
            answer.json()["detail"].clone(),
            answer.body.len(),
            Vec::from_iter(answer.headers.get_all("www-authenticate").iter().cloned()),
        )
    };
    assert_eq!(problem(&own), problem("unknown"));
    let explained = company.ctl.run(["explain", "--key", &own, "GET", "/orders"]);
    assert!(explained.stdout.contains("other-team-key"), "{explained}");
}

#[test]
fn a_route_for_a_role_is_absent_for_the_callers_of_other_teams() {
    let company = Company::start();
    company.as_shop("consumers: { buyer: { roles: [gold] } }");
    company.ctl.apply(
        "routes:
  any: { paths: [/offer], respond: { status: 200 }, policies: off, accept_teams: [shop] }
  a-silver: { paths: [/offer], match: { role: silver }, respond: { status: 201 }, policies: off, accept_teams: [shop] }
  gold: { paths: [/offer], match: { role: gold }, respond: { status: 202 }, policies: off }",
    );
    assert_eq!(company.status(get("/offer").key(&company.key("buyer"))), 200);
}

#[test]
fn a_team_cannot_shadow_the_tokens_of_others() {
    let company = Company::start();
    company.ctl.apply(&issuer("corp", "corp"));
    company.ctl.apply("teams: { shop: { hosts: [shop.test], targets: [127.0.0.1], uses: [secret/app, issuer/corp] } }");
    company.as_shop(&issuer("own", "own"));
    company.as_shop(&issuer("a-twin", "corp"));
    let methods = "authenticate: ['token:corp', 'token:a-twin', 'token:own'], policies: off";
    company.route("orders", "authenticate: [token], policies: off");
    company.route("shared", &format!("{methods}, accept_teams: [shop]"));
    company.shop_route("cart", methods);

    // The team's consumer has the name of a subject.
    let of_corp = token("corp", "buyer");
    assert_eq!(consumer(&company, bearer(shop("/cart"), &of_corp)).as_deref(), Some("buyer"));
    assert_eq!(consumer(&company, bearer(get("/orders"), &of_corp)), None);
    assert_eq!(consumer(&company, bearer(get("/shared"), &token("corp", "acme"))).as_deref(), Some("acme"));

    let of_team = token("own", "buyer");
    assert_eq!(consumer(&company, bearer(get("/shared"), &of_team)).as_deref(), Some("buyer"));
    assert_eq!(company.status(bearer(get("/orders"), &of_team)), 401);
    company.logs("other-team-token");
    assert_eq!(consumer(&company, bearer(get("/shared"), &token("own", "acme"))), None);
}

#[test]
fn a_caller_depends_neither_on_a_guest_nor_on_earlier_requests() {
    let company = Company::on(Cluster::start_with(1, &[("QUORATE_GATEWAY_WORKERS", "1")]));
    company.ctl.apply("teams: { bank: { hosts: [bank.test], uses: [secret/app] } }");
    for (name, claim) in [("a-guest", "id"), ("z-guest", "id"), ("visitor", "other")] {
        company.ctl.run_file("apply", &issuer(name, claim), &["--owner", "bank"]).done();
    }
    ["own", "second"].into_iter().for_each(|name| company.as_shop(&issuer(name, "id")));
    company.shop_route("cart", "authenticate: ['token:own', 'token:second'], policies: off, accept_teams: [bank]");
    company.shop_route("second", "authenticate: ['token:second'], policies: off");
    let guests = "authenticate: ['token:a-guest', 'token:z-guest', 'token:visitor']";
    company.route("guests", &format!("{guests}, policies: off, accept_teams: [bank]"));
    let subject = |path: &str, token: &str| {
        assert_eq!(company.status(shop(path).bearer(token)), 200, "{path}");
        company.upstream.seen().pop().unwrap().headers["x-quorate-subject"].clone()
    };
    let (token, of_guest) = (token("id", "ann"), token("other", "ann"));
    let routes = [("/cart", "own/ann"), ("/second", "second/ann"), ("/guests", "a-guest/ann")];
    for (path, expected) in routes.iter().flat_map(|first| routes.iter().flat_map(move |second| [first, second])) {
        assert_eq!(subject(path, &token), expected, "{path}");
    }
    assert_eq!(subject("/guests", &of_guest), "visitor/ann");
}

#[test]
fn a_disabled_consumer_does_not_return_through_a_team() {
    let company = Company::start();
    company.ctl.apply(&issuer("corp", "corp"));
    company.route("orders", "authenticate: [token], policies: off");
    let (consumer, team) = ("consumers: { gone: {} }", "teams: { partners: { hosts: [partners.test] } }");
    company.ctl.run_file("apply", consumer, &["--owner", "partners"]).done();
    company.ctl.json(["consumers", "disable", "gone"]);
    let status = || company.status(get("/orders").bearer(&token("corp", "gone")));
    for (file, options) in [(team, &[][..]), (consumer, &["--owner", "shop", "--take-over"])] {
        company.ctl.run_file("apply", file, options).done();
        assert_eq!(status(), 401);
    }
}

#[test]
fn only_an_operator_outside_the_team_disables_or_suspends_on_the_routes_of_others() {
    let company = Company::start();
    company.ctl.apply(&issuer("corp", "corp"));
    company.as_shop("consumers: { taken: {} }");
    company.ctl.apply(
        "issuers: { gateway: { issuer: 'https://gateway.test', audiences: [api], jwks_url: cluster } }
routes: { token: { paths: [/token], exchange: { issuer: gateway }, authenticate: ['token:corp'], policies: off } }",
    );
    company.route("orders", "authenticate: ['token:corp', 'token:gateway'], policies: off");
    let context = company.cluster.node(1).directory.join("shop.toml");
    company.ctl.json([
        "operators",
        "create",
        "ci",
        "--role",
        "operator",
        "--team",
        "shop",
        "--out",
        context.to_str().unwrap(),
    ]);
    let (of_team, original) = (tests::Ctl::new(context), token("corp", "buyer"));
    let tokens = [exchanged(&company, "urn:ietf:params:oauth:token-type:access_token", &original), original];
    for (ctl, verb, status) in
        [(&of_team, "disable", 200), (&company.ctl, "disable", 401), (&company.ctl, "enable", 200)]
    {
        ctl.json(["consumers", verb, "buyer"]);
        assert_eq!(tokens.each_ref().map(|token| company.status(get("/orders").bearer(token))), [status; 2]);
    }
    for (ctl, name, status) in [(&of_team, "taken", 200), (&company.ctl, "buyer", 429)] {
        let original = token("corp", name);
        let tokens = [exchanged(&company, "urn:ietf:params:oauth:token-type:access_token", &original), original];
        ctl.json(["suspensions", "add", "--consumer", name, "--for", "1h"]);
        assert_eq!(tokens.map(|token| company.status(get("/orders").bearer(&token))), [status; 2], "{name}");
    }
}

#[test]
fn the_introspection_endpoint_of_a_team_gets_no_tokens_of_other_routes() {
    let company = Company::start();
    let active = json!({ "active": true, "token_type": "Bearer", "sub": "ann" });
    let provider = Upstream::with(move |_| Reply { body: active.to_string().into(), ..Reply::default() });
    let url = provider.url();
    company.as_shop(&format!(
        "issuers: {{ own: {{ issuer: '{url}', any_audience: true, introspection: {{ url: '{url}/i', client_id: a, client_secret: 'secret:app' }} }} }}"
    ));
    company.route("orders", "authenticate: [token], policies: off");
    company.shop_route("cart", "authenticate: [token], policies: off");
    assert_eq!(company.status(bearer(get("/orders"), "opaque")), 401);
    assert!(provider.seen().is_empty());
    assert_eq!([shop("/cart"), get("/orders")].map(|call| company.status(bearer(call, "opaque"))), [200, 401]);
}

#[test]
fn an_exchange_does_not_open_other_routes_to_a_team() {
    let company = Company::start();
    company.as_shop(&issuer("own", "own"));
    company.ctl.apply(
        "issuers: { gateway: { issuer: 'https://gateway.test', audiences: [api], jwks_url: cluster } }
routes: { token: { paths: [/token], methods: [POST], exchange: { issuer: gateway }, authenticate: [api_key, 'token:own'], policies: off, accept_teams: [shop] } }",
    );
    company.route("orders", "authenticate: ['token:gateway'], policies: off");
    company.route("shared", "authenticate: ['token:gateway'], policies: off, accept_teams: [shop]");
    let statuses = |kind: &str, credential: &str| {
        let token = exchanged(&company, kind, credential);
        ["/shared", "/orders"].map(|path| company.status(bearer(get(path), &token)))
    };
    let key = "urn:quorate:token-type:api-key";
    assert_eq!(statuses(key, &company.key("acme")), [200, 200]);
    assert_eq!(statuses(key, &company.key("buyer")), [200, 401]);
    assert_eq!(statuses("urn:ietf:params:oauth:token-type:access_token", &token("own", "ann")), [200, 401]);
}

#[test]
#[ignore = "tools"]
fn a_team_cannot_take_over_a_client_certificate() {
    let Some(openssl) = Openssl::new() else { return };
    let authority = "basicConstraints=critical,CA:TRUE\n";
    let root = Signing {
        key: "root",
        by: "root",
        signing_key: None,
        subject: "/CN=clients",
        extensions: authority,
        more: &[],
    };
    ["root", "client"].into_iter().for_each(|name| openssl.key(name, None));
    openssl.sign("root", root);
    openssl.sign(
        "client",
        Signing { key: "client", subject: "/CN=client", extensions: "subjectAltName=DNS:till.test\n", ..root },
    );
    https::write(openssl.path("").as_path(), 90);
    let [chain, key, root] = ["chain.pem", "key.pem", "root.pem"].map(|name| openssl.path(name));
    let address = format!("127.0.0.1:{}", free_port());
    let company = Company::on(Cluster::start_with(
        1,
        &[
            ("QUORATE_GATEWAY_TLS_BIND", &address),
            ("QUORATE_GATEWAY_TLS_CERTIFICATES", &format!("{}:{}", chain.display(), key.display())),
            ("QUORATE_GATEWAY_TLS_CLIENT_CA", root.to_str().unwrap()),
            ("QUORATE_GATEWAY_TLS_CLIENT_CERTIFICATES", "optional"),
        ],
    ));
    let own = openssl.write("shown", &(openssl.read("client.pem") + &openssl.read("client.key")));
    let status = |path| Client::new(&address).tls_with_certificate(&chain, &own).send(get(path)).status;
    company.route("orders", "authenticate: [client_certificate], policies: off");
    company.route("shared", "authenticate: [client_certificate], policies: off, accept_teams: [shop]");
    company
        .as_shop(&format!("consumers: {{ buyer: {{ certificates: ['sha256:{}'] }} }}", openssl.fingerprint("client")));
    assert_eq!(["/shared", "/orders"].map(status), [200, 401]);
    company.logs("other-team-certificate");

    company.ctl.apply("teams: { bank: { hosts: [bank.test] } }");
    let of_bank = "consumers: { partner: { certificates: ['cn:client'] } }
routes: { bank: { hosts: [bank.test], paths: [/], respond: { status: 200 }, authenticate: [client_certificate], accept_teams: [shop] } }
policies: { partner: 'permit(principal == Consumer::\"partner\", action, resource);' }";
    company.ctl.run_file("apply", of_bank, &["--owner", "bank"]).done();
    Client::new(&address).tls_with_certificate(&chain, &own).send(get("/").host("bank.test")).ok();

    company.ctl.apply("consumers: { acme: { certificates: ['dns:till.test'] } }");
    assert_eq!(["/shared", "/orders"].map(status), [200, 200]);
    assert_eq!(company.upstream.seen().pop().unwrap().headers["x-quorate-consumer"], "acme");
}

#[test]
fn a_stream_ends_when_its_route_stops_accepting_its_caller() {
    let (company, backend) = (Company::start(), Backend::start());
    company.ctl.apply(&format!("upstreams: {{ main: {{ targets: ['{}'] }} }}", backend.url()));
    company.route("talk", "policies: off, accept_teams: [shop]");
    let [mut buyer, mut acme] =
        ["buyer", "acme"].map(|name| Talker::new(&company.cluster.node(1).gateway, "/talk", &company.key(name)));
    assert_eq!((buyer.talk(), acme.talk()), (Ok(()), Ok(())));

    company.route("talk", "policies: off");
    assert!(buyer.talk().is_err());
    acme.talk().unwrap();
    company.as_shop("consumers: { acme: {} }");
    assert!(acme.talk().is_err());
}
