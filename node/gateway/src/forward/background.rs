//! Requests that no client waits for: copies of others, and those that renew stored answers. Each is sent once, and not at all if
//! no connection is free, or the upstream has as many requests as it can answer.

use super::{
    UpstreamBody, UpstreamResponse,
    body::UploadBody,
    connect::{self, ConnectOptions},
    pool::{PoolCheckout, PoolRequest, SendFailure, UpstreamPool},
    wait_for_answer,
};
use crate::Worker;
use http::{Request, header};
use std::{net::IpAddr, sync::Arc};

/// Why a request has no answer.
pub(crate) enum BackgroundError {
    /// It was not sent: there is no room for it.
    LeftOut,
    Failed,
}

/// Sends a request and waits for the head of its answer. `client` is whose address an upstream is told that asks for it.
///
/// # Errors
/// If there is no answer.
pub(crate) async fn ask(
    worker: &Worker,
    pool: &Arc<UpstreamPool>,
    mut request: Request<UploadBody>,
    client: IpAddr,
) -> Result<UpstreamResponse, BackgroundError> {
    let upstream = Arc::clone(pool.upstream());
    let place = match pool.targets().throttle() {
        Some(throttle) => Some(throttle.enter_if_free(&worker.shared).ok_or(BackgroundError::LeftOut)?),
        None => None,
    };
    let now_us = worker.shared.clock.boot_us();
    let may_share = pool.can_share() && upstream.proxy_protocol.is_none();
    let mut pooled = match pool.take(now_us, PoolRequest { may_share, ..PoolRequest::default() }) {
        PoolCheckout::Idle(pooled) => pooled,
        PoolCheckout::Connect(permit) => {
            let ends_us = now_us.saturating_add(upstream.connection_age_us(worker.random.next()));
            let may_be_link_local = worker.shared.settings.link_local_upstreams;
            let options = ConnectOptions { may_share, now_us, ends_us, may_be_link_local, client };
            connect::connect(permit, upstream.connect_timeout, options).await.map_err(|_| BackgroundError::Failed)?
        }
        PoolCheckout::Full(_) => return Err(BackgroundError::LeftOut),
        PoolCheckout::NoTarget => return Err(BackgroundError::Failed),
    };
    let target = upstream.targets.get(pooled.target()).ok_or(BackgroundError::Failed)?;
    if !upstream.keeps_host || !request.headers().contains_key(header::HOST) {
        request.headers_mut().insert(header::HOST, target.authority.clone());
    }
    if upstream.proxy_protocol.is_some() {
        // It says whose it is, and this request is no client's.
        pooled.close_after_answer();
    }
    let watch = worker.deadlines.watch(upstream.response_timeout);
    let (mut head, body) = request.into_parts();
    pooled.begin(&(&mut head).into(), body, Some(target));
    let sent = wait_for_answer(&mut pooled, &watch, None, upstream.response_timeout).await;
    // What fails at once does not make the upstream look idle.
    let tells = match &sent {
        Ok(answer) => !answer.status().is_server_error(),
        Err(failure) => matches!(failure, SendFailure::TimedOut),
    };
    if let Some(place) = place.filter(|_| tells) {
        place.answered(&worker.shared);
    }
    let head = sent.map_err(|_| BackgroundError::Failed)?;
    let body = UpstreamBody::new(pooled, watch, upstream.idle_timeout, worker.shared.clock.boot_us());
    let mut answer = UpstreamResponse::new(head, body);
    answer.read_fields();
    Ok(answer)
}
