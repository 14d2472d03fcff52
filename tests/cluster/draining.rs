//! A graceful shutdown under load loses no request. A request is lost if it was written but not answered, even on a
//! newly opened connection. A client may switch nodes after `connection: close`, a GOAWAY or a refused connection. If a
//! GOAWAY reports a stream as unprocessed, the client may retry it (RFC 9113, 6.8), so it must not have reached the
//! upstream.

use crate::traffic::grpc;
use futures::future::{join, join_all};
use h2::client::{ResponseFuture, SendRequest};
use std::{
    io::{BufRead, BufReader, Read, Write},
    net::TcpStream,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread::JoinHandle,
    time::Duration,
};
use tests::{
    Client, Cluster, Upstream,
    balancer::Balancer,
    client::get,
    cluster::PATIENT,
    eventually,
    json::text,
    load::Load,
    runtime::runtime,
    streams::{Backend, PIECES, Talker, upload_in_pieces},
    upstream::{Reply, Seen},
};

/// Clients of one node. Each sends requests until it can no longer connect.
struct Clients {
    tally: Arc<Tally>,
    threads: Vec<JoinHandle<()>>,
}

/// Counts HTTP/2 requests across all tests and nodes, to give each request a unique path.
static ASKED: AtomicU64 = AtomicU64::new(0);

#[derive(Default)]
struct Tally {
    answered: AtomicU64,
    /// Responses with `connection: close`.
    announced: AtomicU64,
    lost: Mutex<Vec<String>>,
    /// Request targets that a GOAWAY reported as unprocessed.
    not_taken_up: Mutex<Vec<String>>,
    /// Set just before the node is stopped. From then on, connection failures are expected.
    may_end: AtomicBool,
}

impl Tally {
    fn lost(&self, what: String) {
        self.lost.lock().unwrap().push(what);
    }

    /// Records an HTTP/2 request that was sent but not answered. A graceful GOAWAY fails only streams above its last
    /// stream ID, which the node did not process, so they do not count as lost. This happens when the node's second
    /// GOAWAY races with a request that the client sends after acknowledging the PING between the two GOAWAYs.
    fn not_answered(&self, target: String, error: &h2::Error) {
        if error.is_go_away() && error.is_remote() && error.reason() == Some(h2::Reason::NO_ERROR) {
            self.not_taken_up.lock().unwrap().push(target);
        } else {
            self.lost(format!("HTTP/2 {target}: {error:?}"));
        }
    }

    /// Handles a failed connect, which counts as a loss before the shutdown. Returns `true`: the client stops.
    fn is_gone(&self, error: &std::io::Error) -> bool {
        if !self.may_end.load(Ordering::SeqCst) {
            self.lost(format!("connecting before the stop: {error}"));
        }
        true
    }
}

impl Clients {
    fn start(address: &str) -> Self {
        let tally = Arc::new(Tally::default());
        let mut threads = Vec::new();
        for number in 0..10 {
            let (address, tally) = (address.to_owned(), Arc::clone(&tally));
            threads.push(std::thread::spawn(move || match number {
                0..4 => one(&address, &tally, "/open/quick", true),
                4..6 => one(&address, &tally, "/open/slow", true),
                6..8 => one(&address, &tally, "/open/quick", false),
                8 => two(&address, &tally, "/open/quick"),
                _ => two(&address, &tally, "/open/slow"),
            }));
        }
        Self { tally, threads }
    }

    fn wait_for(&self, count: u64) {
        eventually("clients are answered", || {
            let answered = self.tally.answered.load(Ordering::SeqCst);
            if answered >= count { Ok(()) } else { Err(format!("{answered} of {count}")) }
        });
    }

    /// Waits until every client has failed to connect and stopped.
    fn end(self) -> Arc<Tally> {
        self.threads.into_iter().for_each(|thread| thread.join().unwrap());
        self.tally
    }
}

/// A hand-written HTTP/1.1 client, so that no retry hides a failure. It uses keep-alive connections if `keeps` is set,
/// and otherwise a new connection for each request.
fn one(address: &str, tally: &Tally, target: &str, keeps: bool) {
    loop {
        let stream = match TcpStream::connect(address) {
            Ok(stream) => stream,
            Err(error) if tally.is_gone(&error) => return,
            Err(_) => continue,
        };
        stream.set_nodelay(true).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        let mut reader = BufReader::new(stream);
        for count in 0.. {
            match ask(&mut reader, target, keeps) {
                Ok(announced) => {
                    tally.answered.fetch_add(1, Ordering::SeqCst);
                    if announced {
                        tally.announced.fetch_add(1, Ordering::SeqCst);
                        break;
                    }
                }
                Err(error) => {
                    tally.lost(format!("HTTP/1.1 {target}, request {count} of a connection: {error}"));
                    break;
                }
            }
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}

/// Sends one request. Returns whether the response has `connection: close`.
fn ask(reader: &mut BufReader<TcpStream>, target: &str, keeps: bool) -> Result<bool, String> {
    let closes = if keeps { "" } else { "connection: close\r\n" };
    let request = format!("GET {target} HTTP/1.1\r\nhost: localhost\r\n{closes}\r\n");
    reader.get_mut().write_all(request.as_bytes()).map_err(|error| format!("writing: {error}"))?;
    let (mut length, mut announced, mut status) = (0, false, String::new());
    loop {
        let mut line = String::new();
        match reader.read_line(&mut line) {
            Ok(0) => return Err(format!("closed after {status:?}")),
            Ok(_) => {}
            Err(error) => return Err(format!("reading after {status:?}: {error}")),
        }
        let line = line.trim_end().to_ascii_lowercase();
        if status.is_empty() {
            status = line;
        } else if line.is_empty() {
            break;
        } else if let Some(value) = line.strip_prefix("content-length: ") {
            length = value.parse().unwrap();
        } else if line == "connection: close" {
            announced = true;
        }
    }
    let mut body = vec![0; length];
    reader.read_exact(&mut body).map_err(|error| format!("body: {error}"))?;
    if status.contains(" 200 ") { Ok(announced) } else { Err(status) }
}

/// HTTP/2, eight requests at a time on one connection. This uses `h2` directly. hyper's client can report the first
/// GOAWAY, which rejects no stream, as the error of a request that it has just sent and that the node does process.
fn two(address: &str, tally: &Arc<Tally>, target: &'static str) {
    runtime().block_on(async {
        loop {
            let stream = match tokio::net::TcpStream::connect(address).await {
                Ok(stream) => stream,
                Err(error) if tally.is_gone(&error) => return,
                Err(_) => continue,
            };
            stream.set_nodelay(true).unwrap();
            // If this fails, no request was sent, so none was lost.
            let Ok((sender, connection)) = h2::client::handshake(stream).await else { continue };
            let streams = join_all((0..8).map(|_| stream_of(sender.clone(), Arc::clone(tally), target)));
            drop(sender);
            // One task for both, so that no frame is handled while a request is being queued.
            let all = tokio::time::timeout(Duration::from_secs(180), join(streams, connection));
            if all.await.is_err() {
                return tally.lost(format!("HTTP/2 {target}: the connection has not ended"));
            }
        }
    });
}

/// Sends requests one after another until the connection accepts no new streams.
async fn stream_of(mut sender: SendRequest<bytes::Bytes>, tally: Arc<Tally>, path: &str) {
    while std::future::poll_fn(|cx| sender.poll_ready(cx)).await.is_ok() {
        let target = format!("{path}/{}", ASKED.fetch_add(1, Ordering::SeqCst));
        let request = http::Request::get(format!("http://localhost{target}")).body(()).unwrap();
        // If this fails, the request was never sent.
        let Ok((response, _)) = sender.send_request(request, true) else { return };
        if !record_response(response, &tally, target).await {
            return;
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

/// Reads a response to its end, and records the outcome. Returns whether a response has begun.
async fn record_response(response: ResponseFuture, tally: &Tally, target: String) -> bool {
    let (head, mut body) = match response.await {
        Ok(response) => response.into_parts(),
        Err(error) => {
            tally.not_answered(target, &error);
            return false;
        }
    };
    while let Some(data) = body.data().await {
        if let Err(error) = data.and_then(|data| body.flow_control().release_capacity(data.len())) {
            tally.lost(format!("HTTP/2 {target}, in its response: {error:?}"));
            return true;
        }
    }
    if head.status == 200 {
        tally.answered.fetch_add(1, Ordering::SeqCst);
    } else {
        tally.lost(format!("HTTP/2 {target}: {}", head.status));
    }
    true
}

fn upstream() -> Upstream {
    Upstream::with(|seen: &Seen| Reply {
        body: "hello".into(),
        after: if seen.target.contains("slow") { Duration::from_millis(300) } else { Duration::ZERO },
        ..Reply::default()
    })
}

#[test]
fn a_node_that_stops_loses_no_request() {
    let upstream = upstream();
    let mut cluster = Cluster::start_with(3, &[PATIENT]);
    cluster.apply_example(&upstream.url());
    let leader = cluster.leader();
    for place in [leader, leader % 3 + 1] {
        let node = cluster.node_mut(place);
        let clients = Clients::start(&node.gateway);
        clients.wait_for(300);
        clients.tally.may_end.store(true, Ordering::SeqCst);
        assert_eq!(node.stop(), Some(0));
        let tally = clients.end();
        let lost = tally.lost.lock().unwrap();
        assert!(
            lost.is_empty(),
            "{} requests were answered, these were lost: {lost:#?}",
            tally.answered.load(Ordering::SeqCst)
        );
        for target in tally.not_taken_up.lock().unwrap().iter() {
            assert!(upstream.seen().iter().all(|seen| seen.target != *target), "{target} must not reach the upstream");
        }
        assert!(tally.announced.load(Ordering::SeqCst) >= 6, "closing must be announced on keep-alive connections");
        cluster.node_mut(place).run();
        cluster.node_mut(place).wait_ready();
    }
}

#[test]
#[ignore = "tools"]
fn grpc_streams_pass_through_the_shipped_haproxy_file() {
    let service = grpc::Service::start();
    let cluster = Cluster::start_with(3, &[PATIENT]);
    let Some(balancer) = Balancer::haproxy(&cluster.nodes) else { return };
    cluster.apply_example(&service.url());
    cluster.ctl().apply(&format!(
        "upstreams: {{ services: {{ targets: ['{}'], protocol: http2 }} }}
routes: {{ services: {{ paths: ['/quorate.peer.v1.Raft/{{method}}'], upstream: services, policies: off }} }}",
        service.url(),
    ));
    let key = text(&cluster.ctl().json(["keys", "create", "--consumer", "acme"]), "key").to_owned();
    let mut caller = grpc::Caller::new(&balancer.address, &key);
    eventually("a stream passes in both directions", || caller.converse());
}

/// Restarts nodes and backends one at a time under every kind of traffic that the gateway supports. HAProxy retries
/// only refused connections, so a missing response fails the test. A stream may end only as its protocol specifies.
#[test]
#[ignore = "tools"]
fn a_rolling_restart_behind_haproxy_fails_no_request_and_no_stream() {
    let upstream = upstream();
    let (mut backends, mut services) =
        ([Backend::start(), Backend::start()], [grpc::Service::start(), grpc::Service::start()]);
    // The drain delay exceeds the balancers' detection time: two health checks, 0.5 s apart.
    let mut cluster = Cluster::start_with(3, &[PATIENT, ("QUORATE_DRAIN_DELAY", "3s")]);
    let Some(balancer) = Balancer::haproxy_that_repeats_connections_alone(&cluster.nodes) else { return };
    let Some(for_streams) = Balancer::haproxy_speaking_http2(&cluster.nodes) else { return };
    cluster.apply_example(&upstream.url());
    cluster.ctl().apply(&format!(
        "upstreams:
  backends: {{ targets: ['{}', '{}'] }}
  services: {{ targets: ['{}', '{}'], protocol: http2 }}
routes:
  backends: {{ paths: ['/backends/{{*rest}}'], upstream: backends, policies: off }}
  services: {{ paths: ['/quorate.peer.v1.Raft/{{method}}'], upstream: services, policies: off }}
",
        backends[0].url(),
        backends[1].url(),
        services[0].url(),
        services[1].url(),
    ));
    let key = text(&cluster.ctl().json(["keys", "create", "--consumer", "acme"]), "key").to_owned();
    let client = Client::new(&balancer.tls_address).tls(&balancer.authority);
    let patient = Client::new(&for_streams.address);
    eventually("the balancers have found the nodes", || {
        for (client, path) in [(&client, "/open/x"), (&patient, "/backends/x")] {
            let answer = client.try_send(get(path).key(&key))?;
            if answer.status != 200 {
                return Err(answer.to_string());
            }
        }
        Ok(())
    });
    let requests = Load::start(6, |number| {
        let client = if number % 2 == 0 { client.clone() } else { client.clone().http2() };
        let target = if number < 2 { "/open/slow" } else { "/open/quick" };
        let mut connection = None;
        move || {
            let mut open = match connection.take() {
                Some(open) => open,
                None => client.connect()?,
            };
            let answer = open.try_send(get(target))?;
            // A node's `connection: close` is hop-by-hop. Reconnect only if the balancer itself sends it.
            if answer.header("connection").is_none_or(|value| !value.eq_ignore_ascii_case("close")) {
                connection = Some(open);
            }
            std::thread::sleep(Duration::from_millis(2));
            if answer.status == 200 { Ok(()) } else { Err(answer.to_string()) }
        }
    });
    let answers = Load::start(2, |_| {
        let (client, key) = (patient.clone(), key.clone());
        move || match client.try_send(get("/backends/stream").key(&key))? {
            answer if answer.body.len() == PIECES * 5 => Ok(()),
            answer => Err(answer.to_string()),
        }
    });
    let uploads = Load::start(2, |_| {
        let (address, key) = (for_streams.address.clone(), key.clone());
        move || upload_in_pieces(&address, "/backends/upload", &key)
    });
    let sockets = Load::start(3, |_| {
        let mut talker = Talker::new(&for_streams.address, "/backends/socket", &key);
        move || talker.talk()
    });
    let calls = Load::start(2, |_| {
        let mut caller = grpc::Caller::new(&for_streams.address, &key);
        move || caller.converse()
    });
    let loads = [
        ("requests", requests, 100),
        ("answers in pieces", answers, 3),
        ("uploads", uploads, 3),
        ("WebSockets", sockets, 10),
        ("gRPC streams", calls, 3),
    ];
    let everything_flows = || loads.iter().for_each(|(_, load, count)| load.wait_for_more(*count));
    everything_flows();
    for place in 1..=3 {
        assert_eq!(cluster.node_mut(place).stop(), Some(0));
        backends[place % 2].restart();
        services[place % 2].restart();
        everything_flows();
        // The access log survives the restart, so only later lines count.
        let logged = cluster.node(place).access_log().len();
        cluster.node_mut(place).run();
        cluster.node_mut(place).wait_ready();
        // Both balancers must use the node before the next node stops. Each route below goes through one balancer.
        eventually("the node is used again", || {
            let log = cluster.node(place).access_log();
            let is_used = |route: &str| log.iter().skip(logged).any(|line| line["route"] == route);
            ["open", "backends"].into_iter().find(|route| !is_used(route)).map_or(Ok(()), Err)
        });
    }
    for (what, load, _) in loads {
        let report = load.stop();
        assert!(report.failures.is_empty(), "{what}: {} succeeded, these failed: {:#?}", report.done, report.failures);
    }
}
