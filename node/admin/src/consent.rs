//! The deletions that need an operator's consent: most of the configuration, keys that are still valid, the counts of a
//! quota, and credit. A request gives its consent as the number of deletions that the operator has seen. Credit has a
//! field of its own, because programs that fill in that number know nothing of it.

use super::{Admin, CallingOperator, cluster::now};
use machine::{Name, View, allowance::BucketId, key::KeyState, resource::Change};
use pki::problem::{PLACES_MAX, Problem};
use proto::admin::{ApplyRequest, Place};
use resources::{Action, ChangePlan, Diagnostic, Listing, MassDeletion, document::Scope, subject};

/// Maximum balances that a message names; the rest are only counted.
const BALANCES_NAMED_MAX: usize = 5;

impl Admin {
    /// Rejects the plan of an `apply` for `owner` if it needs more consent than the request gives.
    pub(super) fn check_consent(
        &self,
        caller: &CallingOperator,
        view: &View,
        plan: &mut ChangePlan,
        request: &ApplyRequest,
        owner: Option<&Name>,
    ) -> Result<(), Problem> {
        self.check_credit(caller, view, &plan.changes, request.delete_credit)?;
        if plan.deletions() >= request.deletions_agreed {
            self.check_keeps_counts(view, &plan.changes)?;
        }
        if plan.deletions() <= request.deletions_agreed {
            return Ok(());
        }
        if let Some(most) = plan.deletes_most(&view.registry, owner) {
            let whose = match owner {
                Some(owner) => format!(" of the owner {owner}"),
                None if view.registry.owners.is_empty() => String::new(),
                None => " without an owner".to_owned(),
            };
            return Err(deletes_most(plan, most, &whose));
        }
        if !request.prune {
            return Ok(());
        }
        let Err(deletes_keys) = self.check_keeps_keys(view, plan) else { return Ok(()) };
        if owner.is_some() {
            return Err(deletes_keys);
        }
        // Scripts of earlier releases prune without an owner and without consent, and must keep working.
        let message =
            "this prune deleted valid keys without asking: apply with --owner, whose prunes need --yes for that";
        let file = plan.warnings.first().map(|warning| warning.file.clone()).unwrap_or_default();
        plan.warnings.insert(0, Diagnostic { file, line: 0, column: 0, field: String::new(), message: message.into() });
        Ok(())
    }

    /// Rejects changes that can restart a quota which is in use. Only the nodes know the use of one with `scope: node`.
    fn check_keeps_counts(&self, view: &View, changes: &[Change]) -> Result<(), Problem> {
        let state = self.raft().state();
        let is_used = |(limit, scope): &(&Name, Scope)| {
            let first = BucketId { limit: (*limit).clone(), subject: std::sync::Arc::default() };
            *scope == Scope::Node
                || state.buckets.buckets.range(first..).next().is_some_and(|(id, _)| id.limit == **limit)
        };
        let Some((limit, _)) = resources::restarted_quotas(&view.registry, changes).find(is_used) else {
            return Ok(());
        };
        let message = format!(
            "nothing was changed: this can restart the counts of the quota {limit}, so callers get their amount again"
        );
        Err(Problem::refused("restarts_quota", message).hint(
            "if that is intended, use `quoratectl apply --yes` (in the admin API, a `deletions_agreed` above the number \
             of deletions)",
        ))
    }

    /// Rejects changes that delete unspent credit, unless the request has `delete_credit`.
    pub(super) fn check_credit(
        &self,
        caller: &CallingOperator,
        view: &View,
        changes: &[Change],
        delete_credit: bool,
    ) -> Result<(), Problem> {
        if delete_credit { Ok(()) } else { self.deleted_balances(caller.team.as_ref(), view, changes).check() }
    }

    /// The warning for changes that delete unspent credit.
    pub(super) fn credit_warning(&self, caller: &CallingOperator, view: &View, changes: &[Change]) -> Option<String> {
        self.deleted_balances(caller.team.as_ref(), view, changes).sentence()
    }

    fn deleted_balances(&self, team: Option<&Name>, view: &View, changes: &[Change]) -> DeletedBalances {
        let (state, deleted) = (self.raft().state(), resources::deleted_credit(&view.registry, changes));
        let all = deleted.into_iter().map(|id| (id.clone(), state.credit_left(&id))).filter(|(_, left)| *left > 0);
        let (seen, hidden): (Vec<_>, Vec<_>) =
            all.partition(|(id, _)| team.is_none() || view.registry.team_of_limit(&id.limit) == team);
        DeletedBalances { seen, has_hidden: !hidden.is_empty() }
    }

    /// Rejects a plan that deletes a consumer with a key that is neither revoked nor expired.
    pub(super) fn check_keeps_keys(&self, view: &View, plan: &ChangePlan) -> Result<(), Problem> {
        let now = now(view, self.raft());
        let has_valid_key = |listing: &&Listing| {
            let mut states = view.registry.keys_of(&listing.name).map(|key| key.state(now));
            listing.keys > 0 && states.any(|state| matches!(state, KeyState::Active | KeyState::Rotating))
        };
        let consumers: Vec<&Listing> = plan.listing.iter().filter(has_valid_key).collect();
        let whose = match consumers.as_slice() {
            [] => return Ok(()),
            [only] => format!("the consumer {}", only.name),
            several => format!("{} consumers", several.len()),
        };
        let message = format!("nothing was changed: this deletes {whose} with valid keys, which cannot be restored");
        Err(Problem::refused("deletes_keys", message)
            .places(consumers.into_iter().map(deletion).collect())
            .hint("if that is intended, repeat it with --yes; --dry-run shows everything that changes"))
    }
}

/// The credit that a change deletes.
struct DeletedBalances {
    seen: Vec<(BucketId, u64)>,
    /// Whether the caller's consumers also have credit in limits outside its team.
    has_hidden: bool,
}

impl DeletedBalances {
    fn check(&self) -> Result<(), Problem> {
        let Some(deletion) = self.sentence() else { return Ok(()) };
        let place = |(id, left): &(BucketId, u64)| Place {
            field: format!("limit {}", id.limit),
            message: format!("{} has {left} of credit left", subject::text(&id.subject)),
            ..Place::default()
        };
        Err(Problem::refused("deletes_credit", format!("nothing was changed: {deletion}"))
            .places(self.seen.iter().take(PLACES_MAX).map(place).collect())
            .hint("note the balances, then repeat it with `quoratectl --yes` (in the admin API, `delete_credit`)"))
    }

    /// Names the first balances. `None` if there is none.
    fn sentence(&self) -> Option<String> {
        let named = |(id, left): &(BucketId, u64)| format!("{left} of {} for {}", id.limit, subject::text(&id.subject));
        let mut named: Vec<String> = self.seen.iter().take(BALANCES_NAMED_MAX).map(named).collect();
        let more = self.seen.len() - named.len();
        named.extend((more > 0).then(|| format!("and {more} more")));
        named.extend(self.has_hidden.then(|| "credit in a limit outside the team".to_owned()));
        (!named.is_empty()).then(|| format!("this deletes credit, which no rollback restores: {}", named.join("; ")))
    }
}

/// The error for a prune that deletes most of the resources, routes or keys, and more resources than the client agreed
/// to. `whose` says among which they were counted.
fn deletes_most(plan: &ChangePlan, MassDeletion { noun, deleted, total }: MassDeletion, whose: &str) -> Problem {
    let gone = plan.listing.iter().filter(|listing| listing.action == Action::Delete);
    let what = match (deleted, total) {
        (1, 1) => format!("the only {noun}{whose}"),
        _ if deleted == total => format!("all {total} {noun}s{whose}"),
        _ if deleted < total => format!("{deleted} of the {total} {noun}s{whose}"),
        // A request that names its deletions can reach beyond the owner.
        (1, _) => format!("1 {noun}"),
        _ => format!("{deleted} {noun}s"),
    };
    let keys = match plan.listing.iter().map(|listing| listing.keys).sum::<u64>() {
        0 => String::new(),
        _ if noun == MassDeletion::KEY => ", and keys cannot be restored".to_owned(),
        1 => ", and a key, which cannot be restored".to_owned(),
        keys => format!(", and {keys} keys, which cannot be restored"),
    };
    let hint =
        "if the files are complete, repeat it with --yes; `quoratectl diff --prune` shows everything that changes";
    Problem::refused("deletes_most", format!("nothing was changed: this deletes {what}{keys}"))
        .places(gone.map(deletion).collect())
        .hint(hint)
}

fn deletion(listing: &Listing) -> Place {
    Place {
        field: format!("{} {}", listing.resource_kind, listing.name),
        message: match listing.keys {
            0 => "is deleted".to_owned(),
            1 => "is deleted, together with its key".to_owned(),
            keys => format!("is deleted, together with its {keys} keys"),
        },
        ..Place::default()
    }
}
