//! The addresses that an operator, such as the Kubernetes controller, reports for upstreams. They are observations and
//! not configuration: a report makes no revision, has no audit entry, and is not touched by a rollback.
//!
//! Another server can get an address after its pod has gone, and a reporter that has stopped withdraws nothing. So all
//! sets of an operator share a term, which each of its reports renews.
//!
//! Documents are opaque here. A node uses a set only if the upstream's document names its operator.

use crate::{
    Feature,
    cap::{ADDRESS_TERM_MS, ADDRESSES_MAX, ADDRESSES_PER_REPORT_MAX, ADDRESSES_PER_SET_MAX},
    command::{Actor, Precondition},
    name::Name,
    operator::Role,
    outcome::{Field, ObjectKind, ProposalRejection},
    record::{ChangeSink, Record, RecordKey, add_differences},
    registry::Registry,
    resource::Kind,
    time::Wall,
};
use core::net::SocketAddr;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// What one operator has observed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressReport {
    /// The same for each retry, and not 0.
    pub id: u64,
    /// The id of the operator's previous report, to which this adds. With 0, this replaces all sets of the operator.
    pub follows: u64,
    /// The whole new set of each of these upstreams.
    pub sets: Vec<(Name, Vec<SocketAddr>)>,
}

/// The servers of one upstream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressSet {
    /// Who has reported them.
    pub operator: Name,
    /// May be empty.
    pub addresses: Vec<SocketAddr>,
}

/// The last report of an operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressTerm {
    /// Its id, or 0 if one of the operator's sets has been dropped since. The next report must then have all sets.
    pub report: u64,
    /// When the operator's sets stop being used.
    pub until: Wall,
}

/// All reported addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AddressSets {
    /// By the name of an existing upstream.
    pub sets: OrdMap<Name, Arc<AddressSet>>,
    /// By operator.
    pub terms: OrdMap<Name, AddressTerm>,
}

/// Stores a report. Repeating it changes nothing, so its request id need not be remembered.
pub(crate) fn report(
    registry: &mut Registry,
    now: Wall,
    actor: &Actor,
    report: &AddressReport,
) -> Result<(), ProposalRejection> {
    registry.require(Feature::AddressSets)?;
    let Actor::Operator(operator) = actor else {
        return Err(ProposalRejection::NotPermitted { needed: Role::Operator });
    };
    let last = registry.addresses.terms.get(operator).map_or(0, |term| term.report);
    if last != 0 && last == report.id {
        return Ok(());
    }
    let size = report.sets.iter().fold(0, |size: usize, (_, set)| size.saturating_add(set.len().max(1)));
    ProposalRejection::check_at_most(Field::Addresses, size, ADDRESSES_PER_REPORT_MAX)?;
    let mut next = registry.addresses.clone();
    match report.follows {
        0 => registry.addresses.sets_of(operator).for_each(|upstream| drop(next.sets.remove(upstream))),
        follows => Precondition::Revision(follows).check(ObjectKind::AddressReport, last)?,
    }
    for (upstream, addresses) in &report.sets {
        ProposalRejection::check_at_most(Field::Addresses, addresses.len(), ADDRESSES_PER_SET_MAX)?;
        if registry.document(Kind::Upstream, upstream).is_none() {
            return Err(ProposalRejection::not_found(ObjectKind::Document(Kind::Upstream), upstream));
        }
        let set = AddressSet { operator: operator.clone(), addresses: addresses.clone() };
        let known = registry.addresses.sets.get(upstream).filter(|known| ***known == set);
        next.drop_set(upstream);
        next.sets.insert(upstream.clone(), known.map_or_else(|| Arc::new(set), Arc::clone));
    }
    if !report.sets.is_empty() {
        let total = next.sets.values().fold(0, |total: usize, set| total.saturating_add(set.addresses.len()));
        ProposalRejection::check_at_most(Field::Addresses, total, ADDRESSES_MAX)?;
    }
    next.terms.insert(operator.clone(), AddressTerm { report: report.id, until: now.plus_ms(ADDRESS_TERM_MS) });
    registry.addresses = next;
    Ok(())
}

impl AddressSets {
    /// Removes an upstream's set, and makes its operator report everything again.
    pub(crate) fn drop_set(&mut self, upstream: &Name) {
        if let Some(term) = self.sets.remove(upstream).and_then(|set| self.terms.get_mut(&set.operator)) {
            term.report = 0;
        }
    }

    fn sets_of<'s>(&'s self, operator: &'s Name) -> impl Iterator<Item = &'s Name> {
        self.sets.iter().filter(move |(_, set)| set.operator == *operator).map(|(upstream, _)| upstream)
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = (RecordKey, Record)> + '_ {
        self.sets.iter().map(set_record).chain(self.terms.iter().map(term_record))
    }

    pub(crate) fn changes_since(&self, earlier: &Self, each: ChangeSink<'_>) {
        add_differences(each, &earlier.sets, &self.sets, set_record);
        add_differences(each, &earlier.terms, &self.terms, term_record);
    }
}

fn set_record((upstream, set): (&Name, &Arc<AddressSet>)) -> (RecordKey, Record) {
    (RecordKey::AddressSet(upstream.clone()), Record::AddressSet(Arc::clone(set)))
}

fn term_record((operator, term): (&Name, &AddressTerm)) -> (RecordKey, Record) {
    (RecordKey::AddressTerm(operator.clone()), Record::AddressTerm(*term))
}
