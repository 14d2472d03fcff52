//! Introspection of opaque tokens: concurrent requests share one call to the issuer, and cached results stay valid
//! while the issuer is down.

use crate::harness::*;
use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use gateway::{GatewayOptions, TokenIntrospector};
use http::Request;
use machine::{
    Command, Name,
    owner::Ownable,
    resource::{Change, Kind},
    revocation::Revoked,
};
use resources::compile::IntrospectionServer;
use serde_json::{Value, json};
use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::time::sleep;
use zeroize::Zeroizing;

/// An issuer that accepts every token that starts with `good`, and counts its calls.
#[derive(Debug, Default)]
pub struct Issuer {
    asked: AtomicUsize,
    /// The hosts of the endpoints that were asked.
    hosts: Mutex<Vec<String>>,
    pub is_down: AtomicBool,
    pub has_revoked: AtomicBool,
    has_demoted: AtomicBool,
}

/// The introspector through which the gateway calls the issuer.
#[derive(Debug)]
pub struct Asked(pub Arc<Issuer>);

impl TokenIntrospector for Asked {
    fn ask(
        &self,
        introspection: Arc<IntrospectionServer>,
        secret: Zeroizing<Vec<u8>>,
        token: Zeroizing<String>,
    ) -> BoxFuture<'static, Result<Bytes, String>> {
        assert_eq!((introspection.client_id.as_str(), secret.as_slice()), ("gateway", &b"IDP"[..]));
        self.0.asked.fetch_add(1, Ordering::SeqCst);
        self.0.hosts.lock().unwrap().push(introspection.url.host().unwrap().to_owned());
        let answer = if token.starts_with("good") && !self.0.has_revoked.load(Ordering::SeqCst) {
            json!({
                "active": true, "sub": "alice", "jti": token.as_str(), "token_type": "Bearer", "scope": "read",
                "iat": NOW_MS / 1000, "exp": NOW_MS / 1000 + 600,
                "roles": [if self.0.has_demoted.load(Ordering::SeqCst) { "guest" } else { "reader" }],
            })
        } else if token.starts_with("old") {
            json!({
                "active": true, "sub": token.as_str(), "token_type": "Bearer", "roles": ["reader"],
                "iat": NOW_MS / 1000 - 500 * 86_400,
            })
        } else {
            json!({ "active": false })
        };
        let is_down = self.0.is_down.load(Ordering::SeqCst);
        Box::pin(async move {
            // Long enough for other requests to arrive and wait for this call.
            sleep(Duration::from_millis(100)).await;
            if is_down { Err("it is down".to_owned()) } else { Ok(answer.to_string().into()) }
        })
    }
}

async fn start(upstream: &Upstream) -> (Arc<Issuer>, Cluster) {
    let issuer = Arc::new(Issuer::default());
    let options = GatewayOptions { introspector: Arc::new(Asked(Arc::clone(&issuer))), ..settings() };
    let text = resources(&upstream.url()).replace("all: {", "all: { authenticate: [api_key, token],");
    let issuers = "issuers: { opaque: { issuer: 'https://id.example.com', any_audience: true, introspection: { url: 'https://id.example.com/introspect',
  client_id: gateway, client_secret: 'env:IDP' } } }\n";
    (issuer, Cluster::start_with(options, &format!("{issuers}{text}")).await)
}

fn call(token: &str) -> Request<AnyBody> {
    Request::builder().uri("/").header("authorization", format!("Bearer {token}")).body(full("")).unwrap()
}

#[tokio::test]
async fn introspection_results_are_cached_and_survive_an_outage() {
    let upstream = Upstream::echo().await;
    let (issuer, mut cluster) = start(&upstream).await;
    let mut client = Client::connect(cluster.address()).await;
    let asked = || issuer.asked.load(Ordering::SeqCst);
    // Concurrent requests, spread over all workers.
    let answers = join_all((0..20).map(|_| ask(cluster.address(), call("good-1")))).await;
    for answer in &answers {
        assert_eq!(answer.received("x-quorate-subject").as_deref(), Some("opaque/alice"), "{answer:?}");
    }
    assert_eq!(asked(), 1);
    for _ in 0..3 {
        assert_eq!(client.ask(call("bad")).await.problem(), "401 unauthenticated");
    }
    assert_eq!(asked(), 2, "what is refused is remembered as well");

    issuer.is_down.store(true, Ordering::SeqCst);
    let unseen = client.ask(call("good-2")).await;
    assert_eq!(
        (unseen.problem().as_str(), &unseen.headers["retry-after"]),
        ("503 identity-unavailable", &"1".parse().unwrap())
    );
    assert_eq!(client.ask(call("good-1")).await.status, 200, "what was seen goes on");
    issuer.is_down.store(false, Ordering::SeqCst);
    assert_eq!(client.ask(call("good-2")).await.status, 200);

    // API keys are presented in the same header, but are never sent to the issuer.
    let (key, before) = (cluster.create_key("acme", None, &[]).await, asked());
    assert_eq!(client.ask(call(&key.text())).await.status, 200);
    cluster.revoke_key(key.id()).await;
    assert_eq!(client.ask(call(&key.text())).await.problem(), "401 unauthenticated");
    assert_eq!(client.ask(call("qk_mistyped")).await.problem(), "401 unauthenticated");
    assert_eq!(asked(), before);
}

#[tokio::test]
async fn a_token_without_expiry_is_accepted_and_revoked_at_any_age() {
    let upstream = Upstream::echo().await;
    let (_issuer, mut cluster) = start(&upstream).await;
    let what = Revoked::Subject { issuer: "https://id.example.com".into(), subject: "old-stolen".into() };
    let issued_before = Some(machine::Wall(NOW_MS - 450 * 86_400_000));
    cluster.command(Command::Revoke { what, issued_before, ends: None }).await;
    // Any later entry sweeps revocations that have reached their end.
    cluster.create_key("acme", None, &[]).await;
    assert_eq!(ask(cluster.address(), call("old")).await.status, 200);
    assert_eq!(ask(cluster.address(), call("old-stolen")).await.problem(), "401 unauthenticated");
}

#[tokio::test]
async fn local_revocation_is_immediate_and_the_issuers_is_delayed() {
    let upstream = Upstream::echo().await;
    let (issuer, mut cluster) = start(&upstream).await;
    let mut client = Client::connect(cluster.address()).await;
    for token in ["good-1", "good-2"] {
        assert_eq!(client.ask(call(token)).await.status, 200);
    }
    let what = Revoked::Token { issuer: "https://id.example.com".into(), id: "good-1".into() };
    cluster.command(Command::Revoke { what, issued_before: None, ends: None }).await;
    assert_eq!(client.ask(call("good-1")).await.problem(), "401 unauthenticated");
    issuer.has_revoked.store(true, Ordering::SeqCst);
    assert_eq!(client.ask(call("good-2")).await.status, 200);
    cluster.clock.wall_ms.store(NOW_MS + 60_000, Ordering::SeqCst);
    assert_eq!(client.ask(call("good-2")).await.problem(), "401 unauthenticated");
}

#[tokio::test]
async fn a_stream_survives_an_outage_and_ends_when_the_issuer_revokes_its_token() {
    use crate::tokens::{assert_cut, assert_open, endless, stream};
    let upstream = endless().await;
    let (issuer, cluster) = start(&upstream).await;
    let mut body = stream(&cluster, "/", "good-1").await;
    issuer.is_down.store(true, Ordering::SeqCst);
    cluster.clock.wall_ms.store(NOW_MS + 60_000, Ordering::SeqCst);
    until("two more calls", || issuer.asked.load(Ordering::SeqCst) >= 3).await;
    assert_open(&mut body).await;
    issuer.has_revoked.store(true, Ordering::SeqCst);
    issuer.is_down.store(false, Ordering::SeqCst);
    assert_cut(body).await;
}

#[tokio::test]
async fn a_stored_route_sends_an_opaque_token_only_to_a_provider_that_must_own_it() {
    let upstream = Upstream::echo().await;
    let (issuer, mut cluster) = start(&upstream).await;
    let provider = |host: &str| {
        let introspection =
            json!({ "url": format!("https://{host}/i"), "client_id": "gateway", "client_secret": "env:IDP" });
        json!({ "issuer": format!("https://{host}"), "any_audience": true, "introspection": introspection })
    };
    let claims = crate::tokens::signer::base64(r#"{"iss":"https://agency.test"}"#);
    let of_agency = format!("{}.{claims}.AA", crate::tokens::signer::base64(r#"{"alg":"ES256"}"#));
    let (both, no_provider) = (json!(["token:agency", "token:opaque"]), &[][..]);
    for (team, methods, token, hosts) in [
        (None, json!(["token"]), "good-1", no_provider),
        (None, both.clone(), "good-2", no_provider),
        (None, json!(["token:agency in x-token", "token:opaque"]), "good-3", &["id.example.com"]),
        (Some("shop"), json!(["token"]), "unknown", &["id.example.com"]),
        (Some("shop"), both.clone(), "good-4", &["id.example.com"]),
        (Some("shop"), json!(["token:agency"]), "good-5", &["agency.test"]),
        (None, both, &of_agency, &["agency.test"]),
    ] {
        // An earlier release accepted these routes, so they bypass the plan.
        let name = |text| Name::new(text).unwrap();
        let put = |kind, text, json: Value| Change::PutDocument {
            kind,
            name: name(text),
            bytes: json.to_string().into_bytes().into(),
        };
        let route = json!({ "paths": ["/"], "respond": {}, "authenticate": methods, "policies": "off", "accept_teams": ["shop"] });
        let changes = vec![
            put(Kind::Team, "shop", json!({ "targets": ["agency.test"] })),
            put(Kind::Issuer, "agency", provider("agency.test")),
            Change::SetOwner { resource: Ownable::Document(Kind::Issuer, name("agency")), owner: team.map(name) },
            put(Kind::Route, "all", route),
        ];
        let validated_against = cluster.state.registry.plan_revision();
        cluster.command(Command::ApplyResources { validated_against, changes }).await;
        ask(cluster.address(), call(token)).await;
        assert_eq!(std::mem::take(&mut *issuer.hosts.lock().unwrap()), hosts, "{team:?} {methods} {token}");
    }
}

#[tokio::test]
async fn a_stream_ends_when_the_issuer_withdraws_its_role() {
    use crate::tokens::{assert_cut, endless, stream};
    let upstream = endless().await;
    let (issuer, cluster) = start(&upstream).await;
    let body = stream(&cluster, "/", "good-1").await;
    issuer.has_demoted.store(true, Ordering::SeqCst);
    cluster.clock.wall_ms.store(NOW_MS + 60_000, Ordering::SeqCst);
    assert_cut(body).await;
}
