//! What the operator is told, before and after a recovery or restore acts. Each command keeps the text and the JSON fields
//! that it was released with. Both add what the [`RestorePlan`] says.

use super::{
    ledger::{DoubtfulCredit, RestoredLedger},
    quotas::{QuotaRestore, RestoredQuota, SubjectCount},
    survivor::Survivor,
};
use crate::{
    command::{
        init::{Prepared, secrets_to_set_hint},
        join::config_flag,
        start_hint,
    },
    command_line::Output,
    config::NodeConfig,
};
use machine::{
    Name, State,
    cap::LIMIT_TOKENS_MAX,
    key::Key,
    lineage::Fork,
    member::{Member, NodeId},
};
use pki::outside::time;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

/// Maximum lines of a list before the loss is accepted. Afterwards lists are complete.
const PREVIEW_LINES_MAX: usize = 40;

/// What a recovery or restore starts from, and what it gives up.
#[derive(Debug)]
pub(super) struct RestorePlan {
    /// The chosen copy: its path, its state and its last log entry.
    pub(super) file: PathBuf,
    pub(super) backup: State,
    pub(super) index: u64,
    pub(super) survivors: Vec<Survivor>,
    /// The operator that repeats their revocations.
    pub(super) admin: Name,
    pub(super) quotas: Vec<RestoredQuota>,
    pub(super) ledger: RestoredLedger,
    pub(super) lost_keys: Vec<Key>,
    pub(super) lost_changes: Vec<String>,
    pub(super) secrets_to_set: Vec<Name>,
    pub(super) warnings: Vec<String>,
}

/// The only node of the new history.
#[derive(Debug)]
pub(super) enum FirstMember {
    Surviving { node: NodeId, has_new_ca: bool },
    New(Box<Prepared>),
}

/// What a recovery or restore has done, or what a recovery would do.
#[derive(Debug)]
pub struct RestoreOutcome {
    pub(super) member: FirstMember,
    /// `None` if nothing was changed.
    pub(super) fork: Option<Fork>,
    pub(super) plan: RestorePlan,
}

impl RestoreOutcome {
    /// The command's output.
    #[must_use]
    pub fn report(&self, settings: &NodeConfig, config: Option<&Path>, output: Output) -> String {
        let mut whole = match (&self.member, output) {
            (FirstMember::New(prepared), Output::Text) => {
                return format!("{}\n{}", prepared.report(settings, config, output), self.plan.text(usize::MAX));
            }
            (&FirstMember::Surviving { node, has_new_ca }, Output::Text) => {
                let text = match self.fork {
                    Some(_) => self.plan.recovered(node, has_new_ca, settings, &start_hint::here(settings, config)),
                    None => self.plan.recovery_preview(node, has_new_ca, settings, &config_flag(config)),
                };
                return text + &secrets_to_set_hint(&self.plan.secrets_to_set);
            }
            (FirstMember::New(prepared), Output::Json) => prepared.json(settings),
            (&FirstMember::Surviving { node, has_new_ca }, Output::Json) => self.recovery_json(node, has_new_ca),
        };
        if let (Value::Object(fields), Value::Object(more)) = (&mut whole, self.plan.json(self.fork)) {
            fields.extend(more);
        }
        format!("{whole}\n")
    }

    /// The text for standard error, in either output format.
    #[must_use]
    pub fn warnings(&self) -> String {
        self.plan.warnings()
    }

    fn recovery_json(&self, node: NodeId, has_new_ca: bool) -> Value {
        let RestorePlan { backup, index, secrets_to_set, lost_changes, .. } = &self.plan;
        let member = |other: &Member| json!({ "id": other.id, "name": other.name.as_str(), "address": other.address });
        json!({
            "cluster": hex::encode(backup.registry.cluster),
            "node": node,
            "revision": backup.registry.revision,
            "index": index,
            "at_ms": backup.at.wall.0,
            "removed": self.plan.members_beside(node).map(member).collect::<Vec<_>>(),
            "done": self.fork.is_some(),
            "new_ca": has_new_ca,
            "secrets_to_set": secrets_to_set.iter().map(Name::as_str).collect::<Vec<_>>(),
            "lost_changes": lost_changes,
        })
    }
}

impl RestorePlan {
    /// Describes the loss of a restore, and asks the operator to accept it.
    pub(super) fn question(&self) -> String {
        format!(
            "{}{}{}\nNothing has been restored yet. Changes after the backup are lost, and keys that were revoked after it \
             are accepted again,\nunless a directory given with --surviving knows of that. To accept this, add \
             --accept-loss-after {}",
            self.text(PREVIEW_LINES_MAX),
            self.changes_text(PREVIEW_LINES_MAX),
            self.warnings(),
            self.backup.registry.revision
        )
    }

    fn recovery_preview(&self, node: NodeId, has_new_ca: bool, settings: &NodeConfig, config: &str) -> String {
        let Self { backup: State { registry, at, .. }, index, .. } = self;
        let (name, cluster, revision) = (&settings.name, hex::encode(registry.cluster), registry.revision);
        let authority = if has_new_ca {
            "- the CA, because no given directory has its key. Join tokens end, and each operator's context needs the new CA. To\n  \
             keep it, add a voter's data directory with --surviving, even an old one;\n"
        } else {
            ""
        };
        let surviving: String = self
            .survivors
            .iter()
            .map(|other| &other.folder)
            .chain([&self.file])
            .filter(|path| **path != settings.data_dir)
            .map(|path| format!(" --surviving {}", path.display()))
            .collect();
        format!(
            "Node {node} ({name}) of cluster {cluster} holds everything up to\n\n  revision {revision}, log entry {index}, {}\n\n\
             {}{}\nIt can continue as the only member. You lose:\n\n\
             - whatever the cluster acknowledged after that entry. Run this command on every node that is left, and continue with\n  \
             the one that shows the highest log entry, or add their data directories with --surviving;\n{authority}\
             - the other nodes, which are removed. They must be stopped permanently: a majority of them would continue as a cluster of\n  \
             its own, with its own keys and limits:\n\n{}\n\
             Quotas continue from the counts at that entry. What was used after it may be admitted again, and is not billed.\n\
             A billing job that has read later usage records gets an error that says how to continue.\n\n\
             Nothing has been changed. To do it:\n\n  quorate recover{config}{surviving} --force-new-cluster\n",
            time(at.wall.0),
            self.text(PREVIEW_LINES_MAX),
            self.changes_text(PREVIEW_LINES_MAX),
            self.members_text(node),
        )
    }

    fn recovered(&self, node: NodeId, has_new_ca: bool, settings: &NodeConfig, start: &str) -> String {
        let authority = has_new_ca.then(|| {
            format!(
                "The cluster has a new CA. In each operator's context, replace the file that `ca` names, or the text of `ca_pem`, with\n\n  \
                 {}\n\n",
                storage::layout::pki(&settings.data_dir).join("authorities.pem").display()
            )
        });
        format!(
            "Node {node} ({}) is the only member of cluster {} now.\n\n  {start}\n\n{}\
             Each context file of an operator still knows the voters from before. Once the node runs, have it trust this one:\n\n  \
             quoratectl --endpoint {} cluster trust\n\n\
             These nodes are removed. Before any of them starts again, empty its data directory and join it as a new node\n\
             (quoratectl cluster join-token):\n\n{}\n{}{}",
            settings.name,
            hex::encode(self.backup.registry.cluster),
            authority.unwrap_or_default(),
            settings.cluster.advertise,
            self.members_text(node),
            self.text(usize::MAX),
            self.changes_text(usize::MAX),
        )
    }

    fn members_beside(&self, node: NodeId) -> impl Iterator<Item = &Member> {
        self.backup.registry.members.values().map(|member| &**member).filter(move |member| member.id != node)
    }

    fn members_text(&self, node: NodeId) -> String {
        let line = |other: &Member| format!("  node {:<4} {:<20} {}\n", other.id, other.name, other.address);
        self.members_beside(node).map(line).collect()
    }

    fn changes_text(&self, lines_max: usize) -> String {
        section("Lost changes of resources", self.lost_changes.iter().cloned(), lines_max)
    }

    fn warnings(&self) -> String {
        self.warnings.iter().map(|warning| format!("\nWARNING: {warning}\n")).collect()
    }

    fn text(&self, lines_max: usize) -> String {
        let position = |state: &State| format!("revision {}, {}", state.registry.revision, time(state.at.wall.0));
        let survivors = self.survivors.iter().map(|survivor| {
            let remark = if survivor.is_stale { " (OLDER than the backup)" } else { "" };
            format!("{}: {}{remark}", survivor.folder.display(), position(&survivor.state))
        });
        let keys = self.lost_keys.iter().map(|key| {
            let label = key.label().map(|label| format!(" {label:?}")).unwrap_or_default();
            format!("{} of {}{label}, {} after the backup", key.id, key.consumer(), self.cause(key))
        });
        let records = self.ledger.source.iter().map(|source| format!("taken from {}", source.display()));
        format!(
            "{} holds the cluster as it was at {}.\n{}{}{}{}{}\nThe new history forks from history {} after its log entry {}.\n",
            self.file.display(),
            position(&self.backup),
            section("Surviving directories", survivors, lines_max),
            section("Quotas", self.quotas.iter().map(quota_text), lines_max),
            section("Usage records", records, lines_max),
            section("Credit balances that may be wrong", self.ledger.doubtful.iter().map(credit_text), lines_max),
            section("Lost keys, whose owners need new ones", keys, lines_max),
            hex::encode(self.backup.registry.history_id()),
            self.index,
        )
    }

    fn json(&self, fork: Option<Fork>) -> Value {
        let survivors = self.survivors.iter().map(|survivor| {
            json!({
                "folder": survivor.folder.to_string_lossy(),
                "revision": survivor.state.registry.revision,
                "at_ms": survivor.state.at.wall.0,
                "older_than_backup": survivor.is_stale,
            })
        });
        let keys = self.lost_keys.iter().map(|key| {
            json!({
                "id": key.id.to_string(),
                "consumer": key.consumer().as_str(),
                "name": key.label(),
                "cause": self.cause(key),
            })
        });
        json!({
            "backup": {
                "file": self.file.to_string_lossy(),
                "revision": self.backup.registry.revision,
                "at_ms": self.backup.at.wall.0,
            },
            "history": {
                "id": fork.map(|fork| hex::encode(fork.id)),
                "parent": hex::encode(self.backup.registry.history_id()),
                "forked_at_index": self.index,
            },
            "surviving": survivors.collect::<Vec<_>>(),
            "quotas": self.quotas.iter().map(quota_json).collect::<Vec<_>>(),
            "usage_records_from": self.ledger.source.as_ref().unwrap_or(&self.file).to_string_lossy(),
            "doubtful_credit": self.ledger.doubtful.iter().map(credit_json).collect::<Vec<_>>(),
            "lost_keys": keys.collect::<Vec<_>>(),
            "warnings": self.warnings,
        })
    }

    fn cause(&self, lost: &Key) -> &'static str {
        if self.backup.registry.keys.get(&lost.id).is_some() { "rotated" } else { "created" }
    }
}

pub(super) fn quota_text(quota: &RestoredQuota) -> String {
    let end = match (quota.has_billing_days, quota.start) {
        (false, _) => time(quota.window_end.0),
        (true, QuotaRestore::Exhaust) => {
            format!("{}, or a subject's next billing day from then", time(quota.window_end.0))
        }
        (true, _) => format!("{}, or a subject's next billing day", time(quota.window_end.0)),
    };
    let bound = |each: &str| match (quota.amount, quota.amount_max) {
        (own, most) if own == most => format!("at most {own} {each}"),
        (own, LIMIT_TOKENS_MAX) => {
            format!("at most {own} {each} by default, but unlimited with a plan, override or overage")
        }
        (own, most) => {
            format!("at most {own} {each} by default, but up to {most} with a plan, override, grant or overage")
        }
    };
    let effect = match quota.start {
        QuotaRestore::Continue => format!(
            "continues from {} (subjects: {}, used: {}, unconfirmed: {}).\n    What a subject used after {} is given \
             away: {}, until {end}.",
            quota.source.display(),
            quota.counts.len(),
            total(quota, |count| count.used),
            total(quota, |count| count.unconfirmed),
            time(quota.counted_at.0),
            bound("each"),
        ),
        QuotaRestore::Exhaust => format!("is used up for ALL subjects, new ones included, until {end}."),
        QuotaRestore::Reset => {
            format!("starts unused. Earlier use is given away: {}, until {end}.", bound("for each subject"))
        }
    };
    format!("{} ({}) {effect}", quota.name, quota.rule)
}

pub(super) fn quota_json(quota: &RestoredQuota) -> Value {
    let (start, given_away_max) = match quota.start {
        QuotaRestore::Continue => ("continued", quota.amount_max),
        QuotaRestore::Exhaust => ("exhausted", 0),
        QuotaRestore::Reset => ("reset", quota.amount_max),
    };
    let continues = quota.start == QuotaRestore::Continue;
    json!({
        "limit": quota.name.as_str(),
        "start": start,
        "source": continues.then(|| quota.source.to_string_lossy()),
        "counted_at_ms": continues.then_some(quota.counted_at.0),
        "subjects": quota.counts.len(),
        "used": total(quota, |count| count.used),
        "unconfirmed": total(quota, |count| count.unconfirmed),
        "given_away_per_subject_max": given_away_max,
        "window_end_ms": quota.window_end.0,
    })
}

fn credit_text(credit: &DoubtfulCredit) -> String {
    let doubt = match credit.surviving {
        Some(left) => format!("but {left} in the surviving directory"),
        None => "without the use and the orders after the backup".to_owned(),
    };
    let subject = resources::subject::text(&credit.bucket.subject);
    format!("{} for {subject}: {} left, {doubt}", credit.bucket.limit, credit.restored)
}

fn credit_json(credit: &DoubtfulCredit) -> Value {
    json!({
        "limit": credit.bucket.limit.as_str(),
        "subject": resources::subject::text(&credit.bucket.subject),
        "restored": credit.restored,
        "surviving": credit.surviving,
    })
}

fn total(quota: &RestoredQuota, part: fn(&SubjectCount) -> u64) -> u64 {
    quota.counts.iter().map(part).fold(0, u64::saturating_add)
}

/// A titled list; nothing if it is empty.
fn section(title: &str, lines: impl ExactSizeIterator<Item = String>, lines_max: usize) -> String {
    let left_out = lines.len().saturating_sub(lines_max);
    let more = (left_out > 0).then(|| format!("and {left_out} more, which the restore will list"));
    let list: String = lines.take(lines_max).chain(more).map(|line| format!("  {line}\n")).collect();
    if list.is_empty() { list } else { format!("\n{title}:\n\n{list}") }
}
