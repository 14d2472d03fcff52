//! Upstreams that respond late, whose connections go silent, or that refuse connections.

use super::{Bystander, Outlived};
use crate::cluster::health::becomes;
use std::{
    io::{ErrorKind, Read, Write},
    net::TcpStream,
    thread,
    time::Duration,
};
use tests::{
    Cluster, Upstream,
    client::{call, get},
    eventually,
    free_port::free_port,
    occupancy::OpenRequest,
    own_network::{forget_connections, is_in_own_network, is_retransmitting, port_of},
    streams::Backend,
    upstream::Reply,
};

pub(super) const UPGRADE: &str = "connection: Upgrade\r\nupgrade: websocket\r\nsec-websocket-version: 13\r\n\
                                  sec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n";
/// A client's empty text frame, with an all-zero mask.
const MESSAGE: [u8; 6] = [0x81, 0x80, 0, 0, 0, 0];

/// One worker, so that all requests share a pool.
fn one_node() -> (Cluster, Bystander) {
    let cluster = Cluster::start_with(1, &[("QUORATE_GATEWAY_WORKERS", "1"), ("QUORATE_DRAIN_TIMEOUT", "1s")]);
    let bystander = Bystander::join(&cluster);
    (cluster, bystander)
}

/// An upstream that takes as many seconds as the last segment of the path says.
fn delaying() -> Upstream {
    Upstream::with(|seen| {
        let seconds = seen.target.rsplit('/').next().and_then(|last| last.parse().ok()).unwrap_or(0);
        Reply { after: Duration::from_secs(seconds), ..Reply::default() }
    })
}

/// Adds upstreams by name and fields. Each has the route `/NAME/`, and `/NAME/hasty/` with a short timeout.
fn apply(cluster: &Cluster, upstreams: &[(&str, String)]) {
    let (mut listed, mut routes) = (String::new(), String::new());
    for (name, fields) in upstreams {
        let open = format!("upstream: {name}, authenticate: [none], when_isolated: serve");
        listed += &format!("  {name}: {{ connect_timeout: 30s, {fields} }}\n");
        routes += &format!("  {name}: {{ paths: ['/{name}/{{*rest}}'], {open}, response_timeout: 1h }}\n");
        routes += &format!("  {name}-hasty: {{ paths: ['/{name}/hasty/{{*rest}}'], {open}, response_timeout: 3s }}\n");
    }
    cluster.ctl().apply(&format!("upstreams:\n{listed}routes:\n{routes}"));
}

pub(super) fn slow() -> Option<Outlived> {
    let (mut cluster, bystander) = one_node();
    let upstream = delaying();
    apply(&cluster, &[("late", format!("targets: ['{}']", upstream.url()))]);
    let client = cluster.node(1).client();
    let waiting = OpenRequest::send(&cluster.node(1).gateway, "/late/3600", "").unwrap();
    client.send(get("/late/hasty/3600")).problem(504, "upstream-timeout");
    client.send(get("/late/0")).ok();
    assert!(waiting.is_open(), "a timeout must not end the target's other requests");
    assert_eq!(upstream.seen().iter().filter(|seen| seen.target.contains("hasty")).count(), 1);
    becomes(&cluster.ctl(), "ok", &[]);
    bystander.outlives(&mut cluster)
}

/// What the first request on a forgotten connection is.
#[derive(Clone, Copy)]
enum FirstRequest {
    Repeatable,
    Unrepeatable,
    /// Its client leaves before the timeout.
    Abandoned,
}

pub(super) fn silent() -> Option<Outlived> {
    prerequisites::installed("nft")?;
    if !is_in_own_network() {
        return None;
    }
    let (mut cluster, bystander) = one_node();
    let scenes = [
        ("get1", "http1", FirstRequest::Repeatable, 1),
        ("get2", "http2", FirstRequest::Repeatable, 1),
        ("post1", "http1", FirstRequest::Unrepeatable, 1),
        ("post2", "http2", FirstRequest::Unrepeatable, 1),
        ("left1", "http1", FirstRequest::Abandoned, 1),
        ("left2", "http2", FirstRequest::Abandoned, 1),
        ("get1-pair", "http1", FirstRequest::Repeatable, 2),
        ("get2-pair", "http2", FirstRequest::Repeatable, 2),
        ("post1-pair", "http1", FirstRequest::Unrepeatable, 2),
        ("post2-pair", "http2", FirstRequest::Unrepeatable, 2),
    ]
    .map(|(name, protocol, first, targets)| (name, protocol, first, Vec::from_iter((0..targets).map(|_| delaying()))));
    let echo = Backend::start();
    let mut upstreams =
        vec![("socket", format!("targets: ['{}'], response_timeout: 1s, idle_timeout: 5s", echo.url()))];
    let mut ports = vec![port_of(&echo.url())];
    for (name, protocol, _, targets) in &scenes {
        let urls: Vec<String> = targets.iter().map(Upstream::url).collect();
        upstreams.push((*name, format!("targets: {urls:?}, protocol: {protocol}, balance: round-robin, retries: 1")));
        ports.extend(urls.iter().map(|url| port_of(url)));
    }
    apply(&cluster, &upstreams);

    let node = cluster.node(1);
    thread::scope(|scope| {
        for (name, ..) in scenes.iter().flat_map(|scene| [scene; 3]) {
            scope.spawn(move || node.client().send(get(&format!("/{name}/1"))).ok());
        }
    });
    let socket = open_websocket(&node.gateway);
    forget_connections(&ports);
    thread::scope(|scope| {
        scope.spawn(|| talk_until_closed(socket));
        for (name, _, first, targets) in &scenes {
            scope.spawn(move || {
                let (client, hasty, port) = (node.client(), format!("/{name}/hasty/0"), port_of(&targets[0].url()));
                match first {
                    FirstRequest::Repeatable => drop(client.send(get(&hasty)).ok()),
                    FirstRequest::Unrepeatable => {
                        drop(client.send(call("POST", &hasty)).problem(504, "upstream-timeout"))
                    }
                    FirstRequest::Abandoned => {
                        let request = OpenRequest::send(&node.gateway, &format!("/{name}/left"), "").unwrap();
                        eventually("the request is retransmitted", || {
                            is_retransmitting(port).then_some(()).ok_or(name)
                        });
                        drop(request);
                        let is_logged = || node.access_log().iter().any(|line| line["path"] == format!("/{name}/left"));
                        eventually("the request has ended", || is_logged().then_some(()).ok_or(name));
                    }
                }
                // On a forgotten connection, these would wait for an hour.
                for _ in 0..3 {
                    client.send(call("POST", &format!("/{name}/0"))).ok();
                }
            });
        }
    });
    becomes(&cluster.ctl(), "ok", &[]);
    bystander.outlives(&mut cluster)
}

fn open_websocket(gateway: &str) -> TcpStream {
    let mut socket = TcpStream::connect(gateway).unwrap();
    write!(socket, "GET /socket/x HTTP/1.1\r\nhost: localhost\r\n{UPGRADE}\r\n").unwrap();
    let mut status = [0; 12];
    socket.read_exact(&mut status).unwrap();
    assert_eq!(&status, b"HTTP/1.1 101");
    socket
}

/// Keeps sending messages, so that the WebSocket is never idle.
fn talk_until_closed(mut socket: TcpStream) {
    socket.set_nonblocking(true).unwrap();
    eventually("the WebSocket is closed", || {
        let read = socket.write_all(&MESSAGE).and_then(|()| std::io::copy(&mut socket, &mut std::io::sink()));
        if read.is_err_and(|error| error.kind() == ErrorKind::WouldBlock) { Err("it is open") } else { Ok(()) }
    });
}

pub(super) fn gone() -> Option<Outlived> {
    let (mut cluster, bystander) = one_node();
    let (backup, refusing) = (Upstream::echo(), format!("http://127.0.0.1:{}", free_port()));
    let alone = format!("targets: ['{refusing}']");
    apply(&cluster, &[("backed", format!("{alone}, backup_targets: ['{}']", backup.url())), ("alone", alone)]);
    let client = cluster.node(1).client();
    client.send(get("/alone/x")).problem(503, "upstream-unavailable");
    client.send(call("POST", "/backed/x").body("a")).ok();
    let shown = cluster.ctl().run(["upstreams", "health", "backed"]).stdout;
    let has_row = |target: &str, state| shown.lines().any(|row| row.contains(target) && row.contains(state));
    assert!(has_row(&refusing, "ejected") && has_row(&backup.url(), "healthy"), "{shown}");
    becomes(&cluster.ctl(), "ok", &[]);
    bystander.outlives(&mut cluster)
}
