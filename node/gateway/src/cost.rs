//! Metered costs, which are read from the call itself: language model tokens, rows, bytes, money. Before admission, a
//! call reserves its maximum cost, computed from its headers or body ([`assess()`]). The response is scanned while it
//! streams, and the call is settled when it ends: unused tokens are returned immediately, and any excess is owed.
//!
//! An interrupted call is charged its cost if that is known, and otherwise its whole reservation. A call that did not
//! reach the upstream costs nothing, and neither does an upstream error (400 and above) that reports no cost.

use crate::{
    caching::CacheUse,
    context::RequestContext,
    filter,
    forward::{NO_ANSWER_IN_TIME, UploadBody},
    in_flight::RevocationGuard,
    limit::{HeldCosts, WorkerLimit},
    listen::client_body::ClientBody,
    record::CostMeter,
    routed::RoutedRequest,
    upload,
    validate::read_whole,
    worker::{Snapshot, Worker},
};
use access::problem::{ProblemType, Rejection};
use bytes::Bytes;
use costs::{Decimal, FoundValue, PriceTable, Quantity, ResponseScanner, ValuePath, ValueScanner};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use http_body::Body as _;
use resources::{
    compile::{CHECKED_BYTES_DEFAULT, CHECKED_BYTES_MAX},
    document::{Cost, MeteredCost, OnOverrun},
};
use smallvec::SmallVec;
use std::sync::Arc;
use strict_http::http1::response::FieldLines;

/// The metered costs of a route, compiled for use on each request.
pub(crate) struct RouteCosts {
    costs: SmallVec<[LimitCost; 1]>,
    /// The JSON fields to read from request bodies.
    of_request: Vec<ValuePath>,
    /// The JSON fields to read from response bodies.
    of_answer: Vec<ValuePath>,
    /// The response headers and trailers to read.
    of_head: SmallVec<[Quantity; 1]>,
    /// Whether the content or length of the request body is needed.
    reads_request: bool,
    /// Whether the response body must be parsed. `counts_answer` is also set if only its length is needed.
    reads_answer: bool,
    counts_answer: bool,
    reads_trailers: bool,
    may_cut: bool,
}

/// How calls are metered against one limit.
struct LimitCost {
    /// Index into the route's enforced limits.
    place: usize,
    /// The JSON key in the access log: `"tokens":`.
    label: String,
    told: MeteredCost,
    /// The amount that every call reserves, if it is constant.
    reserves: Option<u64>,
    /// Index into [`RouteCosts::of_head`], if a single header or trailer gives the whole cost.
    sole_field: Option<usize>,
    model: Option<ValuePath>,
    meter: Arc<CostMeter>,
}

/// The metering state of one call.
#[derive(Default)]
pub(crate) struct MeteredCall {
    /// In the same order as the route's costs.
    reserved: SmallVec<[ReservedCost; 1]>,
    pub(crate) held: HeldCosts,
    answer: Option<SeenResponse>,
}

/// A call together with the costs of its route. The call does not own them, which saves it a reference count.
pub(crate) struct Metering<'c> {
    costs: &'c RouteCosts,
    call: &'c mut MeteredCall,
}

/// A call's reservation against one limit.
struct ReservedCost {
    /// Index into the route's enforced limits.
    place: usize,
    tokens: u64,
    /// The actual cost, once it is known.
    used: Option<u64>,
    /// The price of each term, if the limit has a price table.
    prices: Option<Box<[Decimal]>>,
}

/// The metering data collected from a response.
struct SeenResponse {
    /// `None` if the body is not needed.
    scanner: Option<Box<ResponseScanner>>,
    is_error: bool,
    /// The numbers found in headers and trailers, each with its index into [`RouteCosts::of_head`].
    fields: SmallVec<[(usize, Decimal); 1]>,
}

impl RouteCosts {
    /// Returns `None` if all costs are fixed numbers. `enforced` lists the route's limits that can reject a request.
    pub(crate) fn of(cost: &Cost, enforced: &[Arc<WorkerLimit>]) -> Option<Box<Self>> {
        if cost.told().is_empty() {
            return None;
        }
        let is_number = |quantity: &Quantity| matches!(quantity, Quantity::Number(_));
        let is_fixed = |told: &MeteredCost| told.prices.is_none() && told.reserve.quantities().all(is_number);
        let one = |(place, limit): (usize, &Arc<WorkerLimit>)| {
            let name = limit.name();
            let told = cost.of(name)?.clone();
            let model = told.prices.is_some().then(|| told.model.clone().or_else(|| MeteredCost::MODEL.parse().ok()));
            Some(LimitCost {
                place,
                // A limit name needs no escaping.
                label: format!("\"{name}\":"),
                reserves: is_fixed(&told).then(|| told.reserve.value(None, |_| None).ok()).flatten(),
                told,
                sole_field: None,
                model: model.flatten(),
                meter: limit.cost_meter(),
            })
        };
        let mut costs: SmallVec<[LimitCost; 1]> = enforced.iter().enumerate().filter_map(one).collect();
        let of_request: Vec<ValuePath> =
            costs.iter().flat_map(|cost| cost.told.reserve.fields().chain(&cost.model)).cloned().collect();
        let of_answer: Vec<ValuePath> = costs.iter().flat_map(|cost| cost.told.settle.fields()).cloned().collect();
        let settled = costs.iter().flat_map(|cost| cost.told.settle.quantities());
        let is_of_head = |quantity: &&Quantity| matches!(quantity, Quantity::Header(_) | Quantity::Trailer(_));
        let of_head: SmallVec<[Quantity; 1]> = settled.filter(is_of_head).cloned().collect();
        for cost in costs.iter_mut().filter(|cost| cost.told.prices.is_none()) {
            cost.sole_field = of_head.iter().position(|field| cost.told.settle.quantities().eq([field]));
        }
        let settles_by = |is: fn(&Quantity) -> bool| costs.iter().any(|cost| cost.told.settle.quantities().any(is));
        let reads_answer = !of_answer.is_empty() || settles_by(|quantity| matches!(quantity, Quantity::Events));
        let is_length = |quantity: &Quantity| matches!(quantity, Quantity::Bytes(_));
        let counts_request = costs.iter().any(|cost| cost.told.reserve.quantities().any(is_length));
        Some(Box::new(Self {
            reads_request: counts_request || !of_request.is_empty(),
            of_request,
            of_answer,
            of_head,
            reads_answer,
            counts_answer: reads_answer || settles_by(is_length),
            reads_trailers: settles_by(|quantity| matches!(quantity, Quantity::Trailer(_))),
            may_cut: costs.iter().any(|cost| cost.told.on_overrun == OnOverrun::Cut),
            costs,
        }))
    }

    /// Sets request headers so that the cost can be read from the upstream's response.
    pub(crate) fn ask(&self, headers: &mut HeaderMap) {
        if self.reads_answer {
            filter::ask_for_readable(headers);
        }
        if self.reads_trailers {
            headers.insert(header::TE, HeaderValue::from_static("trailers"));
            headers.insert(header::CONNECTION, HeaderValue::from_static("te"));
        }
    }

    /// Creates the scanner for the body of a response with these headers.
    #[inline(never)]
    fn scanner(&self, fields: &impl FieldValues) -> Box<ResponseScanner> {
        let (media, coding) = (header::CONTENT_TYPE, header::CONTENT_ENCODING);
        let media = fields.named(&media).next().and_then(|media| str::from_utf8(media).ok());
        let is_readable = fields.named(&coding).next().is_none_or(|coding| coding == b"identity");
        Box::new(ResponseScanner::new(&self.of_answer, media.unwrap_or_default(), is_readable))
    }

    /// The length of the request body, or 0 if it is not needed. `None` if the body must be read to compute the cost.
    fn length(&self, incoming: Option<&ClientBody>) -> Option<u64> {
        match incoming.filter(|incoming| self.reads_request && !incoming.is_end_stream()) {
            Some(incoming) => incoming.size_hint().exact().filter(|_| self.of_request.is_empty()),
            None => Some(0),
        }
    }
}

/// Computes the maximum cost of a request and stores it in the context. Returns the body if it had to be read.
///
/// # Errors
/// If the request does not state its cost, or its body cannot be buffered.
pub(crate) async fn assess(
    context: &mut RequestContext,
    costs: &RouteCosts,
    routed: &RoutedRequest<'_>,
    headers: &HeaderMap,
    incoming: &mut Option<ClientBody>,
) -> Result<Option<UploadBody>, Rejection> {
    if let Some(length) = costs.length(incoming.as_ref()) {
        note(context, costs, headers, None, length)?;
        return Ok(None);
    }
    // Boxed so that the future stays small when the body is not needed.
    Box::pin(assess_body(context, costs, routed, headers, incoming)).await.map(Some)
}

async fn assess_body(
    context: &mut RequestContext,
    costs: &RouteCosts,
    routed: &RoutedRequest<'_>,
    headers: &HeaderMap,
    incoming: &mut Option<ClientBody>,
) -> Result<UploadBody, Rejection> {
    let mut codings = headers.get_all(header::CONTENT_ENCODING).iter();
    if !costs.of_request.is_empty() && codings.any(|coding| !coding.as_bytes().eq_ignore_ascii_case(b"identity")) {
        let detail = "the body determines the cost of the request, so it must not be compressed";
        return Err(Rejection::new(ProblemType::UnsupportedMediaType, "compressed").telling(detail));
    }
    let most = routed.route.body_bytes_max.unwrap_or(CHECKED_BYTES_DEFAULT).min(CHECKED_BYTES_MAX);
    let (body, bytes) = read(context, incoming, (routed.bytes_max, most), routed.guard.as_ref()).await?;
    let mut scanner = ValueScanner::new(&costs.of_request).taking_largest();
    scanner.push(&bytes);
    scanner.finish();
    if scanner.is_ambiguous() {
        let detail = "a field that determines the cost of the request is too long, or has conflicting values";
        return Err(Rejection::new(ProblemType::InvalidBody, "no-cost").telling(detail));
    }
    note(context, costs, headers, Some(&scanner), bytes.len() as u64)?;
    Ok(body)
}

/// Stores the maximum cost of a request in its context. `scanner` has scanned the body, if that was read. `length` is
/// the length of the body.
fn note(
    context: &mut RequestContext,
    costs: &RouteCosts,
    headers: &HeaderMap,
    scanner: Option<&ValueScanner>,
    length: u64,
) -> Result<(), Rejection> {
    let known = |quantity: &Quantity| match quantity {
        Quantity::Field(path) => scanner?.number(path),
        Quantity::Header(name) => headers.number(name),
        Quantity::Bytes(per) => Some(Quantity::length(length, *per)),
        _ => None,
    };
    let call = context.call.insert(MeteredCall::default());
    for cost in &costs.costs {
        let (tokens, prices) = match cost.reserves {
            Some(tokens) => (tokens, None),
            None => {
                let prices = cost.prices(scanner)?;
                let tokens = cost.told.reserve.value(prices.as_deref(), known).map_err(|term| {
                    let detail = format!("the request must state its maximum cost: {term}, a number");
                    Rejection::new(ProblemType::InvalidBody, "no-cost").telling(detail)
                })?;
                (tokens, prices)
            }
        };
        call.reserved.push(ReservedCost { place: cost.place, tokens: tokens.max(1), used: None, prices });
    }
    Ok(())
}

impl LimitCost {
    /// The prices of the model that the request names, or `None` if the limit has no price table.
    fn prices(&self, scanner: Option<&ValueScanner>) -> Result<Option<Box<[Decimal]>>, Rejection> {
        let Some(table) = &self.told.prices else { return Ok(None) };
        let model = match self.model.as_ref().zip(scanner).and_then(|(path, scanner)| scanner.found(path)) {
            Some(FoundValue::Text(model)) => model.clone(),
            Some(FoundValue::Number(number)) => number.to_string(),
            None => String::new(),
        };
        let prices = PriceTable::of(table, &model).ok_or_else(|| {
            Rejection::new(ProblemType::InvalidBody, "no-price").telling("there is no price for this model")
        })?;
        Ok(Some(prices.into()))
    }
}

/// Buffers a whole body, within the node's capacity.
async fn read(
    context: &mut RequestContext,
    incoming: &mut Option<ClientBody>,
    (bytes_max, most): (u64, u64),
    guard: Option<&RevocationGuard>,
) -> Result<(UploadBody, Bytes), Rejection> {
    let mut body = upload(context, incoming.take(), bytes_max, guard);
    match read_whole(context, &mut body, most, guard).await? {
        Ok(bytes) => Ok((body, bytes)),
        Err(fault) if fault.problem == ProblemType::RequestTooLarge => {
            Err(fault.telling(format!("the body determines the cost of the request, so it is limited to {most} bytes")))
        }
        Err(fault) => Err(fault),
    }
}

/// Headers or trailers: a map, or the raw lines of a response that are never parsed into a map.
pub(crate) trait FieldValues {
    /// The values of all headers with this name.
    fn named<'f>(&'f self, name: &'f HeaderName) -> impl Iterator<Item = &'f [u8]>;

    /// The largest number among the values with this name.
    #[inline]
    fn number(&self, name: &HeaderName) -> Option<Decimal> {
        self.named(name).fold(None, |largest, value| largest.max(Decimal::read(value)))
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

impl MeteredCall {
    /// The tokens reserved against the route's limit at index `place`, or `None` if that limit has a fixed cost.
    pub(crate) fn reserved(&self, place: usize) -> Option<u64> {
        self.reserved.iter().find(|reserved| reserved.place == place).map(|reserved| reserved.tokens)
    }

    /// Called when the limits have admitted the call. Settles the fixed costs immediately.
    pub(crate) fn admitted(&mut self, worker: &Worker) {
        // Every held cost is metered, so none is fixed.
        if self.held.len() == self.reserved.len() {
            return;
        }
        while let Some(fixed) = self.held.iter().position(|held| self.reserved(held.place).is_none()) {
            let held = self.held.swap_remove(fixed);
            let tokens = held.tokens;
            held.settle(tokens, worker, worker.shared.clock.boot_us());
        }
    }

    /// The actual cost for each limit, labelled with the limit's name as a JSON key. Empty until the call has ended,
    /// and if it was not admitted.
    pub(crate) fn used<'c>(&'c self, costs: &'c RouteCosts) -> impl Iterator<Item = (&'c str, u64)> {
        costs
            .costs
            .iter()
            .zip(&self.reserved)
            .filter_map(|(cost, reserved)| Some((cost.label.as_str(), reserved.used?)))
    }
}

impl<'c> Metering<'c> {
    /// `None` unless the request is a metered call. `route` is the index of its route in `snapshot`.
    #[inline]
    pub(crate) fn of(call: Option<&'c mut MeteredCall>, snapshot: &'c Snapshot, route: Option<usize>) -> Option<Self> {
        Some(Self { call: call?, costs: snapshot.plan.route_states.get(route?)?.limits.told.as_deref()? })
    }

    /// Called with the status and headers of the upstream's response.
    pub(crate) fn answered(&mut self, status: StatusCode, fields: &impl FieldValues) {
        // Another protocol follows, which cannot be metered.
        if status == StatusCode::SWITCHING_PROTOCOLS {
            return;
        }
        let scanner = self.costs.counts_answer.then(|| self.costs.scanner(fields));
        let answer = SeenResponse { scanner, is_error: status.as_u16() >= 400, fields: SmallVec::new() };
        self.call.answer.insert(answer).note(self.costs, fields, false);
    }

    /// Scans a chunk of the response body. Returns whether the response may continue.
    #[inline]
    pub(crate) fn see(&mut self, data: &Bytes) -> bool {
        let Some(answer) = &mut self.call.answer else { return true };
        if let Some(scanner) = &mut answer.scanner {
            scanner.push(data);
        }
        !self.costs.may_cut || !self.is_overrun()
    }

    /// Whether the cost so far exceeds the reservation on a limit that cuts the response on overrun.
    fn is_overrun(&self) -> bool {
        let Some(answer) = &self.call.answer else { return false };
        self.costs.costs.iter().zip(&self.call.reserved).any(|(cost, reserved)| {
            let so_far =
                || cost.told.settle.so_far(reserved.prices.as_deref(), |quantity| answer.known(self.costs, quantity));
            cost.told.on_overrun == OnOverrun::Cut && so_far() > reserved.tokens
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
    pub(crate) fn settle(&mut self, worker: &Worker, reached: bool, now_us: u64) {
        if self.call.held.is_empty() {
            return;
        }
        if let Some(scanner) = self.call.answer.as_mut().and_then(|answer| answer.scanner.as_mut()) {
            scanner.finish();
        }
        while let Some(held) = self.call.held.pop() {
            let mut told = self.costs.costs.iter().zip(&mut self.call.reserved);
            let Some((cost, reserved)) = told.find(|(cost, _)| cost.place == held.place) else {
                // A fixed cost of a call that was never admitted, because the client disconnected while it waited.
                held.settle(0, worker, now_us);
                continue;
            };
            let (tokens, prices) = (reserved.tokens, reserved.prices.as_deref());
            let used = match &self.call.answer {
                None if !reached => 0,
                Some(answer) if !cost.told.settle.0.is_empty() => {
                    let told = match cost.sole_field {
                        Some(place) => answer.field(|other| other == place).map(Decimal::rounded_up),
                        None => cost.told.settle.value(prices, |quantity| answer.known(self.costs, quantity)).ok(),
                    };
                    told.unwrap_or(if answer.is_error { 0 } else { tokens })
                }
                _ => tokens,
            };
            cost.meter.count(tokens, used);
            reserved.used = Some(used);
            held.settle(used, worker, now_us);
        }
    }
}

impl SeenResponse {
    #[inline]
    fn known(&self, costs: &RouteCosts, quantity: &Quantity) -> Option<Decimal> {
        let field = || self.field(|place| costs.of_head.get(place) == Some(quantity));
        self.scanner.as_ref().and_then(|scanner| scanner.known(quantity)).or_else(field)
    }

    #[inline]
    fn field(&self, is_at: impl Fn(usize) -> bool) -> Option<Decimal> {
        self.fields.iter().find(|(place, _)| is_at(*place)).map(|(_, number)| *number)
    }

    /// Records the numbers found in headers or trailers.
    fn note(&mut self, costs: &RouteCosts, fields: &impl FieldValues, are_trailers: bool) {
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
pub(crate) fn may_have_reached(context: &RequestContext) -> bool {
    context.is_admitted()
        && !matches!(context.cached, Some(CacheUse::Hit | CacheUse::Stale))
        && match context.problem {
            Some(ProblemType::Overloaded | ProblemType::UpstreamUnavailable { sent: false }) => false,
            // A timeout with any other reason is a connect timeout.
            Some(ProblemType::UpstreamTimeout) => context.reason == NO_ANSWER_IN_TIME,
            _ => true,
        }
}
