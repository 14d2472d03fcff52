//! Calls on a route whose cost is a preset. What a request and a response cost is in [`costs::Preset`]. This module
//! makes sure that the gateway sees the usage, even if the client does not ask for it or does not wait for it, and
//! that a call without a maximum does not run far past the end of a quota.

use super::{CallCost, Metering, TermPrices, no_price};
use crate::{
    admission::record::AccessRecord,
    state::limit::{costs::LimitCost, kept::RouteLimits, open_calls::OpenCall},
};
use access::problem::{ProblemType, Rejection};
use bytes::Bytes;
use costs::{ModelCall, ModelRequest, Preset, ResponseScanner};
use http::{HeaderMap, Method, StatusCode, Uri};
use reasons::Reason;
use resources::subject::{self, SubjectInputs};

/// The metering state of a call to a language model.
pub(crate) struct ModelMetering {
    pub(crate) call: ModelCall,
    /// The request body, for as long as it may have to be changed.
    body: Option<Bytes>,
    /// The maximum output to write into the request.
    maximum: Option<u64>,
    /// One for each quota, if the call runs without a maximum.
    open_calls: Vec<OpenCall>,
    /// Whether the response ended early.
    pub(crate) is_interrupted: bool,
}

impl ModelMetering {
    /// Reads a request that will be sent to `uri`.
    pub(crate) fn of(
        preset: Preset,
        method: &Method,
        (uri, headers): (&Uri, &HeaderMap),
        body: &Bytes,
    ) -> Result<Box<Self>, Rejection> {
        let call = preset
            .read(ModelRequest { method, uri, headers, body })
            .map_err(|detail| Rejection::new(ProblemType::InvalidBody, Reason::NoCost).telling(detail))?;
        let body = (call.usage_request.is_some() || call.output_field.is_some()).then(|| body.clone());
        Ok(Box::new(Self { call, body, maximum: None, open_calls: Vec::new(), is_interrupted: false }))
    }

    /// The tokens that the call must reserve against one limit, and its prices.
    pub(super) fn reservation(&self, limit: &LimitCost) -> Result<(u64, TermPrices), Rejection> {
        let prices =
            limit.told.prices.as_ref().map(|table| self.call.prices(table).ok_or_else(no_price)).transpose()?;
        Ok((self.call.reservation(limit.told.default_max(), prices.as_deref()), prices))
    }

    /// What the call cost against one limit.
    pub(super) fn used(&self, limit: &LimitCost, cost: &CallCost, status: StatusCode, seen: &ResponseScanner) -> u64 {
        let outcome = (status.is_success(), !self.is_interrupted);
        let stated = self.call.cost(seen, outcome, limit.told.default_max(), limit.told.prices.as_ref());
        stated.unwrap_or(cost.unstated(status))
    }

    /// Whether that cost is what the upstream has reported.
    pub(super) fn is_measured(&self, status: StatusCode, seen: &ResponseScanner) -> bool {
        self.call.has_reported(seen) && !(status.is_success() && self.is_interrupted)
    }
}

/// Decides whether an admitted call without a maximum gets the one that it has reserved. It does unless every quota has
/// room for the longest output of this call, and of the subject's other such calls on this node.
#[inline(never)]
pub(crate) fn bound_output(record: &mut AccessRecord, limits: &RouteLimits, traits: &SubjectInputs<'_>) {
    let Some((call, costs)) = record.call.as_mut().zip(limits.told.as_deref()) else { return };
    let Some(model) = call.model.as_mut().filter(|model| model.call.output_field.is_some()) else { return };
    let (mut reserved_maximum, mut has_room, mut subject) = (u64::MAX, true, Vec::new());
    for (of_limit, cost) in costs.costs.iter().zip(&call.costs).filter(|(it, _)| it.is_enforced && it.has_preset()) {
        let Some(limit) = limits.enforced.get(cost.place).map(|limit| &limit.node) else { continue };
        let rule = record.limited.amounts.at(cost.place, &limit.compiled).rule;
        if rule.window().is_none() || rule.is_unlimited() {
            continue;
        }
        reserved_maximum = reserved_maximum.min(model.call.reserved_maximum(of_limit.told.default_max()));
        let longest = model.call.reservation(Preset::LONGEST_OUTPUT_TOKENS, cost.prices.as_deref());
        if let overrun @ 1.. = longest.saturating_sub(cost.tokens) {
            let left = record.limited.statuses.get(cost.place).map_or(0, |status| status.left);
            subject::encode(&limit.compiled.per, traits, &mut subject);
            match limit.open_calls.enter(&subject, overrun, left) {
                Some(entered) => model.open_calls.push(entered),
                None => has_room = false,
            }
        }
    }
    if !has_room {
        model.maximum = Some(reserved_maximum);
        model.open_calls.clear();
    }
}

impl Metering<'_> {
    /// The request body with a request for the usage and with a maximum, if the gateway has to add either.
    pub(crate) fn changed_body(&mut self) -> Option<Bytes> {
        let model = self.call.model.as_mut()?;
        let body = model.body.take()?;
        let asking = model.call.usage_request.as_ref().map(|request| request.applied_to(&body));
        let bounded = model.call.output_field.zip(model.maximum);
        let bounded = bounded.map(|(field, tokens)| field.written_into(asking.as_deref().unwrap_or(&body), tokens));
        bounded.or(asking).map(Bytes::from)
    }

    /// Whether the stream has a usage event that the client did not ask for.
    pub(crate) fn has_added_usage_event(&self) -> bool {
        self.call.model.as_ref().is_some_and(|model| model.call.usage_request.is_some())
            && self
                .call
                .answer
                .as_ref()
                .and_then(|answer| answer.scanner.as_ref())
                .is_some_and(ResponseScanner::is_stream)
    }
}
