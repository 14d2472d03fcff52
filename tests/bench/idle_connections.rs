//! A node's memory use per idle client connection. This is a manual benchmark, not a test:
//!
//!     cargo bench -p tests --bench idle_connections             # 5,000 of each kind
//!     cargo bench -p tests --bench idle_connections -- 1000
//!
//! Each connection serves one HTTP/1.1 request and then stays idle, first in plain text and then over TLS 1.3. Open
//! WebSockets, which each also hold an upstream connection, are measured next, and then nginx if it is installed.
#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "a measurement fails by panicking and answers on standard output"
)]

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::{
    fs,
    io::{Read, Write},
    net::{SocketAddr, TcpStream},
    process::Command,
    thread::sleep,
    time::Duration,
};
use tests::{
    Client, Cluster, Connection, Upstream,
    client::get,
    free_port::free_port,
    process::{Process, resident_bytes},
    programs,
    runtime::runtime,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
};

/// Connections of each kind. The warm-up ones are not counted, because they touch shared buffers for the first time.
const WARM: usize = 250;
const COUNTED: usize = 5_000;
/// Longer than the gateway waits before it trims an idle connection.
const REST: Duration = Duration::from_secs(15);

fn main() {
    let most = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: most, maximum: most }).expect("a limit can be raised to the maximum");
    let counted = std::env::args().find_map(|argument| argument.parse().ok()).unwrap_or(COUNTED);
    let folder = tempfile::tempdir().expect("a folder");
    let signing_key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
    let params = rcgen::CertificateParams::new(["localhost".to_owned()]).expect("a name");
    let made = rcgen::CertifiedKey { cert: params.self_signed(&signing_key).expect("a certificate"), signing_key };
    let [chain, key] = ["chain.pem", "key.pem"].map(|name| folder.path().join(name));
    fs::write(&chain, made.cert.pem()).expect("a file");
    fs::write(&key, made.signing_key.serialize_pem()).expect("a file");
    println!("{:<28}{:>12}{:>16}", "idle connections", "count", "bytes each");
    for name in ["plain", "TLS 1.3"] {
        // Use a fresh node, so that one kind cannot reuse memory that the other freed.
        let address = format!("127.0.0.1:{}", free_port());
        let files = format!("{}:{}", chain.display(), key.display());
        let upstream = Upstream::echo();
        let cluster = Cluster::start_with(
            1,
            &[
                ("QUORATE_GATEWAY_TLS_BIND", address.as_str()),
                ("QUORATE_GATEWAY_TLS_CERTIFICATES", files.as_str()),
                ("QUORATE_GATEWAY_IDLE_TIMEOUT", "1h"),
                ("QUORATE_GATEWAY_CONNECTIONS_MAX", "40000"),
                ("QUORATE_GATEWAY_CONNECTIONS_PER_ADDRESS_MAX", "40000"),
            ],
        );
        cluster.apply_example(&upstream.url());
        let node = cluster.node(1);
        let pid = node.process.as_ref().expect("it runs").pid();
        let settled = || {
            sleep(REST);
            resident_bytes(pid)
        };
        let client = if name == "plain" { node.client() } else { Client::new(&address).tls(&chain) };
        let mut kept = open(&client, WARM);
        let before = settled();
        kept.extend(open(&client, counted));
        let each = settled().saturating_sub(before) / counted as u64;
        println!("{name:<28}{counted:>12}{each:>16}");
        for connection in kept.iter_mut().step_by(500) {
            connection.send(get("/open/again")).ok();
        }
    }
    let upstream = agreeable_upstream();
    {
        let caps = [
            ("QUORATE_GATEWAY_CONNECTIONS_MAX", "40000"),
            ("QUORATE_GATEWAY_CONNECTIONS_PER_ADDRESS_MAX", "40000"),
            ("QUORATE_GATEWAY_REQUESTS_MAX", "40000"),
            ("QUORATE_GATEWAY_REQUESTS_PER_ADDRESS_MAX", "40000"),
        ];
        let cluster = Cluster::start_with(1, &caps);
        cluster.ctl().apply(&format!(
            "upstreams: {{ chat: {{ targets: ['http://{upstream}'], connections_max: 40000, idle_timeout: 1h }} }}
routes: {{ chat: {{ paths: ['/chat'], upstream: chat, authenticate: [none] }} }}"
        ));
        let node = cluster.node(1);
        websockets("WebSocket", &node.gateway, counted, &[node.process.as_ref().expect("it runs").pid()]);
    }
    if let Some(nginx) = programs::installed("nginx") {
        let folder = tempfile::tempdir().expect("a folder");
        let address = format!("127.0.0.1:{}", free_port());
        let configuration = format!(
            "worker_processes 1; worker_rlimit_nofile 100000; daemon off; pid {0}/pid; error_log {0}/error.log;
events {{ worker_connections 50000; }}
http {{ access_log off; client_body_temp_path {0}; proxy_temp_path {0}; fastcgi_temp_path {0}; uwsgi_temp_path {0}; scgi_temp_path {0};
  server {{ listen {address}; location / {{
    proxy_pass http://{upstream}; proxy_http_version 1.1; proxy_read_timeout 1h;
    proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection upgrade; }} }} }}",
            folder.path().display()
        );
        let file = folder.path().join("nginx.conf");
        fs::write(&file, configuration).expect("a file");
        let mut command = Command::new(nginx);
        command.arg("-c").arg(&file);
        let process = Process::start(command, &folder.path().join("nginx"));
        while TcpStream::connect(&address).is_err() {
            sleep(Duration::from_millis(20));
        }
        let children = fs::read_to_string(format!("/proc/{0}/task/{0}/children", process.pid())).expect("its workers");
        let workers: Vec<u32> = children.split_whitespace().filter_map(|pid| pid.parse().ok()).collect();
        websockets("WebSocket, nginx", &address, counted, &workers);
    }
}

/// Opens `counted` WebSockets through a gateway, and prints the memory that each costs its processes.
fn websockets(name: &str, gateway: &str, counted: usize, processes: &[u32]) {
    let settled = || {
        sleep(REST);
        processes.iter().map(|pid| resident_bytes(*pid)).sum::<u64>()
    };
    let open = |count: usize| -> Vec<TcpStream> { (0..count).map(|_| websocket(gateway)).collect() };
    let _warm = open(WARM);
    let before = settled();
    let _kept = open(counted);
    let each = settled().saturating_sub(before) / counted as u64;
    println!("{name:<28}{counted:>12}{each:>16}");
}

fn websocket(gateway: &str) -> TcpStream {
    let mut stream = TcpStream::connect(gateway).expect("a connection");
    let request = format!(
        "GET /chat HTTP/1.1\r\nhost: {gateway}\r\nconnection: upgrade\r\nupgrade: websocket\r\n\
         sec-websocket-version: 13\r\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).expect("a request");
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        stream.read_exact(&mut byte).expect("an answer");
        head.push(byte[0]);
    }
    assert!(head.starts_with(b"HTTP/1.1 101 "), "{}", String::from_utf8_lossy(&head));
    stream
}

/// An upstream that accepts every WebSocket and then stays silent.
fn agreeable_upstream() -> SocketAddr {
    let listener = runtime().block_on(TcpListener::bind("127.0.0.1:0")).expect("a free port");
    let address = listener.local_addr().expect("an address");
    runtime().spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let mut request = Vec::new();
                while !request.ends_with(b"\r\n\r\n") {
                    if stream.read_buf(&mut request).await.map_or(true, |count| count == 0) {
                        return;
                    }
                }
                let agreed = b"HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: websocket\r\nsec-websocket-accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n\r\n";
                let _ = stream.write_all(agreed).await;
                let _ = stream.read(&mut [0]).await;
            });
        }
    });
    address
}

fn open(client: &Client, count: usize) -> Vec<Connection> {
    (0..count)
        .map(|_| {
            let mut connection = client.connect().expect("a connection");
            connection.send(get("/open/x")).ok();
            connection
        })
        .collect()
}
