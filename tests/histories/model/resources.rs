//! The model of `teams.md`, `sign-ups.md` and `history.md`: who may change which resource, and what a
//! rollback restores.

use super::{ADMIN, Entry, Model, Not, Revision, require, skip_if};
use crate::step::{Consumer, File, Id, Name, Number, Owner, Payer, Rights, Role, Spec, Who};
use std::collections::BTreeMap;

type Edits = BTreeMap<Id, Option<Entry>>;

impl Model {
    pub(super) fn apply(&mut self, number: Number, actor: Rights, file: &File, prunes: bool) -> Result<(), Not> {
        let owner = file.owner.or(actor.team);
        require(actor.team.is_none() || actor.team == owner, "the owner is not the team")?;
        skip_if(actor.team.is_some() && file.takes_over)?;
        let mut edits = Edits::new();
        for (id, entry) in self.resources.iter().filter(|(_, entry)| prunes && entry.owner == owner) {
            let is_sign_up = matches!(id, Id::Consumer(name) if self.sign_ups.contains(name));
            if !is_sign_up && entry.owner != Some(Owner::Api) && !matches!(id, Id::Team(_)) {
                edits.insert(*id, None);
            }
        }
        for (id, spec) in &file.resources {
            skip_if(owner.is_some() && matches!(id, Id::Limit(_) | Id::Exchange))?;
            match self.resources.get(id) {
                // A team's export has the team itself.
                Some(old) if actor.team.map(Id::Team) == Some(*id) && old.spec == *spec => {}
                Some(old) if old.owner.is_some() && old.owner != owner && !file.takes_over => {
                    require(old.spec == *spec && actor.team.is_none(), "the resource has another owner")?;
                }
                _ => drop(edits.insert(*id, Some(Entry { owner, spec: spec.clone() }))),
            }
        }
        self.commit(number, actor, edits, None)
    }

    pub(super) fn delete(&mut self, number: Number, actor: Rights, id: Id) -> Result<(), Not> {
        skip_if(matches!(id, Id::Limit(_)) && self.spec(id).is_none())?;
        self.manage(actor, id)?;
        self.commit(number, actor, [(id, None)].into(), None)
    }

    pub(super) fn sign_up(&mut self, number: Number, actor: Rights, name: Name, new: Consumer) -> Result<(), Not> {
        require(self.consumer(name).is_none(), "the name is taken")?;
        self.put_consumer(number, actor, name, actor.team.or(Some(Owner::Api)), new)?;
        self.sign_ups.extend(actor.team.map(|_| name));
        Ok(())
    }

    pub(super) fn update(&mut self, number: Number, actor: Rights, name: Name, new: Consumer) -> Result<(), Not> {
        self.require_no_files(actor, name)?;
        self.put_consumer(number, actor, name, self.owner(Id::Consumer(name)), new)
    }

    /// The calls of a sign-up service do not change the consumers in the files of other owners.
    pub(super) fn require_no_files(&self, actor: Rights, name: Name) -> Result<(), Not> {
        self.manage(actor, Id::Consumer(name))?;
        let is_free =
            matches!(self.owner(Id::Consumer(name)), None | Some(Owner::Api)) || self.sign_ups.contains(&name);
        require(is_free || actor.team.is_some(), "the consumer has another owner")
    }

    fn put_consumer(
        &mut self,
        number: Number,
        actor: Rights,
        name: Name,
        owner: Option<Owner>,
        new: Consumer,
    ) -> Result<(), Not> {
        let given = new.role.filter(|role| self.consumer(name).is_none_or(|old| old.role != Some(*role)));
        require(
            actor.role != Role::Provisioner || given.is_none() || given == actor.gives,
            "it may not give the role",
        )?;
        let before = self.clone();
        let entry = Entry { owner, spec: Spec::Consumer(new) };
        self.commit(number, actor, [(Id::Consumer(name), Some(entry))].into(), None)?;
        self.require_same_plan(&before, name)
    }

    pub(super) fn erase(&mut self, number: Number, actor: Rights, name: Name) -> Result<(), Not> {
        let id = Id::Consumer(name);
        if self.spec(id).is_some() {
            self.delete(number, actor, id)?;
        }
        let versions =
            self.revisions.iter_mut().filter_map(|revision| revision.changes.get_mut(&id)).flatten().flatten();
        let own: Vec<_> = versions.filter(|entry| actor.team.is_none() || actor.team == entry.owner).collect();
        skip_if(own.is_empty())?;
        for entry in own {
            if let Spec::Consumer(consumer) = &mut entry.spec {
                (consumer.plan, consumer.org) = (None, None);
            }
        }
        self.erased.push((name, actor.team));
        Ok(())
    }

    pub(super) fn roll_back(&mut self, number: Number, actor: Rights, undone: Number) -> Result<(), Not> {
        skip_if(self.revision(undone).is_none())?;
        let seen = self.seen_by(actor.team);
        let revision = seen.revision(undone).ok_or(Not::Accepted("the revision is outside the team"))?;
        let (mut edits, mut stay_deleted) = (Edits::new(), 0);
        for (id, [before, after]) in &revision.changes {
            // An erasure has removed the difference.
            skip_if(before == after)?;
            let now = seen.resources.get(id);
            if now == before.as_ref() {
                continue;
            }
            require(now == after.as_ref(), "the resource has changed since")?;
            let mut deletions = seen.changes_of(*id, undone).filter(|it| it.changes[id][1].is_none());
            if now.is_none() && matches!(id, Id::Consumer(name) if deletions.any(|it| it.disabled.contains(name))) {
                stay_deleted += 1;
                continue;
            }
            let is_first_life = before.is_none() && deletions.next().is_none();
            require(is_first_life || !seen.is_decided_later(*id, undone), "a later revision made the change again")?;
            edits.insert(*id, before.clone());
        }
        // With other changes, even ones that are undone already, it is a warning: a rollback can be repeated.
        require(
            stay_deleted == 0 || stay_deleted < revision.changes.len(),
            "a disabled consumer is not created again",
        )?;
        for (name, (_, team)) in &revision.secrets {
            if team.is_some_and(|team| edits.contains_key(&Id::Team(team))) {
                self.secrets.entry(*name).and_modify(|secret| secret.1 = secret.1.or(*team));
            }
        }
        let sign_ups: Vec<_> =
            revision.sign_ups.iter().filter(|name| edits.contains_key(&Id::Consumer(**name))).collect();
        self.commit(number, actor, edits, Some(undone))?;
        self.sign_ups.extend(sign_ups);
        Ok(())
    }

    /// For a team, a resource is created when it becomes the team's, and deleted when it leaves.
    pub fn seen_by(&self, team: Option<Owner>) -> Self {
        let is_seen =
            |id: &Id, entry: &Entry| team.is_none_or(|team| entry.owner == Some(team) || *id == Id::Team(team));
        let mut seen = self.clone();
        seen.resources.retain(|id, entry| is_seen(id, entry));
        seen.revisions.retain_mut(|revision| {
            revision.changes.retain(|id, versions| {
                *versions = versions.clone().map(|version| version.filter(|entry| is_seen(id, entry)));
                *versions != [None, None]
            });
            !revision.changes.is_empty()
        });
        seen
    }

    /// The state after a watch has restored these resources of its revision.
    pub fn after_watch(&self, watched: Number, is_restored: impl Fn(Id) -> bool) -> Result<Self, Not> {
        let changes = self.revision(watched).ok_or(Not::Sent)?.changes.iter().filter(|(id, _)| is_restored(**id));
        let mut next = self.clone();
        next.commit(
            watched + 1,
            ADMIN,
            changes.map(|(id, [before, _])| (*id, before.clone())).collect(),
            Some(watched),
        )?;
        next.follow_plans();
        Ok(next)
    }

    pub fn revision(&self, number: Number) -> Option<&Revision> {
        self.revisions.iter().find(|revision| revision.number == number)
    }

    /// The revisions from `first` on that changed a resource, newest first.
    pub fn changes_of(&self, id: Id, first: Number) -> impl Iterator<Item = &Revision> {
        let differs = move |it: &&Revision| it.changes.get(&id).is_some_and(|[before, after]| before != after);
        self.revisions.iter().rev().filter(move |it| it.number >= first).filter(differs)
    }

    /// Whether a later revision changed a resource, and is not rolled back. A rollback counts only if it undoes an
    /// earlier revision.
    fn is_decided_later(&self, id: Id, than: Number) -> bool {
        let mut below = Number::MAX;
        while let Some(newest) = self.changes_of(id, than + 1).find(|it| it.number < below) {
            let Some(undone) = newest.undoes.filter(|undone| *undone >= than) else { return true };
            below = undone;
        }
        false
    }

    fn commit(&mut self, number: Number, actor: Rights, edits: Edits, undoes: Option<Number>) -> Result<(), Not> {
        let (sign_ups, secrets) = (self.sign_ups.clone(), self.secrets.clone());
        let (disabled, mut changes) = (self.disabled.keys().copied().collect(), BTreeMap::new());
        let teams: BTreeMap<_, _> = edits.keys().map(|id| (*id, self.team(*id))).collect();
        let disablers = self.disabled.clone();
        for (id, new) in edits {
            let old = self.resources.get(&id).cloned();
            let is_own = [&old, &new].into_iter().flatten().all(|entry| entry.owner == actor.team);
            require(actor.team.is_none() || is_own, "the resource is outside the team")?;
            if old == new {
                continue;
            }
            require(actor.role == Role::Admin || !matches!(id, Id::Team(_)), "only admins write teams")?;
            if self.owner(id) != new.as_ref().and_then(|entry| entry.owner) {
                self.sign_ups.retain(|name| Id::Consumer(*name) != id);
                self.disabled.iter_mut().filter(|it| Id::Consumer(*it.0) == id).for_each(|it| *it.1 = None);
            }
            if let (Id::Consumer(name), None) = (id, &new) {
                let (mark, by) = ((name, teams[&id]), disablers.get(&name));
                if undoes.is_some() {
                    self.barred.entry(mark).and_modify(|it| it.1 = false);
                }
                if undoes.is_none() || by.is_some() {
                    let was_everywhere = by == Some(&None) || self.barred.get(&mark) == Some(&(true, false));
                    self.barred.insert(mark, (was_everywhere || (undoes.is_none() && actor.team.is_none()), false));
                }
            }
            match &new {
                Some(entry) => drop(self.resources.insert(id, entry.clone())),
                None => self.remove(actor, id)?,
            }
            changes.insert(id, [old, new]);
        }
        for (id, [old, _]) in &changes {
            if let (Id::Consumer(name), None) = (*id, old) {
                let mark = (name, self.team(*id));
                self.barred.entry(mark).and_modify(|it| it.1 = true);
            }
        }
        let is_orphan = |team| matches!(changes.get(&Id::Team(team)), Some([_, None]));
        require(!self.resources.values().any(|entry| entry.owner.is_some_and(is_orphan)), "the team has resources")?;
        if !changes.is_empty() {
            self.revisions.push(Revision { number, undoes, changes, disabled, sign_ups, secrets });
        }
        self.validate()
    }

    fn remove(&mut self, actor: Rights, id: Id) -> Result<(), Not> {
        match id {
            Id::Consumer(name) => {
                self.end_suspension(actor, Some(name))?;
                self.disabled.remove(&name);
                self.keys.retain(|_, key| key.consumer != name);
                self.close_accounts(|(_, payer)| payer == Payer::Consumer(name));
            }
            Id::Limit(name) => self.close_accounts(|(limit, _)| limit == name),
            Id::Team(team) => self.secrets.values_mut().filter(|it| it.1 == Some(team)).for_each(|it| it.1 = None),
            Id::Route(_) | Id::Exchange | Id::Policy(_) | Id::Issuer(_) => {}
        }
        self.resources.remove(&id);
        Ok(())
    }

    /// Whether a route of this team can name an issuer.
    pub fn may_name(&self, team: Option<Owner>, issuer: Name) -> bool {
        let uses = |team| matches!(self.spec(Id::Team(team)), Some(Spec::Team(_, it)) if it.contains(&issuer));
        self.spec(Id::Issuer(issuer)).is_some() && (team == self.team(Id::Issuer(issuer)) || team.is_none_or(uses))
    }

    /// Requires that every reference exists, and stays inside its team.
    pub(super) fn validate(&self) -> Result<(), Not> {
        for (id, entry) in &self.resources {
            let team = self.team(*id);
            match (id, &entry.spec) {
                (_, Spec::Team(uses, issuers)) => {
                    require(
                        issuers.iter().all(|name| self.spec(Id::Issuer(*name)).is_some()),
                        "a team uses a missing issuer",
                    )?;
                    require(uses.iter().all(|name| self.secrets.contains_key(name)), "a team uses a missing secret")?;
                }
                (_, Spec::Route(route)) => {
                    require(team.is_none() || team == route.site, "a route is outside its territory")?;
                    require(route.accepts == self.as_team(route.accepts), "a route accepts a missing team")?;
                    require(
                        route.named_issuers().all(|it| self.may_name(team, it)),
                        "a route names a missing or foreign issuer",
                    )?;
                }
                (_, Spec::Policy(statements)) => {
                    for who in statements.iter().flat_map(|statement| [statement.who, statement.except]) {
                        let Some(Who::Subject(issuer, _)) = who else { continue };
                        require(self.spec(Id::Issuer(issuer)).is_some(), "a policy names a missing issuer")?;
                    }
                    for route in statements.iter().filter_map(|statement| statement.route.map(Id::Route)) {
                        require(self.spec(route).is_some(), "a policy names a missing route")?;
                        require(team.is_none() || team == self.team(route), "a team's policy names a route of others")?;
                    }
                }
                (Id::Issuer(name), _) => {
                    let secret = self.secrets.get(name).ok_or(Not::Accepted("an issuer lacks its secret"))?;
                    let uses = |team| matches!(self.spec(Id::Team(team)), Some(Spec::Team(it, _)) if it.contains(name));
                    require(team == secret.1 || team.is_none_or(uses), "an issuer has a secret of others")?;
                }
                _ => {}
            }
        }
        Ok(())
    }
}
