//! Whether there is room for a request: the stage that spends limits, after it is known who calls and that they may,
//! and before anything is sent.
//!
//! All enforced limits of a route admit a request, or none of them is spent. Limits with `scope: node` are taken first,
//! from buckets of this node ([`locals`]), and put back if a limit of the cluster refuses; those of the cluster are
//! spent together, from allowances that the node holds, by [`allowances::admit`]. A warm request (its worker knows its slots,
//! and they hold tokens) does not wait, and shares no lock with another thread: the slots are in a map of the worker
//! ([`slots`]). If the node holds no tokens, the request waits for an allowance, for as long as the route says. Limits
//! in shadow are counted after that, and never refuse.
//!
//! [`resources::compile`] compiles the limits of a route, [`resources::subject`] says whom they count, and
//! [`allowances::Allowances`] gets tokens for the node.

mod fields;
mod kept;
mod local;
mod locals;
mod messages;
mod metered;
mod slots;
mod subjects;

pub(crate) use fields::{RateLimitStatus, is_rate_limit_field};
pub(crate) use kept::{NodeLimits, RouteLimits, WorkerLimits};
pub(crate) use messages::MessageLimits;
pub(crate) use metered::HeldCosts;

use super::{
    context::RequestContext,
    in_flight::{RevocationGuard, unless_cancelled},
    worker::Worker,
};
use access::{
    Stage,
    problem::{ProblemType, Rejection},
};
use allowances::TokenResult;
use kept::now;
use machine::Name;
use metered::CallAttempt;
use resources::{subject, subject::SubjectInputs};
use slots::SlotCharge;
use smallvec::SmallVec;
use std::{cell::Cell, slice};

/// What an exchange knows of its limits.
#[derive(Default)]
pub(crate) struct LimitState {
    /// Where it stands with each enforced limit of the route, once they were looked at.
    statuses: RateLimitStatuses,
    /// Which of them did not let it pass.
    stopped_by: Option<usize>,
    /// Which limits in shadow would not have: a bit each.
    shadowed: u64,
    /// How long it waited for tokens, in microseconds; only who finds nothing held does.
    pub(crate) waited_us: u64,
    /// Local time of the reading by which it was admitted; 0 if no limit of the cluster did that at once.
    pub(crate) admitted_us: u64,
}

type RateLimitStatuses = SmallVec<[RateLimitStatus; 2]>;
type SlotCharges = SmallVec<[SlotCharge; 4]>;

/// What became of an attempt.
enum ChargeResult {
    Admitted,
    /// This limit is used up, for so many microseconds.
    UsedUp {
        place: usize,
        retry_us: u64,
    },
    /// Nothing is held of some limit.
    Dry(SlotCharges),
    /// The node keeps as many buckets as it may.
    Crowded {
        place: usize,
    },
    /// A call reserves more of this limit than it ever has.
    Unfit {
        place: usize,
        cost: u64,
    },
}

/// Spends a request's limits, or refuses it. `guard` ends its waiting if its credential does.
pub(crate) async fn limit(
    context: &mut RequestContext,
    worker: &Worker,
    limits: &RouteLimits,
    traits: &SubjectInputs<'_>,
    guard: Option<&RevocationGuard>,
) -> Result<(), Rejection> {
    context.stage = Stage::Limit;
    if context.call.is_some() {
        return match metered::reserve(context, worker, limits, traits) {
            CallAttempt::Decided(decided) => decided,
            // Boxed for those who need not wait.
            CallAttempt::Waits(parts) => Box::pin(metered::wait(context, worker, limits, traits, parts, guard)).await,
        };
    }
    let limited = &mut context.limited;
    let mut attempt = Attempt { worker, limits, traits, held: SmallVec::new(), admitted_us: Cell::new(0) };
    let spent = match attempt.spend(&mut limited.statuses) {
        ChargeResult::Dry(parts) => {
            let began_us = worker.shared.clock.boot_us();
            // Boxed for those who need not wait.
            let mut waiting = Box::pin(worker.shared.settings.allowances.wait(&parts, limits.wait));
            let verdict = unless_cancelled(guard, waiting.as_mut()).await?;
            limited.waited_us = worker.shared.clock.boot_us().saturating_sub(began_us).max(1);
            attempt.judge(verdict, &parts, worker.shared.clock.boot_us(), &mut limited.statuses)
        }
        spent => spent,
    };
    if matches!(spent, ChargeResult::Admitted) {
        attempt.settle(true);
        limited.admitted_us = attempt.admitted_us.get();
        limited.shadowed = attempt.count_shadows();
        if limits.of_messages {
            context.messages = Some(MessageLimits::new(limits, traits));
        }
        return Ok(());
    }
    Err(refuse(&mut attempt, spent, limited))
}

/// What the client is told if a limit does not let its request pass.
#[cold]
fn refuse(attempt: &mut Attempt<'_>, spent: ChargeResult, limited: &mut LimitState) -> Rejection {
    let (worker, limits) = (attempt.worker, attempt.limits);
    let was_asked = !matches!(spent, ChargeResult::Unfit { .. });
    let (place, rejection) = match spent {
        ChargeResult::Admitted => (0, Rejection::new(ProblemType::LimitUnavailable, "admitted")),
        ChargeResult::Unfit { place, cost } => {
            limits.meter(place, |meter| &meter.refused);
            (place, metered::unfit(limits, place, cost))
        }
        ChargeResult::UsedUp { place, retry_us } => {
            limits.meter(place, |meter| &meter.refused);
            (place, Rejection::new(ProblemType::RateLimited, "used-up").retrying_after(fields::seconds(retry_us)))
        }
        ChargeResult::Dry(parts) => {
            let place = limits.dry(&parts, worker.shared.clock.boot_us());
            limits.meter(place, |meter| &meter.unavailable);
            (place, Rejection::new(ProblemType::LimitUnavailable, "no-allowance"))
        }
        ChargeResult::Crowded { place } => {
            limits.meter(place, |meter| &meter.unavailable);
            (place, Rejection::new(ProblemType::LimitUnavailable, "too-many-buckets"))
        }
    };
    attempt.settle(false);
    attempt.complete(was_asked.then_some(place), &mut limited.statuses);
    limited.stopped_by = Some(place);
    rejection
}

/// One request at its limits. What is only reserved when it is dropped goes back.
struct Attempt<'a> {
    worker: &'a Worker,
    limits: &'a RouteLimits,
    traits: &'a SubjectInputs<'a>,
    /// See [`LimitState::admitted_us`].
    admitted_us: Cell<u64>,
    /// Limits of this node, by their places, of which tokens are reserved, and whether in the bucket for all others.
    held: SmallVec<[(usize, bool); 2]>,
}

impl Attempt<'_> {
    fn spend(&mut self, statuses: &mut RateLimitStatuses) -> ChargeResult {
        let limits = self.limits;
        statuses.resize(limits.enforced.len(), RateLimitStatus::default());
        let mut subject = self.worker.scratch.lock();
        if !limits.locals.is_empty()
            && let Err(used_up) = self.reserve(&mut subject, statuses)
        {
            return used_up;
        }
        let mut parts = SlotCharges::new();
        for place in &limits.shared {
            let Some(limit) = limits.enforced.get(*place) else { continue };
            subject::encode(&limit.node.compiled.per, self.traits, &mut subject);
            if limits.shared.len() == 1
                && let Some(verdict) = limit.slots.with(&subject, |part| self.admit_alone(*place, part, statuses))
            {
                return verdict;
            }
            match limit.slots.find(&subject).or_else(|| limit.fetch(self.worker, &subject)) {
                Some(slot) => parts.push((slot, limits.cost)),
                None => return ChargeResult::Crowded { place: *place },
            }
        }
        drop(subject);
        if parts.is_empty() {
            return ChargeResult::Admitted;
        }
        // Read now and not before: by an older reading, what has expired since could be spent.
        let now_us = self.worker.shared.clock.boot_us();
        let verdict = allowances::admit(&parts, now_us);
        if matches!(verdict, TokenResult::Admitted { .. }) {
            self.admitted_us.set(now_us);
        }
        self.judge(verdict, &parts, now_us, statuses)
    }

    /// The way of nearly all requests: one limit of the cluster, whose slot is known. It counts no reference, because
    /// workers would fight over where that is counted.
    fn admit_alone(&self, place: usize, part: &mut SlotCharge, statuses: &mut RateLimitStatuses) -> ChargeResult {
        part.1 = self.limits.cost;
        let now_us = self.worker.shared.clock.boot_us();
        match allowances::admit(slice::from_ref(part), now_us) {
            TokenResult::Admitted { .. } => {
                self.admitted_us.set(now_us);
                if let Some(status) = statuses.get_mut(place) {
                    *status = RateLimitStatus::of_cluster(part.0.outlook(now_us));
                }
                ChargeResult::Admitted
            }
            verdict => self.judge(verdict, slice::from_ref(part), now_us, statuses),
        }
    }

    /// Says what a verdict means that was given at `now_us`, and where the request stands with the limits of the cluster.
    fn judge(
        &self,
        verdict: TokenResult,
        parts: &[SlotCharge],
        now_us: u64,
        statuses: &mut RateLimitStatuses,
    ) -> ChargeResult {
        for (place, (slot, _)) in self.limits.shared.iter().zip(parts) {
            if let Some(status) = statuses.get_mut(*place) {
                *status = RateLimitStatus::of_cluster(slot.outlook(now_us));
            }
        }
        match verdict {
            TokenResult::Admitted { .. } => ChargeResult::Admitted,
            TokenResult::Refused { retry_us } => {
                let place = self.limits.dry(parts, now_us);
                let limit = self.limits.enforced.get(place);
                let retry_us = limit.map_or(retry_us, |limit| fields::wait_us(&limit.node.compiled.rule, retry_us));
                if let Some(status) = statuses.get_mut(place) {
                    status.seconds = fields::seconds(retry_us).max(1);
                }
                ChargeResult::UsedUp { place, retry_us }
            }
            TokenResult::Dry => ChargeResult::Dry(parts.into()),
        }
    }

    /// Takes tokens of the limits of this node: of all of them, or of none that stay taken.
    fn reserve(&mut self, subject: &mut Vec<u8>, statuses: &mut RateLimitStatuses) -> Result<(), ChargeResult> {
        let limits = self.limits;
        // Nothing else can refuse it: no need to come back.
        let for_good = limits.enforced.len() == 1;
        for place in &limits.locals {
            let Some((limit, locals)) = limits.local(*place) else { continue };
            subject::encode(&limit.compiled.per, self.traits, subject);
            let (rule, now) = (limit.compiled.rule, now(self.worker, Some(limit.compiled.rule)));
            let taken = locals.reserve(rule, subject, limits.cost, now, for_good);
            let (left, seconds) = match &taken {
                Ok(reserved) => (reserved.left.tokens, reserved.left.more_us),
                Err(used_up) => (used_up.left.tokens, used_up.retry_us),
            };
            if let Some(status) = statuses.get_mut(*place) {
                *status = RateLimitStatus { left, seconds: fields::seconds(seconds).max(1) };
            }
            match taken {
                Ok(reserved) => {
                    if reserved.is_overflow {
                        limit.meter.overflowed.increment(1);
                    }
                    if !for_good {
                        self.held.push((*place, reserved.is_overflow));
                    }
                }
                Err(used_up) => return Err(ChargeResult::UsedUp { place: *place, retry_us: used_up.retry_us }),
            }
        }
        Ok(())
    }

    /// Ends the reservations.
    fn settle(&mut self, admitted: bool) {
        if self.held.is_empty() {
            return;
        }
        let mut subject = self.worker.scratch.lock();
        for (place, is_overflow) in self.held.drain(..) {
            if let Some((limit, locals)) = self.limits.local(place) {
                let now = now(self.worker, Some(limit.compiled.rule));
                subject::encode(&limit.compiled.per, self.traits, &mut subject);
                let cost = self.limits.cost;
                locals.settle(&subject, is_overflow, cost, if admitted { cost } else { 0 }, now);
            }
        }
    }

    /// Where a refused request stands with the limits that were not asked, or not in the end.
    #[cold]
    fn complete(&self, stopped_by: Option<usize>, statuses: &mut RateLimitStatuses) {
        let now = now(self.worker, None);
        let mut subject = self.worker.scratch.lock();
        for (place, (limit, status)) in self.limits.enforced.iter().zip(statuses.iter_mut()).enumerate() {
            if Some(place) == stopped_by {
                status.seconds = status.seconds.max(1);
                continue;
            }
            subject::encode(&limit.node.compiled.per, self.traits, &mut subject);
            *status = match &limit.node.locals {
                Some(locals) => {
                    let left = locals.left(limit.node.compiled.rule, &subject, now);
                    RateLimitStatus { left: left.tokens, seconds: fields::seconds(left.more_us).max(1) }
                }
                None => {
                    let known = limit.slots.find(&subject);
                    // One that another limit has refused gets no bucket: a flood would make many.
                    let fetch = || stopped_by.is_none().then(|| limit.fetch(self.worker, &subject)).flatten();
                    RateLimitStatus::of_cluster(known.or_else(fetch).map_or(0, |slot| slot.outlook(now.us)))
                }
            };
        }
    }

    /// Counts an admitted request in the limits that are in shadow; says which of them would have refused it.
    fn count_shadows(&self) -> u64 {
        let mut shadowed = 0;
        if self.limits.shadow.is_empty() {
            return shadowed;
        }
        let mut subject = self.worker.scratch.lock();
        for (place, limit) in self.limits.shadow.iter().enumerate() {
            subject::encode(&limit.node.compiled.per, self.traits, &mut subject);
            if limit.would_refuse(self.worker, self.limits, &subject) {
                limit.node.meter.refused.increment(1);
                shadowed |= 1 << place.min(63);
            }
        }
        shadowed
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        self.settle(false);
    }
}

impl LimitState {
    /// Where the exchange stands with the enforced limits of its route; nothing if they were not looked at.
    pub(crate) fn statuses(&self) -> &[RateLimitStatus] {
        &self.statuses
    }

    /// The limit that decided, or came nearest to it, and what was left of it.
    pub(crate) fn decided_by<'l>(&self, limits: &'l RouteLimits) -> Option<(&'l Name, u64)> {
        let nearest = || self.statuses.iter().enumerate().min_by_key(|(_, status)| status.left);
        let place = self.stopped_by.or_else(|| nearest().map(|(place, _)| place))?;
        let limit = limits.enforced.get(place)?;
        Some((&limit.node.compiled.name, self.statuses.get(place)?.left))
    }

    /// Whether a limit in shadow would have refused it.
    pub(crate) const fn is_shadowed(&self) -> bool {
        self.shadowed != 0
    }

    /// The limits in shadow that would have refused it.
    pub(crate) fn shadowed_by<'l>(&self, limits: &'l RouteLimits) -> impl Iterator<Item = &'l Name> {
        let shadowed = self.shadowed;
        let is_among = move |place: usize| shadowed >> place.min(63) & 1 == 1;
        let limits = limits.shadow.iter().enumerate().filter(move |(place, _)| is_among(*place));
        limits.map(|(_, limit)| &limit.node.compiled.name)
    }
}

impl RateLimitStatus {
    /// Of a limit of the cluster, by what the node knows: see [`fields`].
    const fn of_cluster(tokens: u64) -> Self {
        Self { left: tokens, seconds: if tokens > 0 { 1 } else { 0 } }
    }
}
