//! The one question before a decision that depends on who is running: which members have reported since now? A node
//! counts as reachable for seconds after it has died, so that is not evidence enough.

use crate::{
    handle::ReadError,
    node::Node,
    status::{Observation, Observed},
};
use futures::future::BoxFuture;
use machine::member::NodeId;
use std::collections::BTreeSet;
use tokio::time::{Instant, sleep};

/// The result of [`crate::Handle::roll_call`].
#[derive(Clone, Debug)]
pub struct RollCall {
    /// The leader, and the members that have reported since the call and enforce the log as it was then.
    pub present: BTreeSet<NodeId>,
    /// The leader's information at the end of the call.
    pub observation: Observation,
}

impl Node {
    /// See [`crate::Handle::roll_call`].
    pub(crate) fn roll_call(&self) -> BoxFuture<'_, Result<RollCall, ReadError>> {
        Box::pin(self.await_reports())
    }

    async fn await_reports(&self) -> Result<RollCall, ReadError> {
        let (index, pause) = (self.observe().await?.last_index, self.timing.report / 8);
        // A report that arrives earlier may have been sent before the call.
        sleep(pause * 2).await;
        let began = Instant::now();
        loop {
            sleep(pause).await;
            let waited = began.elapsed();
            let observation = self.observe().await?;
            let is_present = |member: &&Observed| {
                member.enforced >= index
                    && member.silent_ms.is_some_and(|silent| u128::from(silent) < waited.as_millis())
            };
            let (present, absent): (Vec<_>, Vec<_>) =
                observation.members.iter().filter(|member| member.reachable).partition(is_present);
            // A new leader has not heard from every member yet, and assumes that each has a lease.
            let unheard =
                observation.members.iter().filter(|member| member.silent_ms.is_none() && member.authority_ms > Some(0));
            let is_complete = !absent.into_iter().chain(unheard).any(|member| self.is_eligible(member.node));
            if is_complete || waited >= self.timing.silence {
                let present = present.iter().map(|member| member.node).chain([observation.leader]).collect();
                return Ok(RollCall { present, observation });
            }
        }
    }
}
