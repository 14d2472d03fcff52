//! The audit service: the log of changes, and which callers had access to a route in the past. Rule checks of the
//! configuration are in `compliance.rs`.

use super::{Admin, caller, cluster::now, name};
use access::{MethodsAllowed, RouteAccess};
use futures::{StreamExt, stream::BoxStream};
use jiff::Timestamp;
use machine::{Name, Wall, audit::AuditEntry as Entry, outcome::ObjectKind, resource::Kind};
use pki::problem::Problem;
use proto::admin::{
    AuditEntry, AuditPolicyReply, AuditPolicyRequest, ReadAuditRequest, RouteCaller, TokenRole, WhoCouldReply,
    WhoCouldRequest, audit_server::Audit,
};
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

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
        let wanted = request.into_inner();
        self.read().await?;
        let (sender, receiver) = mpsc::channel(QUEUE);
        // The task stops when the client disconnects or, unless it follows the log, at the end of the log.
        tokio::spawn(send(self.raft().clone(), wanted, sender));
        Ok(Response::new(ReceiverStream::new(receiver).boxed()))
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
        let of = route.clone();
        let judge = move |abandoned: &CancellationToken| access::who_could(&past, at, &of, || abandoned.is_cancelled());
        let found = self.jobs.run(&caller, judge).await?;
        let found = found.ok_or_else(|| {
            Problem::not_found(ObjectKind::Document(Kind::Route), route.as_str())
                .message(format!("there was no route \"{route}\" at that time"))
        })?;
        Ok(Response::new(who_could_reply(found)))
    }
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

async fn send(raft: raft::Handle, wanted: ReadAuditRequest, sender: mpsc::Sender<Result<AuditEntry, Status>>) {
    let mut views = raft.watch();
    let mut next = wanted.after.saturating_add(1);
    if wanted.last > 0 {
        next = next.max(raft.audit(next, 0).next.saturating_sub(wanted.last));
    }
    loop {
        views.mark_unchanged();
        loop {
            let page = raft.audit(next, PAGE);
            let Some((last, _)) = page.entries.last() else { break };
            next = last.saturating_add(1);
            for (number, entry) in page.entries.iter().filter(|(_, entry)| is_wanted(entry, &wanted)) {
                if sender.send(Ok(to_message(*number, entry))).await.is_err() {
                    return;
                }
            }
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

fn is_wanted(entry: &Arc<Entry>, wanted: &ReadAuditRequest) -> bool {
    entry.at.0 >= wanted.since_ms && (wanted.actor.is_empty() || entry.actor.to_string() == wanted.actor)
}

fn to_message(number: u64, entry: &Entry) -> AuditEntry {
    AuditEntry {
        number,
        at_ms: entry.at.0,
        actor: entry.actor.to_string(),
        action: entry.action.clone(),
        subject: entry.subject.clone(),
        from_revision: entry.from_revision,
        to_revision: entry.to_revision,
        previous: entry.previous.map(hex::encode).unwrap_or_default(),
        digest: entry.digest(number).map(hex::encode).unwrap_or_default(),
    }
}
