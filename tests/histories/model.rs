//! The reference model: plain maps and linear searches, written from the manual. It imports nothing of the product.
//! This file has the state and the commands on consumers, credentials and operators.

pub mod requests;
mod resources;
mod restore;
mod usage;

use crate::exceptions::LOST_SECRET;
use crate::step::{Action, Bucket, Claims, Consumer, File, Id, Name, Number, Owner, Rights, Role, Route, Spec, Step};
use requests::Caller;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Model {
    pub resources: BTreeMap<Id, Entry>,
    pub revisions: Vec<Revision>,
    /// Each disabled consumer, and the team that disabled it.
    pub disabled: BTreeMap<Name, Option<Owner>>,
    /// Each deleted consumer with its team, whether its name is barred on all routes, and whether that is lifted.
    barred: BTreeMap<(Name, Option<Owner>), (bool, bool)>,
    /// The consumers that a team's operator signed up.
    sign_ups: BTreeSet<Name>,
    /// Each erasure, with its operator's team.
    erased: Vec<(Name, Option<Owner>)>,
    /// The step that set each secret, and its team.
    pub secrets: BTreeMap<Name, (Number, Option<Owner>)>,
    pub keys: BTreeMap<Number, Key>,
    /// Every credential that was ever issued.
    pub credentials: BTreeMap<Number, Credential>,
    revoked_tokens: BTreeSet<Number>,
    pub suspensions: BTreeMap<Option<Name>, Suspension>,
    pub operators: BTreeMap<Name, Rights>,
    revoked_operators: BTreeSet<Name>,
    /// Every certificate that was ever issued: its operator, and whether it is withdrawn.
    pub certificates: BTreeMap<Number, (Name, bool)>,
    pub accounts: BTreeMap<Bucket, usage::Account>,
    /// The plan and the use of each period that has ended.
    pub records: Vec<(Bucket, Option<Name>, u64)>,
    /// Today's writes that changed something, and their operators.
    pub writes: BTreeMap<Number, Option<(Name, Rights)>>,
    pub day: u32,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Entry {
    pub owner: Option<Owner>,
    pub spec: Spec,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Revision {
    pub number: Number,
    undoes: Option<Number>,
    /// Each resource before and after.
    pub changes: BTreeMap<Id, [Option<Entry>; 2]>,
    /// As they were before.
    disabled: BTreeSet<Name>,
    sign_ups: BTreeSet<Name>,
    secrets: BTreeMap<Name, (Number, Option<Owner>)>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Key {
    pub consumer: Name,
    /// Its valid credentials.
    current: Number,
    previous: Option<Number>,
    imported: Option<Name>,
    is_scoped: bool,
    is_revoked: bool,
    last_day: u32,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Credential {
    Key(Number),
    Imported(Name),
    Token {
        claims: Claims,
        secret: Number,
    },
    /// `source` is at the start of the chain of exchanges.
    Exchanged {
        source: Number,
        caller: Caller,
        day: u32,
    },
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Suspension {
    pub number: Number,
    team: Option<Owner>,
    is_brief: bool,
}

/// Why a step changes nothing.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Not {
    /// The cluster must reject it, for this reason.
    Accepted(&'static str),
    /// It lacks its subject, or the manual does not define its result.
    Sent,
}

fn require(holds: bool, or_else: &'static str) -> Result<(), Not> {
    if holds { Ok(()) } else { Err(Not::Accepted(or_else)) }
}

fn skip_if(holds: bool) -> Result<(), Not> {
    if holds { Err(Not::Sent) } else { Ok(()) }
}

const ADMIN: Rights = Rights { role: Role::Admin, team: None, gives: None };

impl Model {
    /// The state after a step. A watch counts as kept.
    pub fn after(&self, step: &Step) -> Result<Self, Not> {
        let actor = step.by.map_or(Ok(ADMIN), |name| self.operators.get(&name).copied().ok_or(Not::Sent))?;
        require(step.by.is_none_or(|name| !self.revoked_operators.contains(&name)), "the operator is revoked")?;
        let mut next = self.clone();
        next.take(step, actor)?;
        if !matches!(step.action, Action::RenewOperator) {
            require(actor.role != Role::Viewer, "a viewer changes nothing")?;
            skip_if(actor.team != self.as_team(actor.team) && next == *self)?;
            require(actor.team == self.as_team(actor.team), "the operator's team is deleted")?;
        }
        next.follow_plans();
        if next != *self && step.action.is_write() {
            next.writes.insert(step.number, step.by.map(|name| (name, actor)));
        }
        Ok(next)
    }

    fn take(&mut self, step: &Step, actor: Rights) -> Result<(), Not> {
        let number = step.number;
        require(actor.role >= least_role(&step.action), "the role is too low")?;
        match step.action {
            Action::Apply(ref file) => self.apply(number, actor, file, false)?,
            Action::Prune(ref file) => self.apply(number, actor, file, true)?,
            Action::Watch { owner, ref named, ref others } => {
                let file = File::of(owner, [&named[..], others].concat());
                self.apply(number, actor, &file, false).map_err(|_| Not::Sent)?;
            }
            Action::Delete(id) => self.delete(number, actor, id)?,
            Action::Rollback(undone) => self.roll_back(number, actor, undone)?,
            Action::Retry(first) => self.retry(number, first)?,
            Action::SignUp(name, consumer) => self.sign_up(number, actor, name, consumer)?,
            Action::Update(name, consumer) => self.update(number, actor, name, consumer)?,
            Action::Leave(name) => {
                self.require_no_files(actor, name)?;
                self.delete(number, actor, Id::Consumer(name))?;
            }
            Action::Erase(name) => self.erase(number, actor, name)?,
            Action::Disable(name) => {
                self.manage(actor, Id::Consumer(name))?;
                let team = self.disabled.get(&name).map_or(actor.team, |earlier| earlier.and(actor.team));
                self.disabled.insert(name, team);
            }
            Action::Enable(name) => {
                self.manage(actor, Id::Consumer(name))?;
                self.disabled.remove(&name);
            }
            Action::CreateKey { consumer, is_scoped, is_brief } => {
                self.manage(actor, Id::Consumer(consumer))?;
                let last_day = if is_brief { self.day } else { u32::MAX };
                self.keys.insert(number, Key { is_scoped, last_day, ..Key::of(consumer, number) });
                self.credentials.insert(number, Credential::Key(number));
            }
            Action::ImportKey { consumer, text } => {
                self.manage(actor, Id::Consumer(consumer))?;
                if let Some(key) = self.keys.values().find(|key| key.imported == Some(text)) {
                    return require(key.consumer == consumer, "another consumer has the key");
                }
                self.keys.insert(number, Key { imported: Some(text), ..Key::of(consumer, number) });
                self.credentials.insert(number, Credential::Imported(text));
            }
            Action::RotateKey { key: id, overlaps } => {
                let (day, key) = (self.day, self.managed_key(actor, id)?);
                require(!key.is_revoked && key.imported.is_none(), "the key is revoked or imported")?;
                skip_if(key.last_day < day)?;
                require(!overlaps || key.previous.is_none(), "the key's previous secret is still valid")?;
                (key.previous, key.current) = (overlaps.then_some(key.current), number);
                self.credentials.insert(number, Credential::Key(id));
            }
            Action::FinishRotation(id) => {
                let key = self.managed_key(actor, id)?;
                skip_if(key.is_revoked)?;
                key.previous = None;
            }
            Action::RevokeKey(id) => self.managed_key(actor, id)?.is_revoked = true,
            Action::IssueToken(claims) => {
                let secret = self.secrets.get(&claims.issuer).ok_or(Not::Sent)?.0;
                self.credentials.insert(number, Credential::Token { claims, secret });
            }
            Action::Exchange(source) => self.exchange(number, source)?,
            Action::RevokeToken(token) => {
                let issuer = self.claims(token).ok_or(Not::Sent)?.issuer;
                self.revoke(actor, issuer, |number, _| number == token)?;
            }
            Action::RevokeTokens { issuer, subject } => {
                self.revoke(actor, issuer, |_, claims| subject.is_none_or(|subject| subject == claims.subject))?;
            }
            Action::SetSecret(name) => {
                let team = self.secrets.get(&name).map_or(actor.team, |secret| secret.1);
                require(actor.team.is_none() || actor.team == team, "the secret is outside the team")?;
                self.secrets.insert(name, (number, team));
            }
            Action::DeleteSecret(name) => {
                let (_, team) = self.secrets.remove(&name).ok_or(Not::Accepted("there is no such secret"))?;
                require(actor.team.is_none() || actor.team == team, "the secret is outside the team")?;
                self.validate()?;
            }
            Action::Suspend { consumer, is_brief } => {
                self.end_suspension(actor, consumer)?;
                self.suspensions.insert(consumer, Suspension { number, team: actor.team, is_brief });
            }
            Action::Lift(consumer) => {
                skip_if(!self.suspensions.contains_key(&consumer))?;
                self.end_suspension(actor, consumer)?;
            }
            Action::CreateOperator(name, rights) => {
                require(rights.team == self.as_team(rights.team), "there is no such team")?;
                skip_if(self.revoked_operators.contains(&name))?;
                require(self.operators.insert(name, rights).is_none(), "the name is taken")?;
                self.certificates.insert(number, (name, false));
            }
            Action::UpdateOperator(name, rights) => {
                self.require_operator(name)?;
                skip_if(rights.gives.is_some() && self.operators[&name].team.is_some())?;
                require(rights.team == self.as_team(rights.team), "there is no such team")?;
                self.operators.insert(name, rights);
            }
            Action::ReissueOperator { name, revokes_earlier } => self.reissue(number, name, revokes_earlier)?,
            Action::RenewOperator => self.reissue(number, step.by.ok_or(Not::Sent)?, false)?,
            Action::RevokeOperator(name) => {
                require(self.operators.contains_key(&name), "there is no such operator")?;
                self.revoked_operators.insert(name);
            }
            Action::Spend { credential, limit, ref costs } => self.spend(credential, limit, Some(costs))?,
            Action::Drain { credential, limit, .. } => self.spend(credential, limit, None)?,
            Action::Override { bucket, amount, is_brief } => self.adjusted(actor, bucket)?.set(amount, is_brief)?,
            Action::Grant { bucket, order, amount } => self.adjusted(actor, bucket)?.grant(order, amount)?,
            Action::TakeBack { bucket, order } => self.adjusted(actor, bucket)?.take_back(order)?,
            Action::Reset(bucket) => self.adjusted(actor, bucket)?.used = 0,
            Action::NextDay => {
                self.day += 1;
                self.writes.clear();
                self.suspensions.retain(|_, suspension| !suspension.is_brief);
                self.keys.values_mut().for_each(|key| key.previous = None);
                self.end_windows();
            }
            Action::ApplyExport | Action::Restart | Action::Backup | Action::Restore => {}
        }
        Ok(())
    }

    /// A retry changes nothing, except that a key gets a new secret in place of the one that was lost.
    fn retry(&mut self, number: Number, first: Number) -> Result<(), Not> {
        let author = *self.writes.get(&first).ok_or(Not::Sent)?;
        if let Some((name, rights)) = author {
            skip_if(self.operators[&name] != rights || self.revoked_operators.contains(&name))?;
        }
        require(!self.certificates.contains_key(&first), LOST_SECRET.1)?;
        if let Some(&Credential::Key(id)) = self.credentials.get(&first) {
            require(id == first, LOST_SECRET.1)?;
            if let Some((_, rights)) = author {
                self.managed_key(rights, id)?;
            }
            let key = self.keys.get_mut(&id).ok_or(Not::Accepted("the key is deleted"))?;
            require(key.current == first && !key.is_revoked, "the key was rotated or revoked since")?;
            key.current = number;
            self.credentials.insert(number, Credential::Key(id));
            self.writes.remove(&first);
        }
        Ok(())
    }

    fn revoke(&mut self, actor: Rights, issuer: Name, matches: impl Fn(Number, Claims) -> bool) -> Result<(), Not> {
        skip_if(self.spec(Id::Issuer(issuer)).is_none())?;
        self.manage(actor, Id::Issuer(issuer))?;
        let is_hit = |token: &Number| self.claims(*token).is_some_and(|it| it.issuer == issuer && matches(*token, it));
        let tokens: Vec<_> = self.credentials.keys().copied().filter(is_hit).collect();
        self.revoked_tokens.extend(tokens);
        Ok(())
    }

    fn end_suspension(&mut self, actor: Rights, consumer: Option<Name>) -> Result<(), Not> {
        match consumer {
            Some(name) => self.manage(actor, Id::Consumer(name))?,
            None => require(actor.team.is_none(), "a team suspends only its consumers")?,
        }
        let ended = self.suspensions.remove(&consumer);
        require(actor.team.is_none() || ended.is_none_or(|it| it.team == actor.team), "others have suspended it")
    }

    fn reissue(&mut self, number: Number, name: Name, revokes_earlier: bool) -> Result<(), Not> {
        self.require_operator(name)?;
        // Further certificates can displace earlier ones.
        skip_if(self.certificates.values().filter(|it| it.0 == name).count() >= 5)?;
        self.certificates.values_mut().filter(|it| it.0 == name).for_each(|it| it.1 |= revokes_earlier);
        self.certificates.insert(number, (name, false));
        Ok(())
    }

    fn require_operator(&self, name: Name) -> Result<(), Not> {
        require(self.operators.contains_key(&name) && !self.revoked_operators.contains(&name), "no such operator")
    }

    fn managed_key(&mut self, actor: Rights, id: Number) -> Result<&mut Key, Not> {
        // A second import of a deleted key has the same id.
        skip_if(!self.keys.contains_key(&id) && self.credentials.get(&id) != Some(&Credential::Key(id)))?;
        let consumer = self.keys.get(&id).ok_or(Not::Accepted("the key is deleted"))?.consumer;
        self.manage(actor, Id::Consumer(consumer))?;
        self.keys.get_mut(&id).ok_or(Not::Sent)
    }

    /// Requires that a resource exists, and is among those of the operator.
    pub fn manage(&self, actor: Rights, id: Id) -> Result<(), Not> {
        let owner = self.resources.get(&id).ok_or(Not::Accepted("there is no such resource"))?.owner;
        require(actor.role != Role::Provisioner || owner == Some(Owner::Api), "a provisioner has only sign-ups")?;
        require(actor.team.is_none() || actor.team == owner, "the resource is outside the team")
    }

    pub fn spec(&self, id: Id) -> Option<&Spec> {
        self.resources.get(&id).map(|entry| &entry.spec)
    }

    pub fn consumer(&self, name: Name) -> Option<Consumer> {
        if let Spec::Consumer(consumer) = self.spec(Id::Consumer(name))? { Some(*consumer) } else { None }
    }

    pub fn route(&self, id: Id) -> Option<Route> {
        if let Spec::Route(route) = self.spec(id)? { Some(*route) } else { None }
    }

    pub fn claims(&self, token: Number) -> Option<Claims> {
        if let Credential::Token { claims, .. } = self.credentials.get(&token)? { Some(*claims) } else { None }
    }

    pub fn owner(&self, id: Id) -> Option<Owner> {
        self.resources.get(&id)?.owner
    }

    pub fn team(&self, id: Id) -> Option<Owner> {
        self.as_team(self.owner(id))
    }

    pub fn as_team(&self, owner: Option<Owner>) -> Option<Owner> {
        owner.filter(|owner| self.resources.contains_key(&Id::Team(*owner)))
    }
}

impl Key {
    fn of(consumer: Name, current: Number) -> Self {
        Self {
            consumer,
            current,
            previous: None,
            imported: None,
            is_scoped: false,
            is_revoked: false,
            last_day: u32::MAX,
        }
    }
}

fn least_role(action: &Action) -> Role {
    use Action::*;
    match action {
        CreateOperator(..) | UpdateOperator(..) | ReissueOperator { .. } => Role::Admin,
        RevokeOperator(_) => Role::Security,
        SignUp(..) | Update(..) | Disable(_) | Enable(_) | Leave(_) | Delete(Id::Consumer(_)) => Role::Provisioner,
        CreateKey { .. } | RotateKey { .. } | FinishRotation(_) | RevokeKey(_) | RenewOperator => Role::Provisioner,
        Override { .. } | Grant { .. } | TakeBack { .. } | Reset(_) => Role::Provisioner,
        _ => Role::Operator,
    }
}
