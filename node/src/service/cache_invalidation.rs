//! Cache invalidation between nodes: each node tells the others which URLs it has seen written to. This is best effort:
//! an unreachable node keeps serving its cached responses until they are stale or purged.

use gateway::{GatewayHandle, OutdatedUrl};
use metrics::counter;
use pki::{ask::ask_members, enrol::Registrar};
use proto::peer::{
    self, OutdateReply, OutdateRequest, stored_answers_client::StoredAnswersClient,
    stored_answers_server::StoredAnswers,
};
use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};
use tonic::{Request, Response, Status};

/// How long to wait for a node before sending the next batch to the others.
const PATIENCE: Duration = Duration::from_secs(1);
/// Maximum URLs in one message: more than any node sends.
const URLS_MAX: usize = 1_000;

/// Sends and receives cache invalidations. Clones share state.
#[derive(Clone, Default)]
pub struct CacheInvalidation(Arc<OnceLock<GatewayHandle>>);

impl CacheInvalidation {
    /// Sends invalidations to the other nodes for as long as the gateway runs.
    pub async fn tell(self, gateway: GatewayHandle, registrar: Registrar) {
        // The gateway only starts once.
        let _ = self.0.set(gateway.clone());
        loop {
            let urls = gateway.outdated().await;
            let count = urls.len() as u64;
            let url = |OutdatedUrl { host, path, query }| peer::OutdatedUrl { host, path, query };
            let request = &OutdateRequest { urls: urls.into_iter().map(url).collect() };
            let replies = ask_members(&registrar, PATIENCE, |channel| async move {
                let Some(channel) = channel else { return Ok(()) };
                StoredAnswersClient::new(channel).outdate(request.clone()).await.map(drop)
            });
            for _ in replies.await.iter().filter(|(_, reply)| reply.is_none()) {
                counter!(metric_names::CACHE_INVALIDATIONS_LOST_TOTAL).increment(count);
            }
        }
    }
}

#[tonic::async_trait]
impl StoredAnswers for CacheInvalidation {
    async fn outdate(&self, request: Request<OutdateRequest>) -> Result<Response<OutdateReply>, Status> {
        let urls = request.into_inner().urls;
        if urls.len() > URLS_MAX {
            return Err(Status::invalid_argument("too many URLs"));
        }
        if let Some(gateway) = self.0.get() {
            let url = |peer::OutdatedUrl { host, path, query }| OutdatedUrl { host, path, query };
            gateway.outdate(&urls.into_iter().map(url).collect::<Vec<_>>());
        }
        Ok(Response::new(OutdateReply {}))
    }
}
