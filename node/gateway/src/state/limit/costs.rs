//! The metered costs of a route, prepared for one worker. Calls are metered in `admission/cost.rs`.

use crate::state::{limit::kept::WorkerLimit, meter::CostMeter};
use costs::{Preset, Quantity, ValuePath};
use http::{HeaderMap, HeaderName, HeaderValue, header};
use resources::document::{Cost, MeteredCost, OnOverrun};
use smallvec::SmallVec;
use std::sync::Arc;

/// The metered costs of a route, compiled for use on each request.
#[derive(Clone)]
pub(crate) struct RouteCosts {
    pub(crate) costs: SmallVec<LimitCost, 1>,
    /// The preset of those costs that have one.
    pub(crate) preset: Option<Preset>,
    /// The JSON fields to read from request bodies.
    pub(crate) of_request: Vec<ValuePath>,
    /// The JSON fields to read from response bodies. A preset adds its own for each call.
    pub(crate) of_answer: Vec<ValuePath>,
    /// The response headers and trailers to read for costs that are [`CostKnown::AtEnd`].
    pub(crate) of_head: Vec<Quantity>,
    /// Whether any cost is [`CostKnown::AtEnd`].
    pub(crate) follows_answer: bool,
    /// Whether the content or length of the request body is needed.
    pub(crate) reads_request: bool,
    /// Whether the response body must be parsed. `counts_answer` is also set if only its length is needed.
    reads_answer: bool,
    pub(crate) counts_answer: bool,
    reads_trailers: bool,
    pub(crate) may_cut: bool,
}

/// How calls are metered against one limit.
#[derive(Clone)]
pub(crate) struct LimitCost {
    /// Index into the route's enforced limits, which its shadow limits follow.
    pub(crate) place: usize,
    /// Whether the limit can reject a call, or cut its response.
    pub(crate) is_enforced: bool,
    /// The amount that every call reserves, if it is constant.
    pub(crate) reserves: Option<u64>,
    pub(crate) known: CostKnown,
    pub(crate) meter: Arc<CostMeter>,
    /// The JSON key in the access log: `"tokens":`.
    pub(crate) label: String,
    pub(crate) told: Box<MeteredCost>,
    pub(crate) model: Option<Box<ValuePath>>,
}

/// When the cost of a call is known.
#[derive(Clone)]
pub(crate) enum CostKnown {
    /// From the start: the cost is the reservation.
    AtStart,
    /// With the response head: this header gives the whole cost.
    InHeader(HeaderName),
    /// Only when the response has ended.
    AtEnd,
}

impl RouteCosts {
    /// Returns `None` if all costs are fixed numbers. `enforced` lists the route's limits that can reject a request.
    pub(crate) fn of(cost: &Cost, enforced: &[Arc<WorkerLimit>], shadow: &[Arc<WorkerLimit>]) -> Option<Box<Self>> {
        if cost.told().is_empty() {
            return None;
        }
        let is_number = |quantity: &Quantity| matches!(quantity, Quantity::Number(_));
        let is_fixed = |told: &MeteredCost| {
            told.preset.is_none() && told.prices.is_none() && told.reserve.quantities().all(is_number)
        };
        let one = |(place, limit): (usize, &Arc<WorkerLimit>)| {
            let name = limit.name();
            let (is_enforced, rule) = (limit.node.compiled.is_enforced, limit.node.compiled.rule);
            let told = cost.of(name).filter(|_| is_enforced || !rule.is_in_flight())?.clone();
            let reads_model = told.prices.is_some() && told.preset.is_none();
            let model = reads_model.then(|| told.model.clone().or_else(|| MeteredCost::MODEL.parse().ok()));
            Some(LimitCost {
                place,
                is_enforced,
                // A limit name needs no escaping.
                label: format!("\"{name}\":"),
                reserves: is_fixed(&told).then(|| told.reserve.value(None, |_| None).ok()).flatten(),
                known: CostKnown::of(&told),
                told: Box::new(told),
                model: model.flatten().map(Box::new),
                meter: limit.cost_meter(),
            })
        };
        let costs: SmallVec<LimitCost, 1> = enforced.iter().chain(shadow).enumerate().filter_map(one).collect();
        let of_request: Vec<ValuePath> =
            costs.iter().flat_map(|cost| cost.told.reserve.fields().chain(cost.model.as_deref())).cloned().collect();
        let preset = costs.iter().find_map(|cost| cost.told.preset);
        let of_answer: Vec<ValuePath> = costs.iter().flat_map(|cost| cost.told.settle.fields()).cloned().collect();
        let at_end = || costs.iter().filter(|cost| matches!(cost.known, CostKnown::AtEnd));
        let is_of_head = |quantity: &&Quantity| matches!(quantity, Quantity::Header(_) | Quantity::Trailer(_));
        let of_head = at_end().flat_map(|cost| cost.told.settle.quantities()).filter(is_of_head).cloned().collect();
        let settles_by = |is: fn(&Quantity) -> bool| costs.iter().any(|cost| cost.told.settle.quantities().any(is));
        let reads_answer =
            preset.is_some() || !of_answer.is_empty() || settles_by(|quantity| matches!(quantity, Quantity::Events));
        let is_length = |quantity: &Quantity| matches!(quantity, Quantity::Bytes(_));
        let counts_request = costs.iter().any(LimitCost::counts_request);
        Some(Box::new(Self {
            reads_request: counts_request || !of_request.is_empty(),
            preset,
            of_request,
            of_answer,
            of_head,
            follows_answer: at_end().next().is_some(),
            reads_answer,
            counts_answer: reads_answer || settles_by(is_length),
            reads_trailers: settles_by(|quantity| matches!(quantity, Quantity::Trailer(_))),
            may_cut: costs.iter().any(|cost| cost.told.on_overrun == OnOverrun::Cut),
            costs,
        }))
    }

    /// Whether an enforced limit `needs` something of a request. What only shadow limits need is no reason to reject it.
    pub(crate) fn enforces(&self, needs: impl Fn(&LimitCost) -> bool) -> bool {
        self.costs.iter().any(|cost| cost.is_enforced && needs(cost))
    }

    /// Whether a cost is read from the response body.
    pub(crate) const fn reads_answer(&self) -> bool {
        self.reads_answer
    }

    /// Asks the upstream for trailers, if a cost is read from them.
    pub(crate) fn ask(&self, headers: &mut HeaderMap) {
        if self.reads_trailers {
            headers.insert(header::TE, HeaderValue::from_static("trailers"));
            headers.insert(header::CONNECTION, HeaderValue::from_static("te"));
        }
    }
}

impl LimitCost {
    pub(crate) fn has_preset(&self) -> bool {
        self.told.preset.is_some()
    }

    /// Whether the reservation depends on fields of the request body.
    pub(crate) fn reads_fields(&self) -> bool {
        self.model.is_some() || self.told.reserve.fields().next().is_some()
    }

    /// Whether the reservation depends on the length of the request body.
    pub(crate) fn counts_request(&self) -> bool {
        self.told.reserve.quantities().any(|quantity| matches!(quantity, Quantity::Bytes(_)))
    }
}

impl CostKnown {
    pub(crate) fn of(told: &MeteredCost) -> Self {
        let is_plain = told.prices.is_none() && told.on_overrun != OnOverrun::Cut;
        let mut quantities = told.settle.quantities();
        match (quantities.next(), quantities.next()) {
            (None, _) if told.preset.is_none() => Self::AtStart,
            (Some(Quantity::Header(name)), None) if is_plain => Self::InHeader(name.clone()),
            _ => Self::AtEnd,
        }
    }
}
