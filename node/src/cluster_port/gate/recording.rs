//! What the gate tells the admin log. Everything is recorded that is not a call between nodes, so a new method needs no
//! entry here.

use super::{Gate, holder};
use crate::{
    admin_log::{CallChannel, CallRecord, Summarizing},
    cluster_port::{
        ConnectedPeer,
        access::{MethodAccess, access},
    },
};
use bytes::Bytes;
use console::Browser;
use futures::future::BoxFuture;
use http_body::{Frame, SizeHint};
use http_body_util::{BodyExt, Limited};
use machine::operator::Role;
use pki::{
    certificate::{CertificateSubject, speaker},
    trust::{Trust, sponsors},
};
use proto::Method;
use rustls_pki_types::CertificateDer;
use std::{
    io,
    net::SocketAddr,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};
use tonic::{Status, body::Body};

/// How long a rejection waits for its request, and how much of it is read. A rejected caller must not hold more.
const REJECTED_TIMEOUT: Duration = Duration::from_secs(1);
const REJECTED_BYTES_MAX: usize = 16 * 1024;

/// Whether a method hands out secrets in bulk. These are the reads that are reserved for admins.
pub(in crate::cluster_port) fn discloses_secrets(method: Method) -> bool {
    access(method) == MethodAccess::Read(Role::Admin)
}

/// Whether `quoratectl` or the console repeats this read by itself, as `top` and `apply --watch` do.
const fn is_polled(method: Method) -> bool {
    matches!(
        method,
        Method::AddressesReport
            | Method::ClusterStatus
            | Method::ClusterHealth
            | Method::ClusterWriteProgress
            | Method::ResourcesWatch
            | Method::TrafficCount
            | Method::UpstreamsHealth
    )
}

/// `/quorate.admin.v1.Keys/Revoke` is logged as `Keys.Revoke`.
pub(in crate::cluster_port) fn logged_name(method: Method) -> String {
    method.path().rsplit('.').next().unwrap_or_default().replace('/', ".")
}

impl Gate {
    /// Begins the record of a request to a service. `None` for a call between nodes.
    pub(super) fn record_call(&self, method: Option<Method>, request: &mut http::Request<Body>) -> Option<CallRecord> {
        let (extensions, access) = (request.extensions(), method.map(access));
        let peer = extensions.get::<ConnectedPeer>()?;
        let speaker = peer.certificate.as_ref().and_then(|certificate| certificate.speaker.as_ref());
        let is_login = matches!(method, Some(Method::LoginsBegin | Method::LoginsFinish));
        let is_for_operators = is_login || matches!(access, Some(MethodAccess::Read(_) | MethodAccess::Write(_)));
        if matches!(speaker, Some(CertificateSubject::Node { .. })) && !is_for_operators {
            return None;
        }
        let browser = extensions.get::<Browser>();
        let mut record = match (browser, extensions.get::<admin::JsonCall>()) {
            (Some(browser), _) => self.record(CallChannel::Console, browser.address, Some(peer)),
            (None, Some(_)) => self.record(CallChannel::Json, peer.address, Some(peer)),
            (None, None) => self.record(CallChannel::Grpc, peer.address, Some(peer)),
        };
        let is_refresh = browser.is_some_and(|it| it.is_refresh) && matches!(access, Some(MethodAccess::Read(_)));
        if record.line.operator.is_some() && (is_refresh || method.is_some_and(is_polled)) {
            record.summarizing = Summarizing::Polling;
        }
        match method {
            Some(method) => record.line.method = Some(logged_name(method)),
            None => record.set_path(request.uri().path()),
        }
        // Other calls are summarized, whatever they are about.
        if let (Some(method), Some(_), Summarizing::Never) = (method, &record.line.operator, record.summarizing) {
            record.watch_request(method, request.body_mut());
        }
        if is_login {
            request.extensions_mut().insert(record.login_note());
        }
        Some(record)
    }

    /// Begins the record of a request with the certificate of `peer`.
    pub(crate) fn record(&self, via: CallChannel, address: SocketAddr, peer: Option<&ConnectedPeer>) -> CallRecord {
        let mut record = CallRecord::begin(&self.log, via, address);
        let Some(certificate) = peer.and_then(|peer| peer.certificate.as_ref()) else { return record };
        record.line.certificate_sha256 = Some(hex::encode(certificate.sha256));
        if certificate.speaker.is_some() {
            record.summarizing = Summarizing::Never;
        }
        if let Some(CertificateSubject::Operator { name }) = &certificate.speaker {
            let registry = &self.raft.view().registry;
            record.line.operator = Some(name.to_string());
            if let Some(operator) = holder(name, certificate, registry) {
                record.line.role = Some(operator.role.as_str());
                record.line.team = registry.team_of_operator(name).map(ToString::to_string);
            }
        }
        record
    }

    /// Records a handshake that failed because of this certificate. Any client can invent a certificate, so its name
    /// counts only if the cluster has registered or signed it.
    pub(in crate::cluster_port) fn record_handshake(
        &self,
        address: SocketAddr,
        leaf: &CertificateDer<'_>,
        trust: &Trust,
        error: &io::Error,
    ) {
        let (mut record, sha256) = (CallRecord::begin(&self.log, CallChannel::Tls, address), pki::sha256(leaf));
        let signed = || match speaker(leaf)? {
            CertificateSubject::Operator { name } => {
                (!sponsors(leaf, &[], &trust.tls().authorities).is_empty()).then_some(name)
            }
            CertificateSubject::Node { .. } => None,
        };
        let registered = self.raft.view().registry.operators_by_certificate.get(&sha256).cloned();
        record.line.operator = registered.or_else(signed).map(String::from);
        record.line.certificate_sha256 = Some(hex::encode(sha256));
        record.reject(&Status::unauthenticated(error.to_string()));
    }
}

/// Ends the record of a call that the gate has rejected. No service reads its body, which names its object.
pub(super) fn reject(
    mut record: Option<CallRecord>,
    body: Body,
    status: Status,
) -> BoxFuture<'static, http::Response<Body>> {
    // Now, so that a caller that leaves meanwhile is still logged as rejected.
    record.iter_mut().for_each(|record| record.note_rejection(&status));
    Box::pin(async move {
        if record.as_ref().is_some_and(CallRecord::watches_request) {
            let _ = tokio::time::timeout(REJECTED_TIMEOUT, Limited::new(body, REJECTED_BYTES_MAX).collect()).await;
        }
        drop(record);
        status.into_http()
    })
}

/// Ends the record with the response's status, which is in its trailers unless the call failed at once.
pub(super) fn follow(record: CallRecord, response: http::Response<Body>) -> http::Response<Body> {
    if let Some(status) = Status::from_header_map(response.headers()) {
        record.end(&status);
        return response;
    }
    response.map(|inner| Body::new(RecordedBody { inner, record: Some(record) }))
}

/// A response body that ends its call's record. If it is dropped first, the call was abandoned.
struct RecordedBody {
    inner: Body,
    record: Option<CallRecord>,
}

impl http_body::Body for RecordedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        let polled = ready!(Pin::new(&mut this.inner).poll_frame(cx));
        let status = match &polled {
            Some(Ok(frame)) if frame.is_data() => return Poll::Ready(polled),
            Some(Ok(frame)) => frame.trailers_ref().and_then(Status::from_header_map),
            Some(Err(status)) => Some(status.clone()),
            None => None,
        };
        if let Some(record) = this.record.take() {
            record.end(&status.unwrap_or_else(|| Status::unknown("the response has no status")));
        }
        Poll::Ready(polled)
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}
