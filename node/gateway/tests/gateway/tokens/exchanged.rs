//! Tokens that the cluster signs never have more than the credential that they derive from.

use super::*;
use access::credential::Credential;
use gateway::{GatewayOptions, SecretSource};
use machine::{Registry, secret::SealingKeyId};
use resources::{SIGNING_SECRET, document::SecretReference};
use std::sync::Arc;
use tokens::SigningKeys;
use zeroize::Zeroizing;

/// Secrets that are stored without sealing.
#[derive(Debug)]
struct UnsealedSecrets;

impl SecretSource for UnsealedSecrets {
    fn value(&self, registry: &Registry, reference: &SecretReference) -> Result<Zeroizing<Vec<u8>>, String> {
        let SecretReference::Sealed(name) = reference else { panic!() };
        Ok(Zeroizing::new(registry.secrets[name].sealed.to_vec()))
    }
}

/// A gateway with an exchange at `/token`. Its issuer `gateway` names no consumers.
async fn exchanging(upstream: &Upstream) -> Cluster {
    let url = upstream.url();
    let route = "upstream: u, authenticate: [api_key, 'token:corp', 'token:gateway']";
    let text = format!(
        "issuers:
  corp: {{ issuer: '{ISSUER}', audiences: [orders], clock_skew: 5s }}
  gateway: {{ issuer: 'https://gateway.test', audiences: [a, b], jwks_url: cluster }}
upstreams: {{ u: {{ targets: ['{url}'], identity_token: gateway }} }}
consumers: {{ acme: {{ roles: [partner] }} }}
limits:
  key: {{ rate: 1/hour, per: key, scope: node }}
  consumer: {{ rate: 1/hour, per: consumer, scope: node }}
  claim: {{ rate: 1/hour, per: 'claim:sub', scope: node }}
routes:
  token: {{ paths: [/token], methods: [POST], exchange: {{ issuer: gateway }}, authenticate: [api_key, 'token:corp', 'token:gateway'] }}
  any: {{ paths: [/any], {route} }}
  key: {{ paths: [/key], {route}, limits: [key] }}
  consumer: {{ paths: [/consumer], {route}, limits: [consumer] }}
  claim: {{ paths: [/claim], {route}, limits: [claim] }}
policies:
  all: permit(principal, action, resource);
  guests: forbid(principal, action, resource == Route::\"any\") when {{ context.claims has guest }};
"
    );
    let mut cluster =
        Cluster::start_with(GatewayOptions { secrets: Arc::new(UnsealedSecrets), ..settings() }, &text).await;
    put_keys(&mut cluster, &SIGNER.key_set()).await;
    let signing = SigningKeys::due(None, "test", NOW_MS).unwrap().unwrap();
    let (name, sealed) = (Name::new(SIGNING_SECRET).unwrap(), signing.to_secret().as_slice().into());
    let secret = Command::SetSecret { name, key: SealingKeyId::default(), sealed, precondition: Precondition::Any };
    cluster.done(Actor::Node(1), secret).await;
    let (issuer, keys) = (Name::new("gateway").unwrap(), signing.published().into_bytes().into());
    cluster.done(Actor::Node(1), Command::PutKeySet { issuer, source: "cluster".into(), keys }).await;
    cluster
}

/// The token that an exchange gives, or its status and `error`.
async fn exchange(cluster: &Cluster, credential: &str, more: &str) -> Result<String, String> {
    let kind =
        if credential.starts_with("qk_") { "quorate:token-type:api-key" } else { "ietf:params:oauth:token-type:jwt" };
    let grant = "grant_type=urn:ietf:params:oauth:grant-type:token-exchange";
    let form = format!("{grant}&subject_token={credential}&subject_token_type=urn:{kind}&{more}");
    post_form(cluster, form).await
}

async fn post_form(cluster: &Cluster, form: String) -> Result<String, String> {
    let request = Request::post("/token").header("content-type", "application/x-www-form-urlencoded");
    let reply = ask(cluster.address(), request.body(full(form)).unwrap()).await;
    assert_eq!(reply.headers["content-type"], "application/json");
    let error = || format!("{} {}", reply.status.as_u16(), reply.json()["error"].as_str().unwrap());
    reply.json()["access_token"].as_str().map(str::to_owned).ok_or_else(error)
}

async fn status(cluster: &Cluster, path: &str, credential: &str) -> u16 {
    ask(cluster.address(), call(path, credential)).await.status.as_u16()
}

fn claims_of(token: &str) -> Value {
    use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(token.split('.').nth(1).unwrap()).unwrap()).unwrap()
}

#[tokio::test]
async fn exchanges_share_the_limits_of_the_first_credential() {
    let upstream = Upstream::echo().await;
    let mut cluster = exchanging(&upstream).await;
    let key = cluster.create_key("acme", None, &["read", "write"]).await;
    // A provider's token cannot claim a key's quota. It is valid only while that key has the token's scopes.
    let alice = token(json!({ "quorate_sources": [{ "key": key.id().to_string() }] }));
    for (first, paths) in
        [(alice, &["/key", "/consumer", "/claim"][..]), (key.text().to_string(), &["/key", "/consumer"])]
    {
        let second = exchange(&cluster, &first, "").await.unwrap();
        let third = exchange(&cluster, &second, "").await.unwrap();
        for path in paths {
            for (credential, expected) in [(&second, 200), (&first, 429), (&third, 429)] {
                assert_eq!(status(&cluster, path, credential).await, expected, "{path}");
            }
        }
    }
}

#[tokio::test]
async fn an_exchange_neither_widens_the_audience_nor_drops_a_forbidden_claim() {
    let upstream = Upstream::echo().await;
    let cluster = exchanging(&upstream).await;
    let narrow = exchange(&cluster, &token(json!({ "guest": true })), "audience=a").await.unwrap();
    assert_eq!(exchange(&cluster, &narrow, "audience=b").await.unwrap_err(), "400 invalid_target");
    let again = exchange(&cluster, &narrow, "").await.unwrap();
    let claims = claims_of(&again);
    assert_eq!(json!([claims["aud"], claims["sub"], claims["tenant"]]), json!(["a", "corp/alice", null]));
    assert_eq!(status(&cluster, "/any", &again).await, 403);
}

#[tokio::test]
async fn tokens_follow_the_pause_and_the_scopes_of_their_key() {
    let upstream = Upstream::echo().await;
    let mut cluster = exchanging(&upstream).await;
    let key = cluster.create_key("acme", None, &["read", "write"]).await;
    let wide = exchange(&cluster, &key.text(), "").await.unwrap();
    let second = exchange(&cluster, &wide, "").await.unwrap();
    let narrow = exchange(&cluster, &wide, "scope=read").await.unwrap();
    let credentials = [key.text().to_string(), wide, second, narrow];
    let statuses = async |cluster: &Cluster| {
        futures::future::join_all(credentials.iter().map(|credential| status(cluster, "/any", credential))).await
    };
    assert_eq!(statuses(&cluster).await, [200; 4]);
    cluster.pause_key(key.id(), true).await;
    assert_eq!(statuses(&cluster).await, [401; 4]);
    assert!(exchange(&cluster, &key.text(), "").await.is_err());
    cluster.pause_key(key.id(), false).await;
    cluster.set_scopes(key.id(), &["more", "read", "write"]).await;
    assert_eq!(statuses(&cluster).await, [200; 4]);
    cluster.set_scopes(key.id(), &["read"]).await;
    assert_eq!(statuses(&cluster).await, [200, 401, 401, 200]);
}

#[tokio::test]
async fn no_cached_response_outlasts_the_scopes_that_its_upstream_was_told() {
    let upstream = Upstream::echo().await;
    let mut cluster = exchanging(&upstream).await;
    cluster.apply("routes: { cached: { paths: [/cached], upstream: u, cache: { ttl: 1h } } }").await;
    let key = cluster.create_key("acme", None, &["read", "write"]).await;
    let told = async |cluster: &Cluster| {
        let reply = ask(cluster.address(), call("/cached", &key.text())).await;
        claims_of(&reply.received("x-quorate-identity").unwrap())["scope"].clone()
    };
    assert_eq!(told(&cluster).await, "read write");
    cluster.set_scopes(key.id(), &["read"]).await;
    assert_eq!(told(&cluster).await, "read");
}

#[tokio::test]
async fn derived_tokens_end_with_their_source() {
    let upstream = Upstream::echo().await;
    let mut cluster = exchanging(&upstream).await;
    let end = NOW_MS / 1000 + 60;
    let short = token(json!({ "exp": end }));
    let identity = ask(cluster.address(), call("/any", &short)).await.received("x-quorate-identity").unwrap();
    assert_eq!(claims_of(&identity)["exp"], end);
    let exchanged = exchange(&cluster, &short, "").await.unwrap();
    assert_eq!(status(&cluster, "/any", &exchanged).await, 200);
    cluster.clock.wall_ms.store(NOW_MS + 65_000, Ordering::SeqCst);
    assert_eq!(status(&cluster, "/any", &exchanged).await, 401, "the source's issuer allows 5 s of skew");

    let key = cluster.create_key("acme", None, &[]).await;
    let with_roles = exchange(&cluster, &key.text(), "").await.unwrap();
    assert_eq!(status(&cluster, "/any", &with_roles).await, 200);
    cluster.apply("consumers: { acme: { roles: [other] } }").await;
    assert_eq!(status(&cluster, "/any", &with_roles).await, 401);
}

#[tokio::test]
async fn the_end_of_an_overlap_cuts_the_stream_of_an_exchanged_token() {
    let upstream = endless().await;
    let mut cluster = exchanging(&upstream).await;
    let key = cluster.create_key("acme", None, &[]).await;
    let mut body = stream(&cluster, "/any", &exchange(&cluster, &key.text(), "").await.unwrap()).await;
    let (id, hash) = (key.id(), Credential::generate().unwrap().hash());
    cluster
        .command(Command::RotateKey { id, hash, overlap_ms: 3_000, not_after: None, precondition: Precondition::Any })
        .await;
    assert_open(&mut body).await;
    cluster.clock.wall_ms.fetch_add(3_000, Ordering::SeqCst);
    assert_cut(body).await;
}

#[tokio::test]
async fn a_mirror_gets_an_identity_token_of_its_own() {
    let (sender, mut copies) = tokio::sync::mpsc::channel(1);
    let mirror = Upstream::start(move |request: Request<_>| {
        sender.try_send(request.headers().clone()).unwrap();
        echo(request)
    })
    .await;
    let upstream = Upstream::echo().await;
    let mut cluster = exchanging(&upstream).await;
    let upstreams = format!("upstreams: {{ m: {{ targets: ['{}'], identity_token: gateway }} }}", mirror.url());
    let routes = "routes: { r: { paths: [/r], upstream: u, mirror: { upstream: m }, authenticate: ['token:corp', 'token:gateway'] } }";
    cluster.apply(&format!("{upstreams}\n{routes}")).await;
    assert_eq!(status(&cluster, "/r", &token(json!({}))).await, 200);
    let copy = soon("the copy", copies.recv()).await.unwrap();
    assert_eq!(claims_of(copy["x-quorate-identity"].to_str().unwrap())["aud"], "m");
}

#[tokio::test]
async fn a_forbid_on_the_original_principal_applies_to_its_tokens() {
    let upstream = Upstream::echo().await;
    let mut cluster = exchanging(&upstream).await;
    let key = cluster.create_key("acme", None, &[]).await.text().to_string();
    for (first, principal) in [(token(json!({})), r#"Subject::"corp/alice""#), (key, r#"Consumer::"acme""#)] {
        let exchanged = exchange(&cluster, &first, "").await.unwrap();
        assert_eq!(status(&cluster, "/any", &exchanged).await, 200);
        cluster.apply(&format!("policies: {{ ban: 'forbid(principal == {principal}, action, resource);' }}")).await;
        assert_eq!(status(&cluster, "/any", &exchanged).await, 403, "{principal}");
    }
}

#[tokio::test]
async fn a_forbid_on_a_subject_applies_when_its_token_names_a_consumer() {
    let upstream = Upstream::echo().await;
    let mut cluster = exchanging(&upstream).await;
    let issuer = format!("corp: {{ issuer: '{ISSUER}', audiences: [orders], consumer: azp }}");
    cluster.apply(&format!("issuers: {{ {issuer} }}\nconsumers: {{ acme: {{ tenant: blue }} }}")).await;
    let mut callers = Vec::new();
    for subject in ["bob", "alice"] {
        let first = token(json!({ "sub": subject, "azp": "acme" }));
        callers.push([exchange(&cluster, &first, "").await.unwrap(), first]);
    }
    for (conditions, expected) in [
        (r#"when { [Subject::"corp/alice"].contains(principal) }"#, [200, 403]),
        (r#"when { principal is Subject && principal.subject == "alice" }"#, [200, 403]),
        (r#"when { principal has issuer && principal.issuer == "corp" }"#, [403, 403]),
        (r#"when { principal has issuer && !["gateway", "staff"].contains(principal.issuer) }"#, [403, 403]),
        (r#"unless { principal is Consumer || principal == Subject::"gateway/acme" }"#, [200, 200]),
    ] {
        let policy = format!("forbid(principal, action, resource == Route::\"any\") {conditions};");
        cluster.apply(&format!("policies: {{ guests: '{policy}' }}")).await;
        for (tokens, expected) in callers.iter().zip(expected) {
            for token in tokens {
                assert_eq!(status(&cluster, "/any", token).await, expected, "{conditions}");
            }
        }
    }
}

#[tokio::test]
async fn a_second_issuer_does_not_widen_the_audience() {
    let upstream = Upstream::echo().await;
    let mut cluster = exchanging(&upstream).await;
    let narrow = exchange(&cluster, &token(json!({})), "audience=a").await.unwrap();
    let text = "issuers: { second: { issuer: 'https://second.test', audiences: [a, b], jwks_url: cluster } }
routes: { token: { paths: [/token], methods: [POST], exchange: { issuer: second }, authenticate: ['token:corp', 'token:gateway'] } }";
    cluster.apply(text).await;
    let (issuer, keys) = (Name::new("second").unwrap(), SIGNER.key_set().to_string().into_bytes().into());
    cluster.done(Actor::Node(1), Command::PutKeySet { issuer, source: "cluster".into(), keys }).await;
    assert_eq!(claims_of(&exchange(&cluster, &narrow, "").await.unwrap())["aud"], "a");
}

#[tokio::test]
async fn a_failed_exchange_has_the_error_that_oauth_defines() {
    let upstream = Upstream::echo().await;
    let mut cluster = exchanging(&upstream).await;
    let key = cluster.create_key("acme", None, &["read"]).await.text().to_string();
    for (credential, more, expected) in [
        (key.as_str(), "scope=read&audience=a", None),
        (&key, "scope=&audience=&requested_token_type=&resource=&actor_token", None),
        (&key, "scope=write", Some("400 invalid_scope")),
        (&key, "audience=c", Some("400 invalid_target")),
        (&key, "resource=https://a.test", Some("400 invalid_target")),
        (&key, "actor_token=a", Some("400 invalid_request")),
        ("qk_unknown", "", Some("400 invalid_request")),
        ("a.b.c", "", Some("400 invalid_request")),
    ] {
        assert_eq!(exchange(&cluster, credential, more).await.err().as_deref(), expected, "{more}");
    }
    for (form, expected) in [("grant_type=password", "400 unsupported_grant_type"), ("a=b", "400 invalid_request")] {
        assert_eq!(post_form(&cluster, form.to_owned()).await.unwrap_err(), expected);
    }
    let other = ask(cluster.address(), call("/any", "qk_unknown")).await;
    assert_eq!((other.problem().as_str(), other.json().get("error")), ("401 unauthenticated", None));
    cluster.apply("policies: { guests: 'forbid(principal, action, resource);' }").await;
    assert_eq!(exchange(&cluster, &key, "").await.unwrap_err(), "403 invalid_request");
}

#[tokio::test]
async fn a_role_outside_the_issuers_list_grants_nothing_and_still_denies() {
    let upstream = Upstream::echo().await;
    let mut cluster = exchanging(&upstream).await;
    let rules = r#"
        forbid(principal, action, resource == Route::"any") unless { principal in [Role::"buyer", Role::"admin"] };
        forbid(principal in Role::"temp", action, resource == Route::"any") unless { principal in Role::"lead" };
        forbid(principal in Role::"lead", action, resource == Route::"any") when { principal in Role::"left" };
        permit(principal, action, resource == Route::"token");
        permit(principal, action, resource) unless { principal in Role::"banned" };"#;
    let corp = json!({ "issuer": ISSUER, "audiences": ["orders"], "allowed_roles": ["buyer"] });
    cluster.apply(&json!({ "issuers": { "corp": corp }, "policies": { "all": rules } }).to_string()).await;
    for (roles, expected) in [
        (json!(["buyer"]), 200),
        (json!(["admin"]), 403),
        (json!(["buyer", "admin", "lead"]), 200),
        (json!(["buyer", "temp"]), 403),
        (json!(["buyer", "temp", "lead"]), 403),
        (json!(["buyer", "lead", "left"]), 403),
        (json!(["buyer", "banned"]), 403),
    ] {
        let first = token(json!({ "roles": roles }));
        let second = exchange(&cluster, &first, "").await.unwrap();
        let third = exchange(&cluster, &second, "").await.unwrap();
        for token in [first, second, third] {
            let reply = ask(cluster.address(), call("/any", &token)).await;
            assert_eq!(reply.status, expected, "{roles}");
            if expected == 200 {
                assert_eq!(claims_of(&reply.received("x-quorate-identity").unwrap())["roles"], json!(["buyer"]));
            }
        }
    }
}

#[tokio::test]
async fn a_stream_ends_when_its_issuer_may_no_longer_give_its_role() {
    let upstream = endless().await;
    let mut cluster = exchanging(&upstream).await;
    let reader = stream(&cluster, "/any", &token(json!({}))).await;
    let mut buyer = stream(&cluster, "/any", &token(json!({ "roles": ["buyer"] }))).await;
    let corp = json!({ "issuer": ISSUER, "audiences": ["orders"], "allowed_roles": ["buyer"] });
    cluster.apply(&json!({ "issuers": { "corp": corp } }).to_string()).await;
    assert_cut(reader).await;
    assert_open(&mut buyer).await;
}
