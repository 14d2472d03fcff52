//! Misuse of a cluster's certificates, keys and join tokens: by a removed node, by a learner, and by a man in the
//! middle between a joining node and the cluster.

use aws_lc_rs::{
    digest::{SHA256, digest},
    signature::{Ed25519KeyPair, KeyPair as _},
};
use prost::Message;
use proto::peer::{
    AuthorityKeyRequest, JoinAnswer, JoinRequest, JoinStatement, PeerAddress, PrepareAuthorityRequest,
    ReadIndexRequest, RenewRequest, enrol_client::EnrolClient, leader_client::LeaderClient,
};
use rcgen::{CertificateParams, DistinguishedName, DnType, Issuer, KeyPair};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};
use std::{
    fs,
    path::{Path, PathBuf},
    sync::{Arc, mpsc},
};
use tests::{
    Cluster, admin,
    cluster::Node,
    eventually,
    json::{find, list, text},
    runtime::runtime,
};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tonic::Code;

/// The CA key files that a node holds.
fn authority_files(node: &Node) -> Vec<PathBuf> {
    let files = fs::read_dir(node.data_dir().join("pki")).unwrap().map(|file| file.unwrap().path());
    files.filter(|file| file.file_name().unwrap().to_str().unwrap().starts_with("authority-")).collect()
}

/// Writes a context file for `quoratectl` and the harness. The file `certificate` holds both certificate and key.
fn context(folder: &Path, name: &str, node: &Node, certificate: &Path) -> PathBuf {
    let ca = node.data_dir().join("pki/authorities.pem");
    let file = folder.join(format!("{name}.toml"));
    let text = format!("endpoints = ['x:1']\nca = {ca:?}\ncertificate = {certificate:?}\nkey = {certificate:?}\n");
    fs::write(&file, text).unwrap();
    file
}

/// Calls `AuthorityKey`, `Renew` and `ReadIndex` on a member with this context. Returns the three status codes.
fn asked(context: &Path, address: &str) -> [Code; 3] {
    let (_, request) = request();
    runtime().block_on(async {
        let channel = admin::connect(context, address).await;
        let (mut enrol, mut leader) = (EnrolClient::new(channel.clone()), LeaderClient::new(channel));
        let key = enrol.authority_key(AuthorityKeyRequest { sha256: vec![0; 32].into() }).await;
        let renewed = enrol.renew(RenewRequest { certificate_request_pem: request }).await;
        let read = leader.read_index(ReadIndexRequest {}).await;
        let code = |status: Option<tonic::Status>| status.map_or(Code::Ok, |status| status.code());
        [code(key.err()), code(renewed.err()), code(read.err())]
    })
}

fn request() -> (KeyPair, String) {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let request = CertificateParams::default().serialize_request(&key).unwrap().pem().unwrap();
    (key, request)
}

#[test]
#[ignore = "nodes"]
fn a_voter_replaces_its_damaged_ca_key() {
    let mut cluster = Cluster::first("");
    cluster.add(&[]);
    let voter = cluster.node_mut(2);
    voter.wait_for_authority_key();
    voter.stop();
    let file = authority_files(voter).pop().unwrap();
    let sound = fs::read(&file).unwrap();
    fs::write(&file, &sound[..sound.len() / 2]).unwrap();
    voter.run();
    eventually("the key is fetched again", || if fs::read(&file).unwrap() == sound { Ok(()) } else { Err("damaged") });
}

#[test]
fn a_voter_gets_the_ca_key_from_a_former_voter() {
    let mut cluster = Cluster::first("");
    cluster.add(&[]);
    cluster.node(2).wait_for_authority_key();
    let file = authority_files(cluster.node(1)).pop().unwrap();
    let key = fs::read(&file).unwrap();
    cluster.ctl().json_soon(&["cluster", "transfer-leader", "n2"]);
    // Through the last voter, so that the context learns of the change. No other node can vouch for it afterwards.
    cluster.ctl_at(2).json_soon(&["members", "demote", "n1"]);
    eventually("the former voter gives up the key", || {
        if file.exists() { Err("the key file still exists") } else { Ok(()) }
    });
    // Recreate the state in which the vote moved before the key did.
    cluster.node_mut(2).stop();
    fs::remove_file(authority_files(cluster.node(2)).pop().unwrap()).unwrap();
    fs::write(&file, key).unwrap();
    cluster.node_mut(2).run();
    cluster.node(2).wait_for_authority_key();
}

#[test]
#[ignore = "nodes"]
fn a_removed_node_is_refused_even_with_certificates_forged_with_the_ca_key() {
    let mut cluster = Cluster::first("");
    cluster.add(&[]);
    let folder = tempfile::tempdir().unwrap();
    eventually("the second voter holds the authority's key", || {
        authority_files(cluster.node(2)).pop().map(drop).ok_or("no file")
    });
    let stolen = fs::read_to_string(authority_files(cluster.node(2)).pop().unwrap()).unwrap();
    let own = context(folder.path(), "own", cluster.node(2), &cluster.node(2).data_dir().join("pki/node.pem"));
    let address = cluster.node(1).cluster.clone();

    // A voter may ask for a new CA to be prepared, but only one prepared CA is kept at a time.
    runtime().block_on(async {
        let mut enrol = EnrolClient::new(admin::connect(&own, &address).await);
        for _ in 0..3 {
            let prepared = enrol.prepare_authority(PrepareAuthorityRequest {}).await.unwrap().into_inner();
            let certificate = CertificateDer::from_pem_slice(prepared.certificate_pem.as_bytes()).unwrap();
            let sha256 = digest(&SHA256, &certificate).as_ref().to_vec().into();
            let refused = enrol.authority_key(AuthorityKeyRequest { sha256 }).await.unwrap_err();
            assert_eq!(
                refused.code(),
                Code::Unavailable,
                "the key of a prepared CA must not be shared until the CA is registered: {refused}"
            );
        }
    });
    assert_eq!(authority_files(cluster.node(1)).len(), 2);

    let removed = cluster.ctl_at(1).json(["members", "remove", "n2"]);
    assert!(removed["notices"].to_string().contains("quoratectl ca rotate"), "{removed}");
    eventually("the removed node leaves the member list", || {
        let members = cluster.ctl_at(1).json_soon(&["members", "list"]);
        if find(list(&members, ""), "name", "n2").is_none() { Ok(()) } else { Err(members.to_string()) }
    });
    let removed = cluster.nodes.pop().unwrap();
    assert_eq!(asked(&own, &address), [Code::NotFound; 3]);

    // The stolen CA key can sign a certificate for any node id. Each forged certificate must be rejected.
    let key_pem = &stolen[stolen.find("-----BEGIN PRIVATE KEY").unwrap()..];
    let issuer = Issuer::from_ca_cert_pem(&stolen, KeyPair::from_pem(key_pem).unwrap()).unwrap();
    let cluster_id = text(&cluster.ctl().json(["cluster", "status"]), "cluster").to_owned();
    for (id, expected) in [(1, Code::PermissionDenied), (2, Code::NotFound), (9, Code::FailedPrecondition)] {
        let names = [format!("node-{id}.quorate.internal"), "node.quorate.internal".to_owned()];
        let mut params = CertificateParams::new(names).unwrap();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, format!("node-{id}"));
        params.distinguished_name.push(DnType::OrganizationName, &cluster_id);
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let file = folder.path().join(format!("forged-{id}.pem"));
        fs::write(&file, params.signed_by(&key, &issuer).unwrap().pem() + &key.serialize_pem()).unwrap();
        let forged = context(folder.path(), &format!("forged-{id}"), &removed, &file);
        assert_eq!(asked(&forged, &address), [expected; 3], "as node {id}");
    }
}

#[test]
fn a_learner_token_admits_a_learner_that_cannot_get_the_ca_key() {
    let cluster = Cluster::first("");
    let folder = tempfile::tempdir().unwrap();
    let token = text(&cluster.ctl().json_soon(&["cluster", "join-token", "--learner"]), "token").to_owned();
    let (learner, peer) = (cluster.prepare("edge"), cluster.peer());
    let joined = learner.quorate("join", &["--peer", &peer, "--token", &token]);
    assert_eq!(joined.code, 0, "{joined}");
    let members = cluster.ctl().json_soon(&["members", "list"]);
    assert_eq!(text(find(list(&members, ""), "name", "edge").unwrap(), "standing"), "learner");

    let context = context(folder.path(), "edge", &learner, &learner.data_dir().join("pki/node.pem"));
    let held = authority_files(cluster.node(1));
    runtime().block_on(async {
        let mut enrol = EnrolClient::new(admin::connect(&context, &peer).await);
        for _ in 0..3 {
            let refused = enrol.authority_key(AuthorityKeyRequest { sha256: vec![0; 32].into() }).await.unwrap_err();
            assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");
            let refused = enrol.prepare_authority(PrepareAuthorityRequest {}).await.unwrap_err();
            assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");
        }
        // Renewal is allowed only for the key that the node joined with.
        let refused = enrol.renew(RenewRequest { certificate_request_pem: request().1 }).await.unwrap_err();
        assert!(refused.message().contains("registered key"), "{refused}");
    });
    assert_eq!(authority_files(cluster.node(1)), held, "a learner's requests must not create a CA file");
}

/// The false peer address that the removed node gives to the joining node.
const TRAP: &str = "trap.invalid:7400";

/// The results of replaying a join request that a removed node intercepted.
struct Stolen {
    altered: tonic::Status,
    repeated: JoinAnswer,
    statement: JoinStatement,
}

#[test]
fn a_removed_node_cannot_misuse_an_intercepted_join_request() {
    let mut cluster = Cluster::first("");
    cluster.add(&["--learner"]);
    cluster.ctl().json(["members", "remove", "n2"]);
    let mut removed = cluster.nodes.pop().unwrap();
    removed.process.take();
    let (thief, stolen) = listen_in(&removed, cluster.peer());

    let (mut newcomer, token, peer) = (cluster.prepare("n3"), cluster.token(), cluster.peer());
    let joined = newcomer.quorate("join", &["--peer", &thief, "--peer", &peer, "--token", &token]);
    assert_eq!(joined.code, 0, "{joined}");
    let Stolen { altered, repeated, statement } = stolen.recv().unwrap();
    assert_eq!(
        altered.code(),
        Code::PermissionDenied,
        "a join request with a substituted key must be refused: {altered}"
    );
    let told = fs::read_to_string(newcomer.data_dir().join("node.json")).unwrap();
    assert!(!told.contains(TRAP), "the joining node stored the forged peer address: {told}");
    newcomer.run();
    newcomer.wait_ready();
    cluster.nodes.push(newcomer);
    assert_eq!(repeated.node, cluster.id("n3"), "a replayed join request must admit only the original node");

    // An attacker that reuses the request's id with its own token must not get the new node's certificate.
    let token = cluster.token();
    let key = Ed25519KeyPair::from_seed_unchecked(&seed(&token)).unwrap();
    let statement = JoinStatement { certificate_request_pem: request().1, ..statement }.encode_to_vec();
    let signed = [b"quorate join request 1\n", &statement[..]].concat();
    let request = JoinRequest {
        token: key.public_key().as_ref().to_vec().into(),
        signature: key.sign(&signed).as_ref().to_vec().into(),
        statement: statement.into(),
    };
    let context = context(&removed.directory, "thief", &removed, &removed.data_dir().join("pki/node.pem"));
    let refused =
        runtime().block_on(async { EnrolClient::new(admin::connect(&context, &peer).await).join(request).await });
    assert_eq!(refused.unwrap_err().code(), Code::FailedPrecondition);
}

/// The secret of a join token: 43 characters of base64url.
fn seed(token: &str) -> Vec<u8> {
    const LETTERS: &str = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let letters = token["qj_".len()..].split('.').next().unwrap().chars();
    let bits: String = letters.map(|letter| format!("{:06b}", LETTERS.find(letter).unwrap())).collect();
    bits.as_bytes()
        .as_chunks::<8>()
        .0
        .iter()
        .map(|byte| u8::from_str_radix(std::str::from_utf8(byte).unwrap(), 2).unwrap())
        .collect()
}

/// Runs a man in the middle with a removed node's old certificate. It replays the join request to the real node, and
/// replies to the joining node with a forged peer list.
fn listen_in(node: &Node, real: String) -> (String, mpsc::Receiver<Stolen>) {
    let read = |name: &str| fs::read(node.data_dir().join("pki").join(name)).unwrap();
    let mut chain = vec![CertificateDer::from_pem_slice(&read("node.pem")).unwrap()];
    chain.extend(CertificateDer::pem_slice_iter(&read("authorities.pem")).map(Result::unwrap));
    let key = PrivateKeyDer::from_pem_slice(&read("node.pem")).unwrap();
    let mut config = rustls::ServerConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into())
        .with_safe_default_protocol_versions()
        .expect("the provider supports them")
        .with_no_client_auth()
        .with_single_cert(chain, key)
        .unwrap();
    config.alpn_protocols = vec![b"h2".to_vec()];
    let context = context(&node.directory, "thief", node, &node.data_dir().join("pki/node.pem"));
    let (send, receive) = mpsc::channel();
    let listener = runtime().block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let address = listener.local_addr().unwrap().to_string();
    runtime().spawn(async move {
        let (stream, _) = listener.accept().await.unwrap();
        let stream = TlsAcceptor::from(Arc::new(config)).accept(stream).await.unwrap();
        answer(stream, &context, &real, &send).await;
    });
    (address, receive)
}

async fn answer(
    stream: tokio_rustls::server::TlsStream<TcpStream>,
    context: &Path,
    real: &str,
    stolen: &mpsc::Sender<Stolen>,
) {
    let mut connection = h2::server::handshake(stream).await.unwrap();
    let (request, mut respond) = connection.accept().await.unwrap().unwrap();
    let serving = tokio::spawn(async move { while connection.accept().await.is_some() {} });
    let (mut body, mut message) = (request.into_body(), Vec::new());
    while let Some(piece) = body.data().await {
        message.extend(piece.unwrap());
    }
    // Skip the 5-byte gRPC message prefix.
    let request = JoinRequest::decode(&message[5..]).unwrap();

    let mut enrol = EnrolClient::new(admin::connect(context, real).await);
    let mut statement = JoinStatement::decode(request.statement.clone()).unwrap();
    statement.certificate_request_pem = self::request().1;
    let altered = JoinRequest { statement: statement.encode_to_vec().into(), ..request.clone() };
    let altered = enrol.join(altered).await.unwrap_err();
    let mut reply = enrol.join(request).await.unwrap().into_inner();
    let repeated = JoinAnswer::decode(reply.answer.clone()).unwrap();
    let peers = vec![PeerAddress { node: 2, address: TRAP.to_owned(), public_key: vec![0x30].into() }];
    reply.answer = JoinAnswer { peers, ..repeated.clone() }.encode_to_vec().into();
    stolen.send(Stolen { altered, repeated, statement }).unwrap();

    let reply = reply.encode_to_vec();
    let head = [&[0][..], &u32::try_from(reply.len()).unwrap().to_be_bytes()].concat();
    let response = http::Response::builder().header("content-type", "application/grpc").body(()).unwrap();
    let mut sending = respond.send_response(response, false).unwrap();
    sending.send_data([head, reply].concat().into(), false).unwrap();
    let trailers = [(http::HeaderName::from_static("grpc-status"), http::HeaderValue::from_static("0"))];
    sending.send_trailers(trailers.into_iter().collect()).unwrap();
    let _ = serving.await;
}
