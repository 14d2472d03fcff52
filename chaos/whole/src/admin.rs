//! Simulated operators, one per node. Each creates and revokes keys, conditionally enables and disables consumers,
//! changes limits, and reads. An operation left unanswered by a crash is retried elsewhere with the same request id.

use super::{
    clock::now_us,
    gateway::ROUTES,
    record::{Acknowledged, Read},
    seat::{Cluster, Key, Pending, Phase, Seat, lock},
};
use chaos::history::{
    Admin, AdminOutcome, Credential, Fenced, Limit, Operation, Per, REVOKED, Refused, Route, Rule as Said, Text,
    Version, What,
};
use machine::{
    Actor, Command, Name, Outcome, ProposalRejection, RequestId, View,
    command::Precondition,
    consumer::ConsumerSpec,
    key::{KeyId, SecretHash},
    limit::{Quota, Rate, Rule, Window},
    resource::Change,
};
use raft::{Fence, FenceState, Handle, ProposeError};
use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

/// Converts a constant that is known to be a valid name.
pub(super) fn name(text: &str) -> Name {
    Name::new(text).unwrap_or_else(|_| unreachable!("a constant of this crate"))
}

/// The operator.
pub(super) fn operator() -> Option<Actor> {
    Some(Actor::Operator(Name::new("root").ok()?))
}

/// A request id that was not used before.
pub(super) fn request(cluster: &Cluster, handle: &Handle) -> RequestId {
    RequestId { issued: handle.time().wall, random: u128::from(cluster.seed) << 64 | u128::from(cluster.number()) }
}

/// The initial limits.
const LIMITS: [(&str, Rule); 6] = [
    ("rate", rate(40, 30)),
    ("scarce", rate(5, 5)),
    ("plan", quota(300)),
    ("both-rate", rate(30, 20)),
    ("both-plan", quota(200)),
    ("billed", quota(1_000_000)),
];

/// Consumers that are only enabled and disabled. No client presents their keys.
const SWITCHED: [&str; 3] = ["c1", "c2", "c3"];

const fn rate(tokens: u64, burst: u64) -> Rule {
    Rule::Rate(Rate { tokens, period_us: 1_000_000, burst })
}

const fn quota(amount: u64) -> Rule {
    Rule::Quota(Quota { amount, window: Window::Day })
}

fn said(rule: Rule) -> Said {
    match rule {
        Rule::Rate(Rate { tokens, period_us, burst }) => Said::Rate { tokens, period_us, burst },
        Rule::Quota(Quota { amount, .. }) => Said::Quota { amount, window_us: 86_400_000_000 },
        Rule::InFlight(_) => unreachable!("`LIMITS` has only rates and quotas"),
    }
}

/// Creates the initial resources of every run.
pub(super) async fn found(seat: &Arc<Seat>, handle: &Handle) {
    let began_us = now_us();
    let consumers = SWITCHED
        .into_iter()
        .chain(["acme"])
        .map(|consumer| Change::PutConsumer { name: name(consumer), spec: ConsumerSpec::default() });
    let crowd = seat.cluster.shape.has_crowd(seat.cluster.seed).then_some((super::crowd::LIMIT, super::crowd::rule(1)));
    let limits: Vec<(&str, Rule)> = LIMITS.into_iter().chain(crowd).collect();
    let changes: Vec<Change> = consumers.chain(limits.iter().map(|(limit, rule)| put(limit, *rule))).collect();
    let (id, mut attempts) = (request(&seat.cluster, handle), 0);
    let written = loop {
        attempts += 1;
        let validated_against = handle.view().registry.resources_revision;
        let command = Command::ApplyResources { validated_against, changes: changes.clone() };
        let Some(actor) = operator() else { return };
        match handle.propose(id, actor, command, Fence::None).await {
            Ok(written) => break written,
            Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
        }
    };
    let revision = match written.outcome {
        Outcome::Done { revision } => revision,
        other => return seat.cluster.record.violated(format!("the first resources were not taken: {other:?}")),
    };
    let creation = request(&seat.cluster, handle);
    while let Some(actor) = operator()
        && handle.propose(creation, actor, create_key(DOOMED, [0xd0; 32]), Fence::None).await.is_err()
    {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let record = &seat.cluster.record;
    for consumer in SWITCHED {
        record.event(What::Admin(Admin {
            client: 0,
            node: seat.id,
            began_us,
            attempts,
            request: format!("{:x}", id.random),
            operation: Operation::Put { object: format!("consumer/{consumer}"), value: "on".into(), expected: None },
            ends: Vec::new(),
            audit: None,
            outcome: AdminOutcome::Done { revision, fence: Vec::new() },
        }));
    }
    for (limit, rule) in limits {
        record.note(|known| known.rules.entry(limit).or_default().push(rule));
        record.event(What::Limit(Limit {
            name: Text::from(limit),
            rule: said(rule),
            per: Per::Route,
            began_us,
            known: true,
        }));
    }
    for route in ROUTES {
        record.event(What::Route(Route {
            name: Text::from(route.name),
            limits: route.limits.iter().map(|limit| Text::from(*limit)).collect(),
            cost: 1,
            serves_isolated: false,
        }));
    }
}

pub(super) fn put(limit: &str, rule: Rule) -> Change {
    Change::PutLimit { name: name(limit), bytes: format!("{rule:?}").into_bytes().into(), rule }
}

/// Runs one node's admin client.
pub(super) async fn work(seat: Arc<Seat>, handle: Handle) {
    let mut phase = seat.cluster.phase.subscribe();
    if phase.wait_for(|phase| *phase >= Phase::Work).await.is_err() {
        return;
    }
    loop {
        let idle_us = seat.between(20_000, 500_000);
        // A learner cannot write.
        let only_reads = seat.id > seat.cluster.eligible;
        tokio::time::sleep(Duration::from_micros(idle_us) * if only_reads { seat.cluster.crowd } else { 1 }).await;
        if seat.cluster.phase() != Phase::Work {
            return;
        }
        if only_reads || seat.chance(300) {
            read(&seat, &handle).await;
        } else if let Some(pending) = next(&seat, &handle) {
            write(&seat, &handle, pending).await;
        }
    }
}

/// The key that only [`revoke`] revokes.
const DOOMED: KeyId = KeyId([0xd0; 10]);

/// Revokes a key, and retries until every member enforces that or has no lease.
pub(super) async fn revoke(seat: &Seat, handle: &Handle) {
    let cluster = &seat.cluster;
    while let Some(actor) = operator() {
        let command = Command::RevokeKey { id: DOOMED, precondition: Precondition::Any };
        let fence = Fence::Within(cluster.lease * 4);
        if let Ok(written) = handle.propose(request(cluster, handle), actor, command, fence).await
            && matches!(written.outcome, Outcome::Done { .. })
            && written.fence.iter().all(|(_, state)| *state != FenceState::Pending)
        {
            let write = Acknowledged { index: written.index, at_us: now_us(), fenced: true };
            cluster.record.note(|known| known.acknowledged.push(write));
            return cluster.has_revoked.store(true, Ordering::Relaxed);
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

fn create_key(id: KeyId, hash: [u8; 32]) -> Command {
    Command::CreateKey {
        id,
        consumer: name("acme"),
        label: None,
        scopes: BTreeSet::new(),
        hash: SecretHash(hash),
        not_after: None,
    }
}

/// The next operation: either a retry of one whose outcome is unknown, or a new one.
fn next(seat: &Arc<Seat>, handle: &Handle) -> Option<Pending> {
    let cluster = &seat.cluster;
    if seat.chance(500)
        && let Some(pending) = lock(&cluster.unknown).pop()
    {
        return Some(pending);
    }
    let id = request(cluster, handle);
    let view = handle.view();
    let pending = |command, operation, key| Some(Pending { request: id, command, operation, key, tried: false });
    match seat.between(0, 99) {
        0..35 => {
            let mut keys = lock(&cluster.keys);
            let key = keys.len();
            let mut bytes = [0; 10];
            bytes[..8].copy_from_slice(&(key as u64 + 1).to_be_bytes());
            keys.push(Key { id: KeyId(bytes), made: false, ending: false, revoked: false });
            drop(keys);
            cluster.record.event(What::Credential(Credential {
                name: Text::from(format!("k{key}#1")),
                key: Text::from(format!("k{key}")),
                key_id: Text::from(KeyId(bytes).to_string()),
                consumer: Text::from("acme"),
            }));
            let mut hash = [9; 32];
            hash[..8].copy_from_slice(&(key as u64).to_be_bytes());
            let command = create_key(KeyId(bytes), hash);
            let operation = Operation::Create { object: format!("key/k{key}"), value: "good".into() };
            pending(command, operation, Some(key))
        }
        35..55 => {
            let mut keys = lock(&cluster.keys);
            // Keep at least one valid key, so that requests can always be admitted.
            let many = keys.iter().filter(|key| key.made && !key.ending).count() > 2;
            let good: Vec<usize> =
                keys.iter().enumerate().filter(|(_, key)| key.made && !key.ending).map(|(at, _)| at).collect();
            let chosen = usize::try_from(seat.between(0, good.len().max(1) as u64 - 1)).unwrap_or(0);
            let key = *good.get(chosen).filter(|_| many)?;
            let held = keys.get_mut(key)?;
            held.ending = true;
            let command = Command::RevokeKey { id: held.id, precondition: Precondition::Any };
            let object = format!("key/k{key}");
            pending(command, Operation::Change { object, value: REVOKED.into(), expected: None }, Some(key))
        }
        55..85 => {
            let consumer = pick(seat, &SWITCHED)?;
            let known = view.registry.consumers.get(&name(consumer))?;
            let enabled = !known.enabled;
            let expected = seat.chance(700).then_some(known.revision);
            let precondition = expected.map_or(Precondition::Any, Precondition::Revision);
            let command = Command::SetConsumerEnabled { name: name(consumer), enabled, precondition };
            let value = if enabled { "on" } else { "off" }.to_owned();
            pending(command, Operation::Change { object: format!("consumer/{consumer}"), value, expected }, None)
        }
        _ => {
            let limit = pick(seat, &["rate", "scarce", "both-rate"])?;
            let edits_crowd = cluster.shape.has_crowd(cluster.seed) && seat.chance(100);
            let limit = if edits_crowd { super::crowd::LIMIT } else { limit };
            let rule = match limit {
                _ if edits_crowd => super::crowd::rule(seat.between(1, 9)),
                "scarce" => rate(seat.between(3, 8), seat.between(2, 8)),
                _ => rate(seat.between(20, 60), seat.between(10, 40)),
            };
            cluster.record.note(|known| known.rules.entry(limit).or_default().push(rule));
            let validated_against = view.registry.resources_revision;
            let command = Command::ApplyResources { validated_against, changes: vec![put(limit, rule)] };
            let object = format!("limit/{limit}");
            cluster.record.event(What::Limit(Limit {
                name: Text::from(limit),
                rule: said(rule),
                per: Per::Route,
                began_us: now_us(),
                known: false,
            }));
            pending(command, Operation::Put { object, value: format!("{rule:?}"), expected: None }, None)
        }
    }
}

fn pick(seat: &Seat, from: &[&'static str]) -> Option<&'static str> {
    from.get(usize::try_from(seat.between(0, from.len() as u64 - 1)).ok()?).copied()
}

/// An operation in flight. If the process dies, its outcome is recorded as unknown.
struct UnderWay<'a> {
    seat: &'a Seat,
    pending: Option<Pending>,
    began_us: u64,
}

impl UnderWay<'_> {
    fn over(&mut self, outcome: AdminOutcome) {
        let Some(mut pending) = self.pending.take() else { return };
        let outcome = match outcome {
            // This failure reveals nothing about the earlier attempt.
            AdminOutcome::Failed { why } if pending.tried => AdminOutcome::Unknown { why },
            AdminOutcome::Refused(why) if pending.tried => AdminOutcome::Unknown { why: format!("{why:?}") },
            outcome => outcome,
        };
        pending.tried = true;
        let cluster = &self.seat.cluster;
        let revokes = matches!(pending.command, Command::RevokeKey { .. });
        if let Some(key) = pending.key
            && matches!(outcome, AdminOutcome::Done { .. })
            && let Some(key) = lock(&cluster.keys).get_mut(key)
        {
            key.made = true;
            key.revoked |= revokes;
        }
        cluster.record.note(|known| match &outcome {
            AdminOutcome::Done { .. } => known.figures.writes += 1,
            AdminOutcome::Unknown { .. } => known.figures.unknown += 1,
            _ => known.figures.not_done += 1,
        });
        let ends = pending.key.filter(|_| revokes).map(|key| Text::from(format!("k{key}#1")));
        let is_unknown = matches!(outcome, AdminOutcome::Unknown { .. });
        cluster.record.event(What::Admin(Admin {
            client: u32::try_from(self.seat.id).unwrap_or(0),
            node: self.seat.id,
            began_us: self.began_us,
            attempts: 1,
            request: format!("{:x}", pending.request.random),
            operation: pending.operation.clone(),
            ends: ends.into_iter().collect(),
            audit: None,
            outcome,
        }));
        if is_unknown {
            lock(&cluster.unknown).push(pending);
        }
    }
}

impl Drop for UnderWay<'_> {
    fn drop(&mut self) {
        self.over(AdminOutcome::Unknown { why: "the node died".to_owned() });
    }
}

async fn write(seat: &Arc<Seat>, handle: &Handle, pending: Pending) {
    let Some(actor) = operator() else { return };
    let fence = if seat.chance(800) { Fence::Within(seat.cluster.lease * 4) } else { Fence::None };
    let (id, command) = (pending.request, pending.command.clone());
    let mut under_way = UnderWay { seat, pending: Some(pending), began_us: now_us() };
    let written = handle.propose(id, actor, command, fence).await;
    let record = &seat.cluster.record;
    let outcome = match written {
        Ok(written) => {
            let came_to = format!("{:?} at {}", written.outcome, written.index);
            let before =
                record.note(|known| known.outcomes.entry(id.random).or_insert_with(|| came_to.clone()).clone());
            // Rejections are not deduplicated, so a retry may meet a different state and have a different outcome.
            if before != came_to && !matches!(written.outcome, Outcome::Refused(_)) && !before.contains("Refused") {
                record.violated(format!("one request was done twice: {before}, and {came_to}"));
            }
            let pends = written.fence.iter().any(|(_, state)| *state == FenceState::Pending);
            let fenced = !written.fence.is_empty() && !pends;
            match written.outcome {
                Outcome::Done { revision } | Outcome::Admitted { revision, .. } => {
                    record.note(|known| {
                        let (index, at_us) = (written.index, now_us());
                        known.acknowledged.push(Acknowledged { index, at_us, fenced });
                        known.measurements.fences_us.extend(fenced.then(|| at_us - under_way.began_us));
                    });
                    let fence = written.fence.iter().map(|(node, state)| (*node, fence_of(*state))).collect();
                    AdminOutcome::Done { revision, fence }
                }
                Outcome::Refused(refusal) => refused(&refusal),
            }
        }
        Err(ProposeError::Unknown) => AdminOutcome::Unknown { why: "no answer".to_owned() },
        // This attempt was not applied, but an earlier one may have been.
        Err(error) => AdminOutcome::Failed { why: error.to_string() },
    };
    under_way.over(outcome);
}

fn fence_of(state: FenceState) -> Fenced {
    match state {
        FenceState::Applied => Fenced::Applied,
        FenceState::Expired => Fenced::Expired,
        FenceState::ServingIsolated => Fenced::ServingIsolated,
        FenceState::Pending => Fenced::Pending,
    }
}

fn refused(refusal: &ProposalRejection) -> AdminOutcome {
    match refusal {
        ProposalRejection::AlreadyExists { .. } => AdminOutcome::Refused(Refused::AlreadyExists),
        ProposalRejection::NotFound { .. } => AdminOutcome::Refused(Refused::NotFound),
        ProposalRejection::KeyRevoked => AdminOutcome::Refused(Refused::Revoked),
        ProposalRejection::Conflict { object: machine::outcome::ObjectKind::Resources, .. } => {
            AdminOutcome::Failed { why: "the resources have changed".to_owned() }
        }
        ProposalRejection::Conflict { actual, .. } => {
            AdminOutcome::Refused(Refused::Conflict { actual: Some(*actual) })
        }
        other => AdminOutcome::Failed { why: other.to_string() },
    }
}

async fn read(seat: &Arc<Seat>, handle: &Handle) {
    let began_us = now_us();
    let Ok(view) = handle.read().await else { return };
    let record = &seat.cluster.record;
    record.note(|known| {
        known.figures.reads += 1;
        known.reads.push(Read { began_us, index: view.index });
    });
    let objects = [pick(seat, &SWITCHED).map(|consumer| format!("consumer/{consumer}")), some_key(seat)];
    for object in objects.into_iter().flatten() {
        let found = found_in(seat, &view, &object);
        record.event(What::Admin(Admin {
            client: u32::try_from(seat.id).unwrap_or(0),
            node: seat.id,
            began_us,
            attempts: 1,
            request: String::new(),
            operation: Operation::Read { object },
            ends: Vec::new(),
            audit: None,
            outcome: AdminOutcome::Found(found),
        }));
    }
}

fn some_key(seat: &Seat) -> Option<String> {
    let keys = lock(&seat.cluster.keys).len() as u64;
    Some(format!("key/k{}", seat.between(0, keys.checked_sub(1)?)))
}

fn found_in(seat: &Seat, view: &View, object: &str) -> Option<Version> {
    let (kind, of) = object.split_once('/')?;
    let (revision, value) = if kind == "consumer" {
        let consumer = view.registry.consumers.get(&Name::new(of).ok()?)?;
        (consumer.revision, if consumer.enabled { "on" } else { "off" })
    } else {
        let id = lock(&seat.cluster.keys).get(of.strip_prefix('k')?.parse::<usize>().ok()?)?.id;
        let key = view.registry.keys.get(&id)?;
        (key.revision, if key.revoked_at().is_some() { REVOKED } else { "good" })
    };
    Some(Version { revision, value: value.to_owned() })
}
