//! The usage records and credit balances with which a restored cluster starts, from feature level 17. The ledger is
//! taken whole from one state, so that cursors stay valid. Balances and their orders come with it.

use super::survivor::Survivor;
use machine::{Feature, State, Wall, allowance::BucketId};
use pki::outside::time;
use std::{cmp::Reverse, collections::BTreeSet, path::PathBuf};

/// Where the records come from, and the balances that may be wrong.
#[derive(Debug, Default)]
pub(super) struct RestoredLedger {
    /// The surviving directory whose records are taken over; `None` for the backup's.
    pub(super) source: Option<PathBuf>,
    /// Whether that directory's history left the backup's before the backup was taken.
    has_forked_earlier: bool,
    /// Newer directories whose ledger does not continue the backup's.
    ignored: Vec<PathBuf>,
    pub(super) doubtful: Vec<DoubtfulCredit>,
}

/// A credit balance that the restore cannot vouch for.
#[derive(Debug)]
pub(super) struct DoubtfulCredit {
    pub(super) bucket: BucketId,
    /// What is left in the restored cluster.
    pub(super) restored: u64,
    /// What was left in the source, if that is a surviving directory.
    pub(super) surviving: Option<u64>,
}

pub(super) const fn has_ledger(state: &State) -> bool {
    Feature::UsageLedger.is_at(state.registry.feature_level)
}

/// Gives the backup's state the newest survivor's ledger. Must run before [`machine::Command::Restore`], which marks
/// the periods that the restore interrupts.
pub(super) fn take_over(state: &mut State, survivors: &[Survivor]) -> RestoredLedger {
    if !has_ledger(state) {
        return RestoredLedger::default();
    }
    let mut buckets: BTreeSet<BucketId> = with_credit(state).collect();
    let mut newer: Vec<&Survivor> = survivors.iter().filter(|survivor| !survivor.is_stale).collect();
    newer.sort_by_key(|survivor| Reverse((survivor.state.at.wall, survivor.state.at.tick)));
    let taken = newer.iter().position(|survivor| state.take_ledger(&survivor.state, &survivor.deleted));
    let (ignored, rest) = newer.split_at(taken.unwrap_or(newer.len()));
    let source = rest.first();
    let later = source.map(|survivor| &survivor.state);
    buckets.extend(later.into_iter().flat_map(with_credit));
    let balances = buckets.into_iter().map(|bucket| DoubtfulCredit {
        restored: state.credit_left(&bucket),
        surviving: later.map(|later| later.credit_left(&bucket)),
        bucket,
    });
    let is_doubtful = |credit: &DoubtfulCredit| {
        credit.surviving != Some(credit.restored) || source.is_some_and(|it| it.is_of_namesake(&credit.bucket))
    };
    RestoredLedger {
        source: source.map(|survivor| survivor.folder.clone()),
        has_forked_earlier: source.is_some_and(|survivor| !survivor.has_seen(state.registry.revision)),
        ignored: ignored.iter().map(|survivor| survivor.folder.clone()).collect(),
        doubtful: balances.filter(is_doubtful).collect(),
    }
}

fn with_credit(state: &State) -> impl Iterator<Item = BucketId> {
    state.registry.adjustments.iter().filter(|(_, adjustment)| adjustment.credit > 0).map(|(bucket, _)| bucket)
}

impl RestoredLedger {
    /// What the operator must do about records and credit. `backup_at` is the time of the backup.
    pub(super) fn warnings(&self, backup_at: Wall, has_quotas: bool) -> impl Iterator<Item = String> {
        let since = time(backup_at.0);
        let records = (self.source.is_none() && has_quotas).then(|| {
            format!(
                "Use and usage records after {since} are lost, and so are orders of credit. Periods that were open then \
                 are marked as incomplete. A billing job with a later cursor gets an error that says how to continue."
            )
        });
        let credit = (!self.doubtful.is_empty()).then(|| {
            format!(
                "Credit balances that may be wrong: {}. Repeat every order and take-back since {since} with its id. \
                 That is safe: an id that the restored cluster knows adds nothing.",
                self.doubtful.len()
            )
        });
        let ignored = self.ignored.iter().map(|folder| {
            format!(
                "The usage records of {} are left out: they do not continue the backup's, or an upgrade was still \
                 converting them. Check records against your invoices before you bill from them.",
                folder.display()
            )
        });
        let forked = self.source.iter().filter(|_| self.has_forked_earlier).map(|folder| {
            format!(
                "{} was recovered or restored from a state before this backup. Its usage records and credit replace the \
                 backup's, so it can lack use and orders of the time in between. Repeat those orders with their ids.",
                folder.display()
            )
        });
        ignored.chain(forked).chain(records).chain(credit)
    }
}
