//! The record of one call. It writes its line when it is dropped, so no path through the code can end a call without one.

use super::{AdminEvent, AdminLine, AdminLog, CallChannel, Summarizing, object::CallObject};
use crate::logging::{LineKind, LineReceipt};
use futures::future::BoxFuture;
use http::StatusCode;
use parking_lot::Mutex;
use pki::problem::Problem;
use prost::Message;
use std::{
    net::SocketAddr,
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};
use tokio::sync::oneshot::{self, error::TryRecvError};
use tonic::{Code, Status};

/// How long a disclosure waits for its line. `quoratectl` then still has the time to ask another node.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum characters of a path, which the client chooses. Those of the console and the JSON API are shorter.
const PATH_CHARS_MAX: usize = 128;

/// A call in progress. Unless it is given an outcome, it was abandoned.
pub(crate) struct CallRecord {
    log: AdminLog,
    pub(crate) line: AdminLine,
    pub(crate) summarizing: Summarizing,
    /// The source of the field `revision`.
    pub(crate) written: admin::WrittenRevision,
    address: SocketAddr,
    began: Instant,
    login: Option<LoginNote>,
    object: Option<CallObject>,
}

/// What a login has learned about its caller, who has no certificate yet. Clones share state.
#[derive(Clone, Default)]
pub(crate) struct LoginNote(Arc<Mutex<AdminLine>>);

impl LoginNote {
    /// Sets the fields that describe the operator, and the revision.
    pub(crate) fn update(&self, change: impl FnOnce(&mut AdminLine)) {
        change(&mut self.0.lock());
    }
}

impl CallRecord {
    /// Begins the record of a call that is not authenticated yet.
    pub(crate) fn begin(log: &AdminLog, via: CallChannel, address: SocketAddr) -> Self {
        log.0.open_calls.fetch_add(1, Ordering::Relaxed);
        let address = SocketAddr::new(address.ip().to_canonical(), address.port());
        let line = AdminLine { via: Some(via), address: Some(address.to_string()), ..AdminLine::default() };
        let (summarizing, written) = (Summarizing::Unauthenticated, admin::WrittenRevision::default());
        Self { log: log.clone(), line, summarizing, written, address, began: Instant::now(), login: None, object: None }
    }

    /// Records a path without its query.
    pub(crate) fn set_path(&mut self, path: &str) {
        // Redact first: a credential that is cut is no longer recognized.
        self.line.path = Some(units::credentials::redacted(path).chars().take(PATH_CHARS_MAX).collect());
    }

    /// Takes the field `object` from the request, as far as its body is read before the call ends.
    pub(crate) fn watch_request(&mut self, method: proto::Method, body: &mut tonic::body::Body) {
        self.object = CallObject::watch(method, body);
    }

    /// Whether the line needs the request's body.
    pub(crate) const fn watches_request(&self) -> bool {
        self.object.is_some()
    }

    /// The note for the login service. Once it names a person, the call is no longer summarized.
    pub(crate) fn login_note(&mut self) -> LoginNote {
        self.login.get_or_insert_default().clone()
    }

    /// Writes a first line for a call that may last for hours.
    pub(crate) fn announce(&mut self) {
        self.write_admitted(None);
    }

    /// Writes a first line for a call that discloses secrets. The call must not proceed until the future succeeds.
    pub(crate) fn confirm(&mut self) -> BoxFuture<'static, Result<(), Status>> {
        let log = self.log.clone();
        // `quoratectl` retries until its timeout, and reports the cause only if the last attempt has a response.
        if log.0.overdue.lock().as_mut().is_some_and(|written| written.try_recv() == Err(TryRecvError::Empty)) {
            return Box::pin(std::future::ready(Err(unlogged(&log))));
        }
        let (receipt, mut written) = oneshot::channel();
        self.write_admitted(Some(receipt));
        Box::pin(async move {
            match tokio::time::timeout(CONFIRM_TIMEOUT, &mut written).await {
                Ok(written) => written.map_err(|_| unlogged(&log)),
                Err(_) => {
                    *log.0.overdue.lock() = Some(written);
                    Err(unlogged(&log))
                }
            }
        })
    }

    fn write_admitted(&mut self, receipt: Option<LineReceipt>) {
        self.line.call = Some(self.log.0.last_call.fetch_add(1, Ordering::Relaxed) + 1);
        self.summarizing = Summarizing::Never;
        self.log.write(&AdminLine { event: AdminEvent::Admitted, ..self.line.clone() }, LineKind::Admin(receipt));
    }

    /// Ends the call with its gRPC status. The message is left out, because it may quote the request.
    pub(crate) fn end(mut self, status: &Status) {
        self.note_status(status);
    }

    fn note_status(&mut self, status: &Status) {
        let problem = proto::admin::Problem::decode(status.details()).ok().map(|problem| problem.r#type);
        self.line.problem = problem.filter(|problem| !problem.is_empty());
        self.line.outcome = Some(outcome(status.code()));
        if self.login.is_some() && status.code() == Code::PermissionDenied {
            self.line.reason = Some(status.message().to_owned());
        }
    }

    /// Ends a call that the gate has rejected. Its message depends only on the caller.
    pub(crate) fn reject(mut self, status: &Status) {
        self.note_rejection(status);
    }

    /// Like [`Self::reject`], but the line is written only when the record is dropped.
    pub(crate) fn note_rejection(&mut self, status: &Status) {
        self.line.reason = Some(status.message().to_owned());
        self.note_status(status);
    }

    /// Ends a request that has only an HTTP status.
    pub(crate) fn end_http(mut self, status: StatusCode) {
        self.line.outcome = Some(outcome(match status.as_u16() {
            ..400 => Code::Ok,
            401 => Code::Unauthenticated,
            403 => Code::PermissionDenied,
            404 => Code::NotFound,
            409 => Code::Aborted,
            400..500 => Code::InvalidArgument,
            504 => Code::DeadlineExceeded,
            _ => Code::Unavailable,
        }));
    }
}

impl Drop for CallRecord {
    fn drop(&mut self) {
        let mut line = AdminLine { revision: self.written.get(), ..std::mem::take(&mut self.line) };
        let noted = self.login.take().map(|note| std::mem::take(&mut *note.0.lock()));
        if let Some(AdminLine { operator: operator @ Some(_), role, team, certificate_sha256, revision, .. }) = noted {
            line = AdminLine { operator, role, team, certificate_sha256, revision, ..line };
            self.summarizing = Summarizing::Never;
        }
        line.object = self.object.as_ref().and_then(CallObject::text);
        line.outcome.get_or_insert("abandoned");
        let has_own_line = self.log.0.repeated.lock().admits(&line, self.summarizing, self.address.ip());
        if has_own_line {
            line.duration_ms = Some(units::Span::from(self.began.elapsed()).ms());
            self.log.write(&line, LineKind::Admin(None));
        }
        self.log.0.open_calls.fetch_sub(1, Ordering::Release);
    }
}

fn unlogged(log: &AdminLog) -> Status {
    let message = format!("{} cannot write its admin log, and sends no secrets without a line in it", log.0.node);
    let hint = "`quoratectl cluster health` shows the cause: repair the log, or ask another node";
    Problem::new(Code::Unavailable, "admin_log_unavailable", message).hint(hint).into()
}

const fn outcome(code: Code) -> &'static str {
    match code {
        Code::Ok => "ok",
        Code::Cancelled => "cancelled",
        Code::Unknown => "unknown",
        Code::InvalidArgument => "invalid_argument",
        Code::DeadlineExceeded => "deadline_exceeded",
        Code::NotFound => "not_found",
        Code::AlreadyExists => "already_exists",
        Code::PermissionDenied => "permission_denied",
        Code::ResourceExhausted => "resource_exhausted",
        Code::FailedPrecondition => "failed_precondition",
        Code::Aborted => "aborted",
        Code::OutOfRange => "out_of_range",
        Code::Unimplemented => "unimplemented",
        Code::Internal => "internal",
        Code::Unavailable => "unavailable",
        Code::DataLoss => "data_loss",
        Code::Unauthenticated => "unauthenticated",
    }
}
