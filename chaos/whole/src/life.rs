//! A node's process: the relevant parts of what `quorate` runs around consensus. It exits when Raft fails or when
//! ordered to.

use super::{
    address, admin, charged,
    clock::now_us,
    customer,
    gateway::{self, Gateway},
    network, old_disk,
    seat::{Order, Phase, Seat, lock},
    streams::{ProcessStreams, Streams},
};
use chaos::history::{Observed, What};
use machine::{Actor, Command, Outcome, Wall, command::Initialize, member::MemberSpec, settings::Settings};
use raft::{Fence, Folders, Handle, Maintenance, ProposeError, RaftRole, Start, Timing};
use std::{
    path::Path,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use turmoil::net::TcpListener;

/// The number of requests that a node's gateway handles concurrently.
const WORKERS: usize = 3;

/// The interval between a node's status reports.
const LOOK: Duration = Duration::from_millis(53);

/// Frequent enough that a short run takes snapshots and compacts the log.
const UPKEEP: Maintenance = Maintenance {
    checkpoint_bytes: u64::MAX,
    checkpoint_every: Duration::from_secs(100_000),
    snapshot_bytes: u64::MAX,
    snapshot_entries: 60,
    keep_entries: 20,
    disk_low_bytes: 1,
    digest_entries: 0,
};

/// Runs one process from start to exit.
pub(super) async fn live(seat: Arc<Seat>) -> turmoil::Result {
    let mut admitted = seat.admitted.subscribe();
    if admitted.wait_for(|admitted| *admitted).await.is_err() {
        return Ok(());
    }
    let incarnation = seat.incarnation.fetch_add(1, Ordering::Relaxed) + 1;
    let record = &seat.cluster.record;
    record.note(|known| known.figures.starts += 1);
    let listener = TcpListener::bind(("0.0.0.0", network::PORT)).await?;
    let profile = *lock(&seat.profile);
    let streams = ProcessStreams(Arc::new(Streams::new(Arc::clone(&seat), profile)));
    let gateway = Arc::new(Gateway::new(Arc::clone(&seat), Arc::clone(&streams.0)));
    let timing = Timing::of(profile);
    let folder = |name: &str| Path::new("/").join(name);
    let start = Start {
        node: seat.id,
        spec: spec(&seat, level_of(&seat, incarnation)),
        folders: Folders {
            log: folder("log"),
            checkpoint: folder("checkpoint"),
            snapshots: folder("snapshots"),
            cipher: raft::DirectoryCipher::PLAIN,
        },
        expect_data: false,
        level_min: 0,
        peers: told_peers(&seat),
        dial: network::dial(&seat, timing.dial),
        timing,
        maintenance: UPKEEP,
        clock: Arc::clone(&seat.clock) as _,
        publish: gateway.publish(),
        certificate: seat.certificate.subscribe(),
        environment: seat.disk.environment(),
    };
    let handle = match raft::start(start).await {
        Ok(handle) => handle,
        Err(error) => {
            if !old_disk::judge_stop(&seat, &error.to_string()) && !seat.may_end.load(Ordering::Relaxed) {
                record.violated(format!("node {} does not start: {error}", seat.id));
            }
            return Ok(());
        }
    };
    old_disk::judge_start(&seat);
    tokio::spawn(network::serve(listener, handle.services(), Arc::clone(&seat)));
    tokio::spawn(network::search(Arc::clone(&seat), handle.clone()));
    gateway.begin(&handle);
    for _ in 0..WORKERS {
        tokio::spawn(Arc::clone(&gateway).work());
    }
    if seat.cluster.shape.has_crowd(seat.cluster.seed) {
        tokio::spawn(super::crowd::work(Arc::clone(&seat), handle.clone()));
    }
    tokio::spawn(Arc::clone(&streams.0).watch(handle.clone()));
    tokio::spawn(admin::work(Arc::clone(&seat), handle.clone()));
    tokio::spawn(observe(Arc::clone(&seat), handle.clone(), incarnation));
    tokio::spawn(charged::watch(Arc::clone(&seat), handle.clone()));
    tokio::spawn(recover(Arc::clone(&seat), handle.clone()));
    if seat.id == 1 && seat.cluster.phase() == Phase::Making {
        tokio::spawn(make(Arc::clone(&seat), handle.clone()));
    }
    tokio::select! {
        why = handle.failed() => {
            if !old_disk::judge_stop(&seat, &why) && !seat.may_end.load(Ordering::Relaxed) {
                record.violated(format!("node {} has failed: {why}", seat.id));
            }
        }
        () = obey(Arc::clone(&seat), handle.clone()) => {}
    }
    Ok(())
}

/// Executes orders until one says to stop.
async fn obey(seat: Arc<Seat>, handle: Handle) {
    loop {
        let order = lock(&seat.orders).pop_front();
        match order {
            None => seat.ordered.notified().await,
            Some(Order::Stop) => return handle.stop().await,
            Some(order) => {
                let (seat, handle) = (Arc::clone(&seat), handle.clone());
                tokio::spawn(async move { carry_out(&seat, &handle, order).await });
            }
        }
    }
}

async fn carry_out(seat: &Arc<Seat>, handle: &Handle, order: Order) {
    match order {
        Order::Stop => {}
        Order::Transfer(to) => drop(handle.transfer_leader(Some(to)).await),
        Order::Stand(id, standing) => {
            lock(&seat.cluster.demotions).push(id);
            if ask(seat, handle, Command::SetStanding { id, standing }).await.is_some() {
                let mut demotions = lock(&seat.cluster.demotions);
                if let Some(at) = demotions.iter().position(|other| *other == id) {
                    demotions.remove(at);
                }
            }
        }
        Order::Voters(voters) => {
            let settings = Settings { voters, ..handle.view().registry.settings.clone() };
            ask(seat, handle, Command::PutSettings { settings, precondition: machine::command::Precondition::Any })
                .await;
        }
        Order::Revoke => admin::revoke(seat, handle).await,
        Order::TakeToken => gateway::take_token(seat, handle).await,
        Order::Sell(sale) => customer::sell(seat, handle, &sale).await,
        Order::Enter(places, leave) => customer::enter(seat, handle, places, &leave).await,
        Order::Call(call) => customer::call(seat, handle, call).await,
        Order::ShortenVoterTimeout => {
            let command = Command::PutSettingsWithTimeout {
                settings: handle.view().registry.settings.clone(),
                voter_timeout_ms: machine::spare::VOTER_TIMEOUT_MS_MIN,
                precondition: machine::command::Precondition::Any,
            };
            ask(seat, handle, command).await;
        }
        Order::FinalizeUpgrade => {
            let is_news = handle.view().registry.feature_level < machine::FEATURE_LEVEL_MAX;
            let command = Command::RaiseFeatureLevel { level: machine::FEATURE_LEVEL_MAX };
            if matches!(ask(seat, handle, command).await, Some(Outcome::Done { .. })) && is_news {
                seat.cluster.record.note(|known| known.figures.upgrades += 1);
            }
        }
        Order::Admit(newcomer, learner) => admit(seat, handle, &newcomer, learner).await,
    }
}

/// Admits a new node. If no reply arrives, the node stays out, and any id assigned to it stays unused.
async fn admit(seat: &Arc<Seat>, handle: &Handle, newcomer: &Arc<Seat>, learner: bool) {
    let mut token_hash = [0; 32];
    token_hash[..8].copy_from_slice(&seat.cluster.number().to_le_bytes());
    let not_after = Wall(u64::MAX / 2);
    if ask(
        seat,
        handle,
        Command::CreateJoinToken(machine::token::TokenSpec {
            public_key: token_hash,
            reply_key: [0; 32],
            learner: false,
            not_after,
        }),
    )
    .await
    .is_none()
    {
        return;
    }
    let spec = spec(newcomer, level_of(newcomer, 1));
    let command = Command::AdmitMember { token: token_hash, spec, public_key: Vec::new(), learner };
    match ask(seat, handle, command).await {
        Some(Outcome::Admitted { id, .. }) if id == newcomer.id => {
            newcomer.gone.store(false, Ordering::Relaxed);
            newcomer.admitted.send_replace(true);
        }
        other => tracing::debug!(?other, newcomer = newcomer.id, "not admitted"),
    }
}

async fn ask(seat: &Arc<Seat>, handle: &Handle, command: Command) -> Option<Outcome> {
    let actor = match command {
        Command::AdmitMember { .. } => Actor::Node(seat.id),
        _ => admin::operator()?,
    };
    let request = admin::request(&seat.cluster, handle);
    handle.propose(request, actor, command, Fence::None).await.ok().map(|written| written.outcome)
}

/// The maximum feature level of the release that a node runs in this incarnation: see [`super::plan::Plan::first_level`].
/// Nodes that join later run the new release.
fn level_of(seat: &Seat, incarnation: u64) -> u32 {
    if is_founder(seat) && incarnation == 1 { seat.cluster.first_level } else { machine::FEATURE_LEVEL_MAX }
}

fn is_founder(seat: &Seat) -> bool {
    seat.id == 1 || lock(&seat.cluster.founders).iter().any(|founder| founder.id == seat.id)
}

/// The peers in the response to a node's join.
fn told_peers(seat: &Seat) -> Vec<(u64, String)> {
    let at = |peer: &Seat| if is_founder(seat) { address::first(peer.id) } else { lock(&peer.port).listens.clone() };
    lock(&seat.cluster.seats).iter().take(3).map(|peer| (peer.id, at(peer))).collect()
}

fn spec(seat: &Seat, feature_level_max: u32) -> MemberSpec {
    let (id, shape) = (seat.id, seat.cluster.shape);
    let region = shape.region(usize::try_from(id - 1).unwrap_or(0));
    MemberSpec {
        name: admin::name(&format!("n{id}")),
        address: lock(&seat.port).advertises.clone(),
        gateway_address: String::new(),
        gateway_tls_address: String::new(),
        ops_address: String::new(),
        zone: shape.regions.map(|_| format!("region{region}")),
        version: "0.1.0".into(),
        feature_level_max,
    }
}

/// Bootstraps the cluster on the first node.
async fn make(seat: Arc<Seat>, handle: Handle) {
    let level = level_of(&seat, 1);
    let initialize = Initialize {
        cluster: [7; 16],
        feature_level: level,
        settings: Settings { voters: seat.cluster.voters, ..Settings::default() },
        authority_sha256: [1; 32],
        authority_pem: "authority".into(),
        member: spec(&seat, level),
        public_key: Vec::new(),
        operator: admin::name("root"),
        operator_certificate_sha256: [2; 32],
        operator_not_after: Wall(u64::MAX / 2),
        join_token: machine::token::TokenSpec {
            public_key: [3; 32],
            reply_key: [0; 32],
            learner: false,
            not_after: Wall(u64::MAX / 2),
        },
    };
    while !matches!(handle.bootstrap(initialize.clone()).await, Ok(Outcome::Admitted { .. } | Outcome::Done { .. })) {
        tokio::time::sleep(LOOK).await;
    }
    let newcomers = lock(&seat.cluster.founders).clone();
    for newcomer in newcomers {
        admit(&seat, &handle, &newcomer, newcomer.id > seat.cluster.eligible).await;
    }
    admin::found(&seat, &handle).await;
    // Wait until all intended voters are voters.
    loop {
        tokio::time::sleep(LOOK).await;
        let Ok(seen) = handle.observe().await else { continue };
        let votes = seen.members.iter().filter(|member| member.voter).count();
        let wanted = seen.members.len().min(usize::from(seat.cluster.voters));
        if seen.settled && votes == wanted && seen.members.iter().all(|member| member.reachable) {
            seat.cluster.phase.send_replace(Phase::Idle);
            return;
        }
    }
}

/// Records the node's status periodically.
async fn observe(seat: Arc<Seat>, handle: Handle, incarnation: u64) {
    let record = &seat.cluster.record;
    let (mut applied, mut snapshot) = (0, 0);
    loop {
        let began_us = now_us();
        let local = handle.local();
        let view = handle.view();
        if local.applied < applied {
            record.violated(format!("node {} goes back from {applied} to {}", seat.id, local.applied));
        }
        applied = local.applied;
        seat.applied.store(applied, Ordering::Relaxed);
        seat.leads.store(local.role == RaftRole::Leader, Ordering::Relaxed);
        seat.has_lease.store(local.authority_ms > 0, Ordering::Relaxed);
        if let Some(wall) = seat.cluster.shape.date_step.then(|| handle.heard_wall()).flatten() {
            crate::plan::date_step::check_date(&seat, wall);
        }
        if let voter_sets @ [_, ..] = handle.voter_sets().as_slice() {
            *lock(&seat.voter_sets) = voter_sets.to_vec();
        }
        if local.role == RaftRole::Leader {
            record.leads(seat.id, local.term);
        }
        if local.snapshot != snapshot {
            snapshot = local.snapshot;
            record.note(|known| known.figures.snapshots += 1);
        }
        let digest = record.state(seat.id, &view);
        for other in lock(&seat.cluster.seats).iter() {
            let registry = &view.registry;
            let member = registry.members.get(&other.id);
            if registry.next_member > other.id && member.is_none_or(|member| member.is_leaving()) {
                other.gone.store(true, Ordering::Relaxed);
            }
        }
        record.event(What::Observed(Observed {
            node: seat.id,
            incarnation,
            began_us,
            applied: view.index,
            revision: view.registry.revision,
            enforced: local.enforced,
            enforced_revision: None,
            authority: local.authority_ms > 0,
            digests: vec![(view.index, format!("{digest:016x}"))],
        }));
        tokio::time::sleep(LOOK * seat.cluster.crowd.min(4)).await;
    }
}

/// After the faults are over, verifies that the node takes part in the cluster again.
async fn recover(seat: Arc<Seat>, handle: Handle) {
    let mut phase = seat.cluster.phase.subscribe();
    if phase.wait_for(|phase| *phase >= Phase::Recover).await.is_err() {
        return;
    }
    loop {
        let fence = Fence::Within(seat.cluster.lease * 5);
        let Some(actor) = admin::operator() else { return };
        let request = admin::request(&seat.cluster, &handle);
        let written = handle.propose(request, actor, Command::Nothing, fence).await;
        let now = handle.local();
        let takes_part = match written {
            Ok(written) => !matches!(written.outcome, Outcome::Refused(_)),
            // A learner cannot write, but still serves reads.
            Err(ProposeError::Learner) => handle.read().await.is_ok(),
            Err(_) => false,
        };
        if takes_part && now.authority_ms > 0 && now.caught_up {
            seat.served.store(true, Ordering::Relaxed);
            return;
        }
        tokio::time::sleep(LOOK).await;
    }
}
