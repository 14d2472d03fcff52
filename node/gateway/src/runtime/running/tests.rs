//! Admission on a gateway that has no listener: no request here has a socket or a connection.

use super::*;
use crate::{
    admission::{
        self,
        authorize::{Unauthorized, authorize},
        facts::AdmissionFacts,
        record::AccessRecord,
    },
    forward::headers,
    io::secret::SecretSource,
    options::{AccessLogTarget, ClientCaps, TokenIntrospector},
};
use access::{FieldsSeen, LimitSelection, problem::ProblemType, target};
use allowances::{AllowanceCaps, Allowances, Lease, RefreshSettings};
use bytes::Bytes;
use machine::{
    At, Registry, Tick, Wall,
    resource::{Change, Document, Kind},
};
use resources::{compile::IntrospectionServer, document::SecretReference};
use std::net::IpAddr;
use zeroize::Zeroizing;

const RESOURCES: &str = "upstreams: {u: {targets: ['http://127.0.0.1:1']}}
limits: {two: {quota: 2/day, per: ip, scope: node}}
routes:
  open: {paths: [/open], upstream: u, authenticate: [none], limits: [two]}
  keyed: {paths: [/keyed], upstream: u, policies: off, limits: [two]}
";

#[tokio::test]
async fn a_request_is_admitted_and_charged_without_a_socket() {
    let gateway = start(options(), 1, Arc::new(Offline), view()).unwrap();
    assert_eq!(gateway.addresses(), ListenerAddresses::default());
    let worker = gateway.running().workers.first().unwrap();

    assert_eq!(admit(worker, "/keyed", 1).await, Err(ProblemType::Unauthenticated));
    assert_eq!(admit(worker, "/open", 1).await, Ok(1));
    assert_eq!(admit(worker, "/open", 1).await, Ok(0));
    assert_eq!(admit(worker, "/open", 1).await, Err(ProblemType::RateLimited));
    assert_eq!(admit(worker, "/open", 2).await, Ok(1));
}

/// Workers skip views, so each round publishes one or two changes before the worker looks.
#[tokio::test]
async fn a_worker_keeps_exactly_the_state_that_a_change_spares() {
    let gateway = start(options(), 1, Arc::new(Offline), view()).unwrap();
    let worker = gateway.running().workers.first().unwrap();
    let mut view = View::clone(&view());
    let upstream = |name: &str, port: u8| format!("upstreams: {{{name}: {{targets: ['http://127.0.0.1:{port}']}}}}");
    let route = |name: &str, rest: &str| format!("routes: {{{name}: {{paths: [/{name}], policies: off, {rest}}}}}");
    for (files, rebuilt) in [
        (vec!["consumers: {acme: {}}".to_owned()], vec![]),
        (vec![upstream("v", 2), route("third", "upstream: v")], vec!["third"]),
        (vec![route("fourth", "upstream: u, forward_auth: {upstream: v}")], vec!["fourth"]),
        (vec![upstream("v", 3)], vec!["third", "fourth"]),
        (vec!["limits: {two: {quota: 3/day, per: ip, scope: node}}".to_owned()], vec!["keyed", "open"]),
        (vec!["-third".to_owned(), route("fifth", "split: {u: 1, v: 1}")], vec!["fifth"]),
        (vec!["-open".to_owned()], vec![]),
    ] {
        let before = Arc::clone(&worker.snapshot().plan);
        for text in &files {
            let changes = match text.strip_prefix('-') {
                Some(name) => {
                    resources::delete(&view.registry, resources::ResourceKind::Document(Kind::Route), name).unwrap()
                }
                None => resources::plan(&view.registry, &resources::parse("f", text).unwrap(), false).unwrap().changes,
            };
            view.registry = view.registry.preview(&changes, Tick(1)).unwrap();
            view.index += 1;
            gateway.publish(Arc::new(view.clone())).await;
        }
        let plan = Arc::clone(&worker.snapshot().plan);
        assert!(Arc::ptr_eq(&plan.decisions, &before.decisions));
        assert_eq!(plan.route_states.iter().count(), view.registry.documents_of(Kind::Route).count());
        let mut new = Vec::new();
        for route in plan.compiled.routes.iter() {
            let state = plan.route_states.get(route.index).unwrap();
            assert!(state.pools().all(|pool| plan.pools.iter().any(|current| Arc::ptr_eq(pool, current))));
            let mut limits =
                plan.selected_limits(Some(route.index), LimitSelection::all(route).next()).unwrap().enforced.iter();
            assert!(limits.all(|limit| Arc::ptr_eq(limit, plan.limits.get(limit.name()).unwrap())));
            if !before.route_states.get(route.index).is_some_and(|old| std::ptr::eq(old, state)) {
                new.push(route.name.as_str());
            }
        }
        assert_eq!(new, rebuilt, "{files:?}");
    }
}

/// Admits a request of the client `192.0.2.HOST`, and returns the tokens that the client has left.
async fn admit(worker: &Worker, path: &str, host: u8) -> Result<u64, ProblemType> {
    let (parts, ()) = http::Request::get(path).header("host", "api.example").body(()).unwrap().into_parts();
    let seen = FieldsSeen::of(&parts.headers);
    let facts = AdmissionFacts {
        is_grpc: false,
        seen,
        request_id: smallvec::SmallVec::new(),
        trace_parent: headers::trace(&parts.headers, seen, || 1, |_| None).0,
        client: IpAddr::from([192, 0, 2, host]),
        origin: None,
        method: parts.method.clone(),
        uri: parts.uri.clone(),
        canonical: None,
        exchange: None,
        mcp: None,
        scheme: "https",
        client_scheme: "https",
        certificate: None,
        is_trusted: false,
        vary: None,
        is_proxy: false,
        connection_id: 0,
        asked: None,
        listener: Default::default(),
    };
    let target = target::read(&facts.listener, &parts, seen, ClientCaps::default().head_limits()).unwrap();
    let mut record = AccessRecord::new(worker.current_view(), None);
    let snapshot = Arc::clone(&record.snapshot);
    let charged = match authorize(worker, &facts, &mut record, &snapshot, &target, &parts.headers) {
        Ok(access) => admission::charge(worker, &facts, &mut record, &access, &parts.headers).await,
        Err(Unauthorized::Rejected(rejection)) => Err(rejection),
        Err(Unauthorized::Unresolved(_) | Unauthorized::Unread) => Err(admission::authorize::UNREADABLE),
    };
    record.settle(worker, 1);
    assert_eq!(record.is_admitted(), charged.is_ok());
    charged.map_err(|rejection| rejection.problem)?;
    Ok(record.limited.decided_by(record.limits().unwrap()).unwrap().1)
}

fn view() -> Arc<View> {
    let mut registry = Registry { revision: 1, resources_revision: 1, ..Registry::default() };
    let file = resources::parse("test", RESOURCES).unwrap();
    for change in resources::plan(&registry, &file, false).unwrap().changes {
        let (kind, name, bytes) = match change {
            Change::PutDocument { kind, name, bytes } => (kind, name, bytes),
            Change::PutLimit { name, bytes, .. } => (Kind::Limit, name, bytes),
            _ => continue,
        };
        registry.documents.insert((kind, name), Document { bytes, revision: 1 });
    }
    Arc::new(View { index: 1, at: Offline.time(), registry })
}

fn options() -> GatewayOptions {
    let pace = RefreshSettings {
        cycle_us: 1_000,
        renew_us: 200_000,
        election_us: 100_000,
        idle_us: 1_000_000,
        patience_us: 1_000_000,
        return_us: 100_000,
        share_idle_us: 300_000_000,
    };
    GatewayOptions {
        plain: None,
        tls: None,
        decisions: None,
        workers: 1,
        drain_delay: Duration::ZERO,
        trusted_proxies: Vec::new(),
        trusted_headers: crate::TrustedHeaders::default(),
        proxy_protocol: false,
        https_redirect: None,
        listeners: None,
        names_node: false,
        link_local_upstreams: false,
        node_ports: Arc::default(),
        dns_servers: Vec::new(),
        firewall: None,
        access_log: AccessLogTarget::Off,
        access_log_fields: crate::AccessLogFields::default(),
        access_log_writer: crate::LogWriterOptions::new("test"),
        traces: None,
        caps: ClientCaps::default(),
        lease: Arc::new(Lease::until(u64::MAX)),
        allowances: Arc::new(Allowances::new(1, 1, pace, AllowanceCaps::default(), Arc::new(clock::SystemClock))),
        key_notice: Duration::ZERO,
        unknown_key: Arc::default(),
        introspector: Arc::new(Offline),
        secrets: Arc::new(Offline),
        habits_after: Duration::ZERO,
        consumer_metrics_max: 0,
    }
}

/// A stopped clock, with no secrets and no issuers.
#[derive(Debug)]
struct Offline;

impl GatewayClock for Offline {
    fn boot_us(&self) -> u64 {
        1
    }

    fn time(&self) -> At {
        At { tick: Tick(1), wall: Wall(1_800_000_000_000) }
    }
}

impl SecretSource for Offline {
    fn value(&self, _: &Registry, _: &SecretReference) -> Result<Zeroizing<Vec<u8>>, String> {
        Err("offline".to_owned())
    }
}

impl TokenIntrospector for Offline {
    fn ask(
        &self,
        _: Arc<IntrospectionServer>,
        _: Zeroizing<Vec<u8>>,
        _: Zeroizing<String>,
    ) -> BoxFuture<'static, Result<Bytes, String>> {
        Box::pin(async { Err("offline".to_owned()) })
    }
}
