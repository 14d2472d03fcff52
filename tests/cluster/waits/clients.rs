//! Clients that send or read too slowly, lose their network, or disconnect. Each holds the only place of a limit.

use super::{Bystander, Outlived, upstreams::UPGRADE};
use crate::cluster::health::becomes;
use std::{
    io::{self, BufRead, BufReader, Write},
    net::{TcpListener, TcpStream},
    thread,
    time::Duration,
};
use tests::{
    Cluster,
    client::get,
    eventually,
    occupancy::OpenRequest,
    own_network::{forget_connections, is_in_own_network, port_of},
};

/// The routes. Each has one place, and its name selects the upstream's response.
const KINDS: [&str; 5] = ["beats", "quiet", "socket", "http2", "flood"];

/// A node with a route for each of [`KINDS`].
fn scene(idle_timeout: &str) -> (Cluster, Bystander) {
    let timeouts = [("QUORATE_GATEWAY_IDLE_TIMEOUT", idle_timeout), ("QUORATE_GATEWAY_HEADER_TIMEOUT", "5s")];
    let cluster = Cluster::start_with(1, &[timeouts[0], timeouts[1], ("QUORATE_DRAIN_TIMEOUT", "1s")]);
    let bystander = Bystander::join(&cluster);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        listener.incoming().flatten().for_each(|stream| drop(thread::spawn(move || respond(&stream))))
    });
    let open = "upstream: streams, authenticate: [none], when_isolated: serve, limits: [one]";
    let routes = KINDS.map(|kind| format!("{kind}: {{ paths: ['/{kind}/{{*rest}}'], {open} }}")).join(", ");
    cluster.ctl().apply(&format!(
        "upstreams: {{ streams: {{ targets: ['http://{address}'], idle_timeout: 1h }} }}
limits: {{ one: {{ in_flight: 1, per: route, scope: node }} }}
routes: {{ {routes} }}"
    ));
    (cluster, bystander)
}

/// Sends a response that lasts until the gateway closes the connection. Only that to `/KIND/probe` ends at once.
fn respond(mut stream: &TcpStream) -> io::Result<()> {
    let (mut reader, mut head) = (BufReader::new(stream), String::new());
    while reader.read_line(&mut head)? > 2 {}
    let path = head.split(' ').nth(1).unwrap_or_default();
    if path.ends_with("/probe") {
        return stream.write_all(b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 0\r\n\r\n");
    }
    let (begin, pause) = ("HTTP/1.1 200 OK\r\n\r\nfirst", Duration::from_millis(200));
    let upgraded = "HTTP/1.1 101 Switching Protocols\r\nconnection: Upgrade\r\nupgrade: websocket\r\n\
                    sec-websocket-accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n\r\n";
    let (begin, piece, pause) = match path {
        "/quiet/x" => return stream.write_all(begin.as_bytes()).and_then(|()| reader.fill_buf().map(drop)),
        "/socket/x" => (upgraded, vec![0x81, 0], pause),
        "/flood/x" => (begin, vec![b'x'; 65_536], Duration::ZERO),
        _ => (begin, b"beat".to_vec(), pause),
    };
    stream.write_all(begin.as_bytes())?;
    loop {
        stream.write_all(&piece)?;
        thread::sleep(pause);
    }
}

fn hold(cluster: &Cluster, kind: &str) -> OpenRequest {
    let headers = if kind == "socket" { UPGRADE } else { "" };
    OpenRequest::send(&cluster.node(1).gateway, &format!("/{kind}/x"), headers).unwrap().admitted().unwrap()
}

/// Holds the places of all routes but `flood`, with responses that never fill a buffer.
fn hold_streams(cluster: &Cluster) -> ([OpenRequest; 3], TcpStream) {
    let mut stream = TcpStream::connect(&cluster.node(1).gateway).unwrap();
    // Empty SETTINGS, then HEADERS that end stream 1: GET, http, the path and the authority.
    stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").unwrap();
    stream.write_all(b"\0\0\x17\x01\x05\0\0\0\x01\x82\x86\x04\x08/http2/x\x01\x09localhost").unwrap();
    let mut received = vec![0; 4096];
    eventually("the HTTP/2 response has begun", || {
        let length = stream.peek(&mut received).unwrap();
        received[..length].windows(5).any(|bytes| bytes == b"first").then_some(()).ok_or("it has not")
    });
    let held = ["beats", "quiet", "socket"].map(|kind| hold(cluster, kind));
    for kind in &KINDS[..4] {
        assert_eq!(probe(cluster, kind), 429, "{kind}");
    }
    (held, stream)
}

fn probe(cluster: &Cluster, kind: &str) -> u16 {
    cluster.node(1).client().send(get(&format!("/{kind}/probe"))).status
}

fn all_places_return(cluster: &Cluster) {
    for kind in KINDS {
        // Shorter than the 50 s in which pings find an HTTP/2 client.
        tests::eventually_within(Duration::from_secs(40), &format!("the place of {kind} returns"), || {
            let status = probe(cluster, kind);
            if status == 200 { Ok(()) } else { Err(status) }
        });
    }
    becomes(&cluster.ctl(), "ok", &[]);
}

pub(super) fn slow() -> Option<Outlived> {
    let (mut cluster, bystander) = scene("2s");
    let mut trickling = TcpStream::connect(&cluster.node(1).gateway).unwrap();
    trickling.write_all(b"GET /beats/x HTTP/1.1\r\nx-slow: ").unwrap();
    let (patient, _reads_nothing) = (hold(&cluster, "quiet"), hold(&cluster, "flood"));
    eventually("a client that trickles its head is disconnected", || {
        trickling.write_all(b"a").err().ok_or("it is not")
    });
    assert!(patient.is_open(), "a client that waits for a slow response is not slow itself");
    drop(patient);
    all_places_return(&cluster);
    let _reads_nothing = hold(&cluster, "flood");
    bystander.outlives(&mut cluster)
}

pub(super) fn silent() -> Option<Outlived> {
    prerequisites::installed("nft")?;
    if !is_in_own_network() {
        return None;
    }
    let (mut cluster, bystander) = scene("3s");
    let port = port_of(&cluster.node(1).gateway);
    let _vanished = hold_streams(&cluster);
    forget_connections(&[port]);
    all_places_return(&cluster);
    let _vanished = hold(&cluster, "beats");
    forget_connections(&[port]);
    bystander.outlives(&mut cluster)
}

pub(super) fn gone() -> Option<Outlived> {
    let (mut cluster, bystander) = scene("1h");
    drop(hold_streams(&cluster));
    all_places_return(&cluster);
    bystander.outlives(&mut cluster)
}
