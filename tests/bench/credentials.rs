//! The cost of each authentication method, in CPU time of a node's worker threads. The methods are measured in turn:
//!
//!     cargo build --profile dist -p quorate -p quoratectl
//!     QUORATE_BIN_DIR=$PWD/target/dist cargo bench -p tests --bench credentials
//!
//! The extra cost of a token seen for the first time is compared with bare verification of the same signatures in the
//! same round. These tokens carry the claims of the test identity provider, but are signed here because thousands are
//! needed.
#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "a measurement fails by panicking and answers on standard output"
)]

mod rounds;

use aws_lc_rs::{
    rand::SystemRandom,
    rsa::{KeyPair as RsaKeyPair, KeySize},
    signature::{
        ECDSA_P256_SHA256_FIXED, ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _, ParsedPublicKey,
        RSA_PKCS1_2048_8192_SHA256, RSA_PKCS1_SHA256,
    },
};
use base64::{
    Engine,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustix::time::{ClockId, clock_gettime};
use serde_json::{Value, json};
use std::fs;
use tests::{
    Client, Cluster, Upstream,
    client::{Call, get},
    eventually,
    free_port::free_port,
    identity_provider::{AUDIENCE, IdentityProvider},
    json::text,
    upstream::Reply,
};

const ROUNDS: usize = 200;
/// Requests per row and round.
const REQUESTS: usize = 64;
/// The issuer of the tokens that are signed here.
const ISSUER: &str = "https://bench.example";

/// The credential that a row's requests present.
enum Shown<'s> {
    /// The same credential in every request.
    Same(Box<dyn Fn() -> Call + 's>),
    /// A token that the node has not seen.
    New(&'s Signer),
}

fn main() {
    let provider = IdentityProvider::start().expect("the identity provider is installed");
    let folder = tempfile::tempdir().unwrap();
    let mut params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority =
        CertifiedIssuer::self_signed(params, KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()).unwrap();
    let issue = |file: &str, name: &str| {
        let mut params = CertificateParams::new(vec![name.to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let certificate = params.signed_by(&key, &authority).unwrap();
        let path = folder.path().join(file);
        fs::write(&path, certificate.pem() + &key.serialize_pem()).unwrap();
        path
    };
    let authorities = folder.path().join("ca.pem");
    fs::write(&authorities, authority.pem()).unwrap();
    let (server, client) = (issue("server.pem", "localhost"), issue("client.pem", "acme"));

    let address = format!("127.0.0.1:{}", free_port());
    let files = format!("{}:{}", server.display(), server.display());
    let upstream = Upstream::at([127, 0, 0, 1].into(), 0, |_| Reply::default());
    let real = provider.token("RS256");
    let claims: Value =
        serde_json::from_slice(&URL_SAFE_NO_PAD.decode(real.split('.').nth(1).unwrap()).unwrap()).unwrap();
    let (rs256, es256) = (Signer::rs256(claims.clone()), Signer::es256(claims));
    let key_set = json!({ "keys": [rs256.jwk, es256.jwk] }).to_string();
    let keys = Upstream::with(move |_| Reply { body: key_set.clone().into(), ..Reply::default() });
    let cluster = Cluster::start_with(
        1,
        &[
            ("QUORATE_GATEWAY_TLS_BIND", address.as_str()),
            ("QUORATE_GATEWAY_TLS_CERTIFICATES", files.as_str()),
            ("QUORATE_GATEWAY_TLS_CLIENT_CA", authorities.to_str().unwrap()),
            ("QUORATE_GATEWAY_TLS_CLIENT_CERTIFICATES", "optional"),
            ("QUORATE_GATEWAY_WORKERS", "1"),
            ("IDP_SECRET", "secret"),
        ],
    );
    cluster.ctl().apply(&format!(
        "issuers:
  corp: {{ issuer: '{ISSUER}', audiences: ['{AUDIENCE}'], jwks_url: '{keys}/keys' }}
  opaque: {{ issuer: '{issuer}', audiences: ['{AUDIENCE}'], consumer: client_id,
    introspection: {{ url: '{issuer}/token/introspection', client_id: acme, client_secret: 'env:IDP_SECRET', cache: 1h }} }}
upstreams: {{ u: {{ targets: ['{upstream}'] }} }}
consumers: {{ acme: {{ certificates: ['cn:acme'] }} }}
policies: {{ all: 'permit(principal, action, resource);' }}
routes:
  opaque: {{ paths: ['/opaque'], upstream: u, authenticate: ['token:opaque'] }}
  key: {{ paths: ['/key'], upstream: u }}
  token: {{ paths: ['/token'], upstream: u, authenticate: ['token:corp'] }}
  password: {{ paths: ['/password'], upstream: u, authenticate: [basic] }}
  certificate: {{ paths: ['/certificate'], upstream: u, authenticate: [client_certificate] }}
",
issuer = provider.issuer(), keys = keys.url(),
        upstream = upstream.url()
    ));
    let key = text(&cluster.ctl().json(["keys", "create", "--consumer", "acme"]), "key").to_owned();
    let made = cluster.ctl().json(["keys", "create", "--consumer", "acme", "--basic-user", "till-7"]);
    let basic = format!("Basic {}", STANDARD.encode(format!("till-7:{}", text(&made, "password"))));
    let plain = Client::new(&address).tls(&authorities);
    let certified = Client::new(&address).tls_with_certificate(&authorities, &client);
    let repeated = rs256.sign().text();
    eventually("a token is taken", || match plain.send(bearer(&repeated)) {
        answer if answer.status == 200 => Ok(()),
        answer => Err(answer.to_string()),
    });
    let opaque = format!("Bearer {}", provider.opaque_token());
    let rows = [
        ("API key", &plain, Shown::Same(Box::new(|| get("/key").header("x-api-key", &key)))),
        ("token, seen before", &plain, Shown::Same(Box::new(|| bearer(&repeated)))),
        ("token, seen first, RS256", &plain, Shown::New(&rs256)),
        ("token, seen first, ES256", &plain, Shown::New(&es256)),
        ("password, seen before", &plain, Shown::Same(Box::new(|| get("/password").header("authorization", &basic)))),
        (
            "opaque token, seen before",
            &plain,
            Shown::Same(Box::new(|| get("/opaque").header("authorization", &opaque))),
        ),
        ("client certificate", &certified, Shown::Same(Box::new(|| get("/certificate")))),
    ];
    let process = cluster.node(1).process.as_ref().unwrap().pid();
    for (_, client, shown) in &rows {
        if let Shown::Same(call) = shown {
            client.send(call()).ok();
        }
    }
    for at_a_time in [REQUESTS, 1] {
        println!("\n{at_a_time} at a time; medians of {} rounds\n", rounds::count(ROUNDS));
        compare(process, &rows, at_a_time);
    }
}

fn bearer(token: &str) -> Call {
    get("/token").header("authorization", &format!("Bearer {token}"))
}

/// Measures the rows in turn and prints their table. The first is the API key, the second the repeated token.
fn compare(process: u32, rows: &[(&str, &Client, Shown<'_>)], at_a_time: usize) {
    let connect = |client: &Client| (0..at_a_time).map(|_| client.connect().unwrap()).collect::<Vec<_>>();
    let mut connections: Vec<_> = rows.iter().map(|(_, client, _)| connect(client)).collect();
    // By round and row: the node's CPU time and the bare verification time, in µs.
    let mut rounds: Vec<Vec<(f64, f64)>> = Vec::new();
    for _ in 0..rounds::count(ROUNDS) {
        let prepared: Vec<_> = rows.iter().map(|(_, _, shown)| shown.prepare()).collect();
        let round =
            connections.iter_mut().zip(prepared).zip(rows).map(|((connections, (calls, tokens)), (_, _, shown))| {
                // The machine's speed changes within a round, so the bare check runs just before and just after the row.
                let bare_us = || if let Shown::New(signer) = shown { signer.check_us(&tokens) } else { 0.0 };
                let before_us = bare_us();
                // Warm up the node and the connections, so that every row starts from the same state.
                rounds::worker_us(process, connections, rows[0].2.prepare().0.split_off(REQUESTS - at_a_time));
                (rounds::worker_us(process, connections, calls), f64::midpoint(before_us, bare_us()))
            });
        rounds.push(round.collect());
    }
    println!(
        "| credential | µs a request | of the API key's | bare check, µs | more than a repeated token, in bare checks |"
    );
    println!("| --- | ---: | ---: | ---: | ---: |");
    for (row, (name, _, shown)) in rows.iter().enumerate() {
        let each = rounds::median(rounds.iter().map(|round| round[row].0), 1);
        let of_key = rounds::median(rounds.iter().map(|round| round[row].0 / round[0].0), 2);
        let bare = rounds::median(rounds.iter().map(|round| round[row].1), 1);
        let more = rounds::median(rounds.iter().map(|round| (round[row].0 - round[1].0) / round[row].1), 2);
        match shown {
            Shown::Same(_) => println!("| {name} | {each} | {of_key} | | |"),
            Shown::New(_) => println!("| {name} | {each} | {of_key} | {bare} | {more} |"),
        }
    }
}

impl Shown<'_> {
    /// The requests of one round, and their tokens if they are new.
    fn prepare(&self) -> (Vec<Call>, Vec<SignedToken>) {
        match self {
            Self::Same(call) => ((0..REQUESTS).map(|_| call()).collect(), Vec::new()),
            Self::New(signer) => {
                let tokens: Vec<SignedToken> = (0..REQUESTS).map(|_| signer.sign()).collect();
                (tokens.iter().map(|token| bearer(&token.text())).collect(), tokens)
            }
        }
    }
}

type Sign = Box<dyn Fn(&[u8]) -> Vec<u8>>;

/// One key of [`ISSUER`].
struct Signer {
    jwk: Value,
    claims: Value,
    public: ParsedPublicKey,
    sign: Sign,
}

struct SignedToken {
    message: String,
    signature: Vec<u8>,
}

impl Signer {
    fn rs256(claims: Value) -> Self {
        let key = RsaKeyPair::generate(KeySize::Rsa2048).unwrap();
        let modulus = URL_SAFE_NO_PAD.encode(key.public_key().modulus().big_endian_without_leading_zero());
        let jwk = json!({ "kty": "RSA", "kid": "rsa", "alg": "RS256", "n": modulus, "e": "AQAB" });
        let public = ParsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, key.public_key().as_ref()).unwrap();
        let sign = Box::new(move |message: &[u8]| {
            let mut signature = vec![0; key.public_modulus_len()];
            key.sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), message, &mut signature).unwrap();
            signature
        });
        Self { jwk, claims, public, sign }
    }

    fn es256(claims: Value) -> Self {
        let key = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).unwrap();
        let point = key.public_key().as_ref();
        let [x, y] = [&point[1..33], &point[33..]].map(|half| URL_SAFE_NO_PAD.encode(half));
        let jwk = json!({ "kty": "EC", "kid": "ec", "alg": "ES256", "crv": "P-256", "x": x, "y": y });
        let public = ParsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, point).unwrap();
        let sign = Box::new(move |message: &[u8]| key.sign(&SystemRandom::new(), message).unwrap().as_ref().to_vec());
        Self { jwk, claims, public, sign }
    }

    /// Signs a token with a unique id.
    fn sign(&self) -> SignedToken {
        let (mut claims, mut id) = (self.claims.clone(), [0; 16]);
        aws_lc_rs::rand::fill(&mut id).unwrap();
        claims["iss"] = json!(ISSUER);
        claims["jti"] = json!(URL_SAFE_NO_PAD.encode(id));
        let header = json!({ "alg": self.jwk["alg"], "typ": "at+jwt", "kid": self.jwk["kid"] });
        let message = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        SignedToken { signature: (self.sign)(message.as_bytes()), message }
    }

    /// The CPU time in µs to verify one signature with a parsed key, in a tight loop.
    fn check_us(&self, tokens: &[SignedToken]) -> f64 {
        let now = || {
            let now = clock_gettime(ClockId::ThreadCPUTime);
            now.tv_sec as f64 * 1e6 + now.tv_nsec as f64 / 1e3
        };
        let before = now();
        for token in tokens {
            self.public.verify_sig(token.message.as_bytes(), &token.signature).unwrap();
        }
        (now() - before) / tokens.len() as f64
    }
}

impl SignedToken {
    fn text(&self) -> String {
        format!("{}.{}", self.message, URL_SAFE_NO_PAD.encode(&self.signature))
    }
}
