//! Looks up the names of other nodes before they are needed. Otherwise a follower would first ask for another follower's
//! address in an election, and a failed leader could not be replaced while the name servers are down.

use machine::member::NodeId;
use resolver::RemoteHost;
use std::{collections::BTreeSet, time::Duration};
use tokio::time::sleep;

/// How often the members are checked for a new address.
const INTERVAL: Duration = Duration::from_secs(1);
/// The checks between two lookups of all names.
const CHECKS_PER_LOOKUP: u32 = 60;

/// Runs until the node stops. A voter may come to lead every member. Other nodes need only the voters.
pub(super) async fn keep(raft: raft::Handle, own: NodeId) {
    let mut known = BTreeSet::new();
    loop {
        for _ in 0..CHECKS_PER_LOOKUP {
            let (view, voters) = (raft.view(), raft.voters());
            let others = view.registry.members.values().filter(|member| member.id != own);
            for member in others.filter(|member| voters.contains(&own) || voters.contains(&member.id)) {
                if let Some((host, _)) = member.address.rsplit_once(':')
                    && known.insert(host.to_owned())
                    && let Some(name) = RemoteHost::node(host).name()
                {
                    name.want();
                }
            }
            drop(view);
            sleep(INTERVAL).await;
        }
        known.clear();
    }
}
