//! Basic authentication with a user name and password: from the first, slow hash to the revocation of the key.

use crate::harness::*;
use access::password;
use data_encoding::BASE64;
use futures::future::join_all;
use http::{Request, header};
use machine::{Command, Name, command::Precondition, key::KeyId};
use std::{collections::BTreeSet, net::SocketAddr};
use tokio::net::TcpSocket;

const PASSWORD: &str = "correct horse";

fn call(path: &str, user: &str, password: &str) -> Request<AnyBody> {
    let shown = BASE64.encode(format!("{user}:{password}").as_bytes());
    Request::builder().uri(path).header("authorization", format!("Basic {shown}")).body(full("")).unwrap()
}

async fn start(upstream: &Upstream) -> Cluster {
    let text = resources(&upstream.url()).replace("all: {", "all: { authenticate: [api_key, basic],").replace(
        "routes:\n",
        "routes:\n  till: { paths: [/till], upstream: u, authenticate: [basic], policies: off }\n",
    );
    Cluster::start(&text).await
}

pub async fn create(cluster: &mut Cluster, id: u8, user: &str, password: &str) -> KeyId {
    let id = KeyId([id; 10]);
    let (consumer, scopes) = (Name::new("acme").unwrap(), BTreeSet::new());
    let (user, hash) = (user.to_owned(), password::hash(id, password.as_bytes()).unwrap());
    cluster.command(Command::CreatePassword { id, consumer, user, scopes, hash, not_after: None }).await;
    id
}

#[tokio::test]
async fn a_password_is_a_key_of_its_consumer() {
    let upstream = Upstream::echo().await;
    let mut cluster = start(&upstream).await;
    let id = create(&mut cluster, 1, "till-7", PASSWORD).await;
    let mut client = Client::connect(cluster.address()).await;
    for path in ["/", "/till", "/till"] {
        let reply = client.ask(call(path, "till-7", PASSWORD)).await;
        assert_eq!(reply.status, 200, "{reply:?}");
        assert_eq!(
            (reply.received("x-quorate-consumer").as_deref(), reply.received("authorization")),
            (Some("acme"), None)
        );
    }
    for (user, password) in [("till-7", "correct hors"), ("till-8", PASSWORD), ("", ""), ("TILL-7", PASSWORD)] {
        // The second attempt uses the cached result.
        for _ in 0..2 {
            assert_eq!(client.ask(call("/till", user, password)).await.problem(), "401 unauthenticated", "{user}");
        }
    }

    // During a rotation's overlap, both passwords are valid.
    let hash = password::hash(id, b"battery staple").unwrap();
    let precondition = Precondition::Any;
    cluster.command(Command::RotateKey { id, hash, overlap_ms: 60_000, not_after: None, precondition }).await;
    for password in [PASSWORD, "battery staple"] {
        assert_eq!(client.ask(call("/till", "till-7", password)).await.status, 200);
    }
    cluster.revoke_key(id).await;
    for password in [PASSWORD, "battery staple"] {
        assert_eq!(client.ask(call("/till", "till-7", password)).await.problem(), "401 unauthenticated");
    }
    // Creating the same user and password again gives a new key, which is not revoked.
    create(&mut cluster, 2, "till-7", PASSWORD).await;
    assert_eq!(client.ask(call("/till", "till-7", PASSWORD)).await.status, 200);
}

#[tokio::test]
async fn www_authenticate_lists_the_routes_schemes() {
    let upstream = Upstream::echo().await;
    let cluster = start(&upstream).await;
    let mut client = Client::connect(cluster.address()).await;
    for (path, expected) in [
        ("/till", &["Basic realm=\"gateway\", charset=\"UTF-8\""][..]),
        ("/", &["Bearer", "Basic realm=\"gateway\", charset=\"UTF-8\""][..]),
    ] {
        let reply = client.get(path, "").await;
        assert_eq!(reply.problem(), "401 unauthenticated");
        let asked: Vec<_> = reply.headers.get_all(header::WWW_AUTHENTICATE).iter().collect();
        assert_eq!(asked, expected, "{path}");
    }
    for malformed in ["Basic", "Basic ", "Basic !", "Basic dGlsbA==", "Basic dGlsbA"] {
        let request = Request::builder().uri("/till").header("authorization", malformed);
        assert_eq!(client.ask(request.body(full("")).unwrap()).await.problem(), "401 unauthenticated", "{malformed}");
    }
}

/// Connects from the local address `source`.
async fn connect_from(source: &str, gateway: SocketAddr) -> Client {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(SocketAddr::new(source.parse().unwrap(), 0)).unwrap();
    Client::http1(socket.connect(gateway).await.unwrap()).await
}

#[tokio::test]
async fn password_guessing_leaves_hash_capacity_for_others() {
    let upstream = Upstream::echo().await;
    let mut cluster = start(&upstream).await;
    create(&mut cluster, 1, "till-7", PASSWORD).await;
    let address = cluster.address();
    let clients = join_all((0..60).map(|_| connect_from("127.0.0.2", address))).await;
    let mut other = connect_from("127.0.0.3", address).await;
    let guesses = clients.into_iter().enumerate().map(|(number, mut client)| async move {
        client.ask(call("/till", "till-7", &format!("guess {number}"))).await.problem()
    });
    let (guessed, answer) = tokio::join!(join_all(guesses), other.ask(call("/till", "till-7", PASSWORD)));
    assert_eq!(answer.status, 200, "{answer:?}");
    let refused = guessed.iter().filter(|problem| *problem == "503 overloaded").count();
    let wrong = guessed.iter().filter(|problem| *problem == "401 unauthenticated").count();
    assert!(refused > 0 && wrong > 0 && refused + wrong == 60, "{refused} refused, {wrong} wrong");

    // Concurrent requests with the same password share one hash. Otherwise these 20 would exceed the limit of 16 hashes
    // in progress per client.
    let clients = join_all((0..20).map(|_| connect_from("127.0.0.4", address))).await;
    create(&mut cluster, 2, "till-8", PASSWORD).await;
    let same = clients.into_iter().map(async |mut client| client.ask(call("/till", "till-8", PASSWORD)).await.status);
    assert!(join_all(same).await.iter().all(|status| *status == 200));
}

#[tokio::test]
async fn a_route_that_takes_keys_as_passwords_offers_basic() {
    let upstream = Upstream::echo().await;
    let mut cluster = Cluster::start(&crate::harness::resources(&upstream.url())).await;
    for (places, expected) in [
        ("'Authorization: Basic'", &["Basic"][..]),
        ("'Authorization: Basic', 'Authorization: Bearer'", &["Bearer", "Basic"]),
    ] {
        cluster.apply(&format!("routes: {{ git: {{ paths: [/git], upstream: u, key_headers: [{places}] }} }}")).await;
        let reply = ask(cluster.address(), get("/git", "")).await;
        let challenges = reply.headers.get_all("www-authenticate").iter();
        let schemes: Vec<_> = challenges.filter_map(|value| value.to_str().unwrap().split(' ').next()).collect();
        assert_eq!(schemes, expected);
    }
}
