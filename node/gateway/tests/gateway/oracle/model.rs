//! What the manual says about a plainly spelled request. It uses nothing of the product.

use super::{case::*, content::with_base_masks};
use std::collections::BTreeMap;

/// From the most specific to the least.
pub const PATTERNS: [&str; 5] = ["/a/b", "/c/b", "/a/{id}", "/a/{*rest}", "/{*rest}"];
/// The action that lifts a mask. It is also sent as a method.
pub const SEE: &str = "SEE-PIN";

#[derive(Clone, Debug)]
pub struct ModelState {
    pub is_trusted: bool,
    /// It changes how the file is written, and no decision.
    pub inherits: bool,
    pub routes: Vec<RouteSketch>,
    pub consumers: BTreeMap<Who, ModelConsumer>,
}

#[derive(Clone, Debug)]
pub struct ModelConsumer {
    pub roles: Vec<&'static str>,
    pub plan: &'static str,
    pub is_enabled: bool,
    pub has_key: bool,
    /// Tells namesakes apart.
    pub life: u32,
}

#[derive(Clone, Debug)]
pub struct ModelCaller {
    pub consumer: Option<(Who, u32)>,
    pub roles: Vec<&'static str>,
    pub plan: Option<&'static str>,
    pub login: Login,
    /// The first identifies the caller.
    pub proofs: Vec<(Spot, Proof)>,
}

/// A request that has its route and its permission.
#[derive(Clone, Debug)]
pub struct Permitted<'m> {
    pub route: &'m RouteSketch,
    pub caller: Option<ModelCaller>,
}

pub fn fits(pattern: &str, path: &str) -> bool {
    match pattern.split_once('{') {
        None => pattern == path,
        Some((start, "id}")) => path.strip_prefix(start).is_some_and(|rest| !rest.is_empty() && !rest.contains('/')),
        Some((start, _)) => path.starts_with(start),
    }
}

/// Whether `other` also matches a request for `written`, and has lost it to `own`.
pub fn is_less_specific(other: &RouteSketch, own: &RouteSketch, written: &str) -> bool {
    let order = |route: &RouteSketch| (route.host.is_none(), PATTERNS.iter().position(|it| *it == route.path));
    fits(&other.path, written) && order(other) > order(own)
}

/// Whether a route allows all the syntax in a path.
pub fn allows_syntax(route: &RouteSketch, path: &str) -> bool {
    let has = |forms: &[&str]| forms.iter().any(|form| path.contains(form));
    (route.has(Opt::OddPaths) || !has(&["%2F", ";", "//"])) && (route.has(Opt::EncodedPaths) || !has(&["%5c", "%25"]))
}

/// The places in which a method looks for a key and for a token, each in order.
pub fn spots(route: &RouteSketch, login: Login) -> (&'static [Spot], &'static [Spot]) {
    match (login, route.has(Opt::KeyHeader)) {
        (Login::Key, true) => (&[Spot::App, Spot::ApiKey], &[]),
        (Login::Key, false) => (&[Spot::ApiKey, Spot::Bearer], &[]),
        (Login::Pair, true) => (&[Spot::ApiKey], &[Spot::App]),
        (Login::Pair, false) => (&[Spot::ApiKey, Spot::Bearer], &[Spot::App]),
        (Login::KeyInQuery, _) => (&[Spot::Query], &[]),
        (Login::Token, _) => (&[], &[Spot::Bearer, Spot::Subprotocol]),
        (Login::TokenInHeader, _) => (&[], &[Spot::App]),
        (Login::TokenInCookie, _) => (&[], &[Spot::Cookie]),
        (Login::TokenInQuery, _) => (&[], &[Spot::Query]),
    }
}

pub fn reads(route: &RouteSketch, spot: Spot) -> bool {
    route
        .logins
        .iter()
        .map(|login| spots(route, *login))
        .any(|(keys, tokens)| keys.contains(&spot) || tokens.contains(&spot))
}

fn shows_nothing(route: &RouteSketch, intent: &Intent) -> bool {
    !intent.proofs.keys().any(|spot| reads(route, *spot))
}

/// A credential that an earlier route has found `invalid` must not pass as none.
fn unless_invalid<'m>(route: &'m RouteSketch, invalid: Option<&'m RouteSketch>, intent: &Intent) -> &'m RouteSketch {
    invalid.filter(|_| route.is_anonymous && shows_nothing(route, intent)).unwrap_or(route)
}

impl ModelCaller {
    pub fn name(&self) -> String {
        self.consumer.map_or_else(|| format!("app/{:?}", self.proofs[0].1), |(who, _)| who.name())
    }
}

impl ModelState {
    pub fn new(case: &RequestCase) -> Self {
        let consumer = |roles, plan| ModelConsumer { roles, plan, is_enabled: true, has_key: true, life: 0 };
        let consumers = BTreeMap::from([
            (Who::Acme, consumer(vec!["reader", "beta"], "pro")),
            (Who::Bolt, consumer(vec!["reader"], "free")),
            (Who::Cora, consumer(vec!["beta"], "pro")),
        ]);
        let routes = with_base_masks(case.routes.clone());
        Self { is_trusted: case.is_trusted, inherits: case.inherits, routes, consumers }
    }

    pub fn edited(&self, (edit, who, name): &(Edit, Who, String)) -> Self {
        let mut after = self.clone();
        let consumer = after.consumers.get_mut(who).unwrap();
        match (edit, after.routes.iter_mut().find(|route| route.name == *name)) {
            (Edit::RevokeKey | Edit::PauseKey, _) => consumer.has_key = false,
            (Edit::Disable, _) => consumer.is_enabled = false,
            (Edit::DropRoles, _) => consumer.roles.clear(),
            (Edit::ChangePlan, _) => consumer.plan = "trial",
            (Edit::Recreate, _) => {
                (consumer.life, consumer.is_enabled, consumer.has_key) = (consumer.life + 1, true, true)
            }
            (Edit::Unrelated, _) | (_, None) => {}
            // A group would keep the limits of its base route.
            (Edit::Block, Some(route)) if route.is_group => {}
            (Edit::OnlyAcme, Some(route)) => route.permits = Permits::Acme,
            (Edit::Block, Some(route)) => {
                (route.goal, route.options) = (Goal::Respond, &route.options & &[Opt::Finish, Opt::ShopForwards].into())
            }
            (Edit::MoveLogin, Some(route)) => route.logins = vec![Login::KeyInQuery, Login::TokenInHeader],
            (Edit::KeepFirstLogin, Some(route)) => route.logins.truncate(1),
            (Edit::AddMask, Some(route)) => route.options.extend(route.mask().is_none().then_some(Opt::Mask)),
            (Edit::AddService, Some(route)) => route.options.extend([Opt::Service]),
            (Edit::AddSecretRule, Some(route)) => route.options.extend([Opt::SecretRule]),
            (Edit::DropFinish, Some(route)) => route.options.retain(|option| *option != Opt::Finish),
            (Edit::DropShop, Some(route)) => route.options.retain(|option| *option != Opt::AcceptShop),
        }
        Self { routes: with_base_masks(after.routes), ..after }
    }

    /// The state without the routes that forward only to other servers than `own`. They guard none of its readings.
    pub fn beside(&self, own: &RouteSketch) -> Self {
        let mut state = self.clone();
        let is_apart = |it: &RouteSketch| it.forwards() && own.forwards() && it.servers().is_disjoint(&own.servers());
        state.routes.retain(|it| !is_apart(it) || (it.is_mcp && own.is_mcp));
        state
    }

    /// The route and the caller of a request, or the status of its rejection.
    pub fn decide(&self, intent: &Intent) -> Result<Permitted<'_>, u16> {
        let base = self.route(intent)?;
        if (base.goal == Goal::Decide) != intent.via.is_decision() {
            return Err(404);
        }
        if base.is_mcp && intent.origin.is_some() {
            return Err(403);
        }
        let permitted = self.permit(base, base, intent)?;
        if !base.is_mcp {
            return Ok(permitted);
        }
        let mut invalid = None;
        let mut groups = self.routes.iter().filter(|route| route.is_group);
        match (intent.method == "POST").then_some(intent.content) {
            _ if intent.is_websocket() => Err(400),
            Some(Content::Empty) => Err(400),
            Some(Content::OtherTool) => Err(403),
            Some(Content::Search) => match self.first_met(groups.collect(), intent, &mut invalid) {
                Ok(Some(group)) => self.permit(base, unless_invalid(group, invalid, intent), intent),
                Err(_) if base.is_open() => Err(401),
                _ => Err(403),
            },
            Some(Content::Task | Content::Listen) => {
                let hides = |route| Permitted { route, ..permitted.clone() }.is_masked();
                let escapes = groups.any(|group| {
                    group.mask().is_some() && (group.mask() != base.mask() || (hides(group) && !hides(base)))
                });
                if escapes { Err(403) } else { Ok(permitted) }
            }
            _ => Ok(permitted),
        }
    }

    /// The routes that match a request's host and path, in the groups in which they are tried.
    pub fn candidates(&self, intent: &Intent) -> Vec<Vec<&RouteSketch>> {
        let mut all = Vec::new();
        for host in [Some(&intent.host), None] {
            for pattern in PATTERNS.iter().filter(|pattern| fits(pattern, &intent.path)) {
                let same = self.routes.iter().filter(|route| route.host.as_ref() == host && route.path == *pattern);
                all.push(Vec::from_iter(same.filter(|route| !route.is_group)));
                if all.iter().flatten().any(|route| route.when.is_none()) {
                    return all;
                }
            }
        }
        all
    }

    pub fn route(&self, intent: &Intent) -> Result<&RouteSketch, u16> {
        let (mut invalid, mut unidentified) = (None, None);
        for routes in self.candidates(intent) {
            let (taking, others): (Vec<_>, Vec<_>) =
                routes.into_iter().partition(|route| route.method.as_ref().is_none_or(|one| *one == intent.method));
            match self.first_met(taking, intent, &mut invalid) {
                Ok(Some(route)) => return Ok(unless_invalid(route, invalid, intent)),
                failed => unidentified = unidentified.or(failed.err()),
            }
            let mut statuses = Vec::new();
            for method in ["GET", "POST"] {
                let routes = others.iter().copied().filter(|route| route.method.as_deref() == Some(method));
                match self.first_met(routes.collect(), intent, &mut invalid) {
                    Ok(Some(route)) => {
                        statuses.push(if (route.goal == Goal::Decide) == intent.via.is_decision() { 405 } else { 404 })
                    }
                    failed => unidentified = unidentified.or(failed.err()),
                }
            }
            if let Some(status) = statuses.into_iter().max() {
                return Err(status);
            }
        }
        // That route then rejects the credential.
        invalid.or(unidentified).ok_or(404)
    }

    /// The first route whose condition holds. Without one, fails with the first that could not identify the caller.
    /// `invalid` is the first that has found an invalid credential.
    fn first_met<'m>(
        &self,
        mut routes: Vec<&'m RouteSketch>,
        intent: &Intent,
        invalid: &mut Option<&'m RouteSketch>,
    ) -> Result<Option<&'m RouteSketch>, &'m RouteSketch> {
        routes.sort_by_key(|route| (route.when.is_none(), &route.name));
        let mut unidentified = None;
        for route in routes {
            let is_met = match (route.when, self.identify(route, intent)) {
                (None, _) => true,
                (Some(When::Tenant), _) => intent.tenant.as_deref() == Some("red"),
                (Some(When::Version), _) => intent.version.as_deref() == Some("1"),
                (Some(When::Https), _) => self.is_https(intent),
                (Some(When::Beta), Some(caller)) => caller.roles.contains(&"beta"),
                (Some(When::Pro), Some(caller)) => caller.plan == Some("pro"),
                (Some(_), None) => {
                    unidentified = unidentified.or(Some(route));
                    *invalid = invalid.or((!shows_nothing(route, intent)).then_some(route));
                    false
                }
            };
            if is_met {
                return Ok(Some(route));
            }
        }
        unidentified.map_or(Ok(None), Err)
    }

    /// Whether a page may send this request, so that the gateway itself must pass its preflight. A preflight lacks what
    /// conditions test.
    pub fn passes_preflight(&self, intent: &Intent) -> bool {
        let allows =
            |route: &RouteSketch| route.has(Opt::Cors) && (route.has(Opt::Override) || !intent.is_overridden());
        intent.via <= Via::Http2
            && self.candidates(intent).concat().iter().all(|route| route.when.is_none())
            && self.decide(intent).is_ok_and(|it| allows(it.route) && !it.route.is_mcp)
    }

    pub fn is_https(&self, intent: &Intent) -> bool {
        intent.says_https && (self.is_trusted || intent.via.is_decision())
    }

    fn permit<'m>(&self, base: &RouteSketch, route: &'m RouteSketch, intent: &Intent) -> Result<Permitted<'m>, u16> {
        let caller = self.identify(route, intent);
        let is_stray = base.is_mcp && caller.iter().flat_map(|it| &it.proofs).any(|(_, proof)| *proof == Proof::Stray);
        let may_lack_caller = route.is_open() || (route.is_anonymous && shows_nothing(route, intent));
        if is_stray || (caller.is_none() && !may_lack_caller) {
            return Err(401);
        }
        let has_scope = caller.iter().flat_map(|it| &it.proofs).any(|(_, proof)| !proof.scopes().is_empty());
        match self.allows(route, caller.as_ref(), intent) {
            true if !route.has(Opt::ToolScopes) || has_scope => Ok(Permitted { route, caller }),
            _ if caller.is_none() && !route.logins.is_empty() => Err(401),
            _ => Err(403),
        }
    }

    pub fn allows(&self, route: &RouteSketch, caller: Option<&ModelCaller>, intent: &Intent) -> bool {
        match (route.permits, caller) {
            _ if route.is_open() => true,
            (Permits::Off | Permits::Anyone, _) | (Permits::Callers, Some(_)) => true,
            (_, None) => false,
            (Permits::Readers, Some(caller)) => caller.roles.contains(&"reader"),
            (Permits::Acme, Some(caller)) => caller.name() == "acme",
            (Permits::Gets, _) => intent.method == "GET",
            (Permits::NotPath, _) => intent.path != "/a/c",
            (Permits::Https, _) => self.is_https(intent),
        }
    }

    pub fn identify(&self, route: &RouteSketch, intent: &Intent) -> Option<ModelCaller> {
        let may_use_cookie = (intent.method == "GET" && !intent.is_websocket()) || intent.origin == Some(true);
        route.logins.iter().find_map(|login| {
            let (keys, tokens) = spots(route, *login);
            let mut proofs = Vec::new();
            for (places, is_key) in [(keys, true), (tokens, false)].into_iter().filter(|(places, _)| !places.is_empty())
            {
                let (spot, proof) = places.iter().find_map(|spot| Some((*spot, *intent.proofs.get(spot)?)))?;
                let is_valid =
                    proof.is_key() == is_key && self.is_valid(route, proof) && (spot != Spot::Cookie || may_use_cookie);
                proofs.push(is_valid.then_some((spot, proof))?);
            }
            let named = |proof: Proof| proof.consumer().filter(|who| *who != Who::Cora || route.accepts_shop());
            let who = named(proofs[0].1);
            if who.zip(proofs.get(1).and_then(|(_, proof)| named(*proof))).is_some_and(|(one, other)| one != other) {
                return None;
            }
            let consumer = who.map(|who| &self.consumers[&who]);
            let listed = proofs.iter().flat_map(|(_, proof)| proof.roles());
            Some(ModelCaller {
                consumer: who.zip(consumer.map(|it| it.life)),
                roles: consumer.iter().flat_map(|it| &it.roles).chain(listed).copied().collect(),
                plan: consumer.map(|it| it.plan),
                login: *login,
                proofs,
            })
        })
    }

    /// An admin makes all edits, so a disabled consumer stays out on every route.
    fn is_valid(&self, route: &RouteSketch, proof: Proof) -> bool {
        let consumer = proof.consumer().map(|who| &self.consumers[&who]);
        !matches!(proof, Proof::WrongKey | Proof::WrongToken)
            && (proof != Proof::CoraKey || route.accepts_shop())
            && consumer.is_none_or(|it| it.is_enabled && (it.has_key || !proof.is_key()))
    }
}

impl Permitted<'_> {
    pub fn is_masked(&self) -> bool {
        let is_beta = self.caller.as_ref().is_some_and(|caller| caller.roles.contains(&"beta"));
        match self.route.mask() {
            _ if self.has_base_mask() => true,
            Some(Opt::MaskUnlessRole) => !is_beta,
            Some(Opt::MaskUnlessPermitted) => !(is_beta && self.route.has(Opt::Reveal)),
            mask => mask.is_some(),
        }
    }

    /// The guard that rejects the request after it has been charged, and its status.
    pub fn objection(&self, intent: &Intent) -> Option<(Opt, u16)> {
        let lacks_id = intent.has_body() && intent.content == Content::NoId;
        let is_listed = |value: &Option<String>, list: [&str; 2]| value.as_deref().is_none_or(|it| list.contains(&it));
        let is_described = is_listed(&intent.tenant, ["red", "blue"]) && is_listed(&intent.version, ["1", "2"]);
        let guards = [
            (Opt::Service, 403, intent.is_unwanted),
            (Opt::Firewall, 403, intent.is_unwanted),
            (Opt::Schema, 400, lacks_id || (intent.method == "POST" && !intent.has_body())),
            (Opt::Api, 405, intent.method == SEE),
            (Opt::Api, 400, lacks_id || !is_described),
        ];
        guards
            .into_iter()
            .find(|(guard, _, objects)| *objects && self.route.has(*guard))
            .map(|(guard, status, _)| (guard, status))
    }

    /// The option, the subject and the cost of each quota whose count is exact.
    pub fn charges(&self, intent: &Intent) -> Vec<(Opt, String, u64)> {
        let caller = self.caller.as_ref().map(|it| format!("{} {:?}", it.name(), it.consumer));
        let all = [
            (Opt::TenantQuota, intent.tenant.clone(), intent.named_cost().unwrap_or(1)),
            (Opt::CallerQuota, caller, intent.named_cost().unwrap_or(1)),
            (Opt::CostInHeader, None, intent.cost),
            (Opt::CostInBody, None, if intent.has_body() { intent.cost } else { 1 }),
        ];
        let own = all.into_iter().filter(|(quota, ..)| self.route.has(*quota));
        own.map(|(quota, subject, cost)| (quota, subject.unwrap_or_default(), cost)).collect()
    }
}
