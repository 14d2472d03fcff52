//! Admin writes per second compared with etcd: key creation on three nodes, and puts on three etcd nodes, with the same
//! client, machine and run. This is a manual benchmark, not a test:
//!
//!     ETCD=/path/to/etcd cargo bench -p tests --bench admin_writes
//!
//! Both sides use default durability and closed-loop clients over one HTTP/2 connection per node. Each measurement
//! takes 5 s, after a 1 s warm-up.
#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "a measurement fails by panicking and answers on standard output"
)]

use proto::admin::{CreateKeyRequest, keys_client::KeysClient};
use std::{
    future::Future,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};
use tests::{Cluster, admin, free_port::free_port, process::Process, runtime::runtime};
use tonic::transport::{Channel, Endpoint};

const CLIENTS: [usize; 3] = [1, 16, 128];
const WARM_UP: Duration = Duration::from_secs(1);
const MEASURED: Duration = Duration::from_secs(5);
const VALUE_BYTES: usize = 256;

fn main() {
    println!("| what | clients | per second | p50 ms | p99 ms | failed |\n| --- | ---: | ---: | ---: | ---: | ---: |");
    if let Some(etcd) = std::env::var_os("ETCD") {
        measure_etcd(Path::new(&etcd));
    } else {
        println!("(no etcd: set ETCD to its program)");
    }
    measure_quorate();
}

fn measure_quorate() {
    let cluster = Cluster::start(3);
    cluster.ctl().apply("consumers:\n  load: {}\n");
    let context = cluster.ctl().context().to_path_buf();
    let channels: Vec<Channel> = runtime().block_on(async {
        let mut channels = Vec::new();
        for node in &cluster.nodes {
            channels.push(admin::connect(&context, &node.cluster).await);
        }
        channels
    });
    for no_wait in [false, true] {
        let what =
            if no_wait { "quorate keys create, committed" } else { "quorate keys create, enforced on every node" };
        for clients in CLIENTS {
            measure(what, clients, &channels, move |channel: Channel, _| async move {
                let write = proto::admin::WriteOptions { no_wait, ..admin::write_options() };
                let request =
                    CreateKeyRequest { write: Some(write), consumer: "load".to_owned(), ..CreateKeyRequest::default() };
                KeysClient::new(channel).create(request).await.map(|_| ()).map_err(|status| status.to_string())
            });
        }
    }
}

fn measure_etcd(program: &Path) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let ports: Vec<(u16, u16)> = (0..3).map(|_| (free_port(), free_port())).collect();
    let initial = ports.iter().enumerate().map(|(place, (_, peer))| format!("e{place}=http://127.0.0.1:{peer}"));
    let initial = initial.collect::<Vec<_>>().join(",");
    let nodes: Vec<Process> = ports
        .iter()
        .enumerate()
        .map(|(place, (client, peer))| start_etcd(program, directory.path(), place, *client, *peer, &initial))
        .collect();
    let channels: Vec<Channel> = runtime().block_on(async {
        let mut channels = Vec::new();
        for (client, _) in &ports {
            let endpoint = Endpoint::from_shared(format!("http://127.0.0.1:{client}")).expect("an address");
            channels.push(connect(&endpoint).await);
        }
        channels
    });
    for clients in CLIENTS {
        measure("etcd put", clients, &channels, |channel, number| async move {
            let put = Put { key: format!("/k/{:05}", number % 10_000).into_bytes(), value: vec![b'x'; VALUE_BYTES] };
            let mut client = tonic::client::Grpc::new(channel);
            client.ready().await.map_err(|error| error.to_string())?;
            let path = http::uri::PathAndQuery::from_static("/etcdserverpb.KV/Put");
            let codec = tonic_prost::ProstCodec::<Put, Done>::default();
            client.unary(tonic::Request::new(put), path, codec).await.map(|_| ()).map_err(|status| status.to_string())
        });
    }
    drop(nodes);
}

fn start_etcd(program: &Path, directory: &Path, place: usize, client: u16, peer: u16, initial: &str) -> Process {
    let data: PathBuf = directory.join(place.to_string());
    let mut command = Command::new(program);
    command
        .args(["--name", &format!("e{place}"), "--data-dir"])
        .arg(data)
        .args(["--listen-client-urls", &format!("http://127.0.0.1:{client}")])
        .args(["--advertise-client-urls", &format!("http://127.0.0.1:{client}")])
        .args(["--listen-peer-urls", &format!("http://127.0.0.1:{peer}")])
        .args(["--initial-advertise-peer-urls", &format!("http://127.0.0.1:{peer}")])
        .args(["--initial-cluster", initial, "--initial-cluster-state", "new", "--log-level", "error"]);
    Process::start(command, &directory.join(format!("etcd{place}")))
}

/// The fields of `etcdserverpb.PutRequest` that are used here.
#[derive(Clone, PartialEq, prost::Message)]
struct Put {
    #[prost(bytes, tag = "1")]
    key: Vec<u8>,
    #[prost(bytes, tag = "2")]
    value: Vec<u8>,
}

/// Any response; its fields are ignored.
#[derive(Clone, PartialEq, prost::Message)]
struct Done {}

/// Waits until the node listens.
async fn connect(endpoint: &Endpoint) -> Channel {
    let started = Instant::now();
    loop {
        match endpoint.connect().await {
            Ok(channel) => return channel,
            Err(error) if started.elapsed() > Duration::from_secs(30) => panic!("{error:?}"),
            Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
}

/// Runs closed-loop clients and prints one table row. On a busy machine some writes can time out, so they are counted.
fn measure<R>(
    what: &str,
    clients: usize,
    channels: &[Channel],
    request: impl Fn(Channel, u64) -> R + Clone + Send + Sync + 'static,
) where
    R: Future<Output = Result<(), String>> + Send,
{
    let start = Instant::now();
    let (warm, end) = (start + WARM_UP, start + WARM_UP + MEASURED);
    let outcomes: Vec<Result<Duration, String>> = runtime().block_on(async {
        let tasks: Vec<_> = (0..clients)
            .map(|client| {
                let (channel, request) = (channels[client % channels.len()].clone(), request.clone());
                tokio::spawn(async move {
                    let mut outcomes = Vec::new();
                    let mut number = client as u64 * 1_000_003;
                    while Instant::now() < end || outcomes.is_empty() {
                        number = number.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
                        let sent = Instant::now();
                        let outcome = request(channel.clone(), number >> 33).await;
                        if sent >= warm {
                            outcomes.push(outcome.map(|()| sent.elapsed()));
                        }
                    }
                    outcomes
                })
            })
            .collect();
        let mut all = Vec::new();
        for task in tasks {
            all.extend(task.await.expect("no client panics"));
        }
        all
    });
    let mut latencies: Vec<Duration> = outcomes.iter().flatten().copied().collect();
    assert!(!latencies.is_empty(), "every write failed: {:?}", outcomes[0]);
    let failed = outcomes.len() - latencies.len();
    latencies.sort_unstable();
    let at = |percent: usize| latencies[(latencies.len() * percent / 100).min(latencies.len() - 1)].as_secs_f64() * 1e3;
    let rate = latencies.len() as f64 / MEASURED.as_secs_f64();
    println!("| {what} | {clients} | {rate:.0} | {:.2} | {:.2} | {failed} |", at(50), at(99));
}
