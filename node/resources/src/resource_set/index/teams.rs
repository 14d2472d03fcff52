//! Which team has which consumer and document. A document's revision does not change when its owner does, or when that
//! owner becomes a team, so these are followed separately.

use crate::{
    document::TeamDocument,
    team::{TeamTargets, territory},
};
use imbl::{HashMap, OrdMap, ordmap::DiffItem};
use machine::{
    Name, Registry,
    owner::Ownable,
    resource::{Document, Kind},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The teams of one registry. Empty for a cluster without teams, whatever its owners. A clone shares the large parts.
#[derive(Clone, Default)]
pub(crate) struct TeamIndex {
    teams: OrdMap<Name, Arc<IndexedTeam>>,
    /// The owners that are indexed.
    owners: OrdMap<Ownable, Name>,
    consumers: HashMap<Name, Name>,
    documents: BTreeMap<Kind, OrdMap<Name, Name>>,
}

struct IndexedTeam {
    document: Document,
    territory: TeamDocument,
    targets: Arc<TeamTargets>,
}

impl TeamIndex {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.teams.is_empty()
    }

    pub(crate) fn of_consumer(&self, name: &Name) -> Option<&Name> {
        self.consumers.get(name)
    }

    pub(crate) fn of_document(&self, kind: Kind, name: &Name) -> Option<&Name> {
        self.documents.get(&kind)?.get(name)
    }

    /// What a document may make a node contact. `None` if no team has it.
    pub(crate) fn targets_of(&self, kind: Kind, name: &Name) -> Option<&Arc<TeamTargets>> {
        self.teams.get(self.of_document(kind, name)?).map(|team| &team.targets)
    }

    pub(crate) fn territory(&self, team: &Name) -> Option<&TeamDocument> {
        self.teams.get(team).map(|team| &team.territory)
    }

    /// The documents of one kind that any of `teams` has.
    pub(super) fn documents_of<'s>(&'s self, kind: Kind, teams: &'s BTreeSet<Name>) -> impl Iterator<Item = &'s Name> {
        let all = self.documents.get(&kind).filter(|_| !teams.is_empty()).into_iter().flatten();
        all.filter(|(_, team)| teams.contains(*team)).map(|(name, _)| name)
    }

    /// Whether every document has the same team in `registry`, given that it has the same teams.
    pub(crate) fn has_document_owners_of(&self, registry: &Registry) -> bool {
        let is_consumer = |resource: &Ownable| matches!(resource, Ownable::Consumer(_));
        self.is_empty() || changed(&self.owners, &registry.owners).all(is_consumer)
    }

    /// Moves to the teams and owners of `registry`. Returns the documents whose team has changed, and the upstreams
    /// whose team's document has. The cost follows the difference, unless a team is created or deleted.
    pub(crate) fn follow(&mut self, registry: &Registry) -> BTreeSet<(Kind, Name)> {
        let mut moved = BTreeSet::new();
        if self.is_empty() && !registry.has_teams() {
            return moved;
        }
        let (before, mut retargeted) = (std::mem::take(&mut self.teams), BTreeSet::new());
        for (team, document) in registry.documents_of(Kind::Team) {
            let known = before.get(team).filter(|known| known.document == *document).cloned();
            let indexed = known.unwrap_or_else(|| {
                retargeted.insert(team.clone());
                let territory = territory(registry, team);
                let targets = Arc::new(TeamTargets::new(team, &territory));
                Arc::new(IndexedTeam { document: document.clone(), territory, targets })
            });
            self.teams.insert(team.clone(), indexed);
        }
        let owners = if self.is_empty() { OrdMap::new() } else { registry.owners.clone() };
        let old_owners = std::mem::replace(&mut self.owners, owners.clone());
        let has_other_teams = !before.keys().eq(self.teams.keys());
        for resource in changed(&old_owners, &owners).chain(owners.keys().take_while(|_| has_other_teams)) {
            moved.extend(self.update(resource));
        }
        moved.extend(self.documents_of(Kind::Upstream, &retargeted).map(|name| (Kind::Upstream, name.clone())));
        moved
    }

    /// Records the team of a resource. Returns the resource if it is a document whose team has changed.
    fn update(&mut self, resource: &Ownable) -> Option<(Kind, Name)> {
        let team = self.owners.get(resource).filter(|owner| self.teams.contains_key(*owner));
        match resource {
            Ownable::Consumer(name) => {
                match team {
                    Some(team) => self.consumers.insert(name.clone(), team.clone()),
                    None => self.consumers.remove(name),
                };
                None
            }
            Ownable::Document(kind, name) => {
                let documents = self.documents.entry(*kind).or_default();
                let before = match team {
                    Some(team) => documents.insert(name.clone(), team.clone()),
                    None => documents.remove(name),
                };
                (before.as_ref() != team).then(|| (*kind, name.clone()))
            }
        }
    }
}

/// The resources whose owners differ.
pub(super) fn changed<'o>(
    before: &'o OrdMap<Ownable, Name>,
    after: &'o OrdMap<Ownable, Name>,
) -> impl Iterator<Item = &'o Ownable> {
    before.diff(after).map(|difference| match difference {
        DiffItem::Add(resource, _) | DiffItem::Remove(resource, _) | DiffItem::Update { new: (resource, _), .. } => {
            resource
        }
    })
}
