//! The fake node's `Audit` service.

use super::*;
use proto::admin::audit_server::Audit;

#[tonic::async_trait]
impl Audit for Node {
    type ReadStream = BoxStream<'static, Result<AuditEntry, Status>>;

    async fn read(&self, request: Request<ReadAuditRequest>) -> Answer<Self::ReadStream> {
        let request = request.into_inner();
        self.gate("audit.read", None, &request).await?;
        let entry = |number: u64| AuditEntry {
            number,
            at_ms: NOW_MS,
            actor: "admin".into(),
            action: "key.create".into(),
            subject: format!("key k{number}"),
            from_revision: (number > 1).then_some(number + 4),
            to_revision: number + 5,
            ..AuditEntry::default()
        };
        // Two entries per call, so `--follow` must call again to see more.
        let entries = [request.after + 1, request.after + 2].map(|number| Ok(entry(number)));
        Ok(Response::new(stream::iter(entries).boxed()))
    }

    async fn policy(&self, request: Request<AuditPolicyRequest>) -> Answer<AuditPolicyReply> {
        self.gate("audit.policy", None, request.get_ref()).await?;
        Ok(Response::new(AuditPolicyReply { cluster: "c1".into(), revision: 9, at_ms: NOW_MS, ..Default::default() }))
    }

    async fn who_could(&self, request: Request<WhoCouldRequest>) -> Answer<WhoCouldReply> {
        self.gate("audit.who_could", None, request.get_ref()).await?;
        let callers = vec![RouteCaller {
            consumer: "acme".into(),
            methods: vec!["GET".into()],
            depends: vec!["POST".into()],
            by: vec!["api_key".into()],
            keys: vec!["k1".into(), "k2".into()],
            deleted: false,
        }];
        let tokens = vec![TokenRole { role: "staff".into(), methods: vec!["GET".into()], depends: Vec::new() }];
        Ok(Response::new(WhoCouldReply { callers, tokens, ..Default::default() }))
    }
}
