//! Queries all nodes of the cluster at once.

use crate::enrol::Registrar;
use futures::future::join_all;
use machine::member::Member;
use std::{sync::Arc, time::Duration};
use tokio::time::timeout;
use tonic::{Status, transport::Channel};

/// Calls `ask` for each member, with a channel to it, or with `None` for this node. The reply is `None` for a member
/// that fails or does not respond within `time_max`.
pub async fn ask_members<T, F: Future<Output = Result<T, Status>>>(
    registrar: &Registrar,
    time_max: Duration,
    ask: impl Fn(Option<Channel>) -> F,
) -> Vec<(Arc<Member>, Option<T>)> {
    let members: Vec<Arc<Member>> = registrar.raft().view().registry.members.values().cloned().collect();
    let ask = &ask;
    let replies = members.into_iter().map(|member| async move {
        let asking = async {
            let channel = if member.id == registrar.node { None } else { Some(registrar.dial(&member).await?) };
            ask(channel).await
        };
        let reply = timeout(time_max, asking).await.ok().and_then(Result::ok);
        (member, reply)
    });
    join_all(replies).await
}
