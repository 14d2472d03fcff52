//! Limits on WebSocket messages, for routes that count each message as a request. A message cannot get a 429, so a
//! rejected message closes the WebSocket. The upstream never receives a message over the limit.

use super::{
    SlotCharges,
    amounts::amount_of_subject,
    shadow::ShadowCharge,
    waiting::{self, ObtainedTokens},
};
use crate::state::{
    limit::{
        kept::{self, RouteLimits, WorkerLimit},
        local::Now,
        locals::LocalBuckets,
        slots::SlotCharge,
    },
    worker::Worker,
};
use allowances::TokenResult;
use futures::future::BoxFuture;
use machine::{Name, Registry, limit::Rule, plan::TokenPlan};
use parking_lot::Mutex;
use resources::{
    compile::{CallerAmount, CompiledLimit},
    document::Per,
    subject::{self, SubjectInputs},
};
use smallvec::SmallVec;
use std::{
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

/// The limits that count the messages of one WebSocket.
pub(crate) struct MessageLimits {
    limits: SmallVec<MessageLimit, 2>,
    cost: u64,
    wait: Option<Duration>,
    /// The pending wait for an allowance. The lock is never contended and only makes this type `Sync`.
    waiting: Option<Mutex<BoxFuture<'static, (ObtainedTokens, SlotCharges)>>>,
}

/// A limit and the subject that it counts.
struct MessageLimit {
    limit: Name,
    per: Vec<Per>,
    subject: Box<[u8]>,
    /// The caller's consumer, and the plan of its token.
    caller: (Option<Name>, Option<TokenPlan>),
    reserved: Option<ReservedTokens>,
}

/// Tokens of a limit with `scope: node`, reserved until the other limits have decided.
struct ReservedTokens {
    buckets: Arc<LocalBuckets>,
    rule: Rule,
    is_overflow: bool,
    cost: u64,
    since: Now,
}

impl MessageLimits {
    /// `traits` come from the request that opens the WebSocket.
    pub(crate) fn new(limits: &RouteLimits, traits: &SubjectInputs<'_>) -> Box<Self> {
        let all = limits.enforced.iter().chain(&limits.shadow);
        let counted = all.filter(|limit| !limit.node.compiled.rule.is_in_flight()).map(|limit| {
            let compiled = &limit.node.compiled;
            let mut subject = Vec::new();
            subject::encode(&compiled.per, traits, &mut subject);
            let consumer = traits.consumer.filter(|_| traits.key.is_some() || compiled.per.contains(&Per::Consumer));
            MessageLimit {
                limit: compiled.name.clone(),
                per: compiled.per.clone(),
                subject: subject.into(),
                caller: (consumer.cloned(), compiled.token_plan(traits.token)),
                reserved: None,
            }
        });
        Box::new(Self { limits: counted.collect(), cost: limits.cost, wait: limits.wait, waiting: None })
    }

    /// Resolves to whether the next message is admitted.
    pub(crate) fn poll_admit(&mut self, worker: &Worker, cx: &mut Context<'_>) -> Poll<bool> {
        let is_admitted = ready!(self.poll_charge(worker, cx));
        for limit in &mut self.limits {
            if let Some(ReservedTokens { buckets, rule, is_overflow, cost, .. }) = limit.reserved.take() {
                let spent = if is_admitted { cost } else { 0 };
                buckets.settle(&limit.subject, is_overflow, cost, spent, kept::now(worker, Some(rule)));
            }
        }
        if is_admitted {
            self.count_shadows(worker);
        }
        Poll::Ready(is_admitted)
    }

    fn count_shadows(&self, worker: &Worker) {
        let snapshot = worker.snapshot();
        for counted in &self.limits {
            let is_shadow = |it: &CompiledLimit| !it.is_enforced && !it.rule.is_in_flight() && it.per == counted.per;
            let Some(limit) = snapshot.plan.limits.get(&counted.limit).filter(|it| is_shadow(&it.node.compiled)) else {
                continue;
            };
            let amount = counted.amount(worker, limit, &snapshot.view.registry);
            let charge = ShadowCharge { limit, subject: &counted.subject, amount, tokens: self.cost, wait: self.wait };
            if charge.spend(worker) {
                limit.node.meter.refused.increment(1);
            }
        }
    }

    /// Reserves tokens from the node limits, then charges the cluster limits.
    fn poll_charge(&mut self, worker: &Worker, cx: &mut Context<'_>) -> Poll<bool> {
        // Use the current limits, which may have changed since the WebSocket was opened.
        let snapshot = worker.snapshot();
        let (plan, registry) = (&snapshot.plan, &snapshot.view.registry);
        let cost = self.cost;
        if self.waiting.is_none() {
            let mut parts = SlotCharges::new();
            let mut admit_locally = true;
            // With a single limit nothing else can reject the message, so the tokens are spent immediately.
            let is_single = self.limits.len() == 1;
            for counted in &mut self.limits {
                let has_tokens = |limit: &CompiledLimit| limit.is_enforced && !limit.rule.is_in_flight();
                let Some(limit) = plan.limits.get(&counted.limit).filter(|limit| has_tokens(&limit.node.compiled))
                else {
                    continue;
                };
                let (rule, now) = (limit.node.compiled.rule, kept::now(worker, Some(limit.node.compiled.rule)));
                let amount = counted.amount(worker, limit, registry);
                let MessageLimit { per, subject, reserved, .. } = counted;
                let is_admitted = if limit.node.compiled.per != *per {
                    false
                } else if let Some(locals) = &limit.node.locals {
                    let taken = locals.reserve(amount.rule, subject, cost, now, is_single).ok();
                    *reserved = taken.filter(|_| !is_single).map(|taken| ReservedTokens {
                        buckets: Arc::clone(locals),
                        rule,
                        is_overflow: taken.is_overflow,
                        cost,
                        since: now,
                    });
                    taken.is_some()
                } else {
                    admit_locally &= limit.node.compiled.admits_locally;
                    let slot = limit.slots.find(subject).or_else(|| limit.fetch(worker, subject));
                    slot.map(|slot| parts.push((slot, cost))).is_some()
                };
                if !is_admitted {
                    limit.node.meter.refused.increment(1);
                    return Poll::Ready(false);
                }
            }
            let verdict = match parts.is_empty() {
                true => return Poll::Ready(true),
                false => allowances::admit(&parts, worker.shared.clock.boot_us()),
            };
            match verdict {
                TokenResult::Admitted { .. } => return Poll::Ready(true),
                TokenResult::Refused { .. } => return Poll::Ready(refuse(&parts, worker)),
                TokenResult::Dry => {}
            }
            let (shared, until) = (Arc::clone(&worker.shared), waiting::deadline(&worker.shared, self.wait));
            self.waiting = Some(Mutex::new(Box::pin(async move {
                let obtained = waiting::obtain(&shared, &parts, until, admit_locally).await;
                (obtained, parts)
            })));
        }
        let Some(waiting) = &mut self.waiting else { return Poll::Ready(false) };
        let (obtained, parts) = ready!(waiting.get_mut().as_mut().poll(cx));
        self.waiting = None;
        let Ok(held) = obtained else { return Poll::Ready(refuse(&parts, worker)) };
        for (held, (_, cost)) in held.into_iter().zip(&parts) {
            held.settle(*cost, worker, worker.shared.clock.boot_us());
        }
        Poll::Ready(true)
    }
}

impl MessageLimit {
    /// The caller's current amount.
    fn amount(&self, worker: &Worker, limit: &WorkerLimit, registry: &Registry) -> CallerAmount {
        let ((consumer, token), compiled) = (&self.caller, &limit.node.compiled);
        let consumer = match compiled.shared_part() {
            Some(part) => registry.consumer_of(&compiled.name, part, &self.subject),
            None => {
                consumer.as_ref().filter(|_| compiled.plans.is_some()).and_then(|name| registry.consumers.get(name))
            }
        };
        amount_of_subject(worker, limit, registry, &self.subject, consumer.map(|it| &**it), *token)
    }
}

impl Drop for MessageLimit {
    /// Returns the reserved tokens if the WebSocket ends while a message waits for an allowance. The time of the
    /// reservation is sufficient, because a bucket's time never goes back.
    fn drop(&mut self) {
        if let Some(ReservedTokens { buckets, is_overflow, cost, since, .. }) = self.reserved.take() {
            buckets.settle(&self.subject, is_overflow, cost, 0, since);
        }
    }
}

/// Counts a rejection against the cluster limit that caused it. Always returns false, for use as the verdict.
fn refuse(parts: &[SlotCharge], worker: &Worker) -> bool {
    let plan = Arc::clone(&worker.snapshot().plan);
    let blocking = parts.get(kept::blocking_part(parts, worker.shared.clock.boot_us()));
    if let Some(limit) = blocking.and_then(|(slot, _)| plan.limits.get(&slot.id().limit)) {
        limit.node.meter.refused.increment(1);
    }
    false
}
