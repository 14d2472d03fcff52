//! Certificates that the cluster stores for its HTTPS listeners: uploaded, or ordered from a real ACME server, which
//! may send its challenge to any node. In this test, no node has a local certificate.

mod faulty_authority;
mod orders;

use crate::admin::secrets::files_with;
use rcgen::{CertificateParams, KeyPair};
use rustls::{
    ClientConfig, ClientConnection, DigitallySignedStruct, Error, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::aws_lc_rs,
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use std::{
    collections::BTreeSet,
    fs::OpenOptions,
    io::{self, Write},
    net::{Shutdown, TcpListener, TcpStream},
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
    time::Duration,
};
use tests::{
    Client, Cluster, Upstream,
    acme_authority::AcmeAuthority,
    client::get,
    eventually,
    free_port::free_port,
    json::{find, list, text},
    load::Load,
};

/// A TCP load balancer on one port. It holds connections until a target node is set.
#[derive(Clone, Default)]
struct Balancer {
    node: Arc<Mutex<Option<String>>>,
    asked: Arc<AtomicUsize>,
}

impl Balancer {
    fn start(&self) -> u16 {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let balancer = self.clone();
        thread::spawn(move || {
            for client in listener.incoming().map_while(Result::ok) {
                let balancer = balancer.clone();
                thread::spawn(move || balancer.pass(client));
            }
        });
        port
    }

    fn to(&self, node: Option<&str>) {
        *self.node.lock().unwrap() = node.map(str::to_owned);
    }

    fn pass(&self, client: TcpStream) {
        self.asked.fetch_add(1, Ordering::SeqCst);
        let node = loop {
            if let Some(node) = self.node.lock().unwrap().clone() {
                break node;
            }
            thread::sleep(Duration::from_millis(5));
        };
        let Ok(server) = TcpStream::connect(node) else { return };
        let (mut from, mut to) = (client.try_clone().unwrap(), server.try_clone().unwrap());
        thread::spawn(move || {
            let _ = io::copy(&mut from, &mut to);
            let _ = to.shutdown(Shutdown::Write);
        });
        let (mut from, mut to) = (server, client);
        let _ = io::copy(&mut from, &mut to);
        let _ = to.shutdown(Shutdown::Both);
    }
}

/// Accepts any server certificate, so that the test can inspect it.
#[derive(Debug)]
struct AnyCertificate;

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        aws_lc_rs::default_provider().signature_verification_algorithms.supported_schemes()
    }
}

/// The leaf certificate that a listener presents for an SNI name.
fn shown(address: &str, name: &str) -> Result<Vec<u8>, String> {
    let builder = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()));
    let config = builder
        .with_safe_default_protocol_versions()
        .unwrap()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AnyCertificate))
        .with_no_client_auth();
    let name = ServerName::try_from(name.to_owned()).unwrap();
    let mut session = ClientConnection::new(Arc::new(config), name).unwrap();
    let mut stream = TcpStream::connect(address).map_err(|error| error.to_string())?;
    while session.is_handshaking() {
        session.complete_io(&mut stream).map_err(|error| error.to_string())?;
    }
    Ok(session.peer_certificates().unwrap()[0].to_vec())
}

/// Checks that a client that verifies the certificate gets a 200.
fn served(client: &Client) -> Result<(), String> {
    let answer = client.try_send(get("/open/x"))?;
    if answer.status == 200 { Ok(()) } else { Err(answer.to_string()) }
}

/// Creates a self-signed certificate. Returns it as DER and as PEM, and its private key as PEM.
fn made(name: &str) -> (Vec<u8>, String, String) {
    let key = KeyPair::generate().unwrap();
    let certificate = CertificateParams::new([name.to_owned()]).unwrap().self_signed(&key).unwrap();
    (certificate.der().to_vec(), certificate.pem(), key.serialize_pem())
}

#[test]
#[ignore = "tools"]
fn certificates_are_uploaded_ordered_and_renewed_while_requests_run() {
    let (plain, encrypted) = (Balancer::default(), Balancer::default());
    let ports = (plain.start(), encrypted.start());
    let Some(authority) = AcmeAuthority::start(ports.0, ports.1, Duration::from_secs(18)) else { return };
    let listeners: Arc<Mutex<Vec<String>>> = Arc::default();
    let mut cluster = Cluster::start_changed(3, |node| {
        let address = format!("127.0.0.1:{}", free_port());
        let mut file = OpenOptions::new().append(true).open(node.config()).unwrap();
        writeln!(file, "[gateway_tls]\nbind = \"{address}\"").unwrap();
        listeners.lock().unwrap().push(address);
    });
    let listeners = listeners.lock().unwrap().clone();
    let upstream = Upstream::echo();
    cluster.apply_example(&upstream.url());
    let ctl = cluster.ctl();
    assert!(shown(&listeners[0], "shop.test").is_err(), "there is no certificate yet");

    // Upload: every node presents the certificate as soon as the command returns.
    let set = |key: &str| ctl.run_with_input(["-o", "json", "secrets", "set", "shop"], key).done();
    let upload = |chain: &str| {
        let chain = serde_json::json!(chain);
        ctl.apply(&format!("certificates: {{ shop: {{ key: \"secret:shop\", chain: {chain} }} }}"));
    };
    let everywhere = |name: &str, leaf: &[u8]| {
        for listener in &listeners {
            assert!(shown(listener, name).unwrap() == leaf, "{listener} shows another certificate for {name}");
        }
    };
    let (first, second) = (made("shop.test"), made("shop.test"));
    set(&first.2);
    upload(&first.1);
    everywhere("shop.test", &first.0);
    // A chain for another key fails its preview, and is not applied.
    let early = format!("certificates: {{ shop: {{ key: \"secret:shop\", chain: {} }} }}", serde_json::json!(second.1));
    let mismatch = "the secret shop does not match the first certificate";
    assert!(ctl.run_file("diff", &early, &[]).refused(1).to_string().contains(mismatch));
    assert!(ctl.run_file("apply", &early, &[]).refused(1).to_string().contains(mismatch));
    // While the new key does not match the certificate, the old pair stays in use.
    let stored = ctl.run_with_input(["secrets", "set", "shop"], &second.2);
    assert!(stored.code == 0 && stored.stderr.contains("apply the matching chain"), "{stored}");
    assert!(ctl.json(["certificates", "list"]).to_string().contains(mismatch));
    everywhere("shop.test", &first.0);
    cluster.node_mut(3).kill();
    cluster.node_mut(3).run();
    cluster.node_mut(3).wait_ready();
    everywhere("shop.test", &first.0);
    upload(&second.1);
    everywhere("shop.test", &second.0);
    let listed = ctl.json(["certificates", "list"]);
    assert_eq!(listed[0]["certificate"]["names"][0], "shop.test", "{listed}");
    assert!(!ctl.run(["export"]).stdout.contains("PRIVATE KEY"));

    // ACME order: the challenges go to a follower, HTTP-01 for one certificate and TLS-ALPN-01 for the other.
    let leader = cluster.leader();
    let other = leader % 3;
    plain.to(Some(&cluster.node(other + 1).gateway));
    encrypted.to(Some(&listeners[other]));
    let by_file = |authority: &AcmeAuthority, domains: &[&str]| {
        format!("certificates: {{ by-file: {} }}", authority.order(domains, "http-01"))
    };
    ctl.apply(&by_file(&authority, &["file.test"]));
    ctl.apply(&format!("certificates: {{ by-handshake: {} }}", authority.order(&["hand.test"], "tls-alpn-01")));
    let client = |authority: &AcmeAuthority, listener: &str, name: &str| {
        Client::new(listener).tls(&authority.root()).asking_for(name)
    };
    for (listener, name) in listeners.iter().flat_map(|listener| [(listener, "file.test"), (listener, "hand.test")]) {
        let client = client(&authority, listener, name);
        eventually(&format!("{listener} shows a certificate for {name}"), || served(&client));
    }
    assert!(plain.asked.load(Ordering::SeqCst) > 0 && encrypted.asked.load(Ordering::SeqCst) > 0);

    // Renewal: clients keep reconnecting meanwhile, and each verifies the certificate that it gets.
    let load = Load::start(3, |place| {
        let client = client(&authority, &listeners[place], "file.test");
        move || {
            thread::sleep(Duration::from_millis(20));
            client.try_send(get("/open/x")).map(drop)
        }
    });
    let mut seen: Vec<BTreeSet<Vec<u8>>> = vec![BTreeSet::new(); 3];
    eventually("every node shows a renewed certificate", || {
        for (seen, listener) in seen.iter_mut().zip(&listeners) {
            seen.insert(shown(listener, "file.test")?);
        }
        let counts: Vec<usize> = seen.iter().map(BTreeSet::len).collect();
        if counts.iter().all(|count| *count > 1) { Ok(()) } else { Err(format!("{counts:?}")) }
    });
    load.wait_for_more(30);
    let report = load.stop();
    assert!(report.failures.is_empty(), "{:?}", report.failures);

    // The ACME server is down: the current certificate stays in use, and every node reports the failed order.
    let order = by_file(&authority, &["file.test", "more.test"]);
    drop(authority);
    let before = shown(&listeners[0], "file.test").unwrap();
    ctl.apply(&order);
    for place in 1..=3 {
        eventually("the metric says that orders fail", || {
            let metrics = cluster.node(place).ops().send(get("/metrics")).text();
            let failures = "quorate_certificate_order_failures{certificate=\"by-file\"} 1";
            if metrics.contains(failures) { Ok(()) } else { Err(metrics) }
        });
    }
    everywhere("file.test", &before);
    let listed = ctl.json(["certificates", "list"]);
    let failed = find(list(&listed, ""), "name", "by-file").unwrap();
    assert!(text(&failed["certificate"], "problem").contains("Connection refused"), "{listed}");

    // The leader is killed while a new ACME server validates the domains. The next leader obtains the certificate.
    let authority = AcmeAuthority::start(ports.0, ports.1, Duration::from_secs(24 * 60 * 60)).unwrap();
    plain.to(None);
    let asked = plain.asked.load(Ordering::SeqCst);
    ctl.apply(&by_file(&authority, &["file.test", "more.test"]));
    eventually("the ACME server requests a challenge", || {
        if plain.asked.load(Ordering::SeqCst) > asked { Ok(()) } else { Err("no") }
    });
    let leader = cluster.leader();
    cluster.node_mut(leader).kill();
    plain.to(Some(&cluster.node(leader % 3 + 1).gateway));
    for (place, listener) in listeners.iter().enumerate().filter(|(place, _)| place + 1 != leader) {
        let client = client(&authority, listener, "more.test");
        eventually(&format!("node {} shows the new certificate", place + 1), || served(&client));
    }
    let key = second.2.lines().nth(1).unwrap();
    for place in 1..=3 {
        assert!(
            files_with(&cluster.node(place).data_dir(), key).is_empty(),
            "the private key is stored unencrypted on node {place}"
        );
    }
}
