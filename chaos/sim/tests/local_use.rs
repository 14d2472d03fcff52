//! `when_unavailable: local` in a seeded simulation: the real ledger and state machine under partitions, crashes, slow
//! disks and lost replies. It checks the bounds that `docs/guarantees.md` states against what was really admitted.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test fails by panicking")]

use machine::{
    Actor, At, Command, Entry, Name, Outcome, Proposal, RequestId, State, Tick, Wall,
    adjustment::{AdjustmentAction, LimitAdjustment},
    allowance::{Acquire, BucketId, Part, Want},
    bucket::{Limit, Terms},
    isolation::LocalUse,
    limit::{Quota, Rate, Rule, Window},
    member::{Member, MemberStanding},
    operator::{Operator, Role},
    resource::Change,
};
use session::local_use::{LocalDenial, LocalLedger, OutageTokens, SavedLocalUse};
use sim::{levels::RunLevels, random::Random};
use std::sync::Arc;

const NODES: u64 = 3;
const RATE: Rate = Rate { tokens: 6, period_us: 1_000_000, burst: 18 };
const SEEDS: u64 = 200;

/// A rule of the node's task that is broken on purpose.
#[derive(Clone, Copy, Debug, PartialEq)]
enum BrokenRule {
    CreditBeforeTheWrite,
    RatesStartFull,
    BookingNotSaved,
    ForgottenBeforeEnforced,
}

/// A copy of the replicated state, and the local use that it has booked for each node.
#[derive(Clone, Default)]
struct BookedState {
    state: State,
    used: [u64; 3],
    unconfirmed: [u64; 3],
}

#[derive(Default)]
struct LoneNode {
    ledger: LocalLedger,
    disk: SavedLocalUse,
    writing: Option<(u64, SavedLocalUse)>,
    known: BookedState,
    is_cut_off: bool,
    has_crashed: bool,
    /// Reservations, each with the cost at which it will settle.
    calls: Vec<(OutageTokens, u64)>,
    of_quota: u64,
    /// The time and cost of each admission under the rate.
    of_rate: Vec<(u64, u64)>,
}

struct OutageRun {
    random: Random,
    broken: Option<BrokenRule>,
    cluster: BookedState,
    nodes: [LoneNode; 3],
    now_us: u64,
    granted: u64,
}

#[test]
fn local_use_stays_within_its_bounds_and_is_booked_once() {
    let admitted = (0..SEEDS).map(|seed| run(seed, None).map_err(|broken| format!("seed {seed}: {broken}")).unwrap());
    assert!(admitted.sum::<u64>() > SEEDS * 50, "the nodes must really admit requests");
}

#[test]
#[ignore = "planted-bugs"]
fn each_broken_rule_is_noticed() {
    use BrokenRule::{BookingNotSaved, CreditBeforeTheWrite, ForgottenBeforeEnforced, RatesStartFull};
    for rule in [CreditBeforeTheWrite, RatesStartFull, BookingNotSaved, ForgottenBeforeEnforced] {
        assert!((0..SEEDS).any(|seed| run(seed, Some(rule)).is_err()), "{rule:?}");
    }
}

#[test]
fn a_free_call_needs_no_local_tokens() {
    let (state, mut ledger) = (first_state(30, machine::FEATURE_LEVEL_MAX), LocalLedger::default());
    for limit in ["quota", "rate"] {
        let overrun = reserve(&mut ledger, &state, (limit, 1), Wall(0)).unwrap();
        ledger.settle(overrun, 50, 0);
        let paid = reserve(&mut ledger, &state, (limit, 1), Wall(0));
        assert!(matches!(paid, Err(LocalDenial::UsedUp { .. })), "{limit}: {paid:?}");
        assert_eq!(reserve(&mut ledger, &state, (limit, 0), Wall(0)).map(|free| free.left), Ok(0), "{limit}");
    }
    assert_eq!(ledger.unbooked(), 50);
}

#[test]
fn a_window_that_begins_in_an_outage_lacks_spent_credit_and_carried_debt() {
    let window_end = Window::Month.end(Wall(0));
    // The quota is 30, and so is the credit.
    for (used, room) in [(9, 60), (45, 45), (69, 21), (99, 0)] {
        let mut run = OutageRun::new(Random::new(0), 30, machine::FEATURE_LEVEL_MAX);
        // An order needs the limit's document.
        let (name, root) = (bucket("quota").limit, || Actor::Operator(Name::new("root").unwrap()));
        let rule = run.cluster.state.registry.limits.remove(&name).unwrap().rule;
        let changes = vec![Change::PutLimit { name, bytes: b"{}".as_slice().into(), rule }];
        run.write(root(), Command::ApplyResources { validated_against: 0, changes });
        let action = AdjustmentAction::Credit { amount: 30, id: None };
        let order = LimitAdjustment { bucket: bucket("quota"), subject: String::new(), consumer: None, action };
        run.write(root(), Command::AdjustLimit(Box::new(order)));
        run.grant(0);
        let earlier = LocalUse { bucket: bucket("quota"), window_end, used, unconfirmed: 0 };
        run.write(Actor::Node(2), Command::BookLocalUse(vec![earlier]));

        let (state, mut ledger) = (&run.cluster.state, LocalLedger::default());
        let held = state.buckets.peek(&state.registry, At { wall: window_end, ..state.at }, &bucket("quota")).unwrap();
        assert_eq!(held.window_end(), window_end, "the allowance keeps the bucket in the old window");
        let admitted = (0..99).filter(|_| reserve(&mut ledger, state, ("quota", 1), window_end).is_ok()).count();
        assert_eq!(admitted as u64, room / NODES, "after a use of {used}");
    }
}

/// Reserves tokens of one limit, with a disk that saves at once.
fn reserve(
    ledger: &mut LocalLedger,
    state: &State,
    (limit, cost): (&str, u64),
    wall: Wall,
) -> Result<OutageTokens, LocalDenial> {
    let id = bucket(limit);
    let taken = ledger.reserve(state, [(&id, cost)], wall, 0).or_else(|_| {
        ledger.saved(ledger.to_save().0);
        ledger.reserve(state, [(&id, cost)], wall, 0)
    });
    taken.map(|mut tokens| tokens.remove(0))
}

/// Returns the quota tokens that were admitted locally.
fn run(seed: u64, broken: Option<BrokenRule>) -> Result<u64, &'static str> {
    let mut random = Random::new(seed);
    let amount = random.between(30, 900);
    let levels = RunLevels::of(seed / 2);
    let mut run = OutageRun { broken, ..OutageRun::new(random, amount, levels.first) };
    for step in 0..1_500 {
        if step == 750 {
            run.finalize(levels.last);
        }
        run.step(seed.is_multiple_of(2))?;
    }
    for place in 0..3 {
        let node = &mut run.nodes[place];
        node.calls.drain(..).for_each(|(tokens, cost)| node.ledger.settle(tokens, cost, run.now_us));
        while run.book(place, false) {}
        let (node, used, unconfirmed) = (&run.nodes[place], run.cluster.used[place], run.cluster.unconfirmed[place]);
        require((used..=used + unconfirmed).contains(&node.of_quota), "use was lost or booked twice")?;
        require(node.has_crashed || unconfirmed == 0, "a process that survived left use unconfirmed")?;
        for (first, (from_us, _)) in node.of_rate.iter().enumerate() {
            let mut sum = 0;
            for (until_us, cost) in &node.of_rate[first..] {
                sum += cost;
                let allowed = RATE.burst + RATE.tokens * (until_us - from_us) / RATE.period_us;
                require(sum * NODES <= allowed, "a node exceeded its part of the rate")?;
            }
        }
    }
    let booked: u64 = run.cluster.used.iter().chain(&run.cluster.unconfirmed).sum();
    require(available(&run.cluster.state) == amount.saturating_sub(run.granted + booked), "the bucket is wrong")?;
    let local: u64 = run.nodes.iter().map(|node| node.of_quota).sum();
    let lone = run.nodes.iter().filter(|node| node.of_quota > 0).count() as u64;
    require(run.granted + local <= amount + lone * amount / NODES, "the quota was exceeded beyond its bound")?;
    Ok(local)
}

impl OutageRun {
    fn new(random: Random, amount: u64, level: u32) -> Self {
        let cluster = BookedState { state: first_state(amount, level), ..BookedState::default() };
        let nodes = [(); 3].map(|()| LoneNode { known: cluster.clone(), ..LoneNode::default() });
        Self { random, broken: None, cluster, nodes, now_us: 0, granted: 0 }
    }

    fn write(&mut self, actor: Actor, command: Command) {
        let (at, index) = (self.at(), self.random.next());
        let request = RequestId { issued: at.wall, random: index.into() };
        let applied = self.cluster.state.apply(index, at, &Proposal { request, actor, command });
        assert!(matches!(applied.outcome, Outcome::Done { .. }), "{applied:?}");
    }

    fn step(&mut self, may_crash: bool) -> Result<(), &'static str> {
        self.now_us += self.random.between(1, 40_000);
        let (at, place) = (self.at(), *self.random.pick(&[0, 1, 2]).unwrap());
        let node = &mut self.nodes[place];
        match self.random.between(0, 99) {
            0..=2 => node.is_cut_off = !node.is_cut_off,
            3..=5 if may_crash => {
                let mut disk = node.disk.clone();
                disk.rate_limits.retain(|_| self.broken != Some(BrokenRule::RatesStartFull));
                node.ledger = LocalLedger::restored(disk, self.now_us);
                (node.writing, node.calls, node.has_crashed) = (None, Vec::new(), true);
            }
            6..=25 => match node.writing.take() {
                Some((version, saved)) => {
                    node.disk = saved;
                    node.ledger.saved(version);
                }
                None => {
                    let (version, _) = node.writing.insert(node.ledger.to_save());
                    if self.broken == Some(BrokenRule::CreditBeforeTheWrite) {
                        node.ledger.saved(*version);
                    }
                }
            },
            26..=28 => node.ledger.sweep(&node.known.state, at.wall, self.now_us),
            29..=45 => node.calls.drain(..).for_each(|(tokens, cost)| node.ledger.settle(tokens, cost, self.now_us)),
            _ if node.is_cut_off => return self.admit(place),
            46..=48 => node.known = self.cluster.clone(),
            49..=56 => {
                let loses_reply = self.random.chance(500);
                self.book(place, loses_reply);
            }
            57..=65 => self.grant(place),
            _ => {}
        }
        Ok(())
    }

    fn admit(&mut self, place: usize) -> Result<(), &'static str> {
        let (ids, wall) = ([bucket("quota"), bucket("rate")], self.at().wall);
        let chosen = *self.random.pick(&[&ids[..1], &ids[1..], &ids[..]]).unwrap();
        let reserved = self.random.between(1, 4);
        let cost = self.random.between(1, reserved);
        let (node, parts) = (&mut self.nodes[place], chosen.iter().map(|id| (id, reserved)));
        let Ok(taken) = node.ledger.reserve(&node.known.state, parts, wall, self.now_us) else { return Ok(()) };
        node.calls.extend(taken.into_iter().map(|tokens| (tokens, cost)));
        if chosen.contains(&ids[1]) {
            node.of_rate.push((self.now_us, cost));
        }
        if chosen.contains(&ids[0]) {
            node.of_quota += cost;
            let unbooked = node.of_quota.saturating_sub(node.known.used[place] + node.known.unconfirmed[place]);
            require(unbooked <= available(&node.known.state) / NODES, "a node exceeded its part of the remainder")?;
        }
        Ok(())
    }

    /// Returns whether there was anything to book.
    fn book(&mut self, place: usize, loses_reply: bool) -> bool {
        let (at, index) = (self.at(), self.random.next());
        let node = &mut self.nodes[place];
        let Some(booking) = node.ledger.booking(RequestId { issued: at.wall, random: index.into() }) else {
            return false;
        };
        if self.broken != Some(BrokenRule::BookingNotSaved) {
            let (version, saved) = node.ledger.to_save();
            (node.disk, node.writing) = (saved, None);
            node.ledger.saved(version);
        }
        let (actor, command) = (Actor::Node(place as u64 + 1), Command::BookLocalUse(booking.uses.clone()));
        let applied = self.cluster.state.apply(index, at, &Proposal { request: booking.request, actor, command });
        assert!(matches!(applied.outcome, Outcome::Done { .. }), "{applied:?}");
        for one in booking.uses.iter().filter(|_| applied.index == index) {
            self.cluster.used[place] += one.used;
            self.cluster.unconfirmed[place] += one.unconfirmed;
        }
        if !loses_reply {
            if self.broken != Some(BrokenRule::ForgottenBeforeEnforced) {
                node.known = self.cluster.clone();
            }
            node.ledger.booked();
        }
        true
    }

    fn finalize(&mut self, level: u32) {
        let (at, actor) = (self.at(), Actor::Operator(Name::new("root").unwrap()));
        let (request, command) = (RequestId { issued: at.wall, random: 0 }, Command::RaiseFeatureLevel { level });
        let applied = self.cluster.state.apply(self.now_us, at, &Proposal { request, actor, command });
        assert_eq!(self.cluster.state.registry.feature_level, level, "{applied:?}");
    }

    /// A connected node gets tokens of the quota in the ordinary way, and spends them.
    fn grant(&mut self, place: usize) {
        let wants = vec![Want { parts: vec![Part { bucket: bucket("quota"), cost: 1 }], waiting: 4, ahead: 0 }];
        let asked =
            Acquire { node: place as u64 + 1, incarnation: 1, request: self.now_us, reports: Vec::new(), wants };
        let (at, terms) = (self.at(), Terms { ttl_us: 1_000, margin_us: 0 });
        let entry = Entry { at, terms, proposals: Vec::new(), acquires: vec![asked] };
        let replies = self.cluster.state.apply_entry(self.now_us, &entry).answers;
        self.granted += replies.iter().flat_map(|reply| &reply.grants).map(|grant| grant.amount).sum::<u64>();
    }

    const fn at(&self) -> At {
        At { tick: Tick(self.now_us), wall: Wall(self.now_us / 1_000) }
    }
}

fn require(holds: bool, otherwise: &'static str) -> Result<(), &'static str> {
    holds.then_some(()).ok_or(otherwise)
}

fn bucket(limit: &str) -> BucketId {
    BucketId { limit: Name::new(limit).unwrap(), subject: b"acme".as_slice().into() }
}

fn available(state: &State) -> u64 {
    state.buckets.peek(&state.registry, state.at, &bucket("quota")).unwrap().available()
}

fn first_state(amount: u64, level: u32) -> State {
    let mut state = State::default();
    let registry = &mut state.registry;
    (registry.feature_level, registry.next_member) = (level, NODES + 1);
    for (name, rule) in [("quota", Rule::Quota(Quota { amount, window: Window::Month })), ("rate", Rule::Rate(RATE))] {
        registry
            .limits
            .insert(bucket(name).limit, Limit { rule, generation: 1, changed: Tick(0), spent_until: Wall(0) });
    }
    let root = Operator {
        name: Name::new("root").unwrap(),
        role: Role::Admin,
        certificate_sha256: [0; 32],
        not_after: Wall(u64::MAX),
        created_at: Wall(0),
        revoked_at: None,
        revision: 1,
        replaced: Vec::new(),
        logs_in: false,
    };
    registry.operators.insert(root.name.clone(), Arc::new(root));
    for id in 1..=NODES {
        let member = Member {
            id,
            name: Name::new(&format!("n{id}")).unwrap(),
            address: String::new(),
            gateway_address: String::new(),
            gateway_tls_address: String::new(),
            ops_address: String::new(),
            zone: None,
            version: String::new(),
            feature_level_max: machine::FEATURE_LEVEL_MAX,
            standing: MemberStanding::Learner,
            public_key: Vec::new(),
            joined_at: Wall(0),
            revision: 1,
            pool: None,
        };
        registry.members.insert(id, Arc::new(member));
    }
    state
}
