//! Calls on a route whose cost is a preset. What a request and a response cost is in [`costs::Preset`]. This module
//! makes sure that the gateway sees the usage, even if the client does not ask for it or does not wait for it.

use super::{CallCost, Metering, TermPrices, no_price};
use crate::state::limit::costs::LimitCost;
use access::problem::{ProblemType, Rejection};
use bytes::Bytes;
use costs::{ModelCall, ModelRequest, Preset, ResponseScanner};
use http::{HeaderMap, Method, StatusCode, Uri};
use reasons::Reason;

/// The metering state of a call to a language model.
pub(crate) struct ModelMetering {
    pub(crate) call: ModelCall,
    /// The request body, until it has been changed to ask for the usage.
    body: Option<Bytes>,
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
        let body = call.usage_request.is_some().then(|| body.clone());
        Ok(Box::new(Self { call, body, is_interrupted: false }))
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

impl Metering<'_> {
    /// The request body with a request for the usage added, if the client did not make one.
    pub(crate) fn body_asking_for_usage(&mut self) -> Option<Bytes> {
        let model = self.call.model.as_mut()?;
        let body = model.body.take()?;
        Some(model.call.usage_request.as_ref()?.applied_to(&body).into())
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
