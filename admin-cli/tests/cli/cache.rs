//! The fake node's `Cache` service.

use super::*;
use proto::admin::cache_server::Cache;

#[tonic::async_trait]
impl Cache for Node {
    async fn purge(&self, request: Request<PurgeCacheRequest>) -> Answer<WriteResult> {
        let request = request.into_inner();
        Ok(Response::new(self.write("cache.purge", &request.write, &request).await?))
    }
}
