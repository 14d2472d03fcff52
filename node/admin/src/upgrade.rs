//! Reviews the stored resources while an upgrade is not finalized. Only then can the cluster hold what an earlier release
//! accepted and this one rejects, because finalizing refuses while it does.

use crate::resource_files::place;
use machine::{FEATURE_LEVEL_MAX, View};
use pki::problem::{PLACES_MAX, Problem};
use proto::admin::Place;
use resources::upgrade::UpgradeFindings;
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
            stricter.push(format!("and {more} more: `quorate check` names all of them in an export"));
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
