//! A request that waits before it is forwarded is decided again afterwards. Every kind of wait is tried with every way
//! to lose access, on routes with `on_revoke: finish`, where no cancellation hides a missing check.

use crate::{
    bank::Bank,
    harness::*,
    introspection::{Asked, Issuer},
    isolated::set_lease,
    log_disk::{TestDisk, logging_to},
    passwords,
};
use allowances::{AllowanceCaps, Lease};
use data_encoding::BASE64;
use gateway::GatewayOptions;
use http::{Request, Response};
use hyper::body::Incoming;
use machine::{Command, Name, Wall, command::Precondition, key::KeyId, revocation::Revoked};
use std::sync::{Arc, Mutex, atomic::Ordering};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::Semaphore,
};
use tokio_util::task::AbortOnDropHandle;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Wait {
    AuthorizationService,
    Tokens,
    FreePlace,
    BodyForCost,
    BodyForValidation,
    RequiredLog,
    CacheFill,
    UpstreamQueue,
    SecondAttempt,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Loss {
    Nothing,
    KeyRevoked,
    KeyPaused,
    ScopeRemoved,
    ScopeAdded,
    KeyExpired,
    ConsumerDisabled,
    RoleRemoved,
    OtherRoleRemoved,
    RouteReplaced,
    RouteBlocked,
    HeaderBlocked,
    FinishWithdrawn,
    MaskAdded,
    PasswordRevoked,
    OpaqueTokenRevokedHere,
    OpaqueTokenRevokedAtIssuer,
    IssuerDown,
    Lease,
}

const LOSSES: [(Loss, &str); 19] = [
    (Loss::Nothing, "200"),
    (Loss::KeyRevoked, "401"),
    (Loss::KeyPaused, "401"),
    (Loss::ScopeRemoved, "401"),
    (Loss::ScopeAdded, "200"),
    (Loss::KeyExpired, "401"),
    (Loss::ConsumerDisabled, "401"),
    (Loss::RoleRemoved, "403"),
    (Loss::OtherRoleRemoved, "503"),
    (Loss::RouteReplaced, "503"),
    (Loss::RouteBlocked, "503"),
    (Loss::HeaderBlocked, "503"),
    (Loss::FinishWithdrawn, "503"),
    (Loss::MaskAdded, "503"),
    (Loss::PasswordRevoked, "401"),
    (Loss::OpaqueTokenRevokedHere, "401"),
    (Loss::OpaqueTokenRevokedAtIssuer, "401"),
    (Loss::IssuerDown, "503"),
    (Loss::Lease, "503"),
];
const ISSUER: &str = "https://id.example.com";
/// Longer than an introspection result is cached.
const LATER_MS: u64 = NOW_MS + 120_000;

fn configuration(wait: Wait, url: &str, patience: &str) -> String {
    let (upstream, route) = match wait {
        Wait::AuthorizationService => ("", "forward_auth: { upstream: u, path: /check }"),
        Wait::Tokens => ("", "limits: [shared]"),
        Wait::FreePlace => ("", "limits: [parallel]"),
        Wait::BodyForCost => ("", "limits: [own], cost: { reserve: n }"),
        Wait::BodyForValidation => ("", "validate: { body: any }"),
        Wait::RequiredLog => ("", "log: required"),
        Wait::SecondAttempt => ("retries: 1", ""),
        Wait::CacheFill => ("", "cache: { ttl: 30s }"),
        Wait::UpstreamQueue => ("requests_max: 1, connect_timeout: 30s", ""),
    };
    format!(
        "defaults: {{ allowance_wait: {patience} }}
upstreams: {{ u: {{ targets: ['{url}'], remove_headers: [X-Debug], {upstream} }} }}
consumers: {{ acme: {{ roles: [reader, billing] }} }}
schemas: {{ any: {{ type: object }} }}
limits: {{ shared: {{ quota: 1000/day, per: route }}, own: {{ quota: 1000/day, per: route, scope: node }},
  parallel: {{ in_flight: 1, per: route }} }}
issuers: {{ opaque: {{ issuer: '{ISSUER}', any_audience: true, introspection: {{ url: '{ISSUER}/introspect', client_id: gateway, client_secret: 'env:IDP' }} }} }}
policies: {{ readers: 'permit(principal in Role::\"reader\", action, resource);' }}
routes: {{ r: {{ paths: [/x], upstream: u, authenticate: [api_key, basic, token], on_revoke: finish,
  mask: [{{ headers: [X-A] }}], {route} }} }}"
    )
}

/// Creates the credential that `loss` concerns. Returns its header, and the id of its key.
async fn credential(cluster: &mut Cluster, loss: Loss) -> (String, KeyId) {
    match loss {
        Loss::PasswordRevoked => {
            let id = passwords::create(cluster, 1, "till", "a long password").await;
            (format!("authorization: Basic {}", BASE64.encode(b"till:a long password")), id)
        }
        Loss::OpaqueTokenRevokedHere | Loss::OpaqueTokenRevokedAtIssuer | Loss::IssuerDown => {
            ("authorization: Bearer good-1".to_owned(), KeyId([0; 10]))
        }
        _ => {
            let key = cluster.create_key("acme", Some(Wall(LATER_MS)), &["read"]).await;
            (format!("x-api-key: {}", *key.text()), key.id())
        }
    }
}

async fn lose(cluster: &mut Cluster, loss: Loss, key: KeyId, issuer: &Issuer, lease: &Lease) {
    let clock = Arc::clone(&cluster.clock);
    let pass_time = || clock.wall_ms.store(LATER_MS, Ordering::SeqCst);
    match loss {
        Loss::Nothing => cluster.apply("consumers: { other: {} }").await,
        Loss::KeyRevoked | Loss::PasswordRevoked => cluster.revoke_key(key).await,
        Loss::KeyPaused => cluster.pause_key(key, true).await,
        Loss::ScopeRemoved => cluster.set_scopes(key, &[]).await,
        Loss::ScopeAdded => cluster.set_scopes(key, &["read", "write"]).await,
        Loss::KeyExpired => pass_time(),
        Loss::ConsumerDisabled => {
            let (name, precondition) = (Name::new("acme").unwrap(), Precondition::Any);
            cluster.command(Command::SetConsumerEnabled { name, enabled: false, precondition }).await;
        }
        Loss::RoleRemoved => cluster.apply("consumers: { acme: {} }").await,
        Loss::OtherRoleRemoved => cluster.apply("consumers: { acme: { roles: [reader] } }").await,
        Loss::RouteBlocked => cluster.apply("routes: { r: { paths: [/x], respond: { status: 403 } } }").await,
        Loss::HeaderBlocked => {
            // The upstream never gets this header.
            let block = "paths: [/x], match: { headers: { X-Debug: { present: true } } }, respond: { status: 403 }";
            cluster.apply(&format!("routes: {{ block: {{ {block} }} }}")).await;
        }
        Loss::FinishWithdrawn => cluster.apply("routes: { r: { paths: [/x], upstream: u } }").await,
        Loss::MaskAdded => {
            cluster
                .apply("routes: { r: { paths: [/x], upstream: u, on_revoke: finish, mask: [{ headers: [X-B] }] } }")
                .await;
        }
        Loss::RouteReplaced => {
            let routes = "routes:
  r: { paths: [/moved], upstream: u }
  rest: { paths: ['/{*rest}'], authenticate: [none], respond: { status: 404 } }";
            cluster.apply(routes).await;
        }
        Loss::OpaqueTokenRevokedHere => {
            pass_time();
            let what = Revoked::Token { issuer: ISSUER.into(), id: "good-1".into() };
            cluster.command(Command::Revoke { what, issued_before: None, ends: None }).await;
        }
        Loss::OpaqueTokenRevokedAtIssuer => {
            issuer.has_revoked.store(true, Ordering::SeqCst);
            pass_time();
        }
        Loss::IssuerDown => {
            issuer.is_down.store(true, Ordering::SeqCst);
            pass_time();
        }
        Loss::Lease => set_lease(lease, 0),
    }
}

/// Sends a request with `name` in its `Accept` header. If it has a body, its last byte is still missing.
async fn begin(cluster: &Cluster, header: &str, name: &str, has_body: bool) -> TcpStream {
    let (method, body) = match has_body {
        true => ("POST", "content-type: application/json\r\ncontent-length: 7\r\n\r\n{\"n\":1"),
        false => ("GET", "\r\n"),
    };
    let mut stream = TcpStream::connect(cluster.address()).await.unwrap();
    let request = format!("{method} /x HTTP/1.1\r\nhost: a\r\nx-debug: 1\r\naccept: text/{name}\r\n{header}\r\n{body}");
    stream.write_all(request.as_bytes()).await.unwrap();
    stream
}

async fn status(stream: &mut TcpStream) -> String {
    let mut line = [0; 12];
    soon("a response", stream.read_exact(&mut line)).await.unwrap();
    String::from_utf8_lossy(&line[9..]).into_owned()
}

/// Accepts a connection, and waits until a request has begun on it.
async fn first_attempt(target: &TcpListener) -> TcpStream {
    let (mut stream, _) = soon("a connection", target.accept()).await.unwrap();
    soon("a request", stream.read_u8()).await.unwrap();
    stream
}

/// The status of a request that loses its access while it waits, and whether the upstream got it.
async fn outcome(wait: Wait, loss: Loss) -> (String, bool) {
    let (turns, arrived) = (Arc::new(Semaphore::new(0)), Arc::new(Mutex::new(Vec::new())));
    let (allowed, seen) = (Arc::clone(&turns), Arc::clone(&arrived));
    let upstream = Upstream::start(move |request: Request<Incoming>| {
        seen.lock().unwrap().push(format!("{} {:?}", request.uri(), request.headers()["accept"]));
        let allowed = Arc::clone(&allowed);
        async move {
            drop(allowed.acquire().await.unwrap());
            Response::new(full("done"))
        }
    })
    .await;
    let (issuer, lease) = (Arc::new(Issuer::default()), Arc::new(Lease::until(u64::MAX)));
    let ledger = Arc::into_inner(allowances(7, AllowanceCaps::default())).unwrap();
    let options = GatewayOptions {
        workers: 1,
        introspector: Arc::new(Asked(Arc::clone(&issuer))),
        lease: Arc::clone(&lease),
        allowances: Arc::new(ledger.with_lease(Arc::clone(&lease))),
        ..settings()
    };
    let (folder, disk) = (tempfile::tempdir().unwrap(), Arc::new(TestDisk::default()));
    disk.state().is_held = true;
    let options =
        if wait == Wait::RequiredLog { logging_to(folder.path(), Arc::clone(&disk), options) } else { options };
    let allowances = Arc::clone(&options.allowances);
    // The first target of a second attempt closes its connection without a response.
    let dead = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url =
        if wait == Wait::SecondAttempt { format!("http://{}", dead.local_addr().unwrap()) } else { upstream.url() };
    let text = configuration(wait, &url, if loss == Loss::Lease { "2s" } else { "10s" });
    let mut cluster = Cluster::start_with(options, &text).await;
    if wait == Wait::FreePlace {
        allowances.enforce(7, &cluster.state.registry.limits, &cluster.state);
    }
    let (header, key) = credential(&mut cluster, loss).await;
    // A request that is rejected for its length has its credential checked, and waits for nothing else.
    let long = format!("POST /x HTTP/1.1\r\nhost: a\r\n{header}\r\ncontent-length: 999999999999\r\n\r\n");
    let mut early = TcpStream::connect(cluster.address()).await.unwrap();
    early.write_all(long.as_bytes()).await.unwrap();
    assert_eq!(status(&mut early).await, "413");
    drop(early);
    until("an idle gateway", || cluster.gateway.status().in_flight == 0).await;

    let is_behind_another = matches!(wait, Wait::CacheFill | Wait::UpstreamQueue);
    let mut ahead = None;
    if is_behind_another {
        ahead = Some(begin(&cluster, &header, "ahead", false).await);
        until("the request ahead", || !arrived.lock().unwrap().is_empty()).await;
    }
    let has_body = matches!(wait, Wait::BodyForCost | Wait::BodyForValidation);
    let mut held = begin(&cluster, &header, "held", has_body).await;
    until("the request", || cluster.gateway.status().in_flight > usize::from(is_behind_another)).await;
    let first_attempt = match wait {
        Wait::SecondAttempt => Some(first_attempt(&dead).await),
        _ => None,
    };
    // The only worker takes part in this, so it has run the request up to its wait.
    cluster.create_key("acme", None, &[]).await;

    lose(&mut cluster, loss, key, &issuer, &lease).await;
    let bank = Bank::default();
    bank.follow(&cluster.state);
    let _refresher = bank.serve(allowances);
    turns.add_permits(1);
    disk.release();
    drop(first_attempt);
    let address = upstream.address;
    let _relay = AbortOnDropHandle::new(tokio::spawn(async move {
        let (mut near, mut far) = (dead.accept().await?.0, TcpStream::connect(address).await?);
        tokio::io::copy_bidirectional(&mut near, &mut far).await
    }));
    if has_body {
        held.write_all(b"}").await.unwrap();
    }
    let status = status(&mut held).await;
    drop(ahead);
    let is_forwarded = arrived.lock().unwrap().iter().any(|one| one == "/x \"text/held\"");
    (status, is_forwarded)
}

async fn assert_decided_again(wait: Wait) {
    for (loss, expected) in LOSSES {
        // The first attempt may have been applied.
        let expected = if wait == Wait::SecondAttempt && expected.starts_with('4') { "502" } else { expected };
        assert_eq!(outcome(wait, loss).await, (expected.to_owned(), expected == "200"), "{wait:?}, {loss:?}");
    }
}

#[tokio::test]
async fn a_request_is_decided_again_after_its_authorization_service() {
    assert_decided_again(Wait::AuthorizationService).await;
}

#[tokio::test]
async fn a_request_is_decided_again_after_its_tokens_arrive() {
    assert_decided_again(Wait::Tokens).await;
}

#[tokio::test]
async fn a_request_is_decided_again_after_its_place_arrives() {
    assert_decided_again(Wait::FreePlace).await;
}

#[tokio::test]
async fn a_request_is_decided_again_after_the_body_that_states_its_cost() {
    assert_decided_again(Wait::BodyForCost).await;
}

#[tokio::test]
async fn a_request_is_decided_again_after_its_body_is_validated() {
    assert_decided_again(Wait::BodyForValidation).await;
}

#[tokio::test]
async fn a_request_is_decided_again_after_its_required_line_is_synced() {
    assert_decided_again(Wait::RequiredLog).await;
}

#[tokio::test]
async fn a_request_is_decided_again_after_another_has_filled_the_cache() {
    assert_decided_again(Wait::CacheFill).await;
}

#[tokio::test]
async fn a_request_is_decided_again_after_the_upstreams_queue() {
    assert_decided_again(Wait::UpstreamQueue).await;
}

#[tokio::test]
async fn a_request_is_decided_again_before_its_second_attempt() {
    assert_decided_again(Wait::SecondAttempt).await;
}

#[tokio::test]
async fn a_new_login_ends_only_the_anonymous_requests_that_have_its_credential() {
    for (key, status) in [("", 200), ("unknown", 503)] {
        let gate = Arc::new(Semaphore::new(0));
        let (asked, mut questions) = tokio::sync::mpsc::channel(1);
        let opened = Arc::clone(&gate);
        let upstream = Upstream::start(move |request: Request<Incoming>| {
            let (asked, opened) = (asked.clone(), Arc::clone(&opened));
            async move {
                if request.uri().path() == "/check" {
                    asked.send(()).await.unwrap();
                    drop(opened.acquire().await);
                }
                Response::new(full(""))
            }
        })
        .await;
        let file = |methods: &str| {
            let fields = format!("{methods}, policies: off, forward_auth: {{ upstream: u, path: /check }}");
            resources(&upstream.url()).replace("[none]", &fields)
        };
        let mut cluster = Cluster::start(&file("[anonymous]")).await;
        let asking = tokio::spawn(ask(cluster.address(), get("/open/x", key)));
        soon("the question", questions.recv()).await;
        cluster.apply(&file("[api_key, anonymous]")).await;
        gate.add_permits(1);
        assert_eq!(asking.await.unwrap().status, status, "{key:?}");
    }
}
