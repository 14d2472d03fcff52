//! Tests of the admin log through the cluster port of one running node.

use super::{Kind, Port, call, name, operator, until};
use crate::{
    cluster_port::{
        access::{MethodAccess, access},
        gate::recording::{discloses_secrets, logged_name},
    },
    config::value::AdminLogTarget,
};
use clock::SystemClock;
use machine::{Command, operator::Role};
use pki::authority::{self, SigningAuthority};
use proto::{
    Method,
    admin::{ReadAuditRequest, StatusRequest, audit_client::AuditClient, cluster_client::ClusterClient},
};
use serde_json::Value;
use std::time::Duration;
use tempfile::NamedTempFile;
use tonic::Code;

const ADMIN: Kind = Kind::Operator(Role::Admin);
const VIEWER: Kind = Kind::Operator(Role::Viewer);

/// Reads the lines of a log in their order.
struct LogFile {
    file: NamedTempFile,
    read: usize,
}

impl LogFile {
    async fn of_new_port() -> (Port, Self) {
        let mut log = Self { file: NamedTempFile::new().unwrap(), read: 0 };
        let port = Port::with_admin_log(&AdminLogTarget::File(log.file.path().to_owned())).await;
        assert_eq!(log.next().await["event"], "start");
        (port, log)
    }

    async fn next(&mut self) -> Value {
        let line: Value = until("the next line", async || {
            let text = std::fs::read_to_string(&self.file).unwrap();
            let line = text.split_inclusive('\n').nth(self.read).filter(|line| line.ends_with('\n'))?;
            Some(serde_json::from_str(line).unwrap())
        })
        .await;
        self.read += 1;
        assert_eq!(line["sequence"], self.read, "{line}");
        line
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_method_has_a_line_with_its_outcome_unless_a_node_calls_a_node() {
    let (port, mut log) = LogFile::of_new_port().await;
    port.write(Command::RevokeOperator { name: name("security") }).await;
    let revoked = Kind::Operator(Role::Security);
    let callers = [
        (Kind::Voter, None),
        (Kind::Stranger, None),
        (ADMIN, Some("admin")),
        (VIEWER, Some("viewer")),
        (revoked, Some("security")),
    ];
    for (kind, operator) in callers {
        let (channel, mut calls) = (port.channel(kind).await, Vec::new());
        for method in Method::all() {
            calls.push((method, call(channel.clone(), method).await.code()));
        }
        let is_between_nodes = |method: Method| kind == Kind::Voter && method.path().starts_with("/quorate.peer.");
        for (method, code) in calls.into_iter().filter(|(method, _)| !is_between_nodes(*method)) {
            let mut line = log.next().await;
            let is_admitted = !matches!(code, Code::PermissionDenied | Code::Unauthenticated);
            if is_admitted && (method.is_server_streaming() || discloses_secrets(method)) {
                let first = std::mem::replace(&mut line, log.next().await);
                assert_eq!((&first["event"], &first["call"]), (&"admitted".into(), &line["call"]), "{first}");
            }
            let outcome = line["outcome"].as_str().unwrap().replace('_', "");
            assert_eq!(
                (line["method"].as_str(), line["operator"].as_str(), outcome),
                (Some(logged_name(method).as_str()), operator, format!("{code:?}").to_lowercase()),
                "{kind:?}: {line}"
            );
            assert_eq!(line["certificate_sha256"].as_str().map(str::len), (kind != Kind::Stranger).then_some(64));
            if kind == revoked && matches!(access(method), MethodAccess::Read(_) | MethodAccess::Write(_)) {
                assert_eq!(line["reason"], "the access of operator security has been revoked");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_has_its_real_outcome_when_it_is_abandoned_or_cut_off() {
    let (port, mut log) = LogFile::of_new_port().await;
    let mut client = AuditClient::new(port.channel(VIEWER).await);
    for outcome in ["abandoned", "unauthenticated"] {
        let entries = client.read(ReadAuditRequest { follow: true, ..ReadAuditRequest::default() }).await.unwrap();
        assert_eq!(log.next().await["event"], "admitted");
        if outcome == "abandoned" {
            drop(entries);
        } else {
            port.write(Command::RevokeOperator { name: name("viewer") }).await;
        }
        assert_eq!(log.next().await["outcome"], outcome);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn polling_and_unauthenticated_calls_are_summarized() {
    let (port, mut log) = LogFile::of_new_port().await;
    for (kind, outcome) in [(VIEWER, "ok"), (Kind::Stranger, "unauthenticated")] {
        let mut client = ClusterClient::new(port.channel(kind).await);
        for _ in 0..5 {
            assert_eq!(client.status(StatusRequest {}).await.is_ok(), kind == VIEWER);
        }
        port.log.summarize();
        assert_eq!(log.next().await["event"], "call");
        let summary = log.next().await;
        assert!(summary["event"] == "summary" && summary["count"] == 4 && summary["outcome"] == outcome, "{summary}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_handshake_names_only_an_operator_that_the_cluster_knows_or_has_signed() {
    let (mut port, mut log) = LogFile::of_new_port().await;
    let (now_ms, hour) = (SystemClock.utc_ms(), Duration::from_secs(3_600));
    let (key, csr) = authority::request().unwrap();
    let life = pki::OperatorLife::Fixed(hour);
    let expired = port.authority.sign_operator(&csr, &name("former"), life, now_ms - 7_200_000).unwrap();
    let other = SigningAuthority::create([8; 16], now_ms).unwrap();
    // The cluster knows this certificate, but not its CA, as after a rotation.
    let revoked = operator(&other, "left");
    let (certificate_sha256, not_after) = (revoked.2, machine::Wall(now_ms + 3_600_000));
    port.write(Command::CreateOperator { name: name("left"), role: Role::Viewer, certificate_sha256, not_after }).await;
    port.write(Command::RevokeOperator { name: name("left") }).await;
    for ((key, certificate, sha256), named, reason) in [
        ((key.to_string(), expired.pem, expired.sha256), Some("former"), "expired"),
        (revoked, Some("left"), "Revoked"),
        (operator(&other, "admin"), None, "invalid peer certificate"),
    ] {
        port.callers.insert(VIEWER, (key, certificate));
        // With TLS 1.3, the client's handshake ends before the server has checked its certificate.
        let _connection = port.try_channel(VIEWER).await;
        // The client of the previous case may have connected again.
        let mut line = log.next().await;
        while line["certificate_sha256"] != hex::encode(sha256) {
            line = log.next().await;
        }
        assert_eq!(line["via"], "tls");
        assert!(line["operator"].as_str() == named && line["reason"].as_str().unwrap().contains(reason), "{line}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_log_stops_only_the_methods_that_disclose_secrets() {
    let port = Port::with_admin_log(&AdminLogTarget::File("/dev/full".into())).await;
    let (channel, mut stopped) = (port.channel(ADMIN).await, Vec::new());
    for method in Method::all() {
        if call(channel.clone(), method).await.code() == Code::Unavailable {
            stopped.push(logged_name(method));
        }
    }
    assert_eq!(stopped, ["Snapshots.Save", "Keys.Export"]);
}
