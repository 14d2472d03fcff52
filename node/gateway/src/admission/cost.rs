//! Metered costs, which are read from the call itself: language model tokens, rows, bytes, money. Before admission, a
//! call reserves its maximum cost, computed from its headers or body (`pipeline/assess.rs`). The response is scanned while it
//! streams, and the call is settled when it ends: unused tokens are returned immediately, and any excess is owed.
//!
//! An interrupted call is charged its cost if that is known, and otherwise its whole reservation, as an estimate. A
//! call that did not reach the upstream costs nothing, and neither does an upstream error (400 and above) that reports no cost.
//! A preset has further rules: see [`model`].

pub(crate) mod model;

use super::record::AccessRecord;
use crate::{
    admission::limit::HeldCost,
    client::client_body::ClientBody,
    state::{
        cache::CacheUse,
        limit::{
            costs::{CostKnown, LimitCost, RouteCosts},
            kept::{RouteLimits, WorkerLimit},
        },
        worker::Worker,
    },
};
use access::problem::{ProblemType, Rejection};
use bytes::Bytes;
use costs::{Decimal, FoundValue, PriceTable, Quantity, ResponseScanner, StatedMaximum, ValueScanner};
use http::{HeaderMap, HeaderName, StatusCode, header};
use http_body::Body as _;
use model::ModelMetering;
use reasons::Reason;
use resources::document::OnOverrun;
use smallvec::SmallVec;
use strict_http::http1::response::FieldLines;

/// The metering state of one call.
#[derive(Default)]
pub(crate) struct MeteredCall {
    /// In the same order as the route's costs. Fixed costs follow, and are held only until the call is admitted.
    pub(crate) costs: SmallVec<CallCost, 1>,
    /// `None` until the response begins, and if no cost is [`CostKnown::AtEnd`].
    answer: Option<Box<SeenResponse>>,
    /// `None` unless the route has a preset.
    pub(crate) model: Option<Box<ModelMetering>>,
}

/// A call together with the costs of its route. The call does not own them, which saves it a reference count.
pub(crate) struct Metering<'c> {
    pub(crate) costs: &'c RouteCosts,
    pub(crate) call: &'c mut MeteredCall,
}

/// What a call costs against one limit.
pub(crate) struct CallCost {
    /// See [`LimitCost::place`].
    pub(crate) place: usize,
    /// The tokens to reserve; 0 only if the call is free.
    pub(crate) tokens: u64,
    /// The reservation, from when the limit grants it until it is settled.
    pub(crate) held: Option<HeldCost>,
    pub(crate) is_fixed: bool,
    /// The actual cost, once it is known.
    used: Option<u64>,
    /// Whether `used` stands in for a cost that the response did not report.
    is_estimate: bool,
    pub(crate) prices: TermPrices,
}

/// The price of each term of a cost, if its limit has a price table.
type TermPrices = Option<Box<[Decimal]>>;

/// The metering data collected from a response.
struct SeenResponse {
    /// `None` if the body is not needed.
    pub(crate) scanner: Option<ResponseScanner>,
    /// Whether the whole body was scanned before it began to stream.
    is_scanned: bool,
    status: StatusCode,
    /// The numbers found in headers and trailers, each with its index into [`RouteCosts::of_head`].
    pub(crate) fields: SmallVec<(usize, Decimal), 1>,
}

impl RouteCosts {
    /// Begins to follow a response with these headers.
    #[inline(never)]
    fn follow(
        &self,
        status: StatusCode,
        fields: &impl FieldValues,
        model: Option<&ModelMetering>,
    ) -> Box<SeenResponse> {
        let scanner =
            self.counts_answer.then(|| self.scanner(fields).with_usage_of(model.map(|model| model.call.api())));
        let mut answer = Box::new(SeenResponse { scanner, is_scanned: false, status, fields: SmallVec::new() });
        answer.note(self, fields, false);
        answer
    }

    /// Creates the scanner for the body of a response with these headers.
    pub(crate) fn scanner(&self, fields: &impl FieldValues) -> ResponseScanner {
        let (media, coding) = (header::CONTENT_TYPE, header::CONTENT_ENCODING);
        let media = fields.named(&media).next().and_then(|media| str::from_utf8(media).ok());
        let is_readable = fields.named(&coding).next().is_none_or(|coding| coding == b"identity");
        ResponseScanner::new(&self.of_answer, media.unwrap_or_default(), is_readable)
    }

    /// The length of the request body, or 0 if it is not needed. `None` if the body must be read to compute the cost.
    pub(crate) fn length(&self, incoming: Option<&ClientBody>) -> Option<u64> {
        if self.preset.is_some() {
            return None;
        }
        match incoming.filter(|incoming| self.reads_request && !incoming.is_end_stream()) {
            Some(incoming) => incoming.size_hint().exact().filter(|_| self.of_request.is_empty()),
            None => Some(0),
        }
    }
}

/// Stores the maximum cost of a request in its context. `scanner` has scanned the body, if that was read. `length` is
/// the length of the body.
#[inline]
pub(crate) fn note(
    record: &mut AccessRecord,
    costs: &RouteCosts,
    headers: &HeaderMap,
    scanner: Option<&ValueScanner>,
    model: Option<Box<ModelMetering>>,
    length: u64,
) -> Result<(), Rejection> {
    let call = record.call.insert(MeteredCall { model, ..MeteredCall::default() });
    for cost in &costs.costs {
        let (tokens, prices) = match (cost.reserves, &call.model) {
            (Some(tokens), _) => (tokens, None),
            (None, model) if !cost.is_enforced => cost.shadow_reservation(headers, scanner, model.as_deref(), length),
            (None, Some(model)) if cost.told.preset.is_some() => model.reservation(cost)?,
            (None, _) => cost.reservation(headers, scanner, length)?,
        };
        let is_free = call.model.as_ref().is_some_and(|model| cost.told.preset.is_some() && model.call.is_free());
        call.costs.push(CallCost {
            place: cost.place,
            tokens: if is_free || (!cost.is_enforced && cost.is_unpriced(call.model.is_some(), prices.is_some())) {
                0
            } else {
                tokens.max(1)
            },
            held: None,
            is_fixed: false,
            used: None,
            is_estimate: false,
            prices,
        });
    }
    Ok(())
}

impl LimitCost {
    /// The tokens that a request must reserve, and its prices. The arguments are those of [`note`].
    #[inline(never)]
    fn reservation(
        &self,
        headers: &HeaderMap,
        scanner: Option<&ValueScanner>,
        length: u64,
    ) -> Result<(u64, TermPrices), Rejection> {
        let stated = |quantity: &Quantity| match (quantity, scanner) {
            (Quantity::Field(path), Some(scanner)) => scanner.maximum(path),
            (Quantity::Header(name), _) => maximum_in_header(headers, name),
            (Quantity::Bytes(per), _) => StatedMaximum::AtMost(Quantity::length(length, *per)),
            _ => StatedMaximum::Absent,
        };
        let prices = self.prices(scanner)?;
        let tokens = self.told.reserve.maximum(prices.as_deref(), stated).map_err(|term| {
            let detail = format!("the request must state its maximum cost: {term}, a number above zero");
            Rejection::new(ProblemType::InvalidBody, Reason::NoCost).telling(detail)
        })?;
        Ok((tokens, prices))
    }

    /// The reservation under a shadow limit, which admits a call that states no maximum too.
    #[inline(never)]
    fn shadow_reservation(
        &self,
        headers: &HeaderMap,
        scanner: Option<&ValueScanner>,
        model: Option<&ModelMetering>,
        length: u64,
    ) -> (u64, TermPrices) {
        if self.has_preset() {
            return model.and_then(|model| model.reservation(self).ok()).unwrap_or_default();
        }
        self.reservation(headers, scanner, length).unwrap_or_else(|_| (0, self.prices(scanner).ok().flatten()))
    }

    /// Whether no response can say what a call costs, because its API or its prices are unknown.
    fn is_unpriced(&self, has_model: bool, has_prices: bool) -> bool {
        (self.has_preset() && !has_model) || (self.told.prices.is_some() && !has_prices)
    }

    /// The prices of the model that the request names, or `None` if the limit has no price table.
    pub(crate) fn prices(&self, scanner: Option<&ValueScanner>) -> Result<TermPrices, Rejection> {
        let Some(table) = &self.told.prices else { return Ok(None) };
        let model = match self.model.as_ref().zip(scanner).and_then(|(path, scanner)| scanner.found(path)) {
            Some(FoundValue::Text(model)) => model.clone(),
            Some(FoundValue::Number(number)) => number.to_string(),
            None => String::new(),
        };
        let prices = PriceTable::of(table, &model).ok_or_else(no_price)?;
        Ok(Some(prices.into()))
    }
}

fn no_price() -> Rejection {
    Rejection::new(ProblemType::InvalidBody, Reason::NoPrice)
        .telling("there is no price for a model in the request, or it names none: name only models that have one")
}

/// The maximum that a request states in the header `name`.
fn maximum_in_header(headers: &HeaderMap, name: &HeaderName) -> StatedMaximum {
    // The upstream does not receive a header that `Connection` lists.
    let connection = header::CONNECTION;
    let mut listed = headers.named(&connection).flat_map(|value| value.split(|byte| *byte == b','));
    let is_dropped = listed.any(|listed| listed.trim_ascii().eq_ignore_ascii_case(name.as_ref()));
    let values = headers.named(name).map(StatedMaximum::read).chain(is_dropped.then_some(StatedMaximum::Absent));
    values.reduce(StatedMaximum::repeated).unwrap_or(StatedMaximum::Absent)
}

/// Headers or trailers: a map, or the raw lines of a response that are never parsed into a map.
pub(crate) trait FieldValues {
    /// The values of all headers with this name.
    fn named<'f>(&'f self, name: &'f HeaderName) -> impl Iterator<Item = &'f [u8]>;

    /// The largest number among the values with this name.
    #[inline]
    fn number(&self, name: &HeaderName) -> Option<Decimal> {
        self.named(name).fold(None, |largest, value| largest.max(Decimal::reported(value)))
    }
}

impl FieldValues for HeaderMap {
    fn named<'f>(&'f self, name: &'f HeaderName) -> impl Iterator<Item = &'f [u8]> {
        self.get_all(name).iter().map(|value| value.as_bytes().trim_ascii())
    }
}

impl FieldValues for FieldLines {
    fn named<'f>(&'f self, name: &'f HeaderName) -> impl Iterator<Item = &'f [u8]> {
        self.values(name)
    }
}

impl CallCost {
    /// The cost of a call whose response states none: nothing for an error, otherwise the whole reservation.
    const fn unstated(&self, status: StatusCode) -> u64 {
        if status.as_u16() >= 400 { 0 } else { self.tokens }
    }
}

impl MeteredCall {
    /// The cost against the route's first metered limit.
    pub(crate) fn first(&mut self) -> Option<&mut CallCost> {
        self.costs.first_mut()
    }

    /// The tokens to reserve against the route's limit at index `place`, or `None` if that limit has a fixed cost.
    pub(crate) fn reserved(&self, place: usize) -> Option<u64> {
        self.costs.iter().find(|cost| cost.place == place && !cost.is_fixed).map(|cost| cost.tokens)
    }

    /// Takes over a reservation of `tokens` against the route's limit at index `place`.
    pub(crate) fn hold(&mut self, place: usize, tokens: u64, held: HeldCost) {
        let held = Some(held);
        match self.costs.iter_mut().find(|cost| cost.place == place) {
            Some(cost) => cost.held = held,
            None => self.costs.push(CallCost {
                place,
                tokens,
                held,
                is_fixed: true,
                used: None,
                is_estimate: false,
                prices: None,
            }),
        }
    }

    /// Called when the limits have admitted the call. Hands over the reservations of fixed costs, with their tokens.
    pub(crate) fn take_fixed(&mut self) -> impl Iterator<Item = (HeldCost, u64)> {
        self.costs.iter_mut().filter(|cost| cost.is_fixed).filter_map(|cost| Some((cost.held.take()?, cost.tokens)))
    }

    /// Called when a limit has rejected the call. Returns all that it has reserved.
    pub(crate) fn give_back(&mut self, worker: &Worker) {
        let now_us = worker.shared.clock.boot_us();
        for held in self.costs.iter_mut().filter_map(|cost| cost.held.take()) {
            held.settle(0, worker, now_us);
        }
    }

    /// Makes the call free under one quota, whatever cost its response reports.
    pub(crate) fn leave_unbilled(&mut self, quota: &WorkerLimit, worker: &Worker, now_us: u64) {
        for cost in &mut self.costs {
            if let Some(held) = cost.held.take_if(|held| held.is_of(quota.name())) {
                held.settle(0, worker, now_us);
                cost.used = Some(0);
                quota.cost_meter().count(cost.tokens, 0);
            }
        }
    }

    /// Whether a cost depends on the body or the trailers of the response, which has begun.
    pub(crate) const fn follows_answer(&self) -> bool {
        self.answer.is_some()
    }

    /// The actual cost for each limit, labelled with the limit's name as a JSON key. Call it once the call is
    /// settled. Empty if the call was not admitted.
    pub(crate) fn used<'c>(&'c self, costs: &'c RouteCosts) -> impl Iterator<Item = (&'c str, u64)> {
        costs.costs.iter().zip(&self.costs).filter_map(|(limit, cost)| Some((limit.label.as_str(), cost.used?)))
    }
}

impl<'c> Metering<'c> {
    /// `None` unless the request is a metered call. `route` is the index of its route in `snapshot`.
    #[inline]
    pub(crate) fn of(call: &'c mut MeteredCall, limits: &'c RouteLimits) -> Option<Self> {
        Some(Self { call, costs: limits.told.as_deref()? })
    }

    /// Called with the status and headers of the upstream's response.
    #[inline]
    pub(crate) fn answered(&mut self, status: StatusCode, fields: &impl FieldValues) {
        // Another protocol follows, which cannot be metered.
        if status == StatusCode::SWITCHING_PROTOCOLS {
            return;
        }
        for (limit, cost) in self.costs.costs.iter().zip(&mut self.call.costs) {
            cost.used = match &limit.known {
                CostKnown::AtStart => Some(cost.unstated(status)),
                CostKnown::InHeader(name) => {
                    let stated = fields.number(name);
                    cost.is_estimate = stated.is_none();
                    Some(stated.map_or(cost.unstated(status), Decimal::rounded_up))
                }
                CostKnown::AtEnd => None,
            };
        }
        if self.costs.follows_answer && self.call.answer.is_none() {
            self.call.answer = Some(self.costs.follow(status, fields, self.call.model.as_deref()));
        }
    }

    /// Scans a chunk of the response body. Returns whether the response may continue.
    #[inline]
    pub(crate) fn see(&mut self, data: &Bytes) -> bool {
        let Some(answer) = self.call.answer.as_mut().filter(|answer| !answer.is_scanned) else { return true };
        if let Some(scanner) = &mut answer.scanner {
            scanner.push(data);
        }
        !self.costs.may_cut || !self.is_overrun()
    }

    /// Like [`Self::see`], for a whole body that the client gets in another format. Later chunks are ignored.
    pub(crate) fn see_whole(&mut self, body: &Bytes) -> bool {
        let may_continue = self.see(body);
        if let Some(answer) = &mut self.call.answer {
            answer.is_scanned = true;
        }
        may_continue
    }

    /// Whether the cost so far exceeds the reservation on a limit that cuts the response on overrun.
    fn is_overrun(&self) -> bool {
        let Some(answer) = &self.call.answer else { return false };
        self.costs.costs.iter().zip(&self.call.costs).any(|(limit, cost)| {
            let prices = cost.prices.as_deref();
            let so_far = || match (limit.told.preset, &self.call.model, &answer.scanner) {
                (Some(_), Some(model), Some(scanner)) => model.call.cost_so_far(scanner, limit.told.prices.as_ref()),
                _ => limit.told.settle.so_far(prices, |quantity| answer.known(self.costs, quantity)),
            };
            limit.is_enforced && limit.told.on_overrun == OnOverrun::Cut && so_far() > cost.tokens
        })
    }

    /// Reads costs from the response trailers.
    pub(crate) fn see_trailers(&mut self, trailers: &HeaderMap) {
        if let Some(answer) = &mut self.call.answer {
            answer.note(self.costs, trailers, true);
        }
    }

    /// Settles a call that ended before boot clock time `now_us`. `reached` is set if any part of the request may have
    /// reached the upstream.
    #[inline]
    pub(crate) fn settle(&mut self, worker: &Worker, reached: bool, now_us: u64) {
        if let Some(answer) = self.call.answer.take() {
            answer.end(self.costs, self.call.model.as_deref(), &mut self.call.costs);
        }
        let mut limits = self.costs.costs.iter();
        let model = self.call.model.as_deref();
        for cost in &mut self.call.costs {
            let limit = limits.next();
            let Some(held) = cost.held.take() else { continue };
            // A fixed cost is still held only if the client disconnected while the call waited for admission.
            let used = limit.map_or(0, |limit| {
                cost.is_estimate |= cost.used.is_none() && !matches!(limit.known, CostKnown::AtStart);
                let unanswered = || model.and_then(|model| model.unanswered(limit)).unwrap_or(cost.tokens);
                let used = cost.used.unwrap_or_else(|| if reached { unanswered() } else { 0 });
                cost.used = Some(used);
                limit.meter.count(cost.tokens, used);
                used
            });
            if cost.is_estimate && used > 0 {
                held.settle_estimate(used, worker, now_us);
            } else {
                held.settle(used, worker, now_us);
            }
        }
    }
}

impl SeenResponse {
    /// Works out the costs that are known only now, when the response has ended or broken off.
    /// The box is freed here, not in the code that every call runs.
    #[inline(never)]
    pub(crate) fn end(mut self: Box<Self>, route: &RouteCosts, model: Option<&ModelMetering>, costs: &mut [CallCost]) {
        if let Some(scanner) = &mut self.scanner {
            scanner.finish();
        }
        for (limit, cost) in route.costs.iter().zip(costs).filter(|(_, cost)| cost.used.is_none()) {
            if let (Some(_), Some(model), Some(scanner)) = (limit.told.preset, model, &self.scanner) {
                cost.used = Some(model.used(limit, cost, self.status, scanner));
                cost.is_estimate = !model.is_measured(self.status, scanner);
                continue;
            }
            let stated = limit.told.settle.value(cost.prices.as_deref(), |quantity| self.known(route, quantity));
            cost.is_estimate = stated.is_err();
            cost.used = Some(stated.unwrap_or_else(|_| {
                if !self.status.is_success() {
                    return cost.unstated(self.status);
                }
                // A client can omit both its maximum and the report of usage. The events show what it got.
                let events = self.known(route, &Quantity::Events).unwrap_or_default();
                let delivered = limit.told.reserve.cost_of_units(cost.prices.as_deref(), events);
                let so_far = limit.told.settle.so_far(cost.prices.as_deref(), |quantity| self.known(route, quantity));
                cost.tokens.max(delivered).max(so_far)
            }));
        }
    }

    #[inline]
    pub(crate) fn known(&self, costs: &RouteCosts, quantity: &Quantity) -> Option<Decimal> {
        let is_of_it = |(place, _): &&(usize, Decimal)| costs.of_head.get(*place) == Some(quantity);
        let field = || self.fields.iter().find(is_of_it).map(|(_, number)| *number);
        self.scanner.as_ref().and_then(|scanner| scanner.known(quantity)).or_else(field)
    }

    /// Records the numbers found in headers or trailers.
    pub(crate) fn note(&mut self, costs: &RouteCosts, fields: &impl FieldValues, are_trailers: bool) {
        for (place, quantity) in costs.of_head.iter().enumerate() {
            let name = match quantity {
                Quantity::Header(name) if !are_trailers => name,
                Quantity::Trailer(name) if are_trailers => name,
                _ => continue,
            };
            if let Some(number) = fields.number(name) {
                self.fields.push((place, number));
            }
        }
    }
}

/// Whether any part of a request that got no response may have reached the upstream.
pub(crate) fn may_have_reached(record: &AccessRecord) -> bool {
    // A route without an upstream does the work itself.
    let has_responded =
        || record.problem.is_none() && record.route().is_some_and(|route| matches!(route.upstream, Ok(None)));
    record.is_admitted()
        && (record.was_sent || has_responded())
        && !matches!(record.cached, Some(CacheUse::Hit | CacheUse::Stale))
}
