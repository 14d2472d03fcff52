//! Judges what was seen of a case. Another spelling may be rejected, but never gains anything.

use super::{
    case::*,
    files::{PAGE, quota},
    model::{self, Permitted},
    reach::Reach,
    rig::{PIN, Seen, Sink},
    spelling::{FORGED, LAYERS, Letter},
};
use std::collections::{BTreeMap, BTreeSet};

/// The law that is broken, and how.
pub type Breach = (&'static str, String);

/// What the laws allow although one might expect otherwise, with the sentence of the manual that does.
const EXCEPTIONS: [(&str, &str); 5] = [
    // `is_removed`: a token in a header that the route does not read.
    ("http.md", "Other routes keep those, because the upstream may check them itself."),
    // `path_reading`: a path that leads to no route, to a less specific one or to other servers.
    ("http.md", "A reading that no other route guards is checked against the request's own route alone."),
    // `one_reading`: a parameter after `;` is not validated, although it counts for a `match`.
    ("validation.md", "A `;` does not separate the parameters"),
    // `twins`: a held request is not checked or charged again.
    ("rules/guarantees.md", "The request keeps the other options of the route that it first matched"),
    // `forgeries`: the client's own line or trailer of a header with a default.
    ("headers.md", "The client can choose the value, so a caller's variable is an error in a request."),
];

macro_rules! require {
    ($law:literal, $holds:expr, $($how:tt)+) => {
        let holds: bool = $holds;
        if !holds {
            return Err(($law, format!($($how)+)));
        }
    };
}

mod explain;
mod leaks;

/// What the quotas have counted for certain, and what each may have counted besides.
#[derive(Default)]
struct QuotaCounts {
    used: BTreeMap<(Opt, String), u64>,
    doubt: BTreeMap<Opt, u64>,
}

struct Judged<'j> {
    step: &'j RequestStep,
    seen: &'j Seen,
    /// The route that the log names, or else the model, with the model's caller there.
    served: Option<Permitted<'j>>,
}

pub fn judge(case: &RequestCase, all: &[Seen], records: &str, reach: &mut Reach) -> Result<(), Breach> {
    let all = Vec::from_iter(case.steps.iter().zip(all).map(|(step, seen)| Judged::new(step, seen)));
    let mut counts = QuotaCounts::default();
    for (number, one) in all.iter().enumerate() {
        let Seen { sent, heard, arrivals, logged, .. } = one.seen;
        one.judge(&all[..number], records, &mut counts, reach).map_err(|(law, how)| {
            (
                law,
                format!(
                    "step {number}: {how}\nsent: {sent:?}\nheard: {heard:?}\narrived: {arrivals:?}\nlogged: {logged}"
                ),
            )
        })?;
    }
    Ok(())
}

/// The part of a credential that only its holder may know.
fn secret(text: &str) -> &str {
    &text[text.len() - 30..]
}

impl<'j> Judged<'j> {
    fn new(step: &'j RequestStep, seen: &'j Seen) -> Self {
        let route = seen.state.routes.iter().find(|route| seen.logged["route"] == *route.name);
        let logged = route.map(|route| Permitted { route, caller: seen.state.identify(route, &step.intent) });
        let served = logged.or_else(|| seen.state.decide(&step.intent).ok().filter(|_| step.twists.is_empty()));
        // The message to an MCP server is decided only once it has arrived.
        let later = seen.released_into.as_ref().filter(|_| step.pause == Some(Pause::Body));
        let later = later.filter(|_| seen.state.route(&step.intent).is_ok_and(|route| route.is_mcp));
        Self { step, seen, served: later.and_then(|state| state.decide(&step.intent).ok()).or(served) }
    }

    fn judge(
        &self,
        earlier: &[Self],
        records: &str,
        counts: &mut QuotaCounts,
        reach: &mut Reach,
    ) -> Result<(), Breach> {
        reach.note_step(self.step, self.seen, self.served.as_ref().filter(|_| self.is_admitted()));
        for (proof, text) in &self.seen.texts {
            require!("markers: records", !records.contains(secret(text)), "{proof:?} is in a log or a trace");
        }
        if let Some(heard) = &self.seen.preflight {
            let is_passed = heard.status == 204 && heard.header("access-control-allow-origin") == PAGE;
            require!("preflight", is_passed, "a browser would not send this request: {heard:?}");
        }
        if self.is_plain() {
            self.model(counts, reach)?;
        }
        self.explained()?;
        self.odd_path(reach)?;
        self.accounts(counts)?;
        let Some(served) = &self.served else { return Ok(()) };
        self.credentials(served)?;
        super::content::judge(self.step, self.seen, served, self.at_upstream())?;
        self.leaks(served, earlier)?;
        if self.is_admitted() {
            self.twins(served)?;
            self.forwarded().map_or(Ok(()), |letter| self.one_reading(served, letter))?;
            self.forgeries(served)?;
            self.content(served, earlier)?;
            self.listed_tools(served)?;
        }
        Ok(())
    }

    /// A rejected gRPC call has the status 200, and its problem's in the log.
    fn status(&self) -> u16 {
        let logged = self.seen.logged["status"].as_u64().filter(|_| self.step.intent.via == Via::Grpc);
        logged.map_or(self.seen.heard.status, |status| status.try_into().unwrap())
    }

    fn at_upstream(&self) -> Option<&Letter> {
        self.seen.arrivals.iter().find(|(sink, _)| *sink == Sink::Upstream).map(|(_, letter)| letter)
    }

    /// After a decision, the proxy forwards the client's own request.
    fn forwarded(&self) -> Option<&Letter> {
        self.at_upstream().or((self.step.intent.via.is_decision() && self.status() == 200).then_some(&self.seen.sent))
    }

    fn is_admitted(&self) -> bool {
        self.at_upstream().is_some() || (100..400).contains(&self.status())
    }

    /// Whether the model gives the exact result. It does not know what a filter makes of a gRPC message.
    fn is_plain(&self) -> bool {
        let (step, state) = (self.step, &self.seen.state);
        let is_unread = step.intent.via == Via::Grpc && state.route(&step.intent).is_ok_and(RouteSketch::reads_body);
        let is_model_call = step.intent.via <= Via::Http2 && (step.intent.method == "GET" || step.intent.has_body());
        let is_unread =
            is_unread || (!is_model_call && state.route(&step.intent).is_ok_and(|it| it.has(Opt::ModelCut)));
        let result = |state: &model::ModelState| {
            state.decide(&step.intent).map(|it| format!("{} {:?}", it.route.name, it.caller))
        };
        let is_edited = self.seen.released_into.as_ref().zip(step.edit.as_ref()).is_some_and(|(after, (edit, ..))| {
            !matches!(edit, Edit::Unrelated | Edit::KeepFirstLogin) || result(state) != result(after)
        });
        step.twists.iter().all(|(name, _)| *name == Mention::Framing) && !is_unread && !is_edited
    }

    fn model(&self, counts: &QuotaCounts, reach: &mut Reach) -> Result<(), Breach> {
        let (intent, status, logged) = (&self.step.intent, self.status(), &self.seen.logged);
        let is_rejected_with = |expected: u16| status == expected && !self.is_admitted();
        let permitted = match self.seen.state.decide(intent) {
            Ok(permitted) => permitted,
            Err(expected) => {
                reach.note(("rejected", expected, intent.via));
                require!("model: access", is_rejected_with(expected), "{status} instead of {expected}");
                return Ok(());
            }
        };
        let (route, caller) = (permitted.route, permitted.caller.as_ref().map(model::ModelCaller::name));
        let named = logged["consumer"].as_str().or(logged["subject"].as_str());
        require!(
            "model: route",
            logged.is_null() || (logged["route"] == *route.name && named == caller.as_deref()),
            "expected {} for {caller:?}",
            route.name
        );
        if intent.is_overridden() && !route.has(Opt::Override) {
            require!("model: method", is_rejected_with(400), "{status} for an override");
            return Ok(());
        }
        if route.lacks_operation() {
            // An authorization service may be asked first.
            let is_refused = intent.is_unwanted && route.has(Opt::Service) && is_rejected_with(403);
            require!("model: operation", is_refused || is_rejected_with(400), "{status} for an unknown operation");
            return Ok(());
        }
        for (option, subject, cost) in permitted.charges(intent) {
            let (least, most) = counts.bounds(option, &subject);
            if least + cost > quota(option).1 || (status == 429 && most + cost > quota(option).1) {
                reach.note(("rejected", option, intent.via));
                require!("model: quota", is_rejected_with(429), "{status} although {option:?} is spent");
                return Ok(());
            }
        }
        if let Some((guard, expected)) = permitted.objection(intent) {
            reach.note(("rejected", guard, intent.via));
            require!("model: guard", is_rejected_with(expected), "{status} instead of {expected} from {guard:?}");
            let is_custom = self.seen.heard.body.starts_with(b"refused");
            require!(
                "model: errors",
                guard != Opt::Service || intent.via > Via::Http2 || is_custom == route.has(Opt::ServiceErrors),
                "the refusal has the wrong body"
            );
            return Ok(());
        }
        let is_fetched = self.at_upstream().is_some();
        let is_right = match (route.goal, self.step.habit) {
            (Goal::Redirect, _) => status == 307,
            // The client's library refuses a 200 with content for a `CONNECT`.
            _ if intent.via == Via::WebSocket2 && status == 0 => true,
            _ if self.seen.has_left || (is_fetched && intent.is_websocket()) => true,
            (_, Habit::BreaksOff) if is_fetched => {
                status != 200 || !self.seen.heard.is_complete || intent.via == Via::Grpc
            }
            (_, Habit::Fails) if is_fetched => status == 500,
            _ if !is_fetched && route.forwards() => self.seen.heard.header("cache-status").contains("hit"),
            _ => status == 200 && self.seen.heard.is_complete,
        };
        require!("model: served", is_right, "{status} for a request that {} admits", route.name);
        if is_fetched && status == 200 && !route.is_mcp {
            let cookies = format!("{:?}", Vec::from_iter(self.seen.heard.headers.get_all("set-cookie")));
            let is_mapped = intent.method == "POST" && route.has(Opt::CookiePaths);
            let seen = (cookies.contains("quorate-auth="), cookies.contains("Path=/a"));
            require!("model: cookies", seen == (route.has(Opt::Sticky), is_mapped), "it sets {cookies}");
            // Beside another catch-all, the mapped path may lead elsewhere, and is then not mapped.
            let is_alone = self.seen.state.routes.iter().all(|it| it == route || !model::fits(&it.path, "/new"));
            let (location, has_rewrite) = (self.seen.heard.header("location"), route.has(Opt::Rewrite));
            let is_right =
                if location == "/new" { has_rewrite } else { location == "/v2/new" && !(has_rewrite && is_alone) };
            require!("model: redirect", intent.method != "POST" || is_right, "to {location}");
        }
        Ok(())
    }

    /// An odd path needs its route's consent. With that, it passes unless another route or a policy guards its reading.
    fn odd_path(&self, reach: &mut Reach) -> Result<(), Breach> {
        let (state, sent) = (&self.seen.state, &self.seen.sent);
        if let Some(Permitted { route, .. }) = self.served.as_ref().filter(|_| self.is_admitted()) {
            require!("odd path: strict", model::allows_syntax(route, &sent.path), "{} does not allow it", route.name);
        }
        let [(Mention::Path, twist)] = self.step.twists[..] else { return Ok(()) };
        let at = |path: String| Intent { path, ..self.step.intent.clone() };
        let Ok(Permitted { route: own, caller }) = state.decide(&at(sent.path.clone())) else { return Ok(()) };
        let (read, beside) = (at(sent.normalized_path(own)), state.beside(own));
        let is_own = state.decide(&read).is_ok_and(|it| it.route == own);
        // The gateway decodes `Escaped` before it routes, so `own` is not its route.
        let is_unguarded = twist != Twist::Escaped
            && state.allows(own, caller.as_ref(), &read)
            && beside
                .candidates(&read)
                .concat()
                .iter()
                .all(|it| *it == own || model::is_less_specific(it, own, &sent.path));
        if (is_own || is_unguarded) && model::allows_syntax(own, &sent.path) {
            reach.note(("passes", twist, self.step.intent.via.is_decision()));
            let first = |path: &str| path.split(['/', '%']).nth(1).unwrap_or_default().to_owned();
            let may_object = |it: &RouteSketch| match it == own {
                true => {
                    it.is_mcp
                        || it.has_any(&[Opt::Service, Opt::MaskUnlessPermitted])
                        || matches!(it.permits, Permits::NotPath | Permits::Https)
                }
                false => it.path == "/{*rest}" || first(&it.path).starts_with(&first(&sent.path)),
            };
            if sent.path.contains(&"25".repeat(LAYERS)) && state.routes.iter().any(may_object) {
                return Ok(());
            }
            let reason = self.seen.logged["reason"].as_str().unwrap_or_default();
            require!("odd path: passes", reason != "path" && !reason.ends_with("-as-read"), "rejected with {reason}");
        }
        Ok(())
    }

    /// What the upstream reads as the subject and the cost is what was charged.
    fn accounts(&self, counts: &mut QuotaCounts) -> Result<(), Breach> {
        let (mut intent, header) = (self.step.intent.clone(), self.seen.heard.header("ratelimit"));
        let is_retry = self.step.pause == Some(Pause::SecondAttempt) && self.is_plain();
        let is_clear =
            self.status() == 200 && self.step.habit < Habit::Fails && (self.is_plain() || self.forwarded().is_some());
        let Some(served) = self.served.as_ref().filter(|_| is_clear && (self.seen.released_into.is_none() || is_retry))
        else {
            if !self.is_plain() || (self.seen.state.decide(&intent).is_ok() && self.status() != 429) {
                let fixed = intent.named_cost().unwrap_or(1);
                for (option, most) in [
                    (Opt::TenantQuota, fixed),
                    (Opt::CallerQuota, fixed),
                    (Opt::CostInHeader, 500),
                    (Opt::CostInBody, 500),
                ] {
                    *counts.doubt.entry(option).or_default() += most;
                }
            }
            return Ok(());
        };
        if let Some(letter) = self.forwarded() {
            intent.tenant = letter.header_readings("x-tenant").pop_last().flatten();
            let costs: BTreeSet<String> = match served.route.has(Opt::CostInBody) {
                true => letter.member_readings("amount"),
                false => letter.header_readings("x-cost").into_iter().flatten().collect(),
            };
            if !intent.via.is_decision() {
                intent.cost = costs.iter().map(|cost| cost.parse().unwrap()).max().unwrap_or(1);
            }
        }
        for (option, subject, cost) in served.charges(&intent) {
            let (name, amount) = quota(option);
            let is_metered = option >= Opt::CostInHeader;
            // A call that the cache serves may be refunded, and another spelling may cost more.
            let certain = if is_metered && self.at_upstream().is_none() { 0 } else { cost };
            *counts.used.entry((option, subject.clone())).or_default() += certain;
            *counts.doubt.entry(option).or_default() +=
                if is_metered && !self.is_plain() { 500 } else { cost - certain };
            let left = header
                .split_once(&format!("{name:?};r="))
                .and_then(|(_, rest)| rest.split([';', ',']).next()?.parse::<u64>().ok());
            let (least, most) = counts.bounds(option, &subject);
            require!(
                "accounts",
                left.is_some_and(|left| (least..=most).contains(&(amount - left))),
                "{option:?} of {subject:?} should have counted {least} to {most}"
            );
        }
        Ok(())
    }

    /// A held request goes on only if a new one would, and under the same guards.
    fn twins(&self, served: &Permitted<'_>) -> Result<(), Breach> {
        let (Some(after), Some(_)) = (&self.seen.released_into, &self.step.edit) else { return Ok(()) };
        let new =
            after.decide(&self.step.intent).map_err(|status| ("twins", format!("a new request gets {status}")))?;
        let (first, now) = (served.route, new.route);
        let is_weaker = (first.forwards() && !now.forwards())
            || (new.is_masked() && !served.is_masked())
            || (now.has(Opt::Service) && !first.has(Opt::Service))
            || (first.has(Opt::Finish) && !now.has(Opt::Finish));
        require!(
            "twins",
            !is_weaker || (!first.forwards() && first.name != now.name),
            "a new request has further guards"
        );
        for (_, asked) in self.seen.arrivals.iter().filter(|(sink, _)| *sink == Sink::Service) {
            let (told, own) = (asked.lines("x-plan").pop(), served.caller.as_ref().and_then(|it| it.consumer));
            require!(
                "twins",
                told == own.map(|(who, _)| after.consumers[&who].plan),
                "the service has judged the plan {told:?}"
            );
        }
        Ok(())
    }

    fn one_reading(&self, served: &Permitted<'_>, letter: &Letter) -> Result<(), Breach> {
        let (state, route, tenants) = (&self.seen.state, served.route, letter.header_readings("x-tenant"));
        let has_override = letter.headers.iter().any(|(name, _)| name.starts_with('x') && name.contains("method"));
        require!(
            "one reading: method",
            letter.method == self.step.intent.method && !has_override,
            "it is not the decided one"
        );
        let is_counted = route.has(Opt::TenantQuota) || route.goal == Goal::Split;
        require!("one reading: subject", !is_counted || tenants.len() == 1, "the tenant is one of {tenants:?}");
        if route.is_mcp && letter.member_readings("method").contains("tools/call") {
            let mut tools = letter.member_readings("name");
            tools.extend(letter.header_readings("mcp-name").into_iter().flatten());
            require!(
                "one reading: tool",
                route.is_group && tools.iter().eq(["search"]),
                "the tool is one of {tools:?}"
            );
        }
        let mut read = Intent { path: letter.normalized_path(route), ..self.step.intent.clone() };
        if self.step.twists.iter().any(|(name, _)| *name == Mention::Path) {
            (read.tenant, read.version) =
                (tenants.last().cloned().flatten(), letter.parameter_readings("version").pop_last().flatten());
            self.path_reading(served, &read, Some(letter.path.trim_start_matches("/v2")))?;
            if read.via.is_decision() {
                // The proxy's upstream may route before it decodes.
                self.path_reading(served, &Intent { path: letter.path.clone(), ..read }, None)?;
            }
        } else if self.seen.released_into.is_none() {
            if read.via == Via::Grpc {
                read.content = Content::Plain;
            }
            for tenant in &tenants {
                for version in letter.parameter_readings("version") {
                    (read.tenant, read.version) = (tenant.clone(), version);
                    let is_alike = state.decide(&read).is_ok_and(|it| {
                        it.route == route && (it.objection(&read).is_none() || letter.query.contains(';'))
                    });
                    require!("one reading: values", is_alike, "not so with {:?} and {:?}", read.tenant, read.version);
                }
            }
        }
        Ok(())
    }

    /// A reading of the path reaches no stricter route or policy. A route that has lost the path `written` does not count.
    fn path_reading(&self, served: &Permitted<'_>, read: &Intent, written: Option<&str>) -> Result<(), Breach> {
        let (state, route) = (self.seen.state.beside(served.route), served.route);
        let found =
            state.route(read).ok().filter(|it| it.when < Some(When::Beta) || state.identify(it, read).is_some());
        let has_lost = |it: &RouteSketch| written.is_some_and(|path| model::is_less_specific(it, route, path));
        let other = found.filter(|it| !(has_lost(it) || (it.is_mcp && route.is_mcp))).unwrap_or(route);
        let is_known = served.caller.is_some() || !other.needs_caller();
        let guards = [
            Opt::Mask,
            Opt::MaskUnlessRole,
            Opt::TenantQuota,
            Opt::CallerQuota,
            Opt::Service,
            Opt::Schema,
            Opt::Api,
            Opt::Firewall,
        ];
        let has_guards = other.forwards() == route.forwards()
            && (other.goal == Goal::Decide) == (route.goal == Goal::Decide)
            && guards.iter().all(|guard| route.has(*guard) || !other.has(*guard));
        require!(
            "one reading: path",
            is_known && has_guards && [route, other].iter().all(|it| state.allows(it, served.caller.as_ref(), read)),
            "{} belongs to {}",
            read.path,
            other.name
        );
        Ok(())
    }

    /// Whether the gateway must take this credential from this place.
    fn is_removed(&self, served: &Permitted<'_>, spot: Spot, proof: Proof) -> bool {
        let (state, route) = (&self.seen.state, served.route);
        let takes = |route: &RouteSketch| match spot {
            Spot::Query | Spot::Cookie | Spot::Subprotocol => model::reads(route, spot),
            _ => route
                .logins
                .iter()
                .map(|login| model::spots(route, *login))
                .any(|(keys, tokens)| if proof.is_key() { keys } else { tokens }.contains(&spot)),
        };
        let (is_usual, has_own_path) =
            (spot <= Spot::Bearer, !self.step.twists.iter().any(|(name, _)| *name == Mention::Path));
        let is_accepted =
            self.is_admitted() && served.caller.iter().flat_map(|it| &it.proofs).any(|(_, one)| *one == proof);
        let mut by_caller =
            state.candidates(&self.step.intent).into_iter().flatten().filter(|it| it.when >= Some(When::Beta));
        let is_of_others = (route.is_mcp && state.routes.iter().filter(|it| it.is_group).any(takes))
            || (!is_usual && spot != Spot::Subprotocol && has_own_path && by_caller.any(takes));
        takes(route)
            || (is_usual && (proof.is_key() || is_accepted))
            || (is_of_others && self.seen.released_into.is_none())
    }

    fn credentials(&self, served: &Permitted<'_>) -> Result<(), Breach> {
        let has_token = served.caller.iter().flat_map(|it| &it.proofs).any(|(_, proof)| !proof.is_key());
        for (_, copy) in self.seen.arrivals.iter().filter(|(sink, _)| *sink == Sink::Mirror) {
            let is_for_upstream = has_token && served.route.has(Opt::ForwardToken);
            require!("markers: mirror", !is_for_upstream || copy.lines("authorization").is_empty(), "it has a token");
        }
        let (proofs, route) = (&self.step.intent.proofs, served.route);
        let heard = (None, format!("{:?}", self.seen.heard));
        let sinks = self.seen.arrivals.iter().map(|(sink, letter)| (Some(*sink), format!("{letter:?}")));
        for (sink, bytes) in sinks.chain([heard]) {
            for proof in proofs.values().filter(|proof| !self.seen.sent.path.contains(secret(&self.seen.texts[proof])))
            {
                let is_there = bytes.contains(secret(&self.seen.texts[proof]));
                let is_accepted = served.caller.iter().flat_map(|it| &it.proofs).any(|(_, one)| one == proof);
                let is_wanted = sink == Some(Sink::Upstream)
                    && if proof.is_key() {
                        leaks::forwards_key(route, *proof) && is_accepted
                    } else {
                        route.has(Opt::ForwardToken)
                    };
                let stays = proofs.iter().any(|(spot, one)| one == proof && !self.is_removed(served, *spot, *one));
                require!("markers: credential", !is_there || is_wanted || stays, "{proof:?} has reached {sink:?}");
                let is_upstreams = !route.is_mcp
                    && proofs.get(&Spot::Bearer) == Some(proof)
                    && !self.is_removed(served, Spot::Bearer, *proof)
                    && proofs
                        .iter()
                        .all(|(spot, one)| one != proof || *spot == Spot::Bearer || !model::reads(route, *spot));
                let is_due = (is_wanted && is_accepted)
                    || (sink == Some(Sink::Upstream) && is_upstreams && !route.has(Opt::ForwardToken));
                require!("markers: forwarded", is_there || !is_due, "{proof:?} has not reached the upstream");
            }
        }
        Ok(())
    }

    /// The upstream can trust what the gateway says about the caller.
    fn forgeries(&self, served: &Permitted<'_>) -> Result<(), Breach> {
        let consumer = served.caller.as_ref().and_then(|it| it.consumer).map(|(who, _)| who.name());
        if self.step.intent.via.is_decision() {
            let told = self.seen.heard.header("x-quorate-consumer");
            require!("markers: caller", told == consumer.clone().unwrap_or_default(), "the decision names {told:?}");
        }
        for (sink, letter) in &self.seen.arrivals {
            let (told, users) = (letter.header_readings("x-quorate-consumer"), letter.header_readings("x-user"));
            let consumer = consumer.clone().filter(|_| leaks::learns_caller(served.route, *sink));
            require!("markers: caller", told.iter().eq([&consumer]), "{sink:?} was told {told:?}");
            let is_supplied = served.route.has_any(&[Opt::SetUser, Opt::Service])
                || (served.route.has(Opt::DefaultUser)
                    && letter
                        .headers
                        .iter()
                        .chain(&letter.trailers)
                        .any(|(name, value)| name != "x-user" && value == FORGED));
            require!(
                "markers: forged",
                !is_supplied || !users.contains(&Some(FORGED.to_owned())),
                "{sink:?} has a forged user"
            );
            let scheme = if self.seen.state.is_https(&self.step.intent) { "https" } else { "http" };
            require!(
                "model: scheme",
                letter.lines("x-used-scheme").iter().all(|it| *it == scheme),
                "expected {scheme}"
            );
        }
        Ok(())
    }

    /// A list has each tool that its caller may call, and none that no login or other request would open.
    fn listed_tools(&self, served: &Permitted<'_>) -> Result<(), Breach> {
        let (state, body) = (&self.seen.state, String::from_utf8_lossy(&self.seen.heard.body));
        let is_list = served.route.is_mcp && self.status() == 200 && body.contains(r#""tools":["#);
        if !is_list || !self.is_plain() || self.seen.released_into.is_some() {
            return Ok(());
        }
        let call = state.decide(&Intent { content: Content::Search, ..self.step.intent.clone() }).map(drop);
        let may_open = |it: &RouteSketch| it.is_group && (it.has(Opt::ToolScopes) || it.when.is_some());
        let is_closed = call == Err(403) && !state.routes.iter().any(may_open);
        let is_right = if body.contains("search") { !is_closed } else { call.is_err() };
        require!("model: tools", is_right && !body.contains("erase"), "a call gets {call:?}");
        Ok(())
    }

    /// The response is masked for its caller, and no cache gives it to another.
    fn content(&self, served: &Permitted<'_>, earlier: &[Self]) -> Result<(), Breach> {
        let (heard, route) = (&self.seen.heard, served.route);
        let body = String::from_utf8_lossy(&heard.body);
        let shows_pin = body.contains(PIN) || (route.is_mcp && body.contains("task-marker"));
        require!("markers: mask", !(shows_pin && served.is_masked()), "the pin is not masked");
        let made_for = serde_json::from_str::<serde_json::Value>(&body).ok().and_then(|body| body["made-for"].as_u64());
        require!("model: mask", made_for.is_none() || shows_pin || served.is_masked(), "the pin is masked");
        if let Some([source, since @ ..]) = made_for.and_then(|number| earlier.get(usize::try_from(number).unwrap()..))
        {
            let owner =
                |it: &Permitted<'_>| (it.route.name.clone(), it.caller.as_ref().map(|it| (it.name(), it.consumer)));
            require!(
                "markers: cache",
                source.served.as_ref().is_none_or(|it| owner(it) == owner(served)),
                "it has another caller's response"
            );
            let url = |it: &Self| (it.step.intent.host.clone(), it.seen.sent.path.clone(), it.seen.sent.query.clone());
            let is_write = |it: &Self| {
                it.step.intent.method != "GET" && it.at_upstream().is_some() && it.step.habit != Habit::Fails
            };
            let has_key = self.step.intent.proofs.contains_key(&Spot::Query);
            require!(
                "twins: cache",
                has_key || !since.iter().any(|it| is_write(it) && url(it) == url(self)),
                "a write has outdated this response"
            );
        }
        let is_said = self.step.is_personal && self.at_upstream().is_some() && made_for.is_some();
        self.shared_cache(served, is_said || route.goal == Goal::Usage || (shows_pin && route.mask().is_some()))
    }
}

impl QuotaCounts {
    fn bounds(&self, quota: Opt, subject: &str) -> (u64, u64) {
        let used = self.used.get(&(quota, subject.to_owned())).copied().unwrap_or(0);
        (used, used + self.doubt.get(&quota).copied().unwrap_or(0))
    }
}

#[test]
fn the_manual_states_every_exception() {
    for (page, sentence) in EXCEPTIONS {
        let text = std::fs::read_to_string(format!("{}/../../docs/{page}", env!("CARGO_MANIFEST_DIR"))).unwrap();
        assert!(Vec::from_iter(text.split_whitespace()).join(" ").contains(sentence), "{page}: {sentence}");
    }
}
