//! Connects the web console to this node: local status, operator checks, and traffic reports. The pages are in the crate
//! `console`.

use crate::{
    admin_log::{CallChannel, Summarizing},
    cluster_port::{ConnectedPeer, Gate},
    config::ListenerSettings,
    service::{
        local_gateway::LocalGateway,
        traffic::{self, reports::ReportCollector},
    },
};
use console::{
    Browser, BrowserAction, Console, ConsoleHost, EndOfRequest, GatedServices, LocalNode, NodeReport, OperatorProof,
    ReportCursor, SignedInOperator,
};
use futures::future::BoxFuture;
use machine::{Name, operator::Role, resource::Kind};
use pki::problem::Problem;
use proto::admin::{
    ConsoleSignInReply, ConsoleSignInRequest, GrantLimitRequest, HealthReply, OverrideLimitRequest, Slowness,
    WriteOptions,
    console_server::{self, ConsoleServer},
};
use std::collections::BTreeMap;
use tonic::{Code, Request, Response, Status, service::Routes};

/// This node's implementation of the console's host interface.
struct Host {
    name: Name,
    reports: ReportCollector,
    raft: raft::Handle,
    gateway: LocalGateway,
    gate: Gate,
}

/// Creates a node's console without serving it yet. `cluster` are the services of the cluster port, and `local` the
/// same services with local reads.
pub(crate) fn start(
    name: &Name,
    listener: &ListenerSettings,
    gateway: &LocalGateway,
    gate: &Gate,
    [cluster, local]: [&Routes; 2],
) -> Console {
    let services = GatedServices { cluster: gate.guard(cluster.clone()), local: gate.guard(local.clone()) };
    let host = Host {
        name: name.clone(),
        reports: ReportCollector::new(gateway.clone()),
        raft: gateway.registrar.raft().clone(),
        gateway: gateway.clone(),
        gate: gate.clone(),
    };
    let scheme = if listener.bind.ip().is_loopback() { "http" } else { "https" };
    Console::new(Box::new(host), services, format!("{scheme}://{}", listener.advertise))
}

impl ConsoleHost for Host {
    fn here(&self) -> LocalNode {
        let local = self.raft.local();
        let view = self.raft.view();
        let unnamed = || format!("cluster {:.8}", hex::encode(view.registry.cluster));
        LocalNode {
            id: local.node,
            name: self.name.to_string(),
            cluster: view.registry.profile.name.as_ref().map_or_else(unnamed, ToString::to_string),
            leader_heard_ms: local.leader_heard_ms,
            authority_ms: local.authority_ms,
            revision: view.registry.revision,
            now_ms: view.at.wall.max(local.at.wall).0,
        }
    }

    fn operator(&self, proof: &OperatorProof) -> Result<SignedInOperator, String> {
        let peer = proof.0.get::<ConnectedPeer>().ok_or("the session names no operator")?;
        let caller = self.gate.operator(peer).map_err(|problem| Status::from(problem).message().to_owned())?;
        Ok(SignedInOperator {
            name: caller.name.to_string(),
            role: caller.role.as_str(),
            may_write: caller.role >= Role::Operator,
            team: caller.team.as_ref().map(ToString::to_string),
        })
    }

    fn record(&self, action: BrowserAction<'_>, browser: Browser, proof: Option<&OperatorProof>) -> EndOfRequest {
        let peer = proof.and_then(|proof| proof.0.get::<ConnectedPeer>());
        let mut record = self.gate.record(CallChannel::Console, browser.address, peer);
        let method = match action {
            BrowserAction::OpenSession => "Console.OpenSession",
            BrowserAction::CloseSession => "Console.CloseSession",
            BrowserAction::Page(path) => {
                record.set_path(path);
                record.line.reason = proof.and_then(|proof| self.operator(proof).err());
                "Console.Page"
            }
        };
        record.line.method = Some(method.to_owned());
        if browser.is_refresh && peer.is_some() {
            record.summarizing = Summarizing::Polling;
        }
        Box::new(move |status| record.end_http(status))
    }

    fn traffic(&self, cursors: BTreeMap<u64, ReportCursor>) -> BoxFuture<'_, Vec<NodeReport>> {
        Box::pin(self.reports.collect(cursors))
    }

    fn has_route(&self, route: &str) -> bool {
        Name::new(route).is_ok_and(|route| self.raft.view().registry.document(Kind::Route, &route).is_some())
    }

    fn team_health(&self, team: &str) -> BoxFuture<'static, HealthReply> {
        let local = self.gateway.clone();
        let team = team.to_owned();
        Box::pin(async move {
            let raft = local.registrar.raft();
            let has_lease = raft.local().authority_ms > 0;
            let mut problems = admin::cluster_health(&local.registrar, &local, has_lease).await.reply.problems;
            let view = raft.view();
            let is_own =
                |route: Name| view.registry.team_of_document(Kind::Route, &route).is_some_and(|it| it.as_str() == team);
            problems.retain(|problem| Name::new(&problem.route).is_ok_and(is_own));
            HealthReply::of(problems)
        })
    }

    fn route_teams(&self) -> BTreeMap<String, String> {
        let registry = &self.raft.view().registry;
        if !registry.has_teams() {
            return BTreeMap::new();
        }
        let with_team =
            |route: &Name| Some((route.to_string(), registry.team_of_document(Kind::Route, route)?.to_string()));
        registry.documents_of(Kind::Route).filter_map(|(route, _)| with_team(route)).collect()
    }

    fn concerns_team(&self, found: &Slowness, team: &str) -> bool {
        let registry = &self.raft.view().registry;
        traffic::named_in(found).all(|(kind, name)| {
            let owner = Name::new(name).ok().and_then(|name| registry.team_of_document(kind, &name));
            owner.is_some_and(|owner| owner.as_str() == team)
        })
    }

    fn is_sign_up(&self, consumer: &str) -> bool {
        Name::new(consumer).is_ok_and(|consumer| self.raft.view().registry.is_sign_up(&consumer))
    }

    fn check_override(&self, request: &OverrideLimitRequest) -> Result<(), Status> {
        Ok(admin::check_override(&self.raft.view().registry, request)?)
    }

    fn earlier_grant(&self, request: &GrantLimitRequest) -> Option<u64> {
        admin::earlier_grant(&self.raft.view().registry, self.raft.time().wall, request)
    }

    fn created_key_id(&self, write: WriteOptions) -> Option<String> {
        admin::created_key_id(write)
    }
}

/// `quoratectl console`: signs browsers in.
pub(crate) struct SignIn {
    console: Option<Console>,
    node: Name,
}

impl SignIn {
    /// The service for the cluster port. It returns an error if the node has no console.
    pub(crate) fn server(console: Option<Console>, node: Name) -> ConsoleServer<Self> {
        ConsoleServer::new(Self { console, node })
    }
}

#[tonic::async_trait]
impl console_server::Console for SignIn {
    async fn sign_in(&self, request: Request<ConsoleSignInRequest>) -> Result<Response<ConsoleSignInReply>, Status> {
        let console = self.console.as_ref().ok_or_else(|| {
            Problem::refused("no_console", format!("{} serves no web console", self.node))
                .hint("set `bind` of [console] in its settings, or name a node that has one with --endpoint")
        })?;
        let extensions = request.extensions();
        let (Some(peer), Some(caller)) =
            (extensions.get::<ConnectedPeer>(), extensions.get::<admin::CallingOperator>())
        else {
            return Err(
                Problem::new(Code::Unauthenticated, "unauthenticated", "this needs an operator certificate").into()
            );
        };
        let mut proof = http::Extensions::new();
        proof.insert(peer.apart());
        let (address, life) = console
            .sign_in_address(caller.name.as_str(), OperatorProof(proof))
            .ok_or_else(|| Problem::internal("the system's random number generator failed"))?;
        tracing::info!(operator = %caller.name, "created a sign-in address for the console");
        let life_ms = u64::try_from(life.as_millis()).unwrap_or(u64::MAX);
        Ok(Response::new(ConsoleSignInReply { address, life_ms }))
    }
}
