//! The cells of the services that decide about requests: identity providers and authorization services.

use super::{Bystander, Outlived, problems::health_says};
use crate::identity::operator_login::context_without_certificate;
use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use std::{
    io::{ErrorKind, Read, Write},
    net::{TcpListener, TcpStream},
    thread,
    time::Duration,
};
use tests::{
    Answer, Cluster, Ctl, Upstream,
    admin::now_ms,
    client::{call, get},
    eventually,
    json::{Value, json},
    outside_server::{OutsideServer, ServerFault},
    token,
    upstream::Reply,
};

const SLOW: ServerFault = ServerFault::Slow(Duration::from_millis(500));

/// A node with the issuers `signed` and `opaque`, whose provider is behind `server`. Operators log in there too.
struct ProviderSite {
    cluster: Cluster,
    bystander: Bystander,
    provider: Upstream,
    server: OutsideServer,
    key: Ed25519KeyPair,
}

impl ProviderSite {
    fn start() -> Self {
        let key = Ed25519KeyPair::generate().unwrap();
        let keys =
            json!({ "keys": [{ "kty": "OKP", "crv": "Ed25519", "x": URL_SAFE_NO_PAD.encode(key.public_key()) }] });
        let active = json!({ "active": true, "token_type": "Bearer", "sub": "ann" });
        let provider = Upstream::with(move |seen| {
            let body = if seen.target == "/keys" { &keys } else { &active };
            Reply { body: body.to_string().into(), ..Reply::default() }
        });
        let server = OutsideServer::before(&provider.url(), ServerFault::None);
        let settings = [
            ("IDP_SECRET", "x"),
            ("QUORATE_OPERATOR_LOGIN_ISSUER", &server.url()),
            ("QUORATE_OPERATOR_LOGIN_CLIENT_ID", "quoratectl"),
            ("QUORATE_OPERATOR_LOGIN_VIEWERS", "staff"),
        ];
        let cluster = Cluster::start_with(1, &settings);
        let site = Self { bystander: Bystander::join(&cluster), cluster, provider, server, key };
        site.add_signing("signed", &site.server.url());
        site.add_introspecting("opaque", &site.server.url());
        let own = json!({ "issuer": "https://own.test", "audiences": ["api"], "jwks_url": "cluster" });
        let exchange = json!({
            "paths": ["/token"], "exchange": { "issuer": "own" }, "authenticate": ["token:opaque"], "policies": "off",
        });
        site.cluster.ctl().apply(&json!({ "issuers": { "own": own }, "routes": { "token": exchange } }).to_string());
        site.wait_for_keys("signed");
        site.wait_for_token("opaque", "cached");
        site
    }

    fn add_signing(&self, name: &str, url: &str) {
        self.add(name, json!({ "audiences": ["api"], "jwks_url": format!("{url}/keys") }));
    }

    fn add_introspecting(&self, name: &str, url: &str) {
        let introspection = json!({ "url": url, "client_id": "a", "client_secret": "env:IDP_SECRET", "cache": "5min" });
        self.add(name, json!({ "any_audience": true, "introspection": introspection }));
    }

    /// Adds an issuer, and the route `/NAME` for its tokens.
    fn add(&self, name: &str, mut issuer: Value) {
        issuer["issuer"] = json!(format!("https://{name}.test"));
        let (path, method) = (format!("/{name}"), format!("token:{name}"));
        let route =
            json!({ "paths": [path], "respond": { "status": 200 }, "authenticate": [method], "policies": "off" });
        self.cluster.ctl().apply(&json!({ "issuers": { name: issuer }, "routes": { name: route } }).to_string());
    }

    fn send(&self, issuer: &str, token: &str) -> Answer {
        self.cluster.node(1).client().send(get(&format!("/{issuer}")).bearer(token))
    }

    fn exchange(&self, token: &str) -> Answer {
        let form = format!(
            "grant_type=urn:ietf:params:oauth:grant-type:token-exchange&subject_token={token}\
             &subject_token_type=urn:ietf:params:oauth:token-type:access_token"
        );
        let request = call("POST", "/token").header("content-type", "application/x-www-form-urlencoded").body(form);
        self.cluster.node(1).client().send(request)
    }

    fn signed_token(&self, issuer: &str) -> String {
        let (name, now) = (format!("https://{issuer}.test"), now_ms() / 1000);
        let claims = json!({ "iss": name, "aud": "api", "sub": "ann", "iat": now, "exp": now + 3600 });
        token::signed("EdDSA", claims, |message| self.key.sign(message).as_ref().to_vec())
    }

    fn wait_for_keys(&self, issuer: &str) {
        self.wait_for_token(issuer, &self.signed_token(issuer));
    }

    fn wait_for_token(&self, issuer: &str, token: &str) {
        eventually(&format!("a token of {issuer} is accepted"), || accepted(self.send(issuer, token)));
    }

    /// Checks what suffers while the provider does not respond, and what does not.
    fn outlives_outage(mut self) -> Option<Outlived> {
        self.add_signing("new", &self.server.url());
        thread::scope(|scope| {
            scope.spawn(|| assert_eq!(self.send("opaque", "unseen").status, 503));
            scope.spawn(|| assert_eq!(self.exchange("unseen-too").status, 503));
            scope.spawn(|| assert_ne!(self.send("new", &self.signed_token("new")).status, 200));
            scope.spawn(|| {
                let context = context_without_certificate(&self.cluster, &self.cluster.node(1).directory);
                let login = Ctl::new(context).run(["--timeout", "60s", "login"]);
                assert!(login.code != 0 && login.stderr.contains("identity provider"), "{login}");
            });
            health_says(&self.cluster, &[("issuer_without_keys", "issuer new has no keys")]);
        });
        self.wait_for_keys("signed");
        self.wait_for_token("opaque", "cached");
        self.bystander.outlives(&mut self.cluster)
    }
}

fn accepted(response: Answer) -> Result<(), String> {
    if response.status == 200 { Ok(()) } else { Err(response.to_string()) }
}

pub(super) fn slow_provider() -> Option<Outlived> {
    let mut site = ProviderSite::start();
    site.server.set(SLOW);
    site.add_signing("new", &site.server.url());
    site.wait_for_keys("new");
    site.wait_for_token("opaque", "unseen");
    eventually("a token is exchanged", || accepted(site.exchange("unseen-too")));
    health_says(&site.cluster, &[]);
    site.server.set(ServerFault::Trickling);
    site.send("opaque", "trickled").problem(503, "identity-unavailable");
    site.bystander.outlives(&mut site.cluster)
}

pub(super) fn silent_provider() -> Option<Outlived> {
    let mut site = ProviderSite::start();
    site.server.set(ServerFault::Silent);

    // Another issuer gets its keys before the fetch of a silent one has timed out. A busy machine may need more tries.
    let mut tries = 0;
    eventually("a silent issuer delays no other", || {
        tries += 1;
        let (listener, other) = (TcpListener::bind("127.0.0.1:0").unwrap(), format!("other{tries}"));
        site.add_signing(&format!("silent{tries}"), &format!("http://{}", listener.local_addr().unwrap()));
        listener.set_nonblocking(true).unwrap();
        let (mut fetch, _) = eventually("the keys are requested", || listener.accept());
        site.add_signing(&other, &site.provider.url());
        site.wait_for_keys(&other);
        fetch.set_nonblocking(true).unwrap();
        let is_open = fetch.read_to_end(&mut Vec::new()).is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
        if is_open { Ok(()) } else { Err("the silent fetch has ended first") }
    });

    // These tokens keep the silent issuer's connections busy for much longer than a request waits.
    site.add_introspecting("other", &site.provider.url());
    let (before, gateway) = (site.server.heads().len(), &site.cluster.node(1).gateway);
    let mut waiting: Vec<_> = (0..200).map(|_| TcpStream::connect(gateway).unwrap()).collect();
    for (number, stream) in waiting.iter_mut().enumerate() {
        let request = format!("GET /opaque HTTP/1.1\r\nhost: a.test\r\nauthorization: Bearer waiting{number}\r\n\r\n");
        stream.write_all(request.as_bytes()).unwrap();
    }
    eventually(
        "the issuer is asked",
        || if site.server.heads().len() >= before + 30 { Ok(()) } else { Err("not yet") },
    );
    let response = site.send("other", "unseen");
    assert!(response.status == 200 || response.text().contains("isolated"), "{response}");
    site.outlives_outage()
}

pub(super) fn gone_provider() -> Option<Outlived> {
    let mut site = ProviderSite::start();
    site.server.set(ServerFault::Gone);
    site.outlives_outage()
}

pub(super) fn slow_authorization() -> Option<Outlived> {
    authorization(&[(SLOW, None), (ServerFault::Trickling, Some("forward-auth-timeout"))])
}

pub(super) fn silent_authorization() -> Option<Outlived> {
    authorization(&[(ServerFault::Silent, Some("forward-auth-timeout"))])
}

pub(super) fn gone_authorization() -> Option<Outlived> {
    let unreachable = (ServerFault::Gone, Some("forward-auth-unreachable"));
    authorization(&[unreachable, (ServerFault::None, None), unreachable])
}

/// Causes each fault in turn. Requests are then admitted, or rejected for the given reason.
fn authorization(steps: &[(ServerFault, Option<&str>)]) -> Option<Outlived> {
    let service = Upstream::echo();
    let mut server = OutsideServer::before(&service.url(), ServerFault::None);
    let mut cluster = Cluster::start(1);
    let bystander = Bystander::join(&cluster);
    cluster.ctl().apply(&format!(
        "upstreams: {{ judge: {{ targets: ['{}'], response_timeout: 2s }} }}\n\
         routes: {{ app: {{ paths: [/app], upstream: bystander, authenticate: [none], policies: off, \
         forward_auth: {{ upstream: judge, path: / }} }} }}",
        server.url()
    ));
    let node = cluster.node(1);
    for (fault, reason) in steps {
        server.set(*fault);
        let Some(reason) = reason else {
            eventually("the request is admitted", || accepted(node.client().send(get("/app"))));
            continue;
        };
        eventually(&format!("the request is rejected as {reason}"), || {
            assert_eq!(node.client().send(get("/app")).status, 503);
            let log = node.access_log();
            if log.iter().any(|line| line["reason"] == *reason) { Ok(()) } else { Err(format!("{log:?}")) }
        });
    }
    health_says(&cluster, &[]);
    bystander.outlives(&mut cluster)
}
