//! A node's HTTPS listener: certificate expiry warnings, and certificate reloads without a restart.

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd};
use rustix::process::Signal;
use std::{fs, os::unix::fs::symlink, path::Path, time::Duration};
use tests::{Client, Cluster, Upstream, admin::now_ms, client::get, eventually, free_port::free_port, json::text};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// Writes a self-signed certificate for `localhost` and its key. Returns its expiry as a Unix time in seconds.
pub fn write(folder: &Path, days: u32) -> u64 {
    let end = Duration::from_secs(now_ms() / 1000) + DAY * days;
    let mut params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
    params.not_after = date_time_ymd(1970, 1, 1) + end;
    let key = KeyPair::generate().unwrap();
    let certificate = params.self_signed(&key).unwrap();
    fs::write(folder.join("chain.pem"), certificate.pem()).unwrap();
    fs::write(folder.join("key.pem"), key.serialize_pem()).unwrap();
    end.as_secs()
}

#[test]
fn an_expiring_certificate_is_reported_and_reloaded_without_closing_connections() {
    let folder = tempfile::tempdir().unwrap();
    let first_end = write(folder.path(), 10);
    let [chain, key] = ["chain.pem", "key.pem"].map(|name| folder.path().join(name));
    let address = format!("127.0.0.1:{}", free_port());
    let files = format!("{}:{}", chain.display(), key.display());
    let upstream = Upstream::echo();
    let console = free_port();
    let environment = [
        ("QUORATE_GATEWAY_TLS_BIND", address.as_str()),
        ("QUORATE_GATEWAY_TLS_CERTIFICATES", files.as_str()),
        ("QUORATE_CONSOLE_BIND", &format!("0.0.0.0:{console}")),
    ];
    let cluster = Cluster::start_with(1, &environment);
    cluster.apply_example(&upstream.url());
    let node = cluster.node(1);
    let process = node.process.as_ref().unwrap();
    eventually("the log warns that the certificate expires soon", || {
        let log = process.stderr();
        if log.contains("expires soon") && log.contains("localhost") { Ok(()) } else { Err(log) }
    });
    let expires = |end: u64| {
        let text = node.ops().send(get("/metrics")).text();
        let line = format!("quorate_gateway_certificate_expiry_timestamp_seconds{{certificate=\"localhost\"}} {end}");
        if text.lines().any(|one| one == line) { Ok(()) } else { Err(text) }
    };
    eventually("the metric shows the expiry time", || expires(first_end));

    let mut one = Client::new(&address).tls(&chain).connect().unwrap();
    let mut two = Client::new(&address).tls(&chain).http2().connect().unwrap();
    one.send(get("/open/x")).ok();
    two.send(get("/open/x")).ok();
    let second_end = write(folder.path(), 100);
    tests::process::signal(process.pid(), Signal::HUP);
    eventually("the new certificate is loaded", || expires(second_end));
    one.send(get("/open/x")).ok();
    two.send(get("/open/x")).ok();
    // New connections see the new certificate: a client that trusts only that one is served.
    let client = Client::new(&address).tls(&chain);
    client.send(get("/open/x")).ok();
    // The console uses the new certificate too. It is bound to a non-loopback address, so it requires TLS.
    let browser = Client::new(&format!("127.0.0.1:{console}"));
    assert_eq!(browser.clone().tls(&chain).send(get("/")).status, 401);
    assert!(browser.try_send(get("/")).is_err(), "the console must refuse plain HTTP");
    let printed = cluster.ctl().json(["console"]);
    assert!(text(&printed, "address").starts_with("https://127.0.0.1:"), "{printed}");

    // A renewal that has replaced only one of the two files.
    fs::write(&key, KeyPair::generate().unwrap().serialize_pem()).unwrap();
    tests::process::signal(process.pid(), Signal::HUP);
    eventually("the log names the file", || {
        let log = process.stderr();
        let is_named = log.contains(&format!("{}: is not the private key of", key.display()));
        if is_named { Ok(()) } else { Err(log) }
    });
    let metrics = node.ops().send(get("/metrics")).text();
    assert!(metrics.contains("\nquorate_gateway_certificates_unusable 1\n"), "{metrics}");
    client.send(get("/open/x")).ok();
}

#[test]
#[ignore = "nodes"]
fn renewed_files_take_effect_without_a_signal() {
    // As in a Kubernetes volume, each file is a link through `..data`, which is a link to the current version.
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    for (version, days) in [("first", 90), ("second", 91), ("third", 92)] {
        fs::create_dir(path(version)).unwrap();
        write(&path(version), days);
    }
    for (target, link) in [("first", "..data"), ("..data/chain.pem", "chain.pem"), ("..data/key.pem", "key.pem")] {
        symlink(target, path(link)).unwrap();
    }
    let address = format!("127.0.0.1:{}", free_port());
    let files = format!("{}:{}", path("chain.pem").display(), path("key.pem").display());
    let settings = [("QUORATE_GATEWAY_TLS_BIND", address.as_str()), ("QUORATE_GATEWAY_TLS_CERTIFICATES", &files)];
    let cluster = Cluster::start_with(1, &settings);
    let serves = |version: &str| Client::new(&address).tls(&path(version).join("chain.pem")).try_send(get("/"));
    let has_unusable = |count: u32| {
        let metrics = cluster.node(1).ops().send(get("/metrics")).text();
        let line = format!("\nquorate_gateway_certificates_unusable {count}\n");
        if metrics.contains(&line) { Ok(()) } else { Err(metrics) }
    };
    serves("first").unwrap();

    symlink("second", path("..data_tmp")).unwrap();
    fs::rename(path("..data_tmp"), path("..data")).unwrap();
    eventually("the swapped files are served", || serves("second"));

    // Between the two files of a renewal, the previous pair is served.
    fs::copy(path("third/key.pem"), path("second/key.pem")).unwrap();
    eventually("the new key is noticed", || has_unusable(1));
    serves("second").unwrap();
    fs::copy(path("third/chain.pem"), path("second/chain.pem")).unwrap();
    eventually("the completed pair is served", || serves("third"));
    has_unusable(0).unwrap();
}

#[test]
#[ignore = "nodes"]
fn a_replaced_client_ca_takes_effect_without_a_signal() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    write(folder.path(), 90);
    let [old, new] = ["old", "new"].map(|name| {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        let ca = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        let key = KeyPair::generate().unwrap();
        let own = CertificateParams::new(["client.test".to_owned()]).unwrap().signed_by(&key, &ca).unwrap();
        fs::write(path(name), own.pem() + &key.serialize_pem()).unwrap();
        ca.pem()
    });
    fs::write(path("ca.pem"), old).unwrap();
    let address = format!("127.0.0.1:{}", free_port());
    let settings = [
        ("QUORATE_GATEWAY_TLS_BIND", address.as_str()),
        ("QUORATE_GATEWAY_TLS_CERTIFICATES", &format!("{}:{}", path("chain.pem").display(), path("key.pem").display())),
        ("QUORATE_GATEWAY_TLS_CLIENT_CA", &path("ca.pem").display().to_string()),
    ];
    let cluster = Cluster::start_with(1, &settings);
    assert!(Client::new(&address).tls(&path("chain.pem")).try_send(get("/")).is_err());
    for (url, needs_certificate) in [("https://localhost/", true), ("http://localhost/", false), ("/", false)] {
        let explained = cluster.ctl().run(["explain", "GET", url]).to_string();
        assert_eq!(explained.contains("HTTPS port requires a client certificate"), needs_certificate, "{explained}");
    }
    let [before, after] =
        ["old", "new"].map(|name| Client::new(&address).tls_with_certificate(&path("chain.pem"), &path(name)));
    assert!(before.try_send(get("/")).is_ok() && after.try_send(get("/")).is_err());
    fs::write(path("ca.pem"), new).unwrap();
    eventually("the new CA is trusted", || after.try_send(get("/")));
    assert!(before.try_send(get("/")).is_err(), "the old client must not resume its session");
}
