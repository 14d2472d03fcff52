//! Lists and lifts suspensions of callers.

use super::{Admin, caller, write::Write};
use machine::{Command, Feature};
use pki::problem::Problem;
use proto::admin::{
    LiftSuspensionRequest, ListSuspensionsReply, ListSuspensionsRequest, Suspension, WriteResult,
    suspensions_server::Suspensions,
};
use std::cmp::Reverse;
use tonic::{Request, Response, Status};

#[tonic::async_trait]
impl Suspensions for Admin {
    async fn list(&self, request: Request<ListSuspensionsRequest>) -> Result<Response<ListSuspensionsReply>, Status> {
        caller(&request)?;
        let view = self.read().await?;
        let now = super::cluster::now(&view, self.raft());
        let lasting = view.registry.suspensions.iter().filter(|(_, one)| one.until > now);
        let mut suspensions: Vec<Suspension> = lasting
            .map(|(who, one)| Suspension {
                id: one.id,
                kind: who.kind().to_owned(),
                caller: who.to_string(),
                rule: one.rule.to_string(),
                since_ms: one.since.0,
                until_ms: one.until.0,
                node: one.node,
            })
            .collect();
        suspensions.sort_unstable_by_key(|one| Reverse(one.id));
        Ok(Response::new(ListSuspensionsReply { suspensions }))
    }

    async fn lift(&self, request: Request<LiftSuspensionRequest>) -> Result<Response<WriteResult>, Status> {
        let caller = caller(&request)?;
        let request = request.into_inner();
        let write = Write::new(request.write)?;
        self.raft().view().registry.require(Feature::Suspensions).map_err(Problem::from)?;
        let command = Command::LiftSuspension { id: request.id };
        Ok(Response::new(self.write(&caller, &write, command).await?.result()))
    }
}
