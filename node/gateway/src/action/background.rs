//! Requests that no client waits for: mirrored copies and cache revalidations. Each is sent once, or skipped if no
//! connection is free or the upstream is at its concurrency limit.

use crate::{
    forward::{
        UpstreamBody, UpstreamResponse, authenticates_connection,
        body::UploadBody,
        connect::{self, ConnectOptions},
        pool::{PoolCheckout, PoolRequest, SendFailure, UpstreamPool},
        wait_for_answer,
    },
    state::worker::Worker,
};
use http::{Request, header};
use std::{net::IpAddr, sync::Arc};

/// Why a background request got no response.
pub(crate) enum BackgroundError {
    /// The request was skipped for lack of capacity.
    LeftOut,
    Failed,
}

/// Sends a request and waits for the response head. `client` is the address reported to an upstream that uses the PROXY
/// protocol.
///
/// # Errors
/// If there is no response.
pub(crate) async fn ask(
    worker: &Worker,
    pool: &Arc<UpstreamPool>,
    mut request: Request<UploadBody>,
    client: IpAddr,
) -> Result<UpstreamResponse, BackgroundError> {
    let upstream = Arc::clone(pool.upstream());
    if pool.targets().lack_servers() {
        return Err(BackgroundError::Failed);
    }
    let place = match pool.targets().throttle() {
        Some(throttle) => Some(throttle.enter_if_free(&*worker.shared.clock).ok_or(BackgroundError::LeftOut)?),
        None => None,
    };
    let now_us = worker.shared.clock.boot_us();
    let logs_in = upstream.proxy_protocol.is_some() || authenticates_connection(request.headers());
    let may_share = pool.can_share() && !logs_in;
    let mut pooled = match pool.take(now_us, PoolRequest { may_share, ..PoolRequest::default() }) {
        PoolCheckout::Idle(pooled) => pooled,
        PoolCheckout::Connect(permit) => {
            let ends_us = now_us.saturating_add(upstream.connection_age_us(worker.random.next()));
            let may_be_link_local = worker.shared.settings.link_local_upstreams;
            let node_ports = Arc::clone(&worker.shared.settings.node_ports);
            let options = ConnectOptions { may_share, now_us, ends_us, may_be_link_local, node_ports, client };
            connect::connect(permit, upstream.connect_timeout, options).await.map_err(|_| BackgroundError::Failed)?
        }
        PoolCheckout::Full(_) => return Err(BackgroundError::LeftOut),
        PoolCheckout::NoTarget => return Err(BackgroundError::Failed),
    };
    let target = upstream.targets.get(pooled.target()).ok_or(BackgroundError::Failed)?;
    if !upstream.keeps_host || !request.headers().contains_key(header::HOST) {
        request.headers_mut().insert(header::HOST, target.authority.clone());
    }
    if logs_in {
        // The connection is tied to a client's address or login, but this request belongs to no client connection.
        pooled.close_after_answer();
    }
    let watch = worker.deadlines.watch(upstream.response_timeout);
    let (mut head, body) = request.into_parts();
    pooled.begin(&(&mut head).into(), body, Some(target));
    let sent = wait_for_answer(&mut pooled, &watch, None, upstream.response_timeout).await;
    if matches!(sent, Err(SendFailure::TimedOut)) {
        pooled.give_up();
        pooled.condemn_idle(now_us);
    }
    // A fast failure must not make the upstream look idle.
    let tells = match &sent {
        Ok(answer) => !answer.status().is_server_error(),
        Err(failure) => matches!(failure, SendFailure::TimedOut),
    };
    if let Some(place) = place.filter(|_| tells) {
        place.answered(&*worker.shared.clock);
    }
    let head = sent.map_err(|_| BackgroundError::Failed)?;
    let body = UpstreamBody::new(pooled, watch, upstream.idle_timeout, worker.shared.clock.boot_us());
    let mut answer = UpstreamResponse::new(head, body);
    answer.read_fields();
    Ok(answer)
}
