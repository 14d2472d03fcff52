//! The audit service: the log of changes, and which callers had access to a route in the past. Rule checks of the
//! configuration are in `compliance.rs`.

use super::{Admin, caller, cluster::now, name};
use access::{MethodsAllowed, RouteAccess};
use futures::{StreamExt, stream::BoxStream};
use jiff::Timestamp;
use machine::{Name, State, Wall, audit::AuditEntry as Entry, key::KeyId, outcome::ObjectKind, resource::Kind};
use pki::problem::Problem;
use proto::admin::{
    AuditEntry, AuditPolicyReply, AuditPolicyRequest, ReadAuditRequest, RouteCaller, TokenRole, WhoCouldReply,
    WhoCouldRequest, audit_server::Audit,
};
use std::collections::BTreeSet;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, metadata::MetadataValue};

/// Audit entries read per page.
const PAGE: usize = 500;
/// Tolerated clock skew: how far in the future a client's requested time may be.
const AHEAD_MAX_MS: u64 = 60_000;
/// Entries buffered for a slow client.
const QUEUE: usize = 64;

#[tonic::async_trait]
impl Audit for Admin {
    type ReadStream = BoxStream<'static, Result<AuditEntry, Status>>;

    async fn read(&self, request: Request<ReadAuditRequest>) -> Result<Response<Self::ReadStream>, Status> {
        let team = caller(&request)?.team;
        let wanted = request.into_inner();
        self.read().await?;
        let (sender, receiver) = mpsc::channel(QUEUE);
        // The task stops when the client disconnects or, unless it follows the log, at the end of the log.
        let is_partial = team.is_some();
        tokio::spawn(send(self.raft().clone(), team, wanted, sender));
        let mut response = Response::new(ReceiverStream::new(receiver).boxed());
        if is_partial {
            response.metadata_mut().insert(proto::PARTIAL_AUDIT, MetadataValue::from_static("true"));
        }
        Ok(response)
    }

    async fn policy(&self, request: Request<AuditPolicyRequest>) -> Result<Response<AuditPolicyReply>, Status> {
        let caller = caller(&request)?;
        Ok(Response::new(self.audit_configuration(&caller, request.into_inner()).await?))
    }

    async fn who_could(&self, request: Request<WhoCouldRequest>) -> Result<Response<WhoCouldReply>, Status> {
        let caller = caller(&request)?;
        let WhoCouldRequest { route, at_ms } = request.into_inner();
        let (route, at) = (name(&route)?, Wall(at_ms));
        let view = self.read().await?;
        if at > now(&view, self.raft()).plus_ms(AHEAD_MAX_MS) {
            return Err(Problem::invalid("the time is in the future: the audit log covers only the past").into());
        }
        let past = self.raft().registry_at(at).map_err(unknown_past)?;
        let (of, latest) = (route.clone(), std::sync::Arc::clone(&self.latest));
        let state = self.raft().state();
        let judge = move |abandoned: &CancellationToken| {
            let paused = paused_keys(&state, at);
            access::who_could(&latest.compiled(&view.registry), &past, &paused, at, &of, || abandoned.is_cancelled())
        };
        let found = self.jobs.run(&caller, judge).await?;
        let found = found.ok_or_else(|| {
            Problem::not_found(ObjectKind::Document(Kind::Route), route.as_str())
                .message(format!("there was no route \"{route}\" at that time"))
        })?;
        Ok(Response::new(who_could_reply(found)))
    }
}

/// The keys that were paused at a time. A key does not store when, so only the audit log can tell.
fn paused_keys(state: &State, at: Wall) -> BTreeSet<KeyId> {
    let mut paused = BTreeSet::new();
    for entry in state.audit.values().filter(|entry| entry.at <= at) {
        let is_paused = match entry.action.as_str() {
            "key.pause" => true,
            "key.resume" => false,
            _ => continue,
        };
        // An import can give a key the id of a deleted one.
        let key = entry.subject.parse::<KeyId>().ok().and_then(|id| state.registry.keys.get(&id));
        let Some(key) = key.filter(|key| key.created_at() <= entry.at) else { continue };
        if is_paused {
            paused.insert(key.id);
        } else {
            paused.remove(&key.id);
        }
    }
    paused
}

/// The error for a time earlier than the recorded history, with a hint on what to do.
fn unknown_past(begins: Option<Wall>) -> Problem {
    let message = match begins {
        Some(begins) => format!("the history of resources begins at {}", time_text(begins)),
        None => {
            "there is no history of resources yet: the cluster records it after `quoratectl cluster finalize-upgrade`"
                .to_owned()
        }
    };
    Problem::refused("unknown_past", message).hint(
        "an earlier backup, taken after that time, may reach back further: \
         restore it into an empty directory and query that cluster",
    )
}

pub(super) fn time_text(at: Wall) -> String {
    let time = i64::try_from(at.0).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    time.map_or_else(|| format!("{} ms", at.0), |time| time.to_string())
}

fn who_could_reply(found: RouteAccess) -> WhoCouldReply {
    let caller = |caller: access::RouteCaller| RouteCaller {
        consumer: caller.consumer.to_string(),
        methods: caller.methods.always,
        depends: caller.methods.depends,
        by: caller.by,
        keys: caller.keys.iter().map(ToString::to_string).collect(),
        deleted: caller.is_deleted,
    };
    let token = |(role, methods): (Option<Name>, MethodsAllowed)| TokenRole {
        role: role.map(|role| role.to_string()).unwrap_or_default(),
        methods: methods.always,
        depends: methods.depends,
    };
    WhoCouldReply {
        open: found.is_open,
        callers: found.callers.into_iter().map(caller).collect(),
        tokens: found.tokens.into_iter().map(token).collect(),
        notes: found.notes,
    }
}

async fn send(
    raft: raft::Handle,
    team: Option<Name>,
    wanted: ReadAuditRequest,
    sender: mpsc::Sender<Result<AuditEntry, Status>>,
) {
    let (mut views, team) = (raft.watch(), team.as_ref());
    let mut next = if wanted.after == 0 { 0 } else { wanted.after.saturating_add(1) };
    if wanted.last > 0 {
        next = next.max(first_of_last(&raft.state(), team, wanted.last));
    }
    loop {
        views.mark_unchanged();
        loop {
            // The state is not kept while a slow client reads.
            let Some((last, entries)) = page(&raft.state(), team, &wanted, next) else { break };
            next = last.saturating_add(1);
            for entry in entries {
                if sender.send(Ok(entry)).await.is_err() {
                    return;
                }
            }
            // A page without a match has not waited for anything.
            tokio::task::yield_now().await;
        }
        if !wanted.follow {
            return;
        }
        tokio::select! {
            changed = views.changed() => if changed.is_err() { return },
            () = sender.closed() => return,
        }
    }
}

/// The number from which the log has `last` entries that the team may read.
fn first_of_last(state: &State, team: Option<&Name>, last: u64) -> u64 {
    if team.is_none() {
        return state.next_audit.saturating_sub(last);
    }
    let readable = state.audit.iter().rev().filter(|(_, entry)| may_read(state, team, entry));
    readable.take(usize::try_from(last).unwrap_or(usize::MAX)).last().map_or(state.next_audit, |(number, _)| *number)
}

/// The number of the last entry in the page that starts at `from`, and the entries to send. `None` at the end of the log.
fn page(state: &State, team: Option<&Name>, wanted: &ReadAuditRequest, from: u64) -> Option<(u64, Vec<AuditEntry>)> {
    let (mut last, mut entries) = (None, Vec::new());
    for (number, entry) in state.audit.range(from..).take(PAGE) {
        last = Some(*number);
        if is_wanted(entry, wanted) && may_read(state, team, entry) {
            // The digests cover the entries of others.
            let entry = to_message(state, *number, entry, team.is_none());
            entries.extend((wanted.consumer.is_empty() || entry.consumer == wanted.consumer).then_some(entry));
        }
    }
    Some((last?, entries))
}

fn is_wanted(entry: &Entry, wanted: &ReadAuditRequest) -> bool {
    entry.at.0 >= wanted.since_ms && (wanted.actor.is_empty() || entry.actor.to_string() == wanted.actor)
}

fn may_read(state: &State, team: Option<&Name>, entry: &Entry) -> bool {
    team.is_none() || state.audit_notes.get(&entry.to_revision).is_some_and(|note| note.team.as_ref() == team)
}

fn to_message(state: &State, number: u64, entry: &Entry, with_digests: bool) -> AuditEntry {
    let note = state.audit_notes.get(&entry.to_revision);
    // An entry from before the cluster kept notes has a consumer as long as its key exists.
    let of_key = || {
        let id = entry.subject.parse::<KeyId>().ok().filter(|_| entry.action.starts_with("key."))?;
        Some(state.registry.keys.get(&id)?.consumer())
    };
    let text = |name: Option<&Name>| name.map(Name::to_string).unwrap_or_default();
    let digest = |digest: Option<[u8; 32]>| digest.filter(|_| with_digests).map(hex::encode).unwrap_or_default();
    AuditEntry {
        number,
        at_ms: entry.at.0,
        actor: entry.actor.to_string(),
        action: entry.action.clone(),
        subject: entry.subject.clone(),
        from_revision: entry.from_revision,
        to_revision: entry.to_revision,
        previous: digest(entry.previous),
        digest: digest(entry.digest(number)),
        consumer: text(note.and_then(|note| note.consumer.as_ref()).or_else(of_key)),
        message: note.and_then(|note| note.message.as_deref()).unwrap_or_default().to_owned(),
        team: text(note.and_then(|note| note.team.as_ref())),
    }
}
