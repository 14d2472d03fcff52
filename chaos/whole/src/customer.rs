//! A node's side of the customer whose rejections are judged.

use super::{
    admin::{name, operator, put, request},
    seat::{Seat, lock},
};
use allowances::{Clock as _, NoPlace, TakenPlace, TokenResult, reserve};
use machine::{
    Command, Outcome, Wall,
    adjustment::{AdjustmentAction, LimitAdjustment},
    allowance::BucketId,
    consumer::ConsumerSpec,
    limit::{Quota, Rule},
    plan::{ConsumerPart, LimitPlans, LimitSource as _},
    resource::Change,
};
use raft::{Fence, Handle};
use std::time::Duration;
use tokio::{sync::Notify, time::Instant};

const CUSTOMER: &str = "buyer";
const QUOTA: &str = "sold";
const PLACES: &str = "seats";

/// One write of the operator. Repeating it changes nothing.
#[derive(Clone, Copy)]
pub(super) enum Sale {
    /// The plan `pro` doubles the quota.
    PlannedQuota(Quota),
    Plan {
        is_pro: bool,
    },
    Credit {
        amount: u64,
        order: u32,
    },
    Places(u64),
}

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
    pub(super) decision: Decision,
}

/// What a node has told the customer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Decision {
    Admitted,
    /// With the wait that it names, in milliseconds.
    Rejected(Option<u64>),
    Unavailable,
}

/// Makes a write, and waits until all nodes enforce it.
pub(super) async fn sell(seat: &Seat, handle: &Handle, sale: &Sale) {
    while let Some(actor) = operator() {
        let command = sale.command(handle.view().registry.resources_revision);
        let fence = Fence::Within(seat.cluster.lease * 4);
        let written = handle.propose(request(&seat.cluster, handle), actor, command, fence).await;
        if written.is_ok_and(|written| matches!(written.outcome, Outcome::Done { .. })) {
            break;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    tell(seat, handle, Decision::Admitted);
}

/// Makes a call, and records its outcome.
pub(super) async fn call(seat: &Seat, handle: &Handle, call: PlannedCall) {
    let decision = match reserve_and_settle(seat, handle, call).await {
        Ok(()) => Decision::Admitted,
        Err(TokenResult::Refused { retry_us }) => {
            Decision::Rejected((retry_us != u64::MAX).then_some(retry_us / 1_000))
        }
        Err(TokenResult::Admitted { .. } | TokenResult::Dry) => Decision::Unavailable,
    };
    tell(seat, handle, decision);
}

/// Asks for a place, and records the outcome.
pub(super) async fn enter(seat: &Seat, handle: &Handle, places: u64, leave: &Notify) {
    match take_place(seat, handle, places).await {
        Ok(_place) => {
            tell(seat, handle, Decision::Admitted);
            leave.notified().await;
        }
        Err(NoPlace::Full) => tell(seat, handle, Decision::Rejected(None)),
        Err(NoPlace::Unavailable) => tell(seat, handle, Decision::Unavailable),
    }
}

async fn take_place(seat: &Seat, handle: &Handle, places: u64) -> Result<TakenPlace, NoPlace> {
    let allowances = handle.allowances();
    let slot = allowances.slot(&bucket(PLACES), places).ok_or(NoPlace::Unavailable)?;
    match slot.take_place(places, seat.clock.boot_us()) {
        Some(place) => Ok(place),
        None => allowances.wait_for_place(&slot, places, Instant::now() + allowances.outage().patience()).await,
    }
}

async fn reserve_and_settle(seat: &Seat, handle: &Handle, call: PlannedCall) -> Result<(), TokenResult> {
    let (allowances, id) = (handle.allowances(), bucket(QUOTA));
    let subject = handle.view().registry.subject_limit(&id, handle.time().wall, None);
    let amount = subject.ok_or(TokenResult::Dry)?.limit.rule.burst();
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

fn tell(seat: &Seat, handle: &Handle, decision: Decision) {
    *lock(&seat.cluster.last_call) = Some(CallOutcome { ended: handle.time().wall, decision });
}

fn bucket(limit: &str) -> BucketId {
    BucketId { limit: name(limit), subject: CUSTOMER.as_bytes().into() }
}

impl Sale {
    fn command(self, validated_against: u64) -> Command {
        let change = match self {
            Self::Places(places) => put(PLACES, Rule::InFlight(places)),
            Self::PlannedQuota(quota) => {
                let plans = LimitPlans {
                    rules: [(name("pro"), Rule::Quota(Quota { amount: 2 * quota.amount, ..quota }))].into(),
                    plan_attribute: Some(name("plan")),
                    day_attribute: None,
                    consumer_part: Some(ConsumerPart::Name(0)),
                    thresholds: 0,
                    windows_kept: 1,
                };
                let bytes = br#"{"per":"consumer"}"#.as_slice().into();
                Change::PutPlannedLimit { name: name(QUOTA), bytes, rule: Rule::Quota(quota), plans: plans.into() }
            }
            Self::Plan { is_pro } => {
                let attributes = [(name("plan"), if is_pro { "pro" } else { "free" }.to_owned())].into();
                Change::PutConsumer {
                    name: name(CUSTOMER),
                    spec: ConsumerSpec { attributes, ..ConsumerSpec::default() },
                }
            }
            Self::Credit { amount, order } => {
                let action = AdjustmentAction::Credit { amount, id: Some(order.to_string()) };
                let (bucket, subject, consumer) = (bucket(QUOTA), CUSTOMER.to_owned(), Some(name(CUSTOMER)));
                return Command::AdjustLimit(Box::new(LimitAdjustment { bucket, subject, consumer, action }));
            }
        };
        Command::ApplyResources { validated_against, changes: vec![change] }
    }
}
