//! What a change loses for good. Each function gives the error for one kind of loss, or `None`. Whether the request has
//! agreed to it is not decided here.

use machine::{
    Name, Registry, State, Wall,
    allowance::BucketId,
    resource::{Change, Kind},
    usage::{ReportPage, ReportedWindow},
};
use pki::problem::{PLACES_MAX, Problem};
use proto::admin::Place;
use resources::{Action, ChangePlan, MassDeletion, ResourceKind, document::Scope, subject};

/// Maximum balances that a message names; the rest are only counted.
const BALANCES_NAMED_MAX: usize = 5;
/// Accounts of a quota without buckets that are searched for use. With more, the quota counts as used.
const ACCOUNTS_READ_MAX: usize = 1_000;
/// The remedy for a loss that a number of deletions does not describe.
const WHOLE_CONSENT: &str = "if that is intended, repeat it with `quoratectl --yes`";

/// How the message of every loss begins.
pub(super) const SUBJECT: &str = "nothing was changed: this ";

/// The rest of a loss's message, such as `deletes 3 keys`.
pub(super) fn predicate(loss: &Problem) -> String {
    loss.clone().into_place(0, "").message.replacen(SUBJECT, "", 1)
}

/// A change, and the state that it meets.
pub(super) struct ChangeAtStake<'a> {
    pub(super) registry: &'a Registry,
    pub(super) state: State,
    pub(super) changes: &'a [Change],
    /// The caller's team. It is not told the subjects of other limits.
    pub(super) team: Option<&'a Name>,
}

impl ChangeAtStake<'_> {
    pub(super) fn credit(&self) -> DeletedBalances {
        let deleted = resources::deleted_credit(self.registry, self.changes).into_iter();
        let all = deleted.map(|id| (id.clone(), self.state.credit_left(&id))).filter(|(_, left)| *left > 0);
        let (seen, hidden): (Vec<_>, Vec<_>) = all.partition(|(id, _)| self.is_seen(id));
        DeletedBalances { seen, has_hidden: !hidden.is_empty() }
    }

    pub(super) fn overrides(&self) -> Option<Problem> {
        let deleted = Some(resources::deleted_overrides(self.registry, self.changes)).filter(|all| !all.is_empty())?;
        let place = |id: &BucketId| Place {
            field: format!("limit {}", id.limit),
            message: format!("{} has an override or a grant", subject::text(&id.subject)),
            ..Place::default()
        };
        let places = deleted.iter().filter(|id| self.is_seen(id)).take(PLACES_MAX).map(place).collect();
        let message = "nothing was changed: this deletes overrides or grants, which no rollback restores";
        Some(Problem::refused("deletes_overrides", message).places(places).hint(
            "note their amounts with `quoratectl limits usage`; then remove them, or repeat this with `quoratectl --yes` \
             (in the admin API, `delete_credit`)",
        ))
    }

    /// Keys that are neither revoked nor expired.
    pub(super) fn keys(&self, now: Wall) -> Option<Problem> {
        let is_valid = |key: &machine::key::Key| key.state(now).is_live();
        let names = Vec::from_iter(self.deleted_consumers().filter(|name| self.registry.keys_of(name).any(is_valid)));
        let whose = match names.as_slice() {
            [] => return None,
            [only] => format!("the consumer {only}"),
            several => format!("{} consumers", several.len()),
        };
        let place = |name| deletion(ResourceKind::Consumer, name, self.registry.keys_of(name).count() as u64);
        let message = format!("nothing was changed: this deletes {whose} with valid keys, which cannot be restored");
        Some(Problem::refused("deletes_keys", message).places(names.into_iter().map(place).collect()).hint(
            "if that is intended, revoke the keys first, or repeat it with --yes; --dry-run shows everything that changes",
        ))
    }

    /// The counts of a quota that an edit can restart.
    pub(super) fn edited_counts(&self) -> Option<Problem> {
        // Only the nodes know the use of a quota with `scope: node`.
        let mut quotas = resources::restarted_quotas(self.registry, self.changes);
        let (limit, _) = quotas.find(|(limit, scope)| *scope == Scope::Node || self.is_used(limit))?;
        Some(restarts(format!("the quota {limit}")).hint(WHOLE_CONSENT))
    }

    /// The counts of a deleted quota or consumer, which a rollback creates without them.
    pub(super) fn deleted_counts(&self) -> Option<Problem> {
        let quotas = || self.registry.limits.iter().filter(|(_, it)| it.rule.window().is_some()).map(|(name, _)| name);
        let has_count = |consumer: &Name, limit: &Name| {
            let id = BucketId { limit: limit.clone(), subject: consumer.as_str().as_bytes().into() };
            self.state.buckets.buckets.contains_key(&id)
                || has_use(&crate::limits::report_on(&self.state, limit, &id.subject, self.window(), self.state.at))
        };
        let whose = self.changes.iter().find_map(|change| match change {
            Change::DeleteDocument { kind: Kind::Limit, name }
                if quotas().any(|it| it == name) && self.is_used(name) =>
            {
                Some(format!("the deleted quota {name}"))
            }
            Change::DeleteConsumer { name } if quotas().any(|limit| has_count(name, limit)) => {
                Some(format!("the deleted consumer {name}"))
            }
            _ => None,
        })?;
        Some(restarts(whose).hint("if that is intended, repeat it with --yes; --dry-run shows everything that changes"))
    }

    fn deleted_consumers(&self) -> impl Iterator<Item = &Name> {
        self.changes.iter().filter_map(|change| match change {
            Change::DeleteConsumer { name } => Some(name),
            _ => None,
        })
    }

    /// An edit can drop a bucket whose count the ledger keeps, so both are asked.
    fn is_used(&self, limit: &Name) -> bool {
        let first = BucketId { limit: limit.clone(), subject: std::sync::Arc::default() };
        if self.state.buckets.buckets.range(first..).next().is_some_and(|(id, _)| id.limit == *limit) {
            return true;
        }
        let page = self.state.usage_report(limit, self.window(), None, ACCOUNTS_READ_MAX, self.state.at);
        page.next.is_some() || has_use(&page)
    }

    const fn window(&self) -> ReportedWindow {
        ReportedWindow::Containing(self.state.at.wall)
    }

    fn is_seen(&self, id: &BucketId) -> bool {
        self.team.is_none() || self.registry.team_of_limit(&id.limit) == self.team
    }
}

fn has_use(page: &ReportPage) -> bool {
    page.rows.iter().any(|(_, usage)| usage.has_use())
}

fn restarts(whose: String) -> Problem {
    let message =
        format!("nothing was changed: this can restart the counts of {whose}, so callers get their amount again");
    Problem::refused("restarts_quota", message)
}

/// Copies the registry, so it belongs in a job.
pub(super) fn history(registry: &Registry, changes: &[Change], now: machine::Tick) -> Option<Problem> {
    // Changes that the cluster rejects get their error from the write.
    registry.preview(changes, now).ok().filter(|after| registry.restarts_history(after))?;
    let message = "nothing was changed: this is too large for the history, so neither it nor any earlier change could \
                   be rolled back";
    Some(Problem::refused("deletes_history", message).hint(format!("apply it in parts; or, {WHOLE_CONSENT}")))
}

/// For sign-ups in files that state no revision.
pub(super) fn sign_ups(places: Vec<Place>) -> Problem {
    let message = "nothing was changed: this overwrites or recreates sign-ups, and may undo their later changes";
    let hint = format!("apply a new export with its first line, or with --if-revision; or, {WHOLE_CONSENT}");
    Problem::refused("changes_sign_ups", message).places(places).hint(hint)
}

pub(super) fn audit_entries(count: u64) -> Problem {
    Problem::refused("deletes_audit", format!("nothing was changed: this deletes {count} entries of the audit log"))
        .hint("export the log, then repeat it with `quoratectl --yes` (in the admin API, `delete_audit_entries`)")
}

/// The credit that a change deletes.
pub(super) struct DeletedBalances {
    seen: Vec<(BucketId, u64)>,
    /// Whether the caller's consumers also have credit in limits outside its team.
    has_hidden: bool,
}

impl DeletedBalances {
    pub(super) fn problem(&self) -> Option<Problem> {
        let deletion = self.sentence()?;
        let place = |(id, left): &(BucketId, u64)| Place {
            field: format!("limit {}", id.limit),
            message: format!("{} has {left} of credit left", subject::text(&id.subject)),
            ..Place::default()
        };
        Some(
            Problem::refused("deletes_credit", format!("nothing was changed: {deletion}"))
                .places(self.seen.iter().take(PLACES_MAX).map(place).collect())
                .hint("note the balances, then repeat it with `quoratectl --yes` (in the admin API, `delete_credit`)"),
        )
    }

    /// Names the first balances. `None` if there is none.
    pub(super) fn sentence(&self) -> Option<String> {
        let named = |(id, left): &(BucketId, u64)| format!("{left} of {} for {}", id.limit, subject::text(&id.subject));
        let mut named: Vec<String> = self.seen.iter().take(BALANCES_NAMED_MAX).map(named).collect();
        let more = self.seen.len() - named.len();
        named.extend((more > 0).then(|| format!("and {more} more")));
        named.extend(self.has_hidden.then(|| "credit in a limit outside the team".to_owned()));
        (!named.is_empty()).then(|| format!("this deletes credit, which no rollback restores: {}", named.join("; ")))
    }
}

/// The error for files that delete most of an owner's resources, routes or keys.
pub(super) fn deletes_most(registry: &Registry, plan: &ChangePlan, owner: Option<&Name>) -> Option<Problem> {
    let MassDeletion { noun, deleted, total } = plan.deletes_most(registry, owner)?;
    let whose = match owner {
        Some(owner) => format!(" of the owner {owner}"),
        None if registry.owners.is_empty() => String::new(),
        None => " without an owner".to_owned(),
    };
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
    let problem = Problem::refused("deletes_most", format!("nothing was changed: this deletes {what}{keys}"));
    Some(problem.places(gone.map(|one| deletion(one.resource_kind, &one.name, one.keys)).collect()).hint(hint))
}

fn deletion(kind: ResourceKind, name: &Name, keys: u64) -> Place {
    Place {
        field: format!("{kind} {name}"),
        message: match keys {
            0 => "is deleted".to_owned(),
            1 => "is deleted, together with its key".to_owned(),
            keys => format!("is deleted, together with its {keys} keys"),
        },
        ..Place::default()
    }
}
