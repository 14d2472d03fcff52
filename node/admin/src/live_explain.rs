//! Completes an explanation with what the configuration cannot tell: whether a limit is used up, and whether an operator
//! has ordered this node to serve without the cluster.

use super::{Admin, explain::explain_reply, limits::places};
use access::{Stage, explain::Explanation};
use futures::future::join_all;
use machine::allowance::BucketId;
use proto::admin::ExplainReply;

impl Admin {
    pub(super) async fn with_live_state(&self, explained: Explanation) -> ExplainReply {
        let remaining =
            explained.limits.iter().map(|limit| self.remaining(limit.bucket.as_ref(), limit.token_capacity));
        let remaining = join_all(remaining).await;
        let kinds = Vec::from_iter(explained.limits.iter().map(|limit| (limit.is_in_flight, limit.delayable)));
        let is_unchecked = (explained.limits.iter().zip(&remaining))
            .any(|(limit, left)| limit.is_finite_quota && limit.mode == "enforce" && left.is_none());
        let serves_all = self.raft().allowances().outage().serves_all(&self.raft().lease());
        let serves_isolated = serves_all || explained.serves_isolated;
        let mut reply = explain_reply(explained);
        for ((limit, remaining), (is_in_flight, delayable)) in reply.limits.iter_mut().zip(remaining).zip(kinds) {
            limit.remaining = remaining;
            if let Some(left) = remaining.filter(|left| *left < limit.cost && limit.mode == "enforce" && reply.allowed)
            {
                if limit.cost - left <= delayable {
                    reply.reason.extend(["; the limit ", &limit.limit, " delays it"]);
                    continue;
                }
                reply.allowed = false;
                reply.rejecting_limit.clone_from(&limit.limit);
                Stage::Limit.name().clone_into(&mut reply.stage);
                let lack = match is_in_flight {
                    true => format!("no free place for {} at the moment", limit.subject),
                    false => format!("{left} left for {}, and the request costs {}", limit.subject, limit.cost),
                };
                reply.reason = format!("429 rate-limited: the limit {} ({}) has {lack}", limit.limit, limit.rule);
            }
        }
        if serves_all {
            reply.opt_outs.push("serve-isolated (this node)".to_owned());
        }
        let passing = match self.raft().local().authority_ms {
            _ if !reply.allowed => "no",
            0 if serves_isolated => "isolated",
            0 => "cut_off",
            _ if is_unchecked => "likely",
            _ => "yes",
        };
        passing.clone_into(&mut reply.passing);
        reply
    }

    /// The most that a subject can still spend, including what nodes hold for it. `None` without the cluster.
    /// `capacity` replaces the bucket's own, as the caller's token would.
    async fn remaining(&self, id: Option<&BucketId>, capacity: Option<u64>) -> Option<u64> {
        let id = id.filter(|_| self.raft().local().authority_ms > 0)?;
        let usage = self.led(self.raft().usage(id)).await.ok().filter(|it| it.limit_value > 0 || it.quota.is_some())?;
        if let Some(holders) = &usage.places {
            let nodes = places::by_node(holders, &self.calls(id).await, self.raft().time().tick);
            return Some(capacity.unwrap_or(usage.limit_value).saturating_sub(places::in_use(&nodes)));
        }
        let known = usage.outstanding.iter().map(|(_, held)| *held).fold(usage.available, u64::saturating_add);
        let spent =
            usage.quota.map_or(usage.limit_value.saturating_sub(known), |it| it.used + it.unconfirmed + it.carried);
        let known = capacity.map_or(known, |capacity| capacity.saturating_sub(spent));
        let calls = self.calls(id).await;
        let gone = calls.iter().flat_map(|(_, calls)| [calls.unreported, calls.reserved, calls.owed]);
        Some(gone.fold(known, u64::saturating_sub))
    }
}
