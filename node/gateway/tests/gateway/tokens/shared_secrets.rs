//! Issuers with a shared secret or with keys in the resource file, and the opt-ins for tokens that lack the usual claims.

use super::{signer::base64, *};
use aws_lc_rs::hmac;
use gateway::{GatewayOptions, SecretSource};
use machine::{Registry, secret::SealingKeyId};
use resources::document::SecretReference;
use std::sync::{Arc, Mutex};
use zeroize::Zeroizing;

/// Also the name of a variable that holds it: see [`Secrets`].
pub const SECRET: &str = "a_secret_of_more_than_thirty_two_bytes";
const NEXT: &str = "the_secret_that_replaces_the_first_one";

/// A token that is signed with HS256.
pub fn signed(secret: &str, claims: &Value) -> String {
    let message = format!("{}.{}", base64(r#"{"alg":"HS256","kid":"app"}"#), base64(claims.to_string()));
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()), message.as_bytes());
    format!("{message}.{}", base64(tag))
}

/// One file, and secrets that are stored without sealing.
#[derive(Debug, Default)]
struct ChangingSecrets(Mutex<Option<&'static str>>);

impl SecretSource for ChangingSecrets {
    fn value(&self, registry: &Registry, reference: &SecretReference) -> Result<Zeroizing<Vec<u8>>, String> {
        match reference {
            SecretReference::Sealed(name) => Ok(Zeroizing::new(registry.secrets[name].sealed.to_vec())),
            SecretReference::File(_) => Ok(Zeroizing::new(self.0.lock().unwrap().ok_or("no file")?.into())),
            SecretReference::Environment(_) => Secrets.value(registry, reference),
        }
    }
}

async fn start(upstream: &Upstream, secrets: Arc<ChangingSecrets>) -> Cluster {
    let text = format!(
        "upstreams: {{ u: {{ targets: ['{}'] }} }}
consumers: {{ acme: {{}}, other: {{}} }}
routes:
  r: {{ paths: [/], upstream: u, authenticate: [token], policies: off }}
  admin: {{ paths: [/admin], upstream: u, authenticate: [token] }}
policies: {{ admins: 'permit(principal in Role::\"admin\", action, resource);' }}",
        upstream.url()
    );
    Cluster::start_with(GatewayOptions { secrets, ..settings() }, &text).await
}

async fn trust(cluster: &mut Cluster, fields: &str) {
    cluster.apply(&format!("issuers: {{ app: {{ {fields} }} }}")).await;
}

async fn trust_keys(cluster: &mut Cluster, keys: &str) {
    trust(cluster, &format!("issuer: '{ISSUER}', audiences: [orders], {keys}")).await;
}

async fn set_secret(cluster: &mut Cluster, name: &str, value: &str) {
    let (name, sealed) = (Name::new(name).unwrap(), value.as_bytes().into());
    let command = Command::SetSecret { name, key: SealingKeyId::default(), sealed, precondition: Precondition::Any };
    cluster.command(command).await;
}

async fn status(client: &mut Client, token: &str) -> u16 {
    client.ask(call("/", token)).await.status.as_u16()
}

#[tokio::test]
async fn a_replaced_secret_ends_cached_tokens_and_streams() {
    let upstream = endless().await;
    let mut cluster = start(&upstream, Arc::default()).await;
    set_secret(&mut cluster, "old", SECRET).await;
    set_secret(&mut cluster, "new", NEXT).await;
    trust_keys(&mut cluster, "shared_secret: 'secret:old'").await;
    let (old, new) = (signed(SECRET, &claims()), signed(NEXT, &claims()));
    let mut of_old = stream(&cluster, "/", &old).await;
    trust_keys(&mut cluster, "shared_secret: { current: 'secret:new', previous: 'secret:old' }").await;
    let mut of_new = stream(&cluster, "/", &new).await;
    assert_open(&mut of_old).await;

    // One connection stays on one worker, whose cache has the token.
    let mut client = Client::http2(tokio::net::TcpStream::connect(cluster.address()).await.unwrap()).await;
    assert_eq!(client.send(call("http://a.test/", &old)).await.unwrap().status(), 200);
    set_secret(&mut cluster, "old", &NEXT.to_uppercase()).await;
    assert_eq!(client.send(call("http://a.test/", &old)).await.unwrap().status(), 401);
    assert_cut(of_old).await;
    assert_open(&mut of_new).await;
}

#[tokio::test]
async fn a_secret_file_takes_effect_when_it_changes_or_vanishes() {
    let (upstream, secrets) = (Upstream::echo().await, Arc::new(ChangingSecrets::default()));
    let mut cluster = start(&upstream, Arc::clone(&secrets)).await;
    trust_keys(&mut cluster, "shared_secret: 'file:/app'").await;
    let mut client = Client::connect(cluster.address()).await;
    let token = signed(SECRET, &claims());
    for (file, expected) in [(Some(SECRET), 200), (Some(NEXT), 401), (Some(SECRET), 200), (None, 503)] {
        *secrets.0.lock().unwrap() = file;
        cluster.gateway.refresh_credentials().await;
        assert_eq!(status(&mut client, &token).await, expected, "{file:?}");
    }
    assert_eq!(status(&mut client, &signed("", &claims())).await, 503);
}

#[tokio::test]
async fn a_short_secret_needs_an_opt_in() {
    let upstream = Upstream::echo().await;
    let mut cluster = start(&upstream, Arc::default()).await;
    let mut client = Client::connect(cluster.address()).await;
    for (secret, expected) in [
        ("'env:short'", 503),
        ("{ current: 'env:short', allow_short: true }", 200),
        ("{ current: 'env:c2hvcnQ', allow_short: true }", 401),
        ("{ current: 'env:c2hvcnQ', allow_short: true, base64: true }", 200),
    ] {
        trust_keys(&mut cluster, &format!("shared_secret: {secret}")).await;
        assert_eq!(status(&mut client, &signed("short", &claims())).await, expected, "{secret}");
    }
}

#[tokio::test]
async fn secrets_and_public_keys_do_not_stand_in_for_each_other() {
    let upstream = endless().await;
    let mut cluster = start(&upstream, Arc::default()).await;
    let mut client = Client::connect(cluster.address()).await;
    let (p256, rsa) = (SIGNER.jwk("p256"), SIGNER.jwk("rsa"));
    trust_keys(&mut cluster, &format!("public_keys: [{p256}, {rsa}]")).await;
    let of_p256 = stream(&cluster, "/", &token(json!({}))).await;
    let mut of_rsa = stream(&cluster, "/", &SIGNER.sign(Algorithm::Rs256, &claims())).await;
    assert_eq!(status(&mut client, &signed(&p256.to_string(), &claims())).await, 401);
    // Another key under the same `kid`.
    trust_keys(&mut cluster, &format!("public_keys: [{}, {rsa}]", Signer::new().jwk("p256"))).await;
    assert_cut(of_p256).await;
    assert_open(&mut of_rsa).await;
    trust_keys(&mut cluster, &format!("shared_secret: 'env:{SECRET}'")).await;
    assert_cut(of_rsa).await;
    assert_eq!(status(&mut client, &token(json!({}))).await, 401);
}

#[tokio::test]
async fn a_token_without_the_usual_claims_needs_each_opt_in() {
    let upstream = Upstream::echo().await;
    let mut cluster = start(&upstream, Arc::default()).await;
    let mut client = Client::connect(cluster.address()).await;
    let bare = signed(SECRET, &json!({ "key": "app", "sub": 7, "roles": ["admin"] }));
    let base = format!("issuer: app, shared_secret: 'env:{SECRET}'");
    let all = format!("{base}, issuer_claim: key, any_audience: true, any_lifetime: true, as_consumer: acme");
    for (opt_in, instead) in [
        ("issuer_claim: key", "issuer_claim: iss"),
        ("any_audience: true", "audiences: [orders]"),
        ("any_lifetime: true", "any_lifetime: false"),
        ("as_consumer: acme", "consumer: key"),
        ("as_consumer: acme", "as_consumer: absent"),
    ] {
        trust(&mut cluster, &all.replace(opt_in, instead)).await;
        assert_eq!(status(&mut client, &bare).await, 401, "{instead}");
    }
    trust(&mut cluster, &all.replace("claim: key", "claim: kid")).await;
    assert_eq!(status(&mut client, &signed(SECRET, &json!({}))).await, 200);
    trust(&mut cluster, &all).await;
    let reply = client.ask(call("/", &bare)).await;
    let told = ["x-quorate-consumer", "x-quorate-subject", "authorization"].map(|name| reply.received(name));
    assert_eq!(told, [Some("acme".into()), Some("app/7".into()), None]);
    assert_eq!(status(&mut client, &signed(SECRET, &json!({ "key": "app", "exp": 1 }))).await, 401);
    assert_eq!(client.ask(call("/admin", &bare)).await.status, 403, "a consumer cannot give itself a role");
    trust(&mut cluster, &format!("{all}, roles: roles")).await;
    assert_eq!(client.ask(call("/admin", &bare)).await.status, 200);
    revoke(&mut cluster, Revoked::Issuer { issuer: "app".into() }).await;
    assert_eq!(status(&mut client, &bare).await, 401);
}

#[tokio::test]
async fn a_stream_ends_with_the_opt_in_that_admitted_it() {
    let upstream = endless().await;
    let mut cluster = start(&upstream, Arc::default()).await;
    let all = format!(
        "issuer: app, shared_secret: 'env:{SECRET}', any_audience: true, any_lifetime: true, as_consumer: acme"
    );
    for (opt_in, instead) in [("any_lifetime: true", "any_lifetime: false"), ("acme", "other")] {
        trust(&mut cluster, &all).await;
        let body = stream(&cluster, "/", &signed(SECRET, &json!({ "iss": "app" }))).await;
        trust(&mut cluster, &all.replace(opt_in, instead)).await;
        assert_cut(body).await;
    }
}
