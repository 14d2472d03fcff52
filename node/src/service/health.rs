//! This node's report on its own health. It states facts: the crate `admin` judges them. `outcomes` counts the requests of
//! routes, `routes` finds those that a change left without one, `harm` those that it rejects, and `capacity` the load of
//! limits. `job/health.rs` exports the verdict as metrics.

pub(crate) mod capacity;
mod deleted_series;
mod harm;
mod outcomes;
mod routes;

use crate::{
    config::{NodeConfig, value::TimingProfile},
    job::issuers,
    key_file::KeyWatch,
    ops::{
        samples::{MetricLine, MetricSample, read},
        start_metrics, telemetry,
    },
    secrets::SecretFiles,
    service::local_gateway::LocalGateway,
};
use admin::{HealthSource, UpgradeReviews};
use futures::future::BoxFuture;
use gateway::GatewayHandle;
use harm::HarmWatch;
use machine::View;
use outcomes::OutcomeWatch;
use parking_lot::Mutex;
use prost::Message;
use proto::admin::NodeOutcomes;
use proto::health::HealthCode;
use proto::peer::{
    ComparedSetting, EndHarmReply, EndHarmRequest, JobsReport, NodeHealthReport, NodeHealthRequest, RouteUseReport,
    RouteUseRequest, ServedCertificate, UnservedCertificate, node_health_server::NodeHealth,
};
use resources::{compile::Compiled, document::CertificateDocument};
use routes::RouteWatch;
use rustls_pki_types::CertificateDer;
use std::{
    collections::BTreeSet,
    sync::{Arc, OnceLock},
};
use tokio::{task::spawn_blocking, time::Instant};
use tonic::{Request, Response, Status};
use units::Span;

/// Maximum certificates of each list in a report.
const CERTIFICATES_MAX: usize = 100;
/// Maximum secret files, and maximum issuers, that a report names.
const FAULTS_MAX: usize = 20;

/// What a node keeps for its reports.
#[derive(Default)]
pub(crate) struct LocalHealth {
    pub(crate) findings: SharedFindings,
    pub(crate) secret_files: Arc<SecretFiles>,
    /// Set before the cluster port opens.
    pub(crate) key_watch: OnceLock<Option<KeyWatch>>,
    settings: OnceLock<Vec<ComparedSetting>>,
    /// Locked only on blocking threads.
    traffic: Mutex<SampledTraffic>,
    capacity_warnings: Mutex<Vec<String>>,
    upgrade_reviews: UpgradeReviews,
}

/// The requests of this node's routes, and what changes have done to them.
#[derive(Default)]
struct SampledTraffic {
    /// The state at the last sample.
    known: Option<(Arc<View>, Arc<Compiled>)>,
    outcomes: OutcomeWatch,
    routes: RouteWatch,
    harm: HarmWatch,
}

/// The findings, shared by the jobs and the reports.
pub(crate) type SharedFindings = Arc<Mutex<JobFindings>>;

/// What the leader jobs have found. Each job resets its fields when it starts to lead.
#[derive(Default)]
pub(crate) struct JobFindings {
    pub(crate) backup_error: Option<String>,
    /// When the backup fell due that has not succeeded yet.
    pub(crate) backup_due: Option<Instant>,
    pub(crate) key_notice_error: Option<String>,
    pub(crate) usage_notice_error: Option<String>,
    /// When the next comparison of states is due.
    pub(crate) comparison_due: Option<Instant>,
    pub(crate) differing: Vec<String>,
    pub(crate) uncompared: Vec<String>,
    /// The nodes that run although a recovery or restore has left them behind.
    pub(crate) old_nodes: Option<proto::peer::OutsideFault>,
}

impl LocalHealth {
    /// Records the settings that must be equal on all nodes.
    pub(crate) fn configure(&self, config: &NodeConfig) {
        let timing = match config.timing {
            TimingProfile::Lan => "lan",
            TimingProfile::Wan => "wan",
        };
        // Each node may have a backup folder of its own.
        let backup = config.backup.as_ref().map(|it| format!("every {}, keeping {}", Span::from(it.interval), it.keep));
        // Only the host: the path of a webhook is often its secret.
        let notices = config.key_notices.webhook.as_ref().map(|(url, _)| {
            format!("{}, {} ahead", url.host().unwrap_or_default(), Span::from(config.key_notices.before))
        });
        let login = config.operator_login.as_ref().map(|login| {
            let digest = hex::encode(pki::sha256(format!("{login:?}").as_bytes()));
            format!("{} (digest {digest:.8})", login.issuer)
        });
        let for_voters = [("backup", backup), ("key_notices", notices), ("operator_login", login)];
        let for_voters = for_voters.map(|(name, value)| setting(name, value.as_deref().unwrap_or("off"), true));
        let verified = config.operator_login.as_ref().map(|login| login.trust_addresses.to_string());
        let verified = verified.map(|value| setting("operator_login.trust_addresses", &value, true));
        // A node starts its jobs once.
        let _ = self
            .settings
            .set([setting("timing", timing, false)].into_iter().chain(for_voters).chain(verified).collect());
    }
}

impl JobFindings {
    fn report(&self) -> JobsReport {
        let late_ms = |due: Option<Instant>| due.map_or(0, |due| Span::from(due.elapsed()).ms());
        JobsReport {
            backup_error: self.backup_error.clone().unwrap_or_default(),
            backup_late_ms: late_ms(self.backup_due),
            notice_error: self.key_notice_error.clone().or_else(|| self.usage_notice_error.clone()).unwrap_or_default(),
            comparison_late_ms: late_ms(self.comparison_due),
            differing: self.differing.clone(),
            uncompared: self.uncompared.clone(),
        }
    }
}

impl SampledTraffic {
    /// Counts the requests since the last sample, and follows the changes of resources.
    fn sample(&mut self, gateway: &GatewayHandle, raft: &raft::Handle) {
        // First, so that the sample misses the removed series before a route of the same name can count again.
        deleted_series::follow(gateway);
        self.outcomes.sample();
        let (view, compiled) = gateway.published();
        let present = || (Arc::clone(&view), Arc::clone(&compiled));
        let (earlier, old) = self.known.replace(present()).unwrap_or_else(present);
        self.routes.follow(&earlier.registry, &view, &mut self.outcomes);
        let states = [(&earlier.registry, &*old), (&view.registry, &*compiled)];
        self.harm.follow(gateway, &raft.history(), states, &mut self.outcomes);
    }

    fn add_to(&mut self, report: &mut NodeHealthReport, gateway: &GatewayHandle, raft: &raft::Handle) {
        // A rollback must end a problem at once.
        let sampled = self.known.as_ref().map(|(view, _)| view.registry.resources_revision);
        if sampled != Some(gateway.published().0.registry.resources_revision) || !self.harm.is_empty() {
            self.sample(gateway, raft);
        }
        report.unrouted = self.routes.unrouted(gateway, raft);
        report.harmed = self.harm.harmed(gateway, &raft.history(), &self.outcomes);
    }
}

impl LocalGateway {
    /// Counts the requests of each route since the last call. Blocks.
    pub(crate) fn sample_routes(&self) {
        if let Some(gateway) = self.running() {
            self.health.traffic.lock().sample(gateway, self.registrar.raft());
        }
    }

    /// Blocks.
    fn health_report(&self) -> NodeHealthReport {
        let (registrar, raft) = (&self.registrar, self.registrar.raft());
        let (local, view) = (raft.local(), raft.view());
        let mut report = NodeHealthReport {
            rejects_requests: self.running().is_none() || local.authority_ms == 0,
            disk_low: local.disk_low,
            lacks_authority_key: !matches!(registrar.active(&view), Ok(Some(_))),
            secrets_unreadable: registrar.sealing().closed(&view.registry).len() as u64,
            settings: self.health.settings.get().cloned().unwrap_or_default(),
            jobs: Some(self.health.findings.lock().report()),
            ..NodeHealthReport::default()
        };
        report.outside.extend(resolver::fault().map(|fault| proto::health::HealthCode::NamesUnresolved.fault(fault)));
        if let Some(Some(watch)) = self.health.key_watch.get() {
            let keys = watch.status();
            report.encryption_key_ids = keys.ids.iter().map(ToString::to_string).collect();
            report.encryption_key_ids.sort();
            report.outside.extend(keys.fault.map(|fault| HealthCode::KeyFileUnusable.fault(fault)));
        }
        if local.role == raft::RaftRole::Leader {
            report.outside.extend(self.health.findings.lock().old_nodes.clone());
        }
        report.outside.extend(log_fault(self.running()));
        let Some(gateway) = self.running() else { return report };
        add_required_log(gateway, &mut report);
        let rules = gateway.firewall().digest;
        report.settings.push(setting("gateway.firewall_rules", if rules.is_empty() { "off" } else { &rules }, false));
        report.resources_unreadable = gateway.status().unreadable.len() as u64;
        self.health.traffic.lock().add_to(&mut report, gateway, raft);
        if gateway.uses_tls() {
            add_certificates(gateway, &mut report);
        }
        for (code, messages) in [
            (HealthCode::ListenerClosed, super::listeners::faults(gateway)),
            (HealthCode::HeaderDropped, gateway.dropped_headers()),
            (HealthCode::SecretFileUnreadable, self.health.secret_files.unreadable()),
            (HealthCode::IssuerWithoutKeys, issuers::errors::without_keys(&gateway.published().1)),
            (HealthCode::LimitsNearCapacity, self.health.capacity_warnings.lock().clone()),
            (HealthCode::CollectorFailing, telemetry::failures()),
        ] {
            report.outside.extend(messages.into_iter().take(FAULTS_MAX).map(|message| code.fault(message)));
        }
        report
    }
}

fn log_fault(gateway: Option<&GatewayHandle>) -> Option<proto::peer::OutsideFault> {
    let own = crate::logging::fault().map(|fault| format!("the node's log {fault}"));
    let own = own.into_iter().chain(crate::admin_log::fault().map(|fault| format!("the admin log {fault}")));
    let access = gateway.and_then(GatewayHandle::access_log_fault).map(|fault| format!("the access log {fault}"));
    let faults: Vec<String> = own.chain(access).collect();
    (!faults.is_empty()).then(|| proto::health::HealthCode::LogStalled.fault(faults.join("; ")))
}

/// The fault is a problem only while a route needs the log. `apply` reads it before there is one.
fn add_required_log(gateway: &GatewayHandle, report: &mut NodeHealthReport) {
    let Some(fault) = gateway.required_log_fault() else { return };
    if gateway.published().1.routes.iter().any(|route| route.requires_log) {
        let message = format!("routes with `log: required` return 503, because the access log {fault}");
        report.outside.push(HealthCode::LogUnavailable.fault(message));
    }
    report.required_log_fault = fault;
}

fn setting(name: &str, value: &str, is_for_voters: bool) -> ComparedSetting {
    ComparedSetting { name: name.to_owned(), value: value.to_owned(), is_for_voters }
}

fn add_certificates(gateway: &GatewayHandle, report: &mut NodeHealthReport) {
    let (_, compiled) = gateway.published();
    let uploaded = compiled.certificates.iter().filter(|(_, it)| matches!(it, CertificateDocument::Uploaded { .. }));
    let uploaded: BTreeSet<_> = uploaded.map(|(name, _)| name).collect();
    let mut uploaded_ends = BTreeSet::new();
    for (name, not_after_ms, problem) in gateway.stored_certificates() {
        uploaded_ends.extend(not_after_ms.filter(|_| uploaded.contains(&name)));
        report.unserved.extend(problem.map(|reason| UnservedCertificate { name: name.to_string(), reason }));
    }
    report.unserved.truncate(CERTIFICATES_MAX);

    // Among certificates with the same first name, the one presented comes first.
    let mut hosts = BTreeSet::new();
    let presented = gateway.expiries().into_iter().filter(|one| hosts.insert(one.certificate.clone()));
    report.served.extend(presented.map(|one| ServedCertificate {
        is_uploaded: uploaded_ends.contains(&one.not_after_ms),
        host: one.certificate,
        not_after_ms: one.not_after_ms,
        lifetime_ms: one.lifetime_ms,
    }));
    report.served.sort_by_key(|one| one.not_after_ms);
    report.served.truncate(CERTIFICATES_MAX);

    let metrics = start_metrics().map(|metrics| metrics.render_watched()).unwrap_or_default();
    report.has_unusable_certificate_files = read(&metrics).any(|line| {
        matches!(line, MetricLine::Sample(MetricSample { name: metric_names::GATEWAY_CERTIFICATES_UNUSABLE, value, .. }) if value > 0.0)
    });
}

impl HealthSource for LocalGateway {
    fn free_memory_bytes(&self) -> usize {
        let bytes = self.running().map_or_else(gateway::memory_default, |gateway| gateway.free_memory_bytes());
        usize::try_from(bytes).unwrap_or(usize::MAX)
    }

    fn upgrade_reviews(&self) -> &UpgradeReviews {
        &self.health.upgrade_reviews
    }

    fn own_health(&self) -> BoxFuture<'static, NodeHealthReport> {
        let this = self.clone();
        Box::pin(async move {
            let failed = |_| NodeHealthReport { rejects_requests: true, ..NodeHealthReport::default() };
            spawn_blocking(move || this.health_report()).await.unwrap_or_else(failed)
        })
    }

    fn serves_with_tls(&self, url: &str) -> bool {
        let Some(ports) = self.running().map(GatewayHandle::addresses) else { return false };
        let uri = url.parse::<http::Uri>().unwrap_or_default();
        ports.tls.is_some() && uri.scheme_str().map_or(ports.plain.is_none(), |scheme| scheme == "https")
    }

    fn identify_client(
        &self,
        own_ca: Option<&str>,
        chain: &[CertificateDer<'_>],
    ) -> Option<Result<access::ClientCertificate, String>> {
        match self.running()?.client_verifier(own_ca)? {
            Ok(verifier) if chain.is_empty() && !verifier.is_required() => None,
            Ok(verifier) => Some(verifier.identify(chain).map_err(|error| error.to_string())),
            Err(error) => Some(Err(error.to_string())),
        }
    }

    fn own_route_use(&self, routes: Vec<String>) -> BoxFuture<'static, Vec<u64>> {
        let this = self.clone();
        let count = move || {
            this.sample_routes();
            let traffic = this.health.traffic.lock();
            routes.iter().map(|route| traffic.outcomes.current_requests(route)).collect()
        };
        Box::pin(async move { spawn_blocking(count).await.unwrap_or_default() })
    }

    fn end_own_harm(&self, revision: u64) -> BoxFuture<'static, ()> {
        let this = self.clone();
        let end = move || {
            // A later sample would begin to watch a revision that was just applied.
            this.sample_routes();
            this.health.traffic.lock().harm.accept(revision);
        };
        Box::pin(async move { spawn_blocking(end).await.unwrap_or_default() })
    }

    fn own_outcomes(&self, routes: Vec<String>, watched_revision: u64) -> BoxFuture<'static, NodeOutcomes> {
        let this = self.clone();
        let count = move || {
            let (gateway, history) = (this.running()?, this.registrar.raft().history());
            Some(this.health.traffic.lock().outcomes.report(gateway, &history, &routes, watched_revision))
        };
        Box::pin(async move { spawn_blocking(count).await.ok().flatten().unwrap_or_default() })
    }
}

#[tonic::async_trait]
impl NodeHealth for LocalGateway {
    async fn report(&self, _: Request<NodeHealthRequest>) -> Result<Response<NodeHealthReport>, Status> {
        Ok(Response::new(self.own_health().await))
    }

    async fn end_harm(&self, request: Request<EndHarmRequest>) -> Result<Response<EndHarmReply>, Status> {
        self.end_own_harm(request.get_ref().revision).await;
        Ok(Response::new(EndHarmReply {}))
    }

    async fn route_use(&self, request: Request<RouteUseRequest>) -> Result<Response<RouteUseReport>, Status> {
        let RouteUseRequest { routes, outcomes, watched_revision } = request.into_inner();
        if outcomes {
            let outcomes = self.own_outcomes(routes, watched_revision).await.encode_to_vec().into();
            return Ok(Response::new(RouteUseReport { outcomes, ..RouteUseReport::default() }));
        }
        let requests = self.own_route_use(routes).await;
        Ok(Response::new(RouteUseReport { requests, ..RouteUseReport::default() }))
    }
}
