//! Reports when key secrets were last presented to any node. The node that receives the query asks the others. Uses are
//! neither replicated nor persisted, so each node only knows those since its last start.

use crate::service::local_gateway::LocalGateway;
use admin::{KeyUseSource, NodeKeyUse};
use bytes::Bytes;
use futures::future::BoxFuture;
use gateway::KeyUseReport;
use machine::key::SecretHash;
use pki::ask::ask_members;
use proto::peer::{KeyUsesReply, KeyUsesRequest, SecretUse, key_uses_client::KeyUsesClient, key_uses_server::KeyUses};
use std::{fmt, time::Duration};
use tonic::{Request, Response, Status, transport::Channel};

/// Timeout for each node. A slower node is reported as unknown.
const PATIENCE: Duration = Duration::from_secs(2);
/// Maximum secrets in one query. A key has at most two.
const SECRETS_MAX: usize = 16;

/// Queries the gateways of all nodes. Clones share state.
#[derive(Clone)]
pub struct KeyUseReader {
    local: LocalGateway,
}

impl KeyUseReader {
    pub(crate) const fn new(local: LocalGateway) -> Self {
        Self { local }
    }

    fn own(&self, secrets: &[SecretHash]) -> Result<KeyUseReport, Status> {
        let gateway = self.local.running().ok_or_else(|| Status::unavailable("the gateway is not running yet"))?;
        Ok(gateway.key_uses(secrets))
    }

    async fn of(&self, channel: Option<Channel>, secrets: &[SecretHash]) -> Result<KeyUseReport, Status> {
        let Some(channel) = channel else { return self.own(secrets) };
        let secrets = secrets.iter().map(|secret| Bytes::copy_from_slice(&secret.0)).collect();
        let reply = KeyUsesClient::new(channel).report(KeyUsesRequest { secrets }).await?.into_inner();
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
}

#[tonic::async_trait]
impl KeyUses for KeyUseReader {
    async fn report(&self, request: Request<KeyUsesRequest>) -> Result<Response<KeyUsesReply>, Status> {
        let secrets = request.into_inner().secrets;
        let secrets = secrets.iter().take(SECRETS_MAX).map(|secret| <[u8; 32]>::try_from(&**secret).map(SecretHash));
        let secrets: Vec<SecretHash> =
            secrets.collect::<Result<_, _>>().map_err(|_| Status::invalid_argument("a hash must have 32 bytes"))?;
        let KeyUseReport { known, used } = self.own(&secrets)?;
        let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let uses = used.into_iter().map(|ago| SecretUse { ago_ms: ago.map(ms) }).collect();
        Ok(Response::new(KeyUsesReply { known_ms: ms(known), uses }))
    }
}
