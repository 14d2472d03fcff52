//! A write succeeds only if its fence leaves no node pending. Its response is needed in any case, because it may hold
//! the only copy of a new key. So the client returns the response and records the fence, and [`checked`] yields the
//! failure once the command has printed or stored its result.

use crate::exit::{Exit, Failure};
use crate::render::Printer;
use proto::admin::cluster_client::ClusterClient;
use proto::admin::{self, FenceNode, WriteOptions, WriteProgressReply, WriteProgressRequest, WriteResult};
use std::cell::RefCell;
use std::convert::Infallible;
use std::time::Duration;
use tonic::transport::Channel;

/// How long a write takes before it says what it waits for, and the interval at which it then asks again.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

tokio::task_local! {
    /// The newest fenced write of the enclosing [`checked`]. Terraform runs several of those at once on one client.
    static LAST_FENCED: RefCell<WriteResult>;
}

/// The response to a write.
pub trait WriteReply {
    /// Its revision and fence.
    fn write_result(&self) -> Option<&WriteResult>;
}

impl WriteReply for WriteResult {
    fn write_result(&self) -> Option<&WriteResult> {
        Some(self)
    }
}

macro_rules! write_replies {
    ($($reply:ident),*) => {
        $(impl WriteReply for admin::$reply {
            fn write_result(&self) -> Option<&WriteResult> {
                self.result.as_ref()
            }
        })*
    };
}

write_replies! {
    AcceptDateReply, AddSuspensionReply, ApplyReply, CaRotateReply, ConsumerReply, CreateJoinTokenReply, CreateKeyReply,
    CreateOperatorReply, EraseConsumerReply, FinalizeUpgradeReply, FinishRotationReply, ImportKeysReply,
    RenewOperatorReply, ReportAddressesReply, RevokeTokensReply
}

/// Runs a command. Also returns a failure if one of its writes is not known to be in force on every node.
pub async fn checked<T>(command: impl Future<Output = T>) -> (T, Option<Failure>) {
    let run = async { (command.await, LAST_FENCED.with(|last| failure(&last.borrow()))) };
    LAST_FENCED.scope(RefCell::default(), run).await
}

/// Records a write's fence. It replaces the previous one, because a node that enforces a write enforces all before it.
pub(super) fn record(reply: &impl WriteReply) {
    if let Some(result) = reply.write_result().filter(|result| !result.fence.is_empty()) {
        // The renewal of the operator's certificate is part of no command.
        let _ = LAST_FENCED.try_with(|last| last.replace(result.clone()));
    }
}

fn failure(result: &WriteResult) -> Option<Failure> {
    let name = |node: &FenceNode| crate::members::name(node.node, &node.name);
    let pending: Vec<String> = result.fence.iter().filter(|node| node.is_pending()).map(name).collect();
    if pending.is_empty() {
        return None;
    }
    let message = format!(
        "revision {} is committed, but {} did not confirm it in time, and may still use the previous state",
        result.revision,
        pending.join(", ")
    );
    let hint = "the change takes effect within one lease, so keep its result and do not create anything again; \
                `quoratectl cluster status` shows each node's progress";
    Some(Failure::new(Exit::Unreachable, "fence_pending", message, hint))
}

/// Says what the write with these options waits for, whenever that changes. Never resolves.
pub(super) async fn show_progress(printer: Option<Printer>, channel: Channel, write: WriteOptions) -> Infallible {
    let Some(printer) = printer else { std::future::pending::<!>().await };
    let request =
        WriteProgressRequest { request_random: write.request_random, request_issued_ms: write.request_issued_ms };
    let (mut client, mut shown) = (ClusterClient::new(channel), WriteProgressReply::default());
    loop {
        tokio::time::sleep(PROGRESS_INTERVAL).await;
        // An older node lacks the method, and the write itself reports every other error.
        let Ok(progress) = client.write_progress(request.clone()).await else { continue };
        let progress = progress.into_inner();
        if progress.revision > 0 && progress != shown {
            printer.notice(&waiting(&progress));
            shown = progress;
        }
    }
}

fn waiting(WriteProgressReply { revision, waiting_for }: &WriteProgressReply) -> String {
    let what = match waiting_for.as_slice() {
        [] => "the leases of earlier processes to expire".to_owned(),
        [one] => format!("{one} to confirm it, or for its lease to expire"),
        several => format!("{} to confirm it, or for their leases to expire", several.join(", ")),
    };
    format!("Revision {revision} is committed; waiting for {what}.")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a command fails whose writes left node 1 in these states. An empty state is a write without a fence.
    async fn fails(states: &[&str]) -> bool {
        let command = async {
            for state in states {
                let node = FenceNode { node: 1, state: (*state).to_owned(), name: String::new() };
                let fence = if state.is_empty() { Vec::new() } else { vec![node] };
                record(&WriteResult { fence, ..WriteResult::default() });
                tokio::task::yield_now().await;
            }
        };
        checked(command).await.1.is_some()
    }

    #[tokio::test]
    async fn the_last_fence_of_each_command_decides() {
        let failed = tokio::join!(
            fails(&["pending", "applied"]),
            fails(&["applied", "pending", ""]),
            fails(&["serving_isolated"]),
            fails(&["of_a_later_release"]),
            fails(&[""]),
        );
        assert_eq!(failed, (false, true, false, true, false));
    }
}
