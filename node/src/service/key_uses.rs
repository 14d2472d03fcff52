//! Reports when key secrets were last presented to any node. The node that receives the query asks the others. Each
//! node knows the minute of the uses since its last start. Only their [`days`] are replicated.

pub(crate) mod days;

use crate::service::local_gateway::LocalGateway;
use admin::{KeyUseSource, NodeKeyUse};
use bytes::Bytes;
use futures::future::BoxFuture;
use gateway::KeyUseReport;
use machine::{Name, key::SecretHash};
use pki::ask::ask_members;
use proto::peer::{KeyUsesReply, KeyUsesRequest, SecretUse, key_uses_client::KeyUsesClient, key_uses_server::KeyUses};
use std::{fmt, sync::Arc, time::Duration};
use tokio::sync::Mutex;
use tonic::{Request, Response, Status, transport::Channel};

/// Timeout for each node. A slower node is reported as unknown.
const PATIENCE: Duration = Duration::from_secs(2);
/// Timeout for a node that is asked to record its uses, which takes a pass over all keys and a write.
const RECORD_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum secrets in one query. A key has at most two.
const SECRETS_MAX: usize = 16;

/// Queries the gateways of all nodes. Clones share state.
#[derive(Clone)]
pub struct KeyUseReader {
    local: LocalGateway,
    /// Held during a pass over all keys that an operator has asked for.
    recording: Arc<Mutex<()>>,
}

impl KeyUseReader {
    pub(crate) fn new(local: LocalGateway) -> Self {
        Self { local, recording: Arc::default() }
    }

    async fn record_on(&self, channel: Option<Channel>) -> Result<(), Status> {
        if let Some(channel) = channel {
            let request = KeyUsesRequest { secrets: Vec::new(), record: true };
            return KeyUsesClient::new(channel).report(request).await.map(drop);
        }
        let _turn = self.recording.lock().await;
        days::record(&self.local, None).await.map_err(|error| Status::unavailable(error.to_string()))
    }

    fn own(&self, secrets: &[SecretHash]) -> Result<KeyUseReport, Status> {
        let gateway = self.local.running().ok_or_else(|| Status::unavailable("the gateway is not running yet"))?;
        Ok(gateway.key_uses(secrets))
    }

    async fn of(&self, channel: Option<Channel>, secrets: &[SecretHash]) -> Result<KeyUseReport, Status> {
        let Some(channel) = channel else { return self.own(secrets) };
        let secrets = secrets.iter().map(|secret| Bytes::copy_from_slice(&secret.0)).collect();
        let reply = KeyUsesClient::new(channel).report(KeyUsesRequest { secrets, record: false }).await?.into_inner();
        let used = reply.uses.iter().map(|one| one.ago_ms.map(Duration::from_millis)).collect();
        Ok(KeyUseReport { known: Duration::from_millis(reply.known_ms), used })
    }
}

impl fmt::Debug for KeyUseReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("KeyUseReader")
    }
}

impl KeyUseSource for KeyUseReader {
    fn ask(&self, secrets: Vec<SecretHash>) -> BoxFuture<'static, Vec<NodeKeyUse>> {
        let this = self.clone();
        Box::pin(async move {
            let reports = ask_members(&this.local.registrar, PATIENCE, |channel| this.of(channel, &secrets)).await;
            let nodes = reports.into_iter().map(|(member, report)| {
                let report = report.filter(|report| report.used.len() == secrets.len());
                let known = report.map(|report| (report.known, report.used));
                NodeKeyUse { node: member.id, name: member.name.clone(), known }
            });
            nodes.collect()
        })
    }

    fn record(&self) -> BoxFuture<'static, Vec<Name>> {
        let this = self.clone();
        Box::pin(async move {
            let replies = ask_members(&this.local.registrar, RECORD_TIMEOUT, |channel| this.record_on(channel)).await;
            replies.into_iter().filter(|(_, reply)| reply.is_none()).map(|(member, _)| member.name.clone()).collect()
        })
    }
}

#[tonic::async_trait]
impl KeyUses for KeyUseReader {
    async fn report(&self, request: Request<KeyUsesRequest>) -> Result<Response<KeyUsesReply>, Status> {
        let KeyUsesRequest { secrets, record } = request.into_inner();
        if record {
            self.record_on(None).await?;
            return Ok(Response::new(KeyUsesReply::default()));
        }
        let secrets = secrets.iter().take(SECRETS_MAX).map(|secret| <[u8; 32]>::try_from(&**secret).map(SecretHash));
        let secrets: Vec<SecretHash> =
            secrets.collect::<Result<_, _>>().map_err(|_| Status::invalid_argument("a hash must have 32 bytes"))?;
        let KeyUseReport { known, used } = self.own(&secrets)?;
        let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let uses = used.into_iter().map(|ago| SecretUse { ago_ms: ago.map(ms) }).collect();
        Ok(Response::new(KeyUsesReply { known_ms: ms(known), uses }))
    }
}
