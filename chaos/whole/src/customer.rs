//! A node's side of the customer whose rejections are judged.

use super::{
    admin::{name, operator, put, request},
    seat::{Seat, lock},
};
use allowances::{Clock as _, TokenResult, reserve};
use machine::{
    Command, Outcome, Wall,
    allowance::BucketId,
    limit::{Quota, Rule},
};
use raft::{Fence, Handle};
use std::time::Duration;

const LIMIT: &str = "sold";

/// One call of the customer.
#[derive(Clone, Copy)]
pub(super) struct PlannedCall {
    pub(super) reserves: u64,
    pub(super) costs: u64,
    pub(super) lasts_ms: u64,
}

/// How a call has ended.
pub(super) struct CallOutcome {
    pub(super) ended: Wall,
    /// A rejection has its wait in milliseconds, unless the limit was unavailable.
    pub(super) verdict: Result<(), Option<u64>>,
}

/// Creates the customer's quota on all nodes.
pub(super) async fn sell(seat: &Seat, handle: &Handle, quota: Quota) {
    while let Some(actor) = operator() {
        let validated_against = handle.view().registry.resources_revision;
        let command = Command::ApplyResources { validated_against, changes: vec![put(LIMIT, Rule::Quota(quota))] };
        let fence = Fence::Within(seat.cluster.lease * 4);
        let written = handle.propose(request(&seat.cluster, handle), actor, command, fence).await;
        if written.is_ok_and(|written| matches!(written.outcome, Outcome::Done { .. })) {
            break;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    *lock(&seat.cluster.last_call) = Some(CallOutcome { ended: handle.time().wall, verdict: Ok(()) });
}

/// Makes a call, and records its outcome.
pub(super) async fn call(seat: &Seat, handle: &Handle, call: PlannedCall) {
    let verdict = reserve_and_settle(seat, handle, call).await.map_err(|verdict| match verdict {
        TokenResult::Refused { retry_us } => Some(retry_us / 1_000),
        TokenResult::Admitted { .. } | TokenResult::Dry => None,
    });
    *lock(&seat.cluster.last_call) = Some(CallOutcome { ended: handle.time().wall, verdict });
}

async fn reserve_and_settle(seat: &Seat, handle: &Handle, call: PlannedCall) -> Result<(), TokenResult> {
    let (allowances, id) = (handle.allowances(), BucketId { limit: name(LIMIT), subject: b"acme".as_slice().into() });
    let amount = handle.view().registry.limits.get(&id.limit).ok_or(TokenResult::Dry)?.rule.burst();
    let parts = [(allowances.slot(&id, amount).ok_or(TokenResult::Dry)?, call.reserves)];
    let reservations = match reserve(&parts, seat.clock.boot_us()) {
        Err(TokenResult::Dry) => allowances.wait_reserving(&parts, allowances.outage().patience()).await,
        decided => decided,
    };
    for reservation in reservations? {
        tokio::time::sleep(Duration::from_millis(call.lasts_ms)).await;
        reservation.settle(call.costs, seat.clock.boot_us());
    }
    Ok(())
}
