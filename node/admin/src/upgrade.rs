//! Reviews the stored resources and their changes while an upgrade is not finalized. Only then can the cluster hold what an
//! earlier release accepted and this one rejects, because finalizing refuses while it does.

use crate::resource_files::place;
use machine::{
    FEATURE_LEVEL_MAX, ProposalRejection, Registry, View,
    resource::{Change, Kind},
};
use pki::problem::{PLACES_MAX, Problem};
use proto::admin::Place;
use resources::{
    Diagnostic, ResourceFile, fields_level,
    upgrade::{UpgradeFindings, level_without_opt_outs},
};
use std::sync::Arc;
use tokio::sync::Mutex;

/// Maximum resources that a status names; the rest are only counted.
const STRICTER_MAX: usize = 100;

/// What an operator must know before finalizing.
#[derive(Debug, Default)]
pub(super) struct UpgradeReview {
    /// The protections that do not apply as they are written.
    pub unprotected: Vec<Place>,
    /// The resources that finalizing makes stricter, one line for each.
    pub stricter: Vec<String>,
}

/// A node's last review, with its revision. A review reads all resources, and health asks for one every 10 s.
#[derive(Clone, Debug, Default)]
pub struct UpgradeReviews(Arc<Mutex<Option<ReviewAtRevision>>>);

type ReviewAtRevision = (u64, Arc<UpgradeReview>);

impl UpgradeReviews {
    /// Reviews this view. Only one review runs at a time, even if its caller has disconnected.
    pub(super) async fn of(&self, view: &Arc<View>) -> Result<Arc<UpgradeReview>, Problem> {
        if view.registry.feature_level >= FEATURE_LEVEL_MAX {
            return Ok(Arc::default());
        }
        let (view, mut last) = (Arc::clone(view), Arc::clone(&self.0).lock_owned().await);
        let review = tokio::task::spawn_blocking(move || {
            let revision = view.registry.plan_revision();
            last.take_if(|(reviewed, _)| *reviewed != revision);
            Arc::clone(&last.get_or_insert_with(|| (revision, Arc::new(UpgradeReview::of(&view)))).1)
        });
        review.await.map_err(|_| Problem::internal("the review of the resources failed on this node: see its log"))
    }
}

impl UpgradeReview {
    fn of(view: &View) -> Self {
        let UpgradeFindings { unprotected, mut stricter } = UpgradeFindings::of(&view.registry);
        if let more @ 1.. = stricter.len().saturating_sub(STRICTER_MAX) {
            stricter.truncate(STRICTER_MAX);
            stricter.push(format!("and {more} more: `quorate check --upgrade` names all of them in an export"));
        }
        Self { unprotected: unprotected.into_iter().map(place).collect(), stricter }
    }

    /// Refuses to finalize while a protection does not apply.
    pub(super) fn check(&self) -> Result<(), Problem> {
        if self.unprotected.is_empty() {
            return Ok(());
        }
        Err(Problem::refused(
            "protection_ineffective",
            "nothing was changed: these protections do not apply as written",
        )
        .places(self.unprotected.iter().take(PLACES_MAX).cloned().collect())
        .hint("correct them with `quoratectl apply`, then finalize again"))
    }
}

/// The highest feature level that all members support.
pub(super) fn supported_level(registry: &Registry) -> u32 {
    let staying = registry.members.values().filter(|member| !member.is_leaving());
    staying.map(|member| member.feature_level_max).min().unwrap_or(0)
}

/// Rejects changes that members of an older release could not read, so that they are not even proposed. Opt-outs need
/// only that no member runs such a release now. The result warns of them, because they stand in the way of a rollback.
pub(super) fn check_level(
    registry: &Registry,
    file: &ResourceFile,
    changes: &[Change],
) -> Result<Option<Diagnostic>, Problem> {
    let needed = needed_level(changes, fields_level);
    if needed <= registry.feature_level {
        return Ok(None);
    }
    if needed > supported_level(registry) || needed_level(changes, level_without_opt_outs) > registry.feature_level {
        return Err(ProposalRejection::NeedsFeatureLevel { needed }.into());
    }
    let message = "the previous release cannot read the opt-outs in this change: finalize the upgrade, or remove them \
                   before a node goes back to it";
    Ok(Some(Diagnostic { file: file.name(), line: 0, column: 0, field: String::new(), message: message.to_owned() }))
}

fn needed_level(changes: &[Change], level_of: fn(Kind, &[u8]) -> u32) -> u32 {
    let levels = changes.iter().map(|change| match change {
        Change::PutDocument { kind, bytes, .. } => kind.feature_level().max(level_of(*kind, bytes)),
        Change::PutLimit { bytes, .. } | Change::PutPlannedLimit { bytes, .. } => level_of(Kind::Limit, bytes),
        Change::PutSuspension { bytes, .. } | Change::PutSuspensionWithOptions { bytes, .. } => {
            level_of(Kind::Suspension, bytes)
        }
        _ => 0,
    });
    levels.max().unwrap_or(0)
}
