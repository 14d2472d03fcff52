//! Servers with habits that must not fail healthy traffic: few HTTP/2 streams, unannounced closes, fast errors, and
//! virtual hosts.

use crate::shared::{ctl, dev};
use std::{
    fs,
    io::{BufRead, BufReader, Read, Write},
    net::{TcpListener, TcpStream},
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    thread,
    time::Duration,
};
use tests::{
    Upstream,
    client::{Answer, Call, Connection, call, get},
    eventually,
    free_port::free_port,
    process::Process,
    programs,
    upstream::Reply,
};

/// Applies an upstream, and an open route for the host `NAME.test`.
fn apply(name: &str, upstream: &str) {
    let route = format!("hosts: [{name}.test], paths: ['/{{*rest}}'], upstream: {name}, authenticate: [none]");
    ctl().apply(&format!("upstreams: {{ {name}: {{ {upstream} }} }}\nroutes: {{ {name}: {{ {route} }} }}"));
}

/// Sends a request to the upstream `name`. On a busy machine, a node can be briefly isolated from the cluster.
fn send(connection: &mut Connection, name: &str, request: impl Fn() -> Call) -> Answer {
    eventually("the node serves requests", || {
        let answer = connection.send(request().host(&format!("{name}.test")));
        if answer.text().contains("isolated") { Err(answer.to_string()) } else { Ok(answer) }
    })
}

fn connect() -> Connection {
    dev().client(1).connect().unwrap()
}

#[test]
#[ignore = "tools"]
fn posts_to_an_nginx_with_few_streams_neither_fail_nor_wait() {
    let Some(nginx) = programs::installed("nginx") else { return };
    // nginx passes `/held` to this listener, which responds only when all requests have arrived.
    let behind = TcpListener::bind("127.0.0.1:0").unwrap();
    let (directory, port) = (tempfile::tempdir().unwrap(), free_port());
    let folder = directory.path().display();
    let temporary =
        ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|of| format!("{of}_temp_path {folder}/{of};"));
    let settings = format!(
        "daemon off; master_process off; pid {folder}/pid; error_log stderr; events {{}}
http {{ access_log off; {}
  server {{ listen 127.0.0.1:{port} http2; http2_max_concurrent_streams 4; keepalive_requests 25;
    location / {{ return 200; }} location /held {{ proxy_pass http://{}; }} }} }}",
        temporary.concat(),
        behind.local_addr().unwrap()
    );
    fs::write(directory.path().join("nginx.conf"), settings).unwrap();
    let mut command = Command::new(nginx);
    command.arg("-c").arg(directory.path().join("nginx.conf")).arg("-p").arg(directory.path());
    let _nginx = Process::start(command, &directory.path().join("nginx"));
    eventually("nginx listens", || TcpStream::connect(("127.0.0.1", port)));
    apply("few-streams", &format!("targets: ['http://127.0.0.1:{port}'], protocol: http2"));

    const CLIENTS: usize = 20;
    let post = |path: &str, times: usize| {
        let mut connection = connect();
        for _ in 0..times {
            send(&mut connection, "few-streams", || call("POST", path).body("{}")).ok();
        }
    };
    thread::scope(|scope| (0..CLIENTS).for_each(|_| drop(scope.spawn(|| post("/x", 50)))));
    behind.set_nonblocking(true).unwrap();
    thread::scope(|scope| {
        (0..CLIENTS).for_each(|_| drop(scope.spawn(|| post("/held", 1))));
        let held: Vec<_> = (0..CLIENTS).map(|_| eventually("nginx has all requests", || behind.accept()).0).collect();
        held.iter().for_each(|stream| respond(stream).unwrap());
    });
}

/// Reads a request whose body is `{}`, and responds without `Connection: close`.
fn respond(mut stream: &TcpStream) -> std::io::Result<()> {
    BufReader::new(stream).read_until(b'}', &mut Vec::new())?;
    stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")
}

#[test]
fn posts_succeed_once_each_if_the_upstream_closes_after_every_response() {
    const POSTS: usize = 30;
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    apply("closing", &format!("targets: ['http://{}']", listener.local_addr().unwrap()));
    let received = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&received);
    thread::spawn(move || {
        for mut stream in listener.incoming().take(POSTS).flatten() {
            count.fetch_add(1, SeqCst);
            respond(&stream).unwrap();
            // The close is late enough for the next request to overtake it.
            stream.set_read_timeout(Some(Duration::from_millis(5))).unwrap();
            let _ = stream.read(&mut [0]);
        }
    });
    let mut connection = connect();
    for _ in 0..POSTS {
        send(&mut connection, "closing", || call("POST", "/x").body("{}")).ok();
    }
    assert_eq!(received.load(SeqCst), POSTS);
}

#[test]
#[ignore = "nodes"]
fn a_target_that_fails_fast_gets_less_than_its_share() {
    let failures = [(503, None), (404, None), (200, Some(("grpc-status", "14".to_owned())))];
    for (status, header) in failures {
        let protocol = if header.is_some() { "http2" } else { "http1" };
        let reply = Reply { status, headers: header.into_iter().collect(), ..Reply::default() };
        let failing = Upstream::with(move |_| reply.clone());
        let working =
            [(); 2].map(|()| Upstream::with(|_| Reply { after: Duration::from_millis(10), ..Reply::default() }));
        let (name, targets) = (format!("failing-{status}"), [failing.url(), working[0].url(), working[1].url()]);
        apply(&name, &format!("targets: {targets:?}, protocol: {protocol}"));
        let mut connection = connect();
        (0..120).for_each(|_| drop(send(&mut connection, &name, || get("/x"))));
        assert!(failing.seen().len() < 40, "{status}: {} of 120", failing.seen().len());
    }
}

#[test]
fn errors_that_a_caller_provokes_eject_no_target() {
    let reply = |path: &str| Reply { status: if path == "/bad" { 500 } else { 200 }, ..Reply::default() };
    let servers = [(); 2].map(|()| Upstream::with(move |seen| reply(&seen.target)));
    apply("provoked", &format!("targets: {:?}", [servers[0].url(), servers[1].url()]));
    let mut connection = connect();
    for _ in 0..60 {
        assert_eq!(send(&mut connection, "provoked", || get("/bad")).status, 500);
    }
    send(&mut connection, "provoked", || get("/good")).ok();
    let health = ctl().json(["upstreams", "health", "provoked"]).to_string();
    assert!(!health.contains("passed_over"), "{health}");
}

#[test]
fn a_target_that_fails_alone_is_ejected() {
    for (protocol, status, header) in [("http1", 500, None), ("http2", 200, Some(("grpc-status", "13".to_owned())))] {
        let reply = Reply { status, headers: header.into_iter().collect(), ..Reply::default() };
        let failing = Upstream::with(move |_| reply.clone());
        let working = Upstream::echo();
        let name = format!("alone-{protocol}");
        // With `least-busy`, one slow error would leave the target too few requests for a streak.
        let targets = [failing.url(), working.url()];
        apply(&name, &format!("targets: {targets:?}, protocol: {protocol}, balance: round-robin"));
        let mut connection = connect();
        let health = eventually("the target is ejected", || {
            (0..80).for_each(|_| drop(send(&mut connection, &name, || get("/x"))));
            let health = ctl().json(["upstreams", "health", name.as_str()]).to_string();
            if health.contains("error-responses") { Ok(health) } else { Err(health) }
        });
        assert_eq!(health.matches("error-responses").count(), 1, "{health}");
    }
}

#[test]
fn health_checks_send_the_configured_host() {
    for protocol in ["http1", "http2"] {
        let server = Upstream::echo();
        let health = "health: { path: /healthz, host: 'api.example.com:8080' }";
        apply(
            &format!("virtual-{protocol}"),
            &format!("targets: ['{}'], protocol: {protocol}, {health}", server.url()),
        );
        let seen = eventually("a health check", || server.seen().pop().ok_or("none"));
        if protocol == "http1" {
            assert_eq!(seen.headers["host"], "api.example.com:8080");
        } else {
            assert_eq!((seen.target.as_str(), seen.headers.get("host")), ("http://api.example.com:8080/healthz", None));
        }
    }
    for health in ["tcp: true, host: a", "path: /, host: 'http://a'", "path: /, host: 'me@a'", "path: /, host: 'a:x'"] {
        let text = format!("upstreams: {{ virtual: {{ targets: ['http://127.0.0.1:1'], health: {{ {health} }} }} }}");
        let file = ctl().run_file("apply", &text, &[]);
        assert!(format!("{file:?}").contains("upstreams.virtual.health.host"), "{file:?}");
    }
}
