//! A request's path through a simulated node, in the steps of a real worker: clock, lease, View, tokens. The worker may
//! pause between any two steps while the rest of the process continues.

use super::{
    mutation::Mutation,
    node::{ALLOWANCE_WAIT_US, Context, Node, Wake},
    trace::Admit,
};
use machine::{allowance::BucketId, bucket::AllowanceId};
use session::local_tokens::{self, Slot, TokenResult};
use std::sync::Arc;

/// The wake-up latency of the task that requests allowances.
const ASK_DELAY_US: u64 = 20;

/// A request in progress on a node.
#[derive(Clone, Debug)]
pub struct Request {
    /// The process that accepted it.
    pub process: u64,
    /// Real time at which it started.
    pub started_us: u64,
    /// The buckets that it counts against.
    pub combination: Vec<BucketId>,
    /// Whether its route serves without a lease.
    serves_isolated: bool,
    /// Whether its route cannot use implicit shares.
    pub(super) needs_slot: bool,
    stage: Stage,
    now_us: u64,
    view: u64,
    leased: bool,
    /// The local time at which it stops waiting for tokens; `None` until it has to wait.
    pub(super) gives_up_us: Option<u64>,
    /// A one-time pause before the worker takes tokens.
    stops_us: Option<u64>,
    /// A one-time pause between the first limit and the next.
    halts_us: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Clock,
    Lease,
    View,
    Spend,
}

impl Request {
    /// A request that starts now.
    pub const fn new(process: u64, started_us: u64, combination: Vec<BucketId>, serves_isolated: bool) -> Self {
        Self {
            process,
            started_us,
            combination,
            serves_isolated,
            needs_slot: false,
            stage: Stage::Clock,
            now_us: 0,
            view: 0,
            leased: false,
            gives_up_us: None,
            stops_us: None,
            halts_us: None,
        }
    }

    /// Makes the worker pause before it takes tokens.
    pub const fn stopping(mut self, stops_us: u64) -> Self {
        self.stops_us = Some(stops_us);
        self
    }

    /// Makes the worker pause after it has taken tokens from the first limit.
    pub const fn halting(mut self, halts_us: u64) -> Self {
        self.halts_us = Some(halts_us);
        self
    }
}

/// A request that has taken tokens from its first limit.
#[derive(Debug)]
pub(super) struct Halfway {
    request: Request,
    taken: local_tokens::TakenTokens,
    spent: Spending,
}

/// The source of a spent token: an allowance, or a share with its tenancy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// An allowance.
    Allowance(AllowanceId),
    /// A standing share.
    Share(AllowanceId, u32),
}

/// Sources by bucket.
pub type Spending = Vec<(BucketId, Source)>;

/// A slot's observable state, compared before and after a request.
struct Seen {
    held: Vec<local_tokens::HeldAllowance>,
    shares: Vec<local_tokens::HeldShare>,
}

impl Seen {
    fn of(slot: &Slot, now_us: u64) -> Self {
        Self { held: slot.held(), shares: slot.held_standing().into_iter().chain(slot.held_share(now_us)).collect() }
    }

    /// The source that was spent from since this observation.
    fn spent(&self, slot: &Slot, now_us: u64) -> Option<(BucketId, Source)> {
        let after = Self::of(slot, now_us);
        let changed = after.held.iter().find(|held| self.held.iter().all(|old| old != *held));
        let allowance = changed.map(|held| Source::Allowance(held.allowance));
        let used = |share: &local_tokens::HeldShare| {
            self.shares.iter().all(|old| (old.share, old.used) != (share.share, share.used))
        };
        let share = after.shares.iter().copied().find(used).map(|share| Source::Share(share.share, share.tenancy));
        allowance.or(share).map(|source| (slot.id().clone(), source))
    }
}

impl Node {
    /// Runs a request through the worker's steps, in order: clock, lease, View, spend. It may stall between any two
    /// while the rest of the process continues.
    pub fn go_on(&mut self, mut request: Request, context: &mut Context<'_>) {
        let view_first = context.mutation == Some(Mutation::ViewBeforeLease);
        loop {
            match request.stage {
                Stage::Clock => {
                    request.now_us = match context.mutation {
                        Some(Mutation::CachedClock) => self.cached_us,
                        _ => self.now(context),
                    };
                    if view_first {
                        request.view = self.view;
                    }
                    request.stage = Stage::Lease;
                }
                Stage::Lease => {
                    request.leased = if view_first {
                        // The bug as it would really occur: first the View, then the clock and the lease.
                        self.lease.is_valid(self.now(context))
                    } else {
                        self.lease.is_valid(request.now_us)
                    };
                    if !request.leased && !request.serves_isolated {
                        context.trace.isolated += 1;
                        if request.gives_up_us.is_some() {
                            let parts = self.parts(&request.combination, self.now(context));
                            self.tokens.done_waiting(&parts);
                        }
                        return;
                    }
                    request.stage = Stage::View;
                }
                Stage::View => {
                    if !view_first {
                        request.view = self.view;
                    }
                    request.stage = Stage::Spend;
                }
                Stage::Spend => return self.spend(request, context),
            }
            if request.stage == Stage::Spend
                && let Some(delay_us) = request.stops_us.take()
            {
                context.later.push((delay_us, Wake::Request(request)));
                return;
            }
            if context.random.chance(self.stalls) {
                let delay_us = context.random.between(1_000, 3_000_000);
                context.later.push((delay_us, Wake::Request(request)));
                return;
            }
        }
    }

    fn spend(&mut self, mut request: Request, context: &mut Context<'_>) {
        if self.initial.crowd.is_some() && request.gives_up_us.is_none() && self.spend_implicit(&request, context) {
            return;
        }
        let local_us = self.now(context);
        let parts = self.parts(&request.combination, local_us);
        if parts.len() > 1 && (request.halts_us.is_some() || context.random.chance(self.stalls * 4)) {
            return self.begin_halfway(request, &parts, context);
        }
        let before: Vec<Seen> = parts.iter().map(|(slot, _)| Seen::of(slot, local_us)).collect();
        let now_us = match context.mutation {
            Some(Mutation::SpendAfterExpiry) => parts
                .iter()
                .flat_map(|(slot, _)| slot.held())
                .map(|held| held.deadline_us - 1)
                .chain([request.now_us])
                .min()
                .unwrap_or(0),
            _ => request.now_us,
        };
        let mut verdict = match context.mutation {
            Some(Mutation::SpendWhatCameLater) => local_tokens::admit_arrived(&parts, now_us, u64::MAX),
            _ => local_tokens::admit(&parts, now_us),
        };
        // Like a real worker, retry before waiting: tokens may have arrived since it read the clock.
        if verdict == TokenResult::Dry && context.mutation != Some(Mutation::CachedClock) {
            verdict = local_tokens::admit(&parts, local_us);
        }
        match verdict {
            TokenResult::Admitted { at_us } => {
                // The admit time cannot be earlier than the clock value that the worker should have read.
                let wrong_clock = matches!(
                    context.mutation,
                    Some(Mutation::SpendAfterExpiry | Mutation::SpendWhatCameLater | Mutation::CachedClock)
                );
                let real_us = if wrong_clock { context.real_us } else { self.clock.real(at_us) };
                let spent: Spending =
                    parts.iter().zip(before).filter_map(|((slot, _), before)| before.spent(slot, local_us)).collect();
                let by_share = spent.iter().any(|(_, source)| matches!(source, Source::Share(..)));
                let admit = Admit {
                    real_us,
                    started_us: request.started_us,
                    node: self.id,
                    view: request.view,
                    leased: request.leased && !request.serves_isolated,
                    spent,
                };
                if context.mutation == Some(Mutation::ShareBeforeLease) && by_share {
                    let delay_us = if context.random.chance(300) { context.random.between(1, 3_000_000) } else { 0 };
                    context.later.push((delay_us, Wake::Decide { process: self.process, now_us: at_us, admit }));
                } else {
                    context.trace.admits.push(admit);
                }
                self.stop_waiting(&request, &parts);
            }
            TokenResult::Refused { .. } => {
                context.trace.refused += 1;
                self.stop_waiting(&request, &parts);
            }
            TokenResult::Dry => {
                if request.gives_up_us.is_none() {
                    request.gives_up_us = Some(local_us + ALLOWANCE_WAIT_US);
                    self.tokens.wait(&parts);
                }
                request.stage = Stage::Clock;
                self.waiting.push(request);
                self.ask_soon(context);
            }
        }
    }

    /// Admits a request from implicit shares, and from the slots of its other limits. Otherwise nothing is spent.
    fn spend_implicit(&mut self, request: &Request, context: &mut Context<'_>) -> bool {
        let (local_us, mut taken, mut others) = (self.now(context), Vec::new(), Vec::new());
        for id in request.combination.iter().filter(|_| !request.needs_slot) {
            match self.take_implicit(id, context) {
                Some(tokens) => taken.push((id.clone(), tokens)),
                None => others.push(id.clone()),
            }
        }
        for id in others.iter().filter(|id| !self.slots.contains_key(*id)) {
            self.tokens.count_newcomer(&id.limit, 1, local_us);
        }
        let parts = self.parts(&others, local_us);
        let before: Vec<Seen> = parts.iter().map(|(slot, _)| Seen::of(slot, local_us)).collect();
        if taken.is_empty() || !matches!(local_tokens::admit(&parts, local_us), TokenResult::Admitted { .. }) {
            taken.into_iter().for_each(|(_, tokens)| tokens.put_back());
            return false;
        }
        let of_slots = parts.iter().zip(before).filter_map(|((slot, _), before)| before.spent(slot, local_us));
        let spent =
            taken.into_iter().map(|(id, tokens)| (id, context.trace.source_of(&tokens))).chain(of_slots).collect();
        let Request { started_us, view, leased, .. } = *request;
        context.trace.admits.push(Admit { real_us: context.real_us, started_us, node: self.id, view, leased, spent });
        true
    }

    /// A separate task sends the acquire a moment later, so other workers may run first.
    pub(super) fn ask_soon(&mut self, context: &mut Context<'_>) {
        if !std::mem::replace(&mut self.asks_soon, true) {
            context.later.push((ASK_DELAY_US, Wake::Ask { process: self.process }));
        }
    }

    /// Takes tokens from the first limit and pauses the worker.
    fn begin_halfway(&mut self, mut request: Request, parts: &[(Arc<Slot>, u64)], context: &mut Context<'_>) {
        let Some((slot, cost)) = parts.first() else { return };
        let (local_us, halts_us) = (self.now(context), request.halts_us.take());
        let before = Seen::of(slot, local_us);
        let Some(taken) = slot.take_one(*cost, request.now_us) else { return self.stop_waiting(&request, parts) };
        let spent = before.spent(slot, local_us).into_iter().collect();
        self.halfways += 1;
        self.halfway.insert(self.halfways, Halfway { request, taken, spent });
        let delay_us = halts_us.unwrap_or_else(|| context.random.between(1_000, 600_000));
        context.later.push((delay_us, Wake::GoOn { process: self.process, number: self.halfways }));
    }

    /// Resumes the worker. Either the other limits admit the request, or the tokens already taken are put back.
    pub(super) fn end_halfway(&mut self, Halfway { request, taken, mut spent }: Halfway, context: &mut Context<'_>) {
        let local_us = self.now(context);
        let parts = self.parts(&request.combination, local_us);
        let Some((_, others)) = parts.split_first() else { return };
        let before: Vec<Seen> = others.iter().map(|(slot, _)| Seen::of(slot, local_us)).collect();
        if matches!(local_tokens::admit(others, request.now_us), TokenResult::Admitted { .. }) {
            taken.spend();
            spent.extend(others.iter().zip(before).filter_map(|((slot, _), before)| before.spent(slot, local_us)));
            context.trace.admits.push(Admit {
                real_us: self.clock.real(request.now_us),
                started_us: request.started_us,
                node: self.id,
                view: request.view,
                leased: request.leased && !request.serves_isolated,
                spent,
            });
        } else if context.mutation == Some(Mutation::UndoneBySubtracting) {
            taken.subtract();
        } else {
            taken.put_back();
        }
        self.stop_waiting(&request, &parts);
    }

    pub(super) fn stop_waiting(&mut self, request: &Request, parts: &[(Arc<Slot>, u64)]) {
        if request.gives_up_us.is_some() {
            self.tokens.done_waiting(parts);
        }
    }

    /// For two seconds in three, the workers keep no slot with a quota's share between requests, so it becomes a row.
    pub(super) fn drop_light_slots(&mut self, now_us: u64) {
        if !self.tokens.has_waiting() && self.calls.is_idle() && !(now_us / 1_000_000).is_multiple_of(3) {
            self.slots.retain(|_, slot| slot.owed() > 0 || slot.held_standing().is_empty());
        }
    }

    pub(super) fn parts(&mut self, combination: &[BucketId], now_us: u64) -> Vec<(Arc<Slot>, u64)> {
        let mut parts = Vec::new();
        for id in combination {
            let Some(limit) = self.replica.limits.get(&id.limit) else { continue };
            let slot = self.tokens.slot(id, limit.rule.burst(), now_us);
            self.slots.insert(id.clone(), Arc::clone(&slot));
            parts.push((slot, 1));
        }
        parts
    }
}
