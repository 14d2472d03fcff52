//! Sends one health check to a target. The parent module records what its result means.

use super::UpstreamTargets;
use crate::{
    forward::{connect, discovery, proxy_protocol},
    options::GatewayOptions,
};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::{
    body::Incoming,
    client::conn::{http1, http2},
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use reasons::Reason;
use resources::{
    compile::{CompiledProbe, CompiledTarget},
    document::UpstreamProtocol,
};
use std::{pin::pin, time::Duration};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::timeout,
};

/// Timeout for the connection that probes whether a target is back.
const RETURN_TIMEOUT: Duration = Duration::from_secs(2);
/// The standard gRPC health check (<https://grpc.io/docs/guides/health-checking/>). An empty message asks about the
/// server as a whole, and a healthy server responds with `SERVING`.
const GRPC_HEALTH_METHOD: &str = "/grpc.health.v1.Health/Check";
const GRPC_HEALTH_REQUEST: &[u8] = &[0; 5];
const GRPC_SERVING: &[u8] = &[0, 0, 0, 0, 2, 8, 1];
const GRPC_ANSWER_BYTES_MAX: usize = 1024;
/// Identifies health checks in the logs of upstreams.
const USER_AGENT: HeaderValue = HeaderValue::from_static("quorate-health-check");

pub(crate) async fn check(of: &UpstreamTargets, index: usize, node: &GatewayOptions) -> Result<(), Reason> {
    let settings = of.upstream.health.as_ref();
    let (target, addresses) = of.upstream.targets.get(index).zip(of.addresses(index)).ok_or(Reason::NoTarget)?;
    let moved = settings.and_then(|check| check.port).map(|port| CompiledTarget { port, ..target.clone() });
    let target = moved.as_ref().unwrap_or(target);
    let probe = settings.map_or(&CompiledProbe::Tcp, |check| &check.probe);
    let protocol = of.upstream.protocol;
    let mut headers = HeaderMap::new();
    headers.insert(header::USER_AGENT, USER_AGENT);
    headers.insert(header::HOST, settings.and_then(|check| check.host.as_ref()).unwrap_or(&target.authority).clone());
    if let (Some(credential), CompiledProbe::Get { .. } | CompiledProbe::Grpc) = (&of.credential, probe) {
        credential.write(&mut headers).map_err(|_| Reason::NoUpstreamCredential)?;
    }
    discovery::resolve(addresses, &of.upstream).await?;
    let asking = async {
        let mut stream = connect::reach(target, addresses, node.link_local_upstreams, &node.node_ports).await?;
        if let Some(version) = of.upstream.proxy_protocol {
            proxy_protocol::introduce(&mut stream.0, version, None).await?;
        }
        let Some(tls) = &target.tls else {
            return ask(stream, target, probe, headers, protocol == UpstreamProtocol::Http2).await;
        };
        let stream = connect::secure(of, index, &tls.http2_config, stream).await?;
        let is_http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
        ask(stream, target, probe, headers, is_http2 || protocol == UpstreamProtocol::Http2).await
    };
    timeout(settings.map_or(RETURN_TIMEOUT, |check| check.timeout), asking).await.unwrap_or(Err(Reason::CheckTimeout))
}

/// Sends the health probe. For a TCP probe, accepting the connection is enough.
async fn ask<S>(
    stream: S,
    target: &CompiledTarget,
    probe: &CompiledProbe,
    headers: HeaderMap,
    is_http2: bool,
) -> Result<(), Reason>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let request = match probe {
        CompiledProbe::Tcp => return Ok(()),
        CompiledProbe::Get { path, .. } => Request::get(path.clone()).body(Full::default()),
        CompiledProbe::Grpc => Request::post(GRPC_HEALTH_METHOD)
            .header(header::CONTENT_TYPE, "application/grpc")
            .header(header::TE, "trailers")
            .body(Full::new(Bytes::from_static(GRPC_HEALTH_REQUEST))),
    };
    let mut request = request.map_err(|_| Reason::CheckRequest)?;
    request.headers_mut().extend(headers);
    if is_http2 || matches!(probe, CompiledProbe::Grpc) {
        let scheme = if target.tls.is_some() { "https" } else { "http" };
        let host = request.headers_mut().remove(header::HOST);
        let authority = host.as_ref().and_then(|host| host.to_str().ok()).unwrap_or_default();
        let address = format!("{scheme}://{authority}{}", request.uri());
        *request.uri_mut() = address.parse().map_err(|_| Reason::CheckRequest)?;
        let opened = http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await;
        let (mut sender, connection) = opened.map_err(|_| Reason::ClosedAtOnce)?;
        return judge(sender.send_request(request), connection, probe).await;
    }
    request.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(|_| Reason::ClosedAtOnce)?;
    judge(sender.send_request(request), connection, probe).await
}

/// Evaluates the probe's response while driving its connection.
async fn judge(
    answer: impl Future<Output = hyper::Result<Response<Incoming>>>,
    connection: impl Future,
    probe: &CompiledProbe,
) -> Result<(), Reason> {
    let mut judging = pin!(async {
        let answer = answer.await.map_err(|_| Reason::CheckNotAnswered)?;
        if !probe.accepts(answer.status().as_u16()) {
            return Err(Reason::CheckStatus);
        }
        if matches!(probe, CompiledProbe::Grpc) {
            let body = Limited::new(answer.into_body(), GRPC_ANSWER_BYTES_MAX).collect().await;
            let message = body.map_err(|_| Reason::CheckNotAnswered)?.to_bytes();
            return if *message == *GRPC_SERVING { Ok(()) } else { Err(Reason::CheckStatus) };
        }
        Ok(())
    });
    tokio::select! {
        judged = &mut judging => judged,
        // The response may have arrived together with the end of the connection.
        _ = connection => judging.await,
    }
}
