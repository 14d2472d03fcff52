//! Turns a seed into a history: an opening that sets up a working gateway, and 30 random steps. The model runs along,
//! so that most steps are accepted and change something. Each seed turns off about half of the topics.

use crate::{
    model::{Model, Not, requests::Cell},
    step::{
        Action, COSTS, Claims, Consumer, File, Id, Name, Number, Owner, Rights, Role, Route, Spec, Statement, Step, Who,
    },
};

const STEPS: usize = 30;
const TEAMS: [Owner; 2] = [Owner::Bank, Owner::Shop];

#[derive(Clone, Copy, PartialEq)]
enum Topic {
    Files,
    Reversals,
    Consumers,
    Keys,
    Tokens,
    Teams,
    Operators,
    Usage,
    /// What a restore must keep, also of consumers that the backup lacks.
    Withdrawals,
}

struct Generator {
    random: u64,
    topics: Vec<Topic>,
    /// Half of the names are this one, so that steps meet on one object.
    favourite: Name,
    /// The name of the last step, which the next one often repeats.
    last_name: Name,
    model: Model,
    steps: Vec<Step>,
}

pub fn history(seed: u64) -> Vec<Step> {
    use Topic::*;
    let mut it = Generator {
        random: seed,
        topics: vec![],
        favourite: Name::Abe,
        last_name: Name::Abe,
        model: Model::default(),
        steps: vec![],
    };
    let (watches, restarts, restores) = (seed % 8 == 2, seed % 16 == 3, seed % 4 == 1);
    it.favourite = it.pick(Name::ALL);
    while it.topics.len() < 3 {
        let all = [Files, Reversals, Consumers, Keys, Tokens, Teams, Operators, Usage];
        it.topics =
            all.into_iter().filter(|topic| it.chance(if watches && *topic == Teams { 85 } else { 55 })).collect();
    }
    it.open();
    let (first, special) = (it.steps.len(), it.below(STEPS - 5));
    // A watch and a backup come early, while most cells are open.
    it.add_steps(first + if restarts { special } else { special / 4 });
    if watches {
        it.add_watch();
    } else if restarts {
        it.add(None, Action::Restart);
    } else if restores {
        it.add(None, Action::Backup);
        it.topics.extend(vec![Withdrawals; it.topics.len()]);
        it.add_steps(first + special.max(12) + 4);
        it.add(None, Action::Restore);
        return it.steps;
    }
    it.add_steps(first + STEPS);
    it.add_namesake();
    it.steps
}

fn open_cells(model: &Model) -> usize {
    model.matrix().values().filter(|status| **status == 200).count()
}

impl Generator {
    fn open(&mut self) {
        let issuers = if self.has(Topic::Tokens) { vec![self.favourite, self.name()] } else { vec![self.favourite] };
        let issuers = Vec::from_iter(Name::ALL.iter().copied().filter(|name| issuers.contains(name)));
        issuers.iter().for_each(|name| self.add(None, Action::SetSecret(*name)));
        if self.has(Topic::Teams) {
            let teams = TEAMS.into_iter().filter(|_| self.chance(85));
            let teams = teams.map(|team| (Id::Team(team), Spec::Team(issuers.clone(), Vec::new()))).collect();
            self.add(None, Action::Apply(File::of(None, teams)));
        }
        for id in issuers.iter().map(|name| Id::Issuer(*name)) {
            let owner = self.owner_for(id);
            let spec = self.spec(id, owner);
            self.add(None, Action::Apply(File::of(owner, vec![(id, spec)])));
        }
        let teams = TEAMS.into_iter().map(Id::Team).filter(|id| self.model.spec(*id).is_some());
        let teams = Vec::from_iter(teams.map(|id| (id, Spec::Team(issuers.clone(), issuers.clone()))));
        if !teams.is_empty() {
            self.add(None, Action::Apply(File::of(None, teams)));
        }
        let mut ids = Vec::from_iter(Name::ALL.iter().map(|name| Id::Route(*name)));
        ids.extend(Name::ALL.iter().filter(|_| self.chance(70)).map(|name| Id::Consumer(*name)));
        ids.extend(self.has(Topic::Tokens).then_some(Id::Exchange));
        ids.extend(self.has(Topic::Usage).then_some(Id::Limit(self.favourite)));
        let owned: Vec<_> = ids.into_iter().map(|id| (self.owner_for(id), id)).collect();
        for owner in [None, Some(Owner::Bank), Some(Owner::Shop)] {
            let mut resources =
                Vec::from_iter(owned.iter().filter(|it| it.0 == owner).map(|it| (it.1, self.spec(it.1, owner))));
            if owner.is_none() {
                let wide = Statement { permits: true, who: None, route: None, ..self.statement() };
                resources.push((Id::Policy(self.name()), Spec::Policy(vec![wide])));
            }
            if !resources.is_empty() {
                self.add(None, Action::Apply(File::of(owner, resources)));
            }
        }
        for &consumer in Name::ALL {
            let is_known = self.model.consumer(consumer).is_some();
            if is_known {
                self.add(None, Action::CreateKey { consumer, is_scoped: false, is_brief: false });
            }
            if !is_known || self.chance(50) {
                let claims = Claims { issuer: self.pick(&issuers), consumer: Some(consumer), ..self.claims() };
                self.add(None, Action::IssueToken(claims));
            }
        }
        if self.has(Topic::Operators) || self.has(Topic::Teams) {
            let team = self.team().filter(|_| self.chance(80));
            let rights =
                if team.is_some() { Rights { role: Role::Operator, team, gives: None } } else { self.rights() };
            self.add(None, Action::CreateOperator(self.favourite, rights));
        }
    }

    /// Numbers are even, which leaves one for the rollback of a watch.
    fn step(&self, by: Option<Name>, action: Action) -> Step {
        Step { number: self.steps.last().map_or(2, |step| step.number + 2), by, action }
    }

    fn add(&mut self, by: Option<Name>, action: Action) {
        let step = self.step(by, action);
        self.model = self.model.after(&step).unwrap_or_else(|_| self.model.clone());
        self.steps.push(step);
    }

    fn add_steps(&mut self, total: usize) {
        while self.steps.len() < total {
            let Some(action) = self.action() else { continue };
            let operator = self.any(Vec::from_iter(self.model.operators.keys().copied()));
            let by = match action {
                Action::RenewOperator => operator,
                _ => operator.filter(|_| action.is_write() && self.chance(50)),
            };
            let percent = match (self.model.after(&self.step(by, action.clone())), &action) {
                (Err(Not::Sent), _) => 0,
                (Ok(_), Action::Retry(_) | Action::ApplyExport) => 100,
                // A gateway without routes or callers tests little.
                (Ok(next), _) if open_cells(&next) * 2 < open_cells(&self.model) => 35,
                (Ok(next), _) if next != self.model => 100,
                (Err(_), Action::Rollback(_)) => 40,
                _ => 15,
            };
            if self.chance(percent) {
                self.add(by, action);
            }
        }
    }

    /// Replaces a consumer that has a grant with a new one of its name, which spends all that it has. Random steps
    /// rarely form so long a chain.
    fn add_namesake(&mut self) -> Option<()> {
        let pairs = Name::ALL.iter().flat_map(|limit| Name::ALL.iter().map(|consumer| (*limit, *consumer)));
        let buckets = pairs.filter_map(|(limit, consumer)| Some((self.model.bucket_of(limit, consumer)?, consumer)));
        let (bucket, consumer) = self.any(buckets.collect())?;
        let (order, spec) = (self.name(), self.model.consumer(consumer)?);
        self.add(None, Action::Grant { bucket, order, amount: 45 });
        self.add(None, Action::Delete(Id::Consumer(consumer)));
        self.add(None, Action::SignUp(consumer, spec));
        self.add(None, Action::CreateKey { consumer, is_scoped: false, is_brief: false });
        let credential = self.steps.last()?.number;
        self.add(None, Action::Drain { credential, limit: bucket.0, costs: vec![COSTS[2], COSTS[1]] });
        Some(())
    }

    fn action(&mut self) -> Option<Action> {
        let (name, is_brief) = (if self.chance(50) { self.last_name } else { self.name() }, self.chance(30));
        self.last_name = name;
        let credential = self.any(Vec::from_iter(self.model.credentials.keys().copied()));
        let key = self.any(Vec::from_iter(self.model.keys.keys().copied())).filter(|_| self.chance(90)).or(credential);
        match self.below(100) {
            0..=5 => return self.recent(self.model.writes.keys().copied().collect()).map(Action::Retry),
            6 => return Some(Action::ApplyExport),
            7 => return Some(Action::NextDay),
            _ => {}
        }
        Some(match (self.pick(&self.topics.clone()), self.below(12)) {
            (Topic::Files, 0..=8) | (Topic::Reversals, 0) => Action::Apply(self.file(false)),
            (Topic::Files, 9) | (Topic::Teams, 0) => self.prune(),
            (Topic::Files, _) => Action::Delete(self.id()),
            (Topic::Reversals, 1..=4) => self.earlier_version()?,
            (Topic::Reversals, _) | (Topic::Teams | Topic::Usage, 1) => {
                Action::Rollback(self.recent(self.model.revisions.iter().map(|it| it.number).collect())?)
            }
            (Topic::Consumers, 0..=2) | (Topic::Withdrawals, 0..=3) | (Topic::Teams, 2..=3) => {
                Action::SignUp(name, self.consumer())
            }
            (Topic::Consumers, 3) | (Topic::Usage, 0) => Action::Update(name, self.consumer()),
            (Topic::Consumers, 4..=5) | (Topic::Withdrawals, 4..=6) => Action::Disable(name),
            (Topic::Consumers, 6) => Action::Enable(name),
            (Topic::Consumers, 7..=8) => {
                self.pick(&[Action::Leave(name), Action::Erase(name), Action::Delete(Id::Consumer(name))])
            }
            (Topic::Consumers, 9) | (Topic::Teams, 4) => Action::Suspend { consumer: self.maybe_name(80), is_brief },
            (Topic::Consumers, 10) | (Topic::Teams, 5) => {
                Action::Lift(self.any(self.model.suspensions.keys().copied().collect())?)
            }
            (Topic::Consumers, _) | (Topic::Keys, 0..=2) => {
                Action::CreateKey { consumer: name, is_scoped: self.chance(50), is_brief }
            }
            (Topic::Keys, 3..=4) => Action::ImportKey { consumer: name, text: self.name() },
            (Topic::Keys, 5..=7) => Action::RotateKey { key: key?, overlaps: self.chance(70) },
            (Topic::Keys, 8..=10) => Action::FinishRotation(key?),
            (Topic::Keys, _) | (Topic::Withdrawals, 7) => Action::RevokeKey(key?),
            (Topic::Tokens, 0..=2) => Action::IssueToken(self.claims()),
            (Topic::Tokens, 3..=8) => Action::Exchange(credential?),
            (Topic::Tokens, 9) => Action::RevokeToken(credential?),
            (Topic::Tokens, 10) => Action::RevokeTokens { issuer: name, subject: self.maybe_name(70) },
            (Topic::Tokens, _) | (Topic::Teams, 6) => self.pick(&[Action::SetSecret(name), Action::DeleteSecret(name)]),
            (Topic::Teams, 7) => Action::Delete(Id::Team(self.pick(&TEAMS))),
            (Topic::Teams, 8) => {
                let id = Id::Team(self.pick(&TEAMS));
                Action::Apply(File::of(None, vec![(id, self.spec(id, None))]))
            }
            (Topic::Teams, _) => Action::Apply(self.file(true)),
            (Topic::Operators, 0..=2) => Action::CreateOperator(name, self.rights()),
            (Topic::Operators, 3..=7) | (Topic::Withdrawals, 8) => Action::UpdateOperator(name, self.rights()),
            (Topic::Operators, 8..=9) | (Topic::Withdrawals, 9..=10) => {
                Action::ReissueOperator { name, revokes_earlier: self.chance(60) }
            }
            (Topic::Operators, 10) => Action::RenewOperator,
            (Topic::Operators, _) => Action::RevokeOperator(name),
            (Topic::Withdrawals, _) => self.pick(&[
                Action::RevokeOperator(name),
                Action::RevokeToken(credential?),
                Action::Leave(name),
                Action::Erase(name),
            ]),
            (Topic::Usage, _) => self.usage()?,
        })
    }

    fn usage(&mut self) -> Option<Action> {
        let limit = if self.chance(80) { self.favourite } else { self.name() };
        let (consumer, order, amount) = (self.name(), self.name(), self.pick(&[5, 45, 130]));
        let bucket = self.model.bucket_of(limit, consumer);
        let payers = self.model.credentials.keys().copied().filter(|it| self.model.charged(*it, limit).is_some());
        let credential = self.any(payers.collect());
        let costs = (0..=self.below(4)).map(|_| self.pick(&COSTS)).collect();
        Some(match self.below(20) {
            0..=4 => Action::Spend { credential: credential?, limit, costs },
            5..=9 => Action::Drain { credential: credential?, limit, costs: [vec![COSTS[2]], costs].concat() },
            10..=11 => Action::Override {
                bucket: bucket?,
                amount: self.chance(70).then_some(amount),
                is_brief: self.chance(50),
            },
            12..=13 => Action::Grant { bucket: bucket?, order, amount },
            14..=15 => self.steps.iter().rev().find_map(|step| match step.action {
                Action::Grant { bucket, order, .. } => Some(Action::TakeBack { bucket, order }),
                _ => None,
            })?,
            16 => Action::Reset(bucket?),
            17 => Action::SignUp(consumer, self.consumer()),
            18 => Action::Apply(File::of(None, vec![(Id::Limit(limit), self.spec(Id::Limit(limit), None))])),
            _ => self.pick(&[Action::NextDay, Action::Delete(Id::Limit(limit))]),
        })
    }

    fn file(&mut self, takes_over: bool) -> File {
        let mut ids = Vec::from_iter((0..=self.below(3) / 2).map(|_| self.id()));
        ids.dedup();
        let keeps_owner = self.model.spec(ids[0]).is_some() && !takes_over && self.chance(85);
        let owner = if keeps_owner { self.model.owner(ids[0]) } else { self.owner_for(ids[0]) };
        ids.truncate(if owner == Some(Owner::Api) { 1 } else { 2 });
        File { owner, takes_over, resources: ids.into_iter().map(|id| (id, self.spec(id, owner))).collect() }
    }

    fn prune(&mut self) -> Action {
        let owner = self.owner_for(Id::Route(Name::Abe));
        let percent = if owner.is_some() { 50 } else { 88 };
        let kept = self.model.resources.clone().into_iter().filter(|(_, it)| it.owner == owner && self.chance(percent));
        Action::Prune(File::of(owner, kept.map(|(id, entry)| (id, entry.spec)).collect()))
    }

    /// Undoes or repeats a part of a revision with a file.
    fn earlier_version(&mut self) -> Option<Action> {
        let number = self.recent(self.model.revisions.iter().map(|it| it.number).collect())?;
        let (id, versions) = self.any(self.model.revision(number)?.changes.clone().into_iter().collect())?;
        let entry = versions.into_iter().find(|entry| entry.as_ref() != self.model.resources.get(&id))?;
        Some(entry.map_or(Action::Delete(id), |it| Action::Apply(File::of(it.owner, vec![(id, it.spec)]))))
    }

    /// A change that closes a cell by name. Most have a mistake too, or another edit.
    fn add_watch(&mut self) {
        // Some callers have to lack a permit, or no change could let more of them in.
        let is_wide = |id: &Id| matches!(id, Id::Policy(_)) && self.model.owner(*id).is_none();
        let wide = self.model.resources.keys().copied().find(is_wide);
        if let Some(id) = wide.filter(|_| self.chance(50)) {
            let permit = |name: &Name| Statement {
                permits: true,
                who: Some(Who::Consumer(*name)),
                except: None,
                route: None,
                spelling: 0,
            };
            self.add(
                None,
                Action::Apply(File::of(None, vec![(id, Spec::Policy(Name::ALL.iter().map(permit).collect()))])),
            );
        }
        let matrix = self.model.matrix();
        let closes = |it: &Self, owner, part: &[(Id, Spec)]| {
            let next = it.model.after(&it.step(None, Action::Apply(File::of(owner, part.to_vec()))));
            let is_closed = |(cell, status): (&Cell, &u16)| matrix[cell] == 200 && *status > 200;
            next.is_ok_and(|next| next.matrix().iter().any(is_closed))
        };
        // Few routes have a team's callers to shut out, so those get the first attempts.
        let route_attempts = self.pick(&[0, 30, 30]);
        for attempt in 0..200 {
            let (id, other) = (if attempt < route_attempts { Id::Route(self.name()) } else { self.id() }, self.id());
            let (owner, mistyped) = (self.model.owner(id), Id::Route(self.pick(Name::ALL)));
            let named = Vec::from_iter(self.withdrawal(id).map(|spec| (id, spec)));
            let mistake = self.model.route(mistyped).filter(|_| self.chance(80));
            let is_retired = self.chance(35);
            let mut others = Vec::from_iter(
                mistake.map(|it| (mistyped, Spec::Route(Route { is_mistyped: true, is_retired, ..it }))),
            );
            if is_retired {
                // What remains of the route may be opened to more callers.
                let wide = Statement { permits: true, who: None, except: None, route: None, spelling: 0 };
                others.push((Id::Policy(self.name()), Spec::Policy(vec![wide])));
            } else if other != mistyped
                && matches!(other, Id::Policy(_) | Id::Consumer(_) | Id::Issuer(_))
                && self.chance(50)
            {
                others.push((other, self.spec(other, owner)));
            }
            if others.iter().all(|it| it.0 != id)
                && closes(self, owner, &named)
                && closes(self, owner, &[&named[..], &others].concat())
            {
                return self.add(None, Action::Watch { owner, named, others });
            }
        }
    }

    fn withdrawal(&mut self, id: Id) -> Option<Spec> {
        let who =
            self.who().filter(|who| matches!(who, Who::Consumer(_) | Who::Subject(..) | Who::Claim(_) | Who::Office));
        let forbid = Statement { permits: false, who, except: None, ..self.statement() };
        Some(match (id, self.model.spec(id).cloned()) {
            (_, Some(Spec::Route(route))) => Spec::Route(Route { accepts: None, ..route }),
            (_, Some(Spec::Issuer { names_consumers, .. })) => Spec::Issuer { names_consumers, has_audience: false },
            (_, Some(Spec::Consumer(_))) => Spec::Consumer(self.consumer()),
            (_, Some(Spec::Policy(mut statements))) if who.is_some() => {
                match self.below(3) {
                    0 => statements.iter_mut().find(|it| it.permits && it.except.is_none())?.except = who,
                    1 => statements.push(forbid),
                    _ => statements.extend([forbid, Statement { permits: true, ..self.statement() }]),
                }
                Spec::Policy(statements)
            }
            (Id::Policy(_), None) if who.is_some() => Spec::Policy(vec![forbid]),
            _ => return None,
        })
    }

    fn id(&mut self) -> Id {
        let name = self.name();
        match self.below(12) {
            0..=2 => Id::Consumer(name),
            3..=5 => Id::Route(name),
            6..=9 => Id::Policy(name),
            10 if self.has(Topic::Tokens) && self.chance(50) => Id::Exchange,
            _ => Id::Issuer(name),
        }
    }

    fn owner_for(&mut self, id: Id) -> Option<Owner> {
        let percent = if self.has(Topic::Teams) { 50 } else { 10 };
        let owner = if self.chance(70) { Owner::Shop } else { Owner::Bank };
        (!matches!(id, Id::Limit(_) | Id::Exchange) && self.chance(percent)).then_some(owner)
    }

    /// Most of the issuers that a route of this owner can name.
    fn issuers(&mut self, owner: Option<Owner>) -> [Option<Name>; 3] {
        std::array::from_fn(|index| {
            let name = Name::ALL[index];
            (self.model.may_name(self.model.as_team(owner), name) && self.chance(85)).then_some(name)
        })
    }

    fn spec(&mut self, id: Id, owner: Option<Owner>) -> Spec {
        match id {
            Id::Team(_) => {
                let secrets = self.model.secrets.clone().into_keys().filter(|_| self.chance(70)).collect();
                Spec::Team(secrets, self.issuers(None).into_iter().flatten().collect())
            }
            Id::Consumer(_) => Spec::Consumer(self.consumer()),
            Id::Exchange => Spec::Route(Route { accepts: self.team(), issuers: self.issuers(None), ..Route::PLAIN }),
            Id::Route(_) => {
                let is_edit = self.model.spec(id).is_some();
                let (takes_keys, takes_tokens) =
                    if self.chance(75) { (true, true) } else { (self.chance(40), self.chance(40)) };
                Spec::Route(Route {
                    site: owner.filter(|_| !is_edit || self.chance(90)),
                    is_mistyped: is_edit && self.chance(5),
                    is_retired: false,
                    takes_keys,
                    takes_tokens,
                    issuers: if takes_tokens { self.issuers(owner) } else { [None; 3] },
                    uses_policies: (takes_keys || takes_tokens) && self.chance(70),
                    accepts: self
                        .team()
                        .filter(|team| Some(*team) != owner && (takes_keys || takes_tokens) && self.chance(60)),
                })
            }
            Id::Policy(_) => Spec::Policy((0..=self.below(2)).map(|_| self.statement()).collect()),
            Id::Issuer(_) => Spec::Issuer { names_consumers: self.chance(80), has_audience: self.chance(95) },
            Id::Limit(_) => {
                let plans = vec![(Name::Digits, self.pick(&[45, 300])), (Name::Abe, self.pick(&[90, 170]))];
                Spec::Limit { amount: self.pick(&[60, 110]), plans }
            }
        }
    }

    fn statement(&mut self) -> Statement {
        let permits = self.chance(65);
        let (who, except) =
            (self.who().filter(|_| !permits || self.chance(60)), self.who().filter(|_| self.chance(30)));
        Statement { permits, who, except, route: self.maybe_name(25), spelling: self.pick(&[0, 1, 2]) }
    }

    fn who(&mut self) -> Option<Who> {
        let (name, issuer) = (self.name(), self.name());
        // A policy that names a missing issuer is rejected.
        let is_named = self.model.spec(Id::Issuer(issuer)).is_some() || self.chance(10);
        let subject = if is_named { Who::Subject(issuer, name) } else { Who::Consumer(name) };
        let named = [Who::Consumer(name), subject, Who::Role(name)];
        let all = [&named[..], &named, &[Who::Plan(name), Who::Scope, Who::Claim(name), Who::Office]].concat();
        self.any(all).filter(|_| self.chance(95))
    }

    fn consumer(&mut self) -> Consumer {
        Consumer {
            role: self.maybe_name(75),
            plan: self.any(Name::ALL.into()).filter(|_| self.chance(75)),
            org: self.maybe_name(75),
        }
    }

    fn claims(&mut self) -> Claims {
        let (issuer, subject, unit) = (self.name(), self.name(), self.name());
        Claims { issuer, subject, unit, consumer: self.maybe_name(60), role: self.maybe_name(50) }
    }

    fn rights(&mut self) -> Rights {
        let role = if self.chance(35) { Role::Operator } else { self.pick(Role::ALL) };
        let team = self.team().filter(|_| matches!(role, Role::Viewer | Role::Operator) && self.chance(75));
        Rights { role, team, gives: self.maybe_name(80).filter(|_| role == Role::Provisioner) }
    }

    fn team(&mut self) -> Option<Owner> {
        self.any(Owner::ALL.iter().chain(&[Owner::Shop]).filter_map(|owner| self.model.as_team(Some(*owner))).collect())
    }

    fn has(&self, topic: Topic) -> bool {
        self.topics.contains(&topic)
    }

    fn name(&mut self) -> Name {
        if self.chance(25) { self.favourite } else { self.pick(Name::ALL) }
    }

    fn maybe_name(&mut self, percent: usize) -> Option<Name> {
        self.chance(percent).then(|| self.name())
    }

    /// One of the numbers, and most likely one of the last.
    fn recent(&mut self, numbers: Vec<Number>) -> Option<Number> {
        numbers.into_iter().rev().find(|_| self.chance(35))
    }

    fn any<T: Clone>(&mut self, items: Vec<T>) -> Option<T> {
        (!items.is_empty()).then(|| self.pick(&items))
    }

    fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())].clone()
    }

    fn chance(&mut self, percent: usize) -> bool {
        self.below(100) < percent
    }

    fn below(&mut self, bound: usize) -> usize {
        below(&mut self.random, bound)
    }
}

/// SplitMix64, so that a seed keeps its history through updates of dependencies.
pub fn below(random: &mut u64, bound: usize) -> usize {
    *random = random.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mixed = (*random ^ (*random >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    ((mixed ^ (mixed >> 31)) % bound as u64) as usize
}
