//! What `quorate snapshot restore` tells the operator, before and after it acts.

use super::{
    ledger::{DoubtfulCredit, RestoredLedger},
    quotas::{QuotaRestore, RestoredQuota, SubjectCount},
    survivor::Survivor,
};
use crate::{command::init::Prepared, command_line::Output, config::NodeConfig};
use machine::{State, cap::LIMIT_TOKENS_MAX, key::Key};
use pki::outside::time;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

/// Maximum lines of a list before the loss is accepted. Afterwards lists are complete.
const PREVIEW_LINES_MAX: usize = 40;

/// What a restore starts from, and what it gives up.
#[derive(Debug)]
pub(super) struct RestorePlan {
    pub(super) file: PathBuf,
    pub(super) backup: State,
    pub(super) survivors: Vec<Survivor>,
    pub(super) quotas: Vec<RestoredQuota>,
    pub(super) ledger: RestoredLedger,
    pub(super) lost_keys: Vec<Key>,
    pub(super) warnings: Vec<String>,
}

/// A completed restore.
#[derive(Debug)]
pub struct RestoreOutcome {
    pub(super) prepared: Prepared,
    pub(super) plan: RestorePlan,
}

impl RestoreOutcome {
    /// The command's output.
    #[must_use]
    pub fn report(&self, settings: &NodeConfig, config: Option<&Path>, output: Output) -> String {
        match output {
            Output::Text => {
                format!("{}\n{}", self.prepared.report(settings, config, output), self.plan.text(usize::MAX))
            }
            Output::Json => {
                let mut whole = self.prepared.json(settings);
                if let (Value::Object(fields), Value::Object(more)) = (&mut whole, self.plan.json()) {
                    fields.extend(more);
                }
                format!("{whole}\n")
            }
        }
    }

    /// The text for standard error, in either output format.
    #[must_use]
    pub fn warnings(&self) -> String {
        self.plan.warnings()
    }
}

impl RestorePlan {
    /// Describes the loss, and asks the operator to accept it.
    pub(super) fn question(&self, lost_changes: &[String]) -> String {
        format!(
            "{}{}{}\nNothing has been restored yet. Changes after the backup are lost, and keys that were revoked after it \
             are accepted again,\nunless a directory given with --surviving knows of that. To accept this, add \
             --accept-loss-after {}",
            self.text(PREVIEW_LINES_MAX),
            section("Lost changes of resources", lost_changes.iter().cloned(), PREVIEW_LINES_MAX),
            self.warnings(),
            self.backup.registry.revision
        )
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
            "{} holds the cluster as it was at {}.\n{}{}{}{}{}",
            self.file.display(),
            position(&self.backup),
            section("Surviving directories", survivors, lines_max),
            section("Quotas", self.quotas.iter().map(quota_text), lines_max),
            section("Usage records", records, lines_max),
            section("Credit balances that may be wrong", self.ledger.doubtful.iter().map(credit_text), lines_max),
            section("Lost keys, whose owners need new ones", keys, lines_max),
        )
    }

    fn json(&self) -> Value {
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
