//! Draws a case from a seed. Names are few, so that they collide, and each seed leaves out most options and spellings, so
//! that the others meet often.

use super::{
    case::*,
    model::{self, ModelState, PATTERNS, SEE},
    spelling,
};
use std::collections::{BTreeMap, BTreeSet};

const PATHS: [&str; 5] = ["/a/b", "/a/c", "/a/b/c", "/c/b", "/d"];

struct CaseDice(u64);

pub fn case(seed: u64) -> RequestCase {
    let mut dice = CaseDice(seed);
    let options = Vec::from_iter(
        Opt::ALL.iter().copied().filter(|it| matches!(it, Opt::Reveal | Opt::CookiePaths) || dice.chance(35)),
    );
    let twists = Vec::from_iter(spelling::all().filter(|_| dice.chance(50)));
    let (decides, has_mcp) = dice.pick(&[(true, false), (false, true), (false, false), (false, false), (false, false)]);
    let mut case = RequestCase {
        is_trusted: dice.chance(40),
        has_traces: dice.chance(40),
        inherits: seed % 2 == 1,
        routes: Vec::new(),
        steps: Vec::new(),
    };
    for _ in 0..2 + dice.below(3) {
        let route = dice.route(&case.routes, &options, decides, has_mcp);
        let clashes = |other: &RouteSketch| {
            let is_alike = (other.when, other.is_group) == (route.when, route.is_group) || other.is_mcp != route.is_mcp;
            (&other.host, &other.path) == (&route.host, &route.path) && is_alike
        };
        if !case.routes.iter().any(clashes) {
            case.routes.push(route);
        }
    }
    let state = ModelState::new(&case);
    for _ in 0..12 {
        let step = dice.step(&state, &case.steps, &twists);
        case.steps.push(step);
    }
    case
}

impl CaseDice {
    /// The generator is splitmix64, so that neighbouring seeds differ.
    fn below(&mut self, count: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ self.0 >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        usize::try_from((mixed ^ mixed >> 31) >> 33).unwrap() % count
    }

    fn chance(&mut self, percent: usize) -> bool {
        self.below(100) < percent
    }

    fn pick<T: Clone>(&mut self, all: &[T]) -> T {
        all[self.below(all.len())].clone()
    }

    fn maybe<T: Clone>(&mut self, percent: usize, all: &[T]) -> Option<T> {
        (!all.is_empty() && self.chance(percent)).then(|| self.pick(all))
    }

    fn route(&mut self, earlier: &[RouteSketch], options: &[Opt], decides: bool, has_mcp: bool) -> RouteSketch {
        let mut route = RouteSketch {
            name: format!("{}{}", self.pick(&["p", "q"]), earlier.len()),
            host: self.maybe(20, &["a.test".to_owned()]),
            path: self.pick(&PATTERNS).to_owned(),
            method: self.maybe(12, &["GET", "POST"]).map(str::to_owned),
            when: self.maybe(25, When::ALL),
            logins: Vec::new(),
            is_anonymous: self.chance(15),
            permits: self.maybe(60, Permits::ALL).unwrap_or(Permits::Callers),
            goal: self.maybe(if decides { 5 } else { 25 }, Goal::ALL).unwrap_or(if decides {
                Goal::Decide
            } else {
                Goal::Upstream
            }),
            is_mcp: has_mcp && earlier.len() < 3,
            is_group: has_mcp && matches!(earlier.len(), 1 | 2),
            options: BTreeSet::new(),
            base_mask: None,
        };
        if let Some(other) = self.maybe(50, earlier) {
            (route.host, route.path, route.when) = (other.host, other.path, self.maybe(85, When::ALL));
        }
        if route.is_mcp {
            (route.host, route.path, route.method, route.goal) = (None, "/a/b".to_owned(), None, Goal::Upstream);
            route.when = route.when.filter(|_| route.is_group);
        }
        for _ in 0..self.pick(&[0, 1, 1, 1, 2, 2, 3]) {
            let login = self.maybe(70, Login::ALL).unwrap_or(Login::Key);
            let is_refused = route.goal == Goal::Decide && matches!(login, Login::KeyInQuery | Login::TokenInQuery);
            route.logins.extend((!is_refused && !route.logins.contains(&login)).then_some(login));
        }
        let base = earlier.first().filter(|_| route.is_group);
        if let Some(base) = base.filter(|base| !base.is_open()) {
            (route.logins, route.is_anonymous) = (base.logins.clone(), base.is_anonymous);
        }
        if !route.needs_caller() {
            route.when = route.when.filter(|when| *when < When::Beta);
            route.goal = if route.goal == Goal::Usage { Goal::Respond } else { route.goal };
        }
        for option in options {
            let is_of_base = matches!(option, Opt::KeyHeader | Opt::AcceptShop | Opt::Service);
            if base.filter(|_| is_of_base).map_or(self.chance(60), |base| base.has(*option)) && option.suits(&route) {
                route.options.insert(*option);
            }
        }
        route
    }

    fn step(&mut self, state: &ModelState, earlier: &[RequestStep], twists: &[(Mention, Twist)]) -> RequestStep {
        let rare = Vec::from_iter(state.routes.iter().filter(|it| it.is_group || it.has(Opt::CookiePaths)));
        let aim = self.maybe(30, &rare).cloned().unwrap_or_else(|| self.pick(&state.routes));
        let mut intent = self.intent(&aim);
        while state.decide(&intent).is_err() && self.chance(80) {
            intent = self.intent(&aim);
        }
        if let Some(repeated) = self.maybe(40, &earlier[earlier.len().saturating_sub(2)..]) {
            intent = repeated.intent;
            match self.below(4) {
                0 | 1 => intent.proofs.values_mut().for_each(|proof| *proof = self.proof(proof.is_key())),
                2 if intent.via <= Via::Http2 => {
                    intent.method = if intent.method == "GET" { "POST" } else { "GET" }.to_owned()
                }
                _ => {}
            }
        }
        let route = state.decide(&intent).map_or(&aim, |permitted| permitted.route);
        let read = Vec::from_iter(twists.iter().copied().filter(|(name, _)| route.has_any(spelling::readers(*name))));
        // Few requests are permitted calls of a tool, and each spelling must meet one.
        let is_due = |one: &(Mention, Twist)| spelling::readers(one.0).is_empty() || one.1 == Twist::Connection;
        let of_call = if route.is_group {
            let fitting = Vec::from_iter(twists.iter().copied().filter(|one| spelling::applies(*one, &intent)));
            self.maybe(35, &Vec::from_iter(fitting.iter().copied().filter(is_due))).or(self.maybe(30, &fitting))
        } else {
            None
        };
        let mut twists = Vec::from_iter(self.maybe(25, &read).into_iter().chain(of_call.or(self.maybe(25, twists))));
        if twists.is_empty() && state.routes.iter().any(|it| it.path != route.path) {
            twists.extend(self.maybe(20, &[(Mention::Path, Twist::Capitals), (Mention::Path, Twist::FinalSlash)]));
        }
        twists.extend(self.maybe(15, &[(Mention::Framing, Twist::Chunks)]));
        twists.retain(|twist| spelling::applies(*twist, &intent));
        let pauses = Vec::from_iter(Pause::ALL.iter().copied().filter(|pause| pause.can_hold(route, &intent)));
        let pause = self.maybe(20, &pauses);
        let who = intent.proofs.values().find_map(|proof| proof.consumer()).unwrap_or(self.pick(Who::ALL));
        let edit = self.maybe(if pause.is_some() { 75 } else { 8 }, Edit::ALL).or(pause.map(|_| Edit::Unrelated));
        RequestStep {
            twists: if pause.is_some() { Vec::new() } else { twists },
            habit: self.maybe(40, Habit::ALL).unwrap_or(Habit::Length),
            is_personal: self.chance(30),
            leaves: pause.is_none() && self.chance(5),
            pause,
            edit: edit.map(|edit| (edit, who, route.name.clone())),
            intent,
        }
    }

    fn proof(&mut self, is_key: bool) -> Proof {
        let usual = if is_key { [Proof::AcmeKey, Proof::BoltKey] } else { [Proof::Ann, Proof::AcmeToken] };
        let all = Vec::from_iter(Proof::ALL.iter().copied().filter(|proof| proof.is_key() == is_key));
        self.maybe(50, &all).unwrap_or(self.pick(&usual))
    }

    /// A request that the route `aim` is likely to admit.
    fn intent(&mut self, aim: &RouteSketch) -> Intent {
        let entries =
            Vec::from_iter(Via::ALL.iter().copied().filter(|via| via.is_decision() == (aim.goal == Goal::Decide)));
        let usual = if aim.goal == Goal::Decide { &entries[..] } else { &entries[..2] };
        let via = self.maybe(3, Via::ALL).or(self.maybe(35, &entries)).unwrap_or(self.pick(usual));
        let method = match via {
            Via::WebSocket1 | Via::WebSocket2 => "GET",
            Via::Grpc => "POST",
            _ if self.chance(if aim.has(Opt::Reveal) { 25 } else { 2 }) => SEE,
            _ => self.pick(&["GET", "POST", if aim.reads_body() { "POST" } else { "GET" }]),
        };
        let mut proofs = BTreeMap::new();
        if let Some(login) = self.maybe(if aim.is_anonymous { 60 } else { 95 }, &aim.logins) {
            let (keys, tokens) = model::spots(aim, login);
            for (spots, is_key) in [(keys, true), (tokens, false)] {
                proofs.extend(self.maybe(100, spots).map(|spot| (spot, self.proof(is_key))));
            }
        }
        while let Some(spot) = self.maybe(30, Spot::ALL) {
            let copy = self.maybe(50, &Vec::from_iter(proofs.values().copied()));
            proofs.entry(spot).or_insert(copy.unwrap_or(self.pick(Proof::ALL)));
        }
        if (via <= Via::Http2 || method != "GET")
            && let Some(proof) = proofs.remove(&Spot::Subprotocol)
        {
            proofs.insert(Spot::Bearer, proof);
        }
        let content = if aim.is_group { Content::Search } else { Content::Plain };
        Intent {
            via,
            method: method.to_owned(),
            host: self.maybe(10, &["b.test"]).unwrap_or("a.test").to_owned(),
            path: self.pick(&Vec::from_iter(PATHS.into_iter().filter(|path| model::fits(&aim.path, path)))).to_owned(),
            tenant: self.maybe(80, &["red", "red", "red", "blue", "blue", "green"]).map(str::to_owned),
            version: self.maybe(70, &["1", "1", "1", "2", "2", "3"]).map(str::to_owned),
            says_https: self.chance(50),
            origin: self.maybe(if proofs.contains_key(&Spot::Cookie) { 70 } else { 4 }, &[true, true, false]),
            proofs,
            content: self.maybe(if aim.is_mcp && !aim.is_group { 90 } else { 35 }, Content::ALL).unwrap_or(content),
            cost: self.pick(&[1, 2, 7]),
            is_unwanted: self.chance(6),
            forges: self.chance(30),
            overrides: self.chance(if aim.has(Opt::Override) { 50 } else { 3 }),
        }
    }
}

impl Pause {
    pub fn can_hold(self, route: &RouteSketch, intent: &Intent) -> bool {
        let is_http = intent.via <= Via::Http2;
        match self {
            Self::Service => route.has(Opt::Service),
            Self::Tokens => route.has(Opt::ClusterQuota),
            Self::Body => is_http && intent.has_body() && route.reads_body(),
            Self::SecondAttempt => {
                is_http && intent.method == "GET" && route.forwards() && !route.has(Opt::Http2Upstream)
            }
        }
    }
}
