//! The list of filters to which a route compiles, and what they need of the stages around them. `filter.rs` runs it.

use super::vary::VaryInput;
use crate::state::limit::costs::RouteCosts;
use reasons::Reason;

use access::{
    AccessRequest, Identity,
    problem::{ProblemType, Rejection},
};
use firewall::{FirewallMode, FirewallProfile, FirewallRules};
use http::{HeaderMap, HeaderName, HeaderValue, header};
use machine::View;
use masking::MaskRules;
use resources::{
    compile::{CompiledRoute, DeprecationHeaders, RequestRules, RouteValidation},
    document::{BodyForm, ValidationMode},
    header_pattern,
};
use std::sync::Arc;

/// The filters of one route.
pub(crate) struct RouteFilters {
    pub(crate) list: Vec<Filter>,
    /// Whether any filter has work in the phases that may wait.
    inspects: bool,
}

pub(crate) enum Filter {
    Compress,
    Deprecation(Arc<DeprecationHeaders>),
    Mask(Arc<MaskRules>),
    Mcp,
    Vary(Box<[VaryInput]>),
    Headers,
    Cors,
    /// An error if the node cannot run the firewall.
    Firewall(Result<Arc<RouteFirewall>, Rejection>),
    Validate(Arc<RouteValidation>),
    /// With the upstream's format.
    Translate(BodyForm),
    Meter,
}

/// What a filter needs of the upstream's response body. Each variant includes those before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum BodyNeed {
    Nothing,
    Uncompressed,
    /// No byte range. Other ranges select items, and their responses are complete documents.
    FromStart,
    /// No range of any kind.
    Whole,
}

/// What a filter asks of the stages around it.
struct FilterNeeds {
    inspects: bool,
    pub(crate) body: BodyNeed,
    /// Whether a WebSocket would carry content past the filter.
    excludes_websockets: bool,
}

impl RouteFilters {
    pub(crate) fn of(route: &CompiledRoute, rules: Option<&Arc<FirewallRules>>, costs: Option<&RouteCosts>) -> Self {
        // A JSON schema cannot describe a form, so it checks the JSON that the form becomes.
        let validates_translation = route.translation() == Some(BodyForm::Json)
            && route.validation.as_ref().is_some_and(|one| matches!(one.schema.rules, RequestRules::Body(_)));
        let validate = || route.validation.clone().map(Filter::Validate);
        let list = [
            route.compression().map(|_| Filter::Compress),
            route.deprecated.clone().map(Filter::Deprecation),
            // Nearer to the client than the masks, which could otherwise remove what it adds.
            VaryInput::of_responses(route).map(Filter::Vary),
            route.masks.clone().map(Filter::Mask),
            route.mcp().map(|_| Filter::Mcp),
            (!route.headers().response.is_empty() || !route.headers().always.is_empty()).then_some(Filter::Headers),
            route.cors.is_some().then_some(Filter::Cors),
            RouteFirewall::of(route, rules).map(Filter::Firewall),
            validate().filter(|_| !validates_translation),
            route.translation().map(Filter::Translate),
            validate().filter(|_| validates_translation),
            costs.is_some_and(RouteCosts::reads_answer).then_some(Filter::Meter),
        ];
        let list: Vec<Filter> = list.into_iter().flatten().collect();
        Self { inspects: list.iter().any(|filter| filter.needs(ActiveMasks::default()).inspects), list }
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// Whether [`Self::request`] or [`Self::check`] has any work.
    pub(crate) const fn inspects(&self) -> bool {
        self.inspects
    }

    /// Whether the route's options make its responses depend on more than the URL.
    pub(crate) fn varies(&self) -> bool {
        self.list.iter().any(|filter| matches!(filter, Filter::Vary(_)))
    }

    /// Whether a caller with these masks may open a WebSocket.
    pub(crate) fn allows_websocket(&self, masks: ActiveMasks) -> bool {
        !self.list.iter().any(|filter| filter.needs(masks).excludes_websockets)
    }

    /// Asks the upstream for a response that the filters can read.
    #[inline]
    pub(crate) fn ask(&self, masks: ActiveMasks, headers: &mut HeaderMap) {
        if let Some(need) = self.list.iter().map(|filter| filter.needs(masks).body).max() {
            need.ask(headers);
        }
    }
}

impl Filter {
    fn needs(&self, masks: ActiveMasks) -> FilterNeeds {
        let whole_if = |reads| if reads { BodyNeed::Whole } else { BodyNeed::Nothing };
        let (inspects, body, excludes_websockets) = match self {
            Self::Compress | Self::Deprecation(_) | Self::Vary(_) | Self::Headers | Self::Cors | Self::Mcp => {
                (false, BodyNeed::Nothing, false)
            }
            Self::Mask(_) => (false, whole_if(masks.bodies != 0), masks.bodies != 0),
            Self::Firewall(firewall) => (true, firewall.as_ref().map_or(BodyNeed::Nothing, |one| one.need()), false),
            Self::Validate(validation) => (true, whole_if(validation.answers.is_some()), true),
            Self::Translate(_) | Self::Meter => (true, BodyNeed::Whole, false),
        };
        FilterNeeds { inspects, body, excludes_websockets }
    }
}

impl BodyNeed {
    fn ask(self, headers: &mut HeaderMap) {
        if self >= Self::Uncompressed {
            headers.insert(header::ACCEPT_ENCODING, HeaderValue::from_static("identity"));
        }
        let asks_for_bytes = || headers.get_all(header::RANGE).iter().any(crate::message::media::is_in_bytes);
        if self == Self::Whole || (self == Self::FromStart && asks_for_bytes()) {
            headers.remove(header::RANGE);
            headers.remove(header::IF_RANGE);
        }
    }
}

/// The compiled firewall settings of a route.
pub(crate) struct RouteFirewall {
    pub(crate) rules: Arc<FirewallRules>,
    pub(crate) profile: FirewallProfile,
    pub(crate) reports: bool,
    /// Whether responses are searched as well.
    pub(crate) responses: bool,
}

impl RouteFirewall {
    /// Returns `None` if the route has no firewall, and an error if it has one but the node has no rules.
    pub(crate) fn of(
        route: &CompiledRoute,
        rules: Option<&Arc<FirewallRules>>,
    ) -> Option<Result<Arc<Self>, Rejection>> {
        let firewall = route.firewall()?;
        let unavailable = |reason| Rejection::new(ProblemType::RouteUnavailable, reason);
        let Some(rules) = rules else { return Some(Err(unavailable(Reason::NoFirewallRules))) };
        let exclusions = firewall.exclude.iter().map(|exclusion| exclusion.compiled()).collect::<Result<Vec<_>, _>>();
        // The exclusions were validated when they were applied, but a later release may accept more than this one.
        let Ok(exclusions) = exclusions else { return Some(Err(unavailable(Reason::FirewallExclusions))) };
        let reports = firewall.mode == ValidationMode::Report;
        let mode = if reports { FirewallMode::Report } else { FirewallMode::Block };
        Some(Ok(Arc::new(Self {
            rules: Arc::clone(rules),
            profile: FirewallProfile::new(rules, firewall.paranoia, mode, &exclusions),
            reports,
            responses: firewall.responses,
        })))
    }

    const fn need(&self) -> BodyNeed {
        match (self.responses, self.reports) {
            (false, _) => BodyNeed::Nothing,
            (true, true) => BodyNeed::Uncompressed,
            // A client could fetch a blocked response in ranges that are too short for any rule to match.
            (true, false) => BodyNeed::FromStart,
        }
    }
}

/// The masks of a route that apply to a caller, one bit for each.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ActiveMasks {
    /// The masks that apply to bodies. If any is set, a body that cannot be parsed is stopped.
    pub(crate) bodies: u64,
    /// All masks that apply.
    pub(crate) all: u64,
}

impl ActiveMasks {
    pub(crate) fn of(
        view: &View,
        route: &CompiledRoute,
        identity: Option<&Identity>,
        request: &AccessRequest<'_>,
    ) -> Self {
        let Some(rules) = &route.masks else { return Self::default() };
        let all = access::active_masks(view, route, identity, request);
        Self { bodies: all & rules.of_bodies(), all }
    }

    /// Masks the headers or trailers of a response.
    pub(crate) fn cover_headers(self, route: &CompiledRoute, headers: &mut HeaderMap) {
        let Some(rules) = route.masks.as_ref().filter(|_| self.all != 0) else { return };
        for (listed, rule) in rules.headers(self.all) {
            // Once for each rule: a header that two of its entries match must not be hashed twice.
            let is_listed = |name: &HeaderName| listed.iter().any(|listed| header_pattern::covers(listed, name));
            for (_, value) in headers.iter_mut().filter(|(name, _)| is_listed(name)) {
                let text = String::from_utf8_lossy(value.as_bytes());
                let cover = HeaderValue::from_bytes(rules.replacement(rule, &text).as_bytes());
                *value = cover.unwrap_or(HeaderValue::from_static("***"));
            }
        }
    }
}
