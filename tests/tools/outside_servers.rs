//! How a node reaches outside servers: through a real Squid, and over connections that it keeps open.

use std::{
    fs,
    io::{BufRead, BufReader, Read, Write},
    net::{TcpListener, TcpStream},
    os::unix::fs::PermissionsExt,
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
};
use tempfile::TempDir;
use tests::{Cluster, Upstream, client::get, eventually, free_port::free_port, json::json, process::Process, programs};

const ACTIVE: &str = r#"{"active":true,"token_type":"Bearer","sub":"ann"}"#;

/// An issuer that introspects at `url`, and a route `/NAME` for its tokens.
fn introspecting(name: &str, url: &str, ca: Option<&str>, upstream: &Upstream) -> String {
    let introspection = json!({ "url": url, "client_id": "a", "client_secret": "env:IDP_SECRET" });
    let mut issuer =
        json!({ "issuer": format!("https://{name}.test"), "any_audience": true, "introspection": introspection });
    if let Some(ca) = ca {
        issuer["ca"] = json!(ca);
    }
    let (path, method) = (format!("/{name}"), format!("token:{name}"));
    json!({
        "issuers": { name: issuer },
        "upstreams": { "backend": { "targets": [upstream.url()] } },
        "routes": { name: { "paths": [path], "upstream": "backend", "authenticate": [method], "policies": "off" } },
    })
    .to_string()
}

/// Starts Squid with the password `s3cret`. Only it resolves `id.test`, and it allows tunnels to `port` of that name.
fn squid(port: u16) -> Option<(String, Process, TempDir)> {
    let mut command = Command::new(programs::installed("squid")?);
    let folder = tempfile::tempdir().unwrap();
    // If root starts it, it changes to another user.
    fs::set_permissions(folder.path(), fs::Permissions::from_mode(0o755)).unwrap();
    let (address, at) = (format!("127.0.0.1:{}", free_port()), folder.path().display());
    fs::write(folder.path().join("hosts"), "127.0.0.1 id.test\n").unwrap();
    let settings = format!(
        "http_port {address}\nhosts_file {at}/hosts\ndns_nameservers 127.0.0.1\nvisible_hostname proxy.test
pid_filename none\naccess_log none\ncache_log /dev/null\nnetdb_filename none\ncache_mem 0\npinger_enable off
max_filedescriptors 256\nacl server dstdomain -n id.test\nacl secure port {port}
acl known req_header Proxy-Authorization ^Basic.bm9kZTpzM2NyZXQ=$
http_access allow CONNECT server secure known\nhttp_access deny all\n"
    );
    fs::write(folder.path().join("squid.conf"), settings).unwrap();
    command.args(["-N", "-d", "1", "-f"]).arg(folder.path().join("squid.conf"));
    let mut process = Process::start(command, &folder.path().join("squid"));
    eventually("Squid listens", || {
        assert!(process.ended().is_none(), "Squid ended\n{}", process.tail());
        TcpStream::connect(&address)
    });
    Some((address, process, folder))
}

/// Answers introspection requests until the connection ends. It closes the connection, without a response, on the
/// first request for the token `dropped`, as a server does whose idle timeout ends at that moment.
fn introspect(stream: impl Read + Write) -> std::io::Result<()> {
    let (mut stream, mut is_reused) = (BufReader::new(stream), false);
    loop {
        let head: Vec<_> = (&mut stream).lines().map_while(|line| line.ok().filter(|line| !line.is_empty())).collect();
        let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let mut form = String::new();
        (&mut stream).take(length.unwrap_or(0)).read_to_string(&mut form)?;
        if form.is_empty() || (is_reused && form.starts_with("token=dropped&")) {
            return Ok(());
        }
        write!(stream.get_mut(), "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{ACTIVE}", ACTIVE.len())?;
        stream.get_mut().flush()?;
        is_reused = true;
    }
}

/// Serves each connection on a thread. Returns the port, and the number of connections so far.
fn listen(serve: impl Fn(TcpStream) + Clone + Send + 'static) -> (u16, Arc<AtomicUsize>) {
    let (listener, count) = (TcpListener::bind("127.0.0.1:0").unwrap(), Arc::new(AtomicUsize::new(0)));
    let (port, counted) = (listener.local_addr().unwrap().port(), Arc::clone(&count));
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            counted.fetch_add(1, Ordering::SeqCst);
            let serve = serve.clone();
            thread::spawn(move || serve(stream));
        }
    });
    (port, count)
}

#[test]
#[ignore = "tools"]
fn servers_with_tls_are_reached_through_the_proxy_of_the_environment() {
    let made = rcgen::generate_simple_self_signed(["id.test".to_owned()]).unwrap();
    let key = rustls_pki_types::PrivatePkcs8KeyDer::from(made.signing_key.serialize_der());
    let tls = rustls::ServerConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()));
    let tls = tls.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let tls = Arc::new(tls.with_single_cert(vec![made.cert.der().clone()], key.into()).unwrap());
    let (port, _) = listen(move |stream| {
        let server = rustls::ServerConnection::new(Arc::clone(&tls)).unwrap();
        drop(introspect(rustls::StreamOwned::new(server, stream)));
    });
    let Some((proxy, _process, _folder)) = squid(port) else { return };
    let proxy = format!("http://node:s3cret@{proxy}");
    let cluster = Cluster::start_with(1, &[("IDP_SECRET", "x"), ("HTTPS_PROXY", &proxy), ("NO_PROXY", "other.test")]);
    let (upstream, ca) = (Upstream::echo(), made.cert.pem());
    for (name, host) in [("allowed", "id.test"), ("denied", "denied.test")] {
        cluster.ctl().apply(&introspecting(name, &format!("https://{host}:{port}/i"), Some(&ca), &upstream));
    }
    let call = |path: &str| cluster.node(1).client().send(get(path).header("authorization", "Bearer opaque"));
    call("/allowed").ok();
    call("/denied").problem(503, "identity-unavailable");
    let log = eventually("the log names the proxy", || {
        let log = cluster.node(1).process.as_ref().unwrap().stderr();
        if log.contains("the proxy in HTTPS_PROXY failed") { Ok(log) } else { Err(log) }
    });
    assert!(!log.contains("s3cret") && !log.contains("bm9kZTpzM2NyZXQ"), "{log}");
}

#[test]
fn introspection_reuses_its_connection_and_survives_its_loss() {
    let (port, connections) = listen(|stream| drop(introspect(stream)));
    let (cluster, upstream) = (Cluster::start_with(1, &[("IDP_SECRET", "x")]), Upstream::echo());
    cluster.ctl().apply(&introspecting("corp", &format!("http://127.0.0.1:{port}/i"), None, &upstream));
    let client = cluster.node(1).client();
    let call = |token: &str| client.send(get("/corp").header("authorization", &format!("Bearer {token}"))).ok();
    for number in 0..40 {
        call(&format!("token-{number}"));
    }
    // A request may start before the previous connection is back in the pool.
    assert!(connections.load(Ordering::SeqCst) <= 10, "{connections:?}");
    call("dropped");
}

#[test]
fn the_user_behind_a_consumer_is_named_to_the_upstream_and_has_its_own_cached_responses() {
    let provider = Upstream::with(|seen| {
        let user = if seen.body.starts_with(b"token=ann&") { "ann" } else { "bob" };
        let answer = json!({ "active": true, "token_type": "Bearer", "sub": user, "azp": "acme" });
        tests::upstream::Reply { body: answer.to_string().into(), ..Default::default() }
    });
    let upstream = Upstream::with(|seen| {
        let told = format!("{:?} {:?}", seen.headers.get("x-quorate-consumer"), seen.headers.get("x-quorate-subject"));
        tests::upstream::Reply { body: told.into(), ..Default::default() }
    });
    let cluster = Cluster::start_with(1, &[("IDP_SECRET", "x")]);
    let mut file: tests::json::Value =
        serde_json::from_str(&introspecting("corp", &provider.url(), None, &upstream)).unwrap();
    file["issuers"]["corp"]["consumer"] = json!("azp");
    file["consumers"] = json!({ "acme": {} });
    file["routes"]["corp"]["cache"] = json!({ "ttl": "1h" });
    cluster.ctl().apply(&file.to_string());
    for user in ["ann", "bob", "ann"] {
        let call = get("/corp").header("authorization", &format!("Bearer {user}")).header("x-quorate-subject", "x");
        assert_eq!(cluster.node(1).client().send(call).ok().text(), format!("Some(\"acme\") Some(\"corp/{user}\")"));
    }
    assert_eq!(upstream.seen().len(), 2);
}
