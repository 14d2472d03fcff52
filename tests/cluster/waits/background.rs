//! The cells of the services that no request waits for: webhooks, the collector, the backup store and the ACME server.

use super::{Bystander, Outlived, files::hang, problems::health_says};
use std::{fs, path::Path, process::Command, time::Duration};
use tempfile::TempDir;
use tests::{
    Cluster, Upstream,
    acme_authority::AcmeAuthority,
    client::get,
    eventually, eventually_within,
    free_port::free_port,
    object_store::ObjectStore,
    outside_server::{OutsideServer, ServerFault},
    programs,
    upstream::Reply,
};

const SLOW: ServerFault = ServerFault::Slow(Duration::from_millis(300));

/// Waits until the first node exports this line.
fn exports(cluster: &Cluster, line: &str) {
    eventually_within(Duration::from_secs(120), line, || {
        let metrics = cluster.node(1).ops().send(get("/metrics")).text();
        if metrics.lines().any(|one| one == line) { Ok(()) } else { Err(metrics) }
    });
}

/// A folder with one file, and the file's path.
fn file_with(content: &str) -> (TempDir, String) {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("file");
    fs::write(&file, content).unwrap();
    (folder, file.to_str().unwrap().to_owned())
}

pub(super) fn slow_webhook() -> Option<Outlived> {
    // Only the status counts, so a body that trickles is no failure.
    webhook(ServerFault::Trickling, None)
}

pub(super) fn silent_webhook() -> Option<Outlived> {
    webhook(ServerFault::Silent, Some("no response within 20s"))
}

pub(super) fn gone_webhook() -> Option<Outlived> {
    webhook(ServerFault::Gone, Some("refused"))
}

fn webhook(fault: ServerFault, error: Option<&str>) -> Option<Outlived> {
    let receiver = Upstream::echo();
    let server = OutsideServer::before(&receiver.url(), fault);
    let (_folder, secret) = file_with("whsec_c2VjcmV0");
    let settings = [
        ("QUORATE_KEY_NOTICES_BEFORE", "3599s"),
        ("QUORATE_KEY_NOTICES_URL", &server.url()),
        ("QUORATE_KEY_NOTICES_SECRET_FILE", &secret),
    ];
    let mut cluster = Cluster::start_with(1, &settings);
    let bystander = Bystander::join(&cluster);
    cluster.ctl().json(["keys", "create", "--consumer", "bystander", "--expires", "1h"]);
    if error.is_none() {
        exports(&cluster, "quorate_key_notices_total{result=\"sent\"} 1");
    }
    health_says(&cluster, error.map(|error| ("notices_undelivered", error)).as_slice());
    bystander.outlives(&mut cluster)
}

/// Accepts every export over gRPC, with an empty message.
fn grpc_collector() -> Upstream {
    let headers = vec![("content-type", "application/grpc".to_owned()), ("grpc-status", "0".to_owned())];
    Upstream::with(move |_| Reply { headers: headers.clone(), body: vec![0; 5].into(), ..Reply::default() })
}

/// A node that traces every request, and has served one.
fn tracing_node(url: &str, more: &[(&'static str, &str)]) -> (Cluster, Bystander) {
    let settings = [("QUORATE_TELEMETRY_ENDPOINT", url), ("QUORATE_TELEMETRY_SAMPLE_RATIO", "1")];
    let cluster = Cluster::start_with(1, &[&settings, more].concat());
    let bystander = Bystander::join(&cluster);
    cluster.node(1).client().send(get("/bystander"));
    (cluster, bystander)
}

pub(super) fn slow_collector() -> Option<Outlived> {
    let collector = grpc_collector();
    let server = OutsideServer::before(&collector.url(), SLOW);
    let (mut cluster, bystander) = tracing_node(&server.url(), &[]);
    eventually("the trace arrives", || collector.seen().pop().ok_or("not yet"));
    health_says(&cluster, &[]);
    bystander.outlives(&mut cluster)
}

pub(super) fn silent_collector() -> Option<Outlived> {
    let collector = grpc_collector();
    let mut server = OutsideServer::before(&collector.url(), ServerFault::Silent);
    let (mut cluster, bystander) = tracing_node(&server.url(), &[]);
    health_says(&cluster, &[("collector_failing", "gets no traces: no response within 10s")]);
    // The first connection stays silent.
    server.set(ServerFault::None);
    health_says(&cluster, &[]);
    server.set(ServerFault::Silent);
    bystander.outlives(&mut cluster)
}

pub(super) fn gone_collector() -> Option<Outlived> {
    let collector = grpc_collector();
    let server = OutsideServer::before(&collector.url(), ServerFault::Gone);
    let (mut cluster, bystander) = tracing_node(&server.url(), &[]);
    health_says(&cluster, &[("collector_failing", "gets no traces")]);
    bystander.outlives(&mut cluster)
}

#[test]
#[ignore = "tools"]
fn a_silent_headers_file_stops_only_the_export() {
    let (collector, (_folder, file)) = (grpc_collector(), file_with("authorization: old"));
    let more =
        [("QUORATE_TELEMETRY_HEADERS_FILE", file.as_str()), ("QUORATE_TELEMETRY_SIGNALS", "traces,metrics,logs")];
    let (mut cluster, bystander) = tracing_node(&collector.url(), &more);
    let Some(_hanging) = hang(Path::new(&file), "authorization: new") else { return };
    health_says(&cluster, &[("collector_failing", "its file system has not responded")]);
    bystander.outlives(&mut cluster);
}

const CREDENTIALS: &str = "aws_access_key_id = test\naws_secret_access_key = test\n";

pub(super) fn slow_store() -> Option<Outlived> {
    let store = ObjectStore::start()?;
    let (server, (_folder, credentials)) = (OutsideServer::before(&store.bucket, SLOW), file_with(CREDENTIALS));
    let bucket = format!("{}/backups", server.url());
    let settings = [
        ("QUORATE_BACKUP_INTERVAL", "1s"),
        ("QUORATE_BACKUP_BUCKET", &bucket),
        ("QUORATE_BACKUP_CREDENTIALS_FILE", &credentials),
    ];
    let mut cluster = Cluster::start_with(1, &settings);
    let bystander = Bystander::join(&cluster);
    eventually("a backup is stored", || store.names().into_iter().find(|name| !name.starts_with('.')).ok_or("none"));
    health_says(&cluster, &[]);
    bystander.outlives(&mut cluster)
}

pub(super) fn silent_store() -> Option<Outlived> {
    // A FUSE mount without a server never responds. Only the program that follows these words sees it.
    const MOUNT: &str = "exec 9<>/dev/fuse && mount -i -t fuse -o fd=9,rootmode=40000,user_id=0,group_id=0 hung \"$0\" \
                         && exec \"$@\"";
    let folder = tempfile::tempdir().unwrap();
    let under = ["unshare", "--mount", "sh", "-c", MOUNT, folder.path().to_str().unwrap()];
    if !Command::new(under[0]).args(&under[1..]).arg("true").output().is_ok_and(|ran| ran.status.success()) {
        programs::skip("a mount that hangs needs root and /dev/fuse");
        return None;
    }
    stores(ServerFault::Silent, folder.path(), &under, ["timed out", "its file system has not responded"])
}

pub(super) fn gone_store() -> Option<Outlived> {
    let parent = tempfile::tempdir().unwrap();
    stores(ServerFault::Gone, &parent.path().join("missing"), &[], ["refused", "No such file"])
}

/// One node has a bucket with this fault. The other has a folder, and runs under a command.
fn stores(fault: ServerFault, folder: &Path, under: &[&str], errors: [&str; 2]) -> Option<Outlived> {
    let store = Upstream::echo();
    let (server, (_folder, credentials)) = (OutsideServer::before(&store.url(), fault), file_with(CREDENTIALS));
    let mut cluster = Cluster::start_changed(1, |node| {
        node.environment.push(("QUORATE_BACKUP_BUCKET", format!("{}/backups", server.url())));
        node.environment.push(("QUORATE_BACKUP_CREDENTIALS_FILE", credentials.clone()));
    });
    cluster.ctl().json(["cluster", "settings", "set", "--voters", "1"]);
    cluster.add_changed(&[], |node| {
        node.environment.push(("QUORATE_BACKUP_FOLDER", folder.to_str().unwrap().to_owned()));
        node.under = under.iter().map(|word| (*word).to_owned()).collect();
    });
    let bystander = Bystander::join(&cluster);
    health_says(&cluster, &errors.map(|error| ("backup_failing", error)));
    bystander.outlives(&mut cluster)
}

pub(super) fn slow_acme() -> Option<Outlived> {
    acme(ServerFault::Slow(Duration::from_millis(100)), 1, None)
}

pub(super) fn silent_acme() -> Option<Outlived> {
    // One after the other, their attempts would outlast the wait for the other certificate.
    // The handshake and the whole request both have 30 s, so either can expire first.
    acme(ServerFault::Silent, 6, Some("/dir: no response within 30s | /dir: timed out"))
}

pub(super) fn gone_acme() -> Option<Outlived> {
    acme(ServerFault::Gone, 1, Some("refused"))
}

/// Orders `count` certificates from a CA with this fault, and then one from a CA without.
fn acme(fault: ServerFault, count: usize, error: Option<&str>) -> Option<Outlived> {
    let mut cluster = Cluster::start_with(1, &[("QUORATE_GATEWAY_TLS_BIND", &format!("127.0.0.1:{}", free_port()))]);
    let bystander = Bystander::join(&cluster);
    let port = cluster.node(1).gateway.rsplit(':').next().unwrap().parse().unwrap();
    let authority = AcmeAuthority::start(port, free_port(), Duration::from_secs(90 * 24 * 60 * 60))?;
    let direct = authority.order(&["z.test"], "http-01");
    let real = direct.split("https://").nth(1).unwrap().split('/').next().unwrap();
    let server = OutsideServer::before(&format!("https://{real}"), fault);
    let faulty = (0..count).map(|number| {
        let order = authority.order(&[&format!("a{number}.test")], "http-01");
        format!("a{number}: {}, ", order.replace(real, &server.address))
    });
    cluster.ctl().apply(&format!("certificates: {{ {}z: {direct} }}", faulty.collect::<String>()));
    let issued = if error.is_some() { 1 } else { count + 1 };
    exports(&cluster, &format!("quorate_certificate_orders_total{{result=\"issued\"}} {issued}"));
    health_says(&cluster, error.map(|error| ("certificate_order_failed", error)).as_slice());
    bystander.outlives(&mut cluster)
}
