//! Rejects writes that add a violation of the rules in `cluster settings set --enforce-rules`. Every write of resources
//! passes `Admin::apply_planned`, and every other one `Admin::write`: those two call this file. A rollback is no
//! exception, because it could otherwise bring back any violation in the history.

use super::{RULES_BYTES_MAX, wrong};
use crate::{Admin, CallingOperator, cluster::now, write::Write};
use machine::{Command, Name, Registry, View, consumer::ConsumerEdit, resource::Change};
use pki::problem::{PLACES_MAX, Problem};
use proto::admin::Place;
use resources::compliance::{
    ComplianceRules,
    enforced::{AddedViolation, WrittenResource, added_violations},
};
use std::sync::Arc;
use units::credentials::redacted;

/// What errors call the rules.
const RULES_NAME: &str = "the enforced rules";

impl Admin {
    /// Checks that a text can be enforced.
    pub(crate) async fn check_rules_text(&self, caller: &CallingOperator, text: &str) -> Result<(), Problem> {
        if text.len() > RULES_BYTES_MAX {
            return Err(Problem::invalid(format!("the rules are too long: the maximum is {RULES_BYTES_MAX} bytes")));
        }
        let text = text.to_owned();
        let read = move |_: &_| {
            resources::compliance::checked_rules(&text).map(drop).map_err(|errors| wrong(RULES_NAME, &text, &errors))
        };
        self.jobs.run(caller, read).await?
    }

    /// The violations that these changes add, warnings included.
    pub(crate) async fn violations_by(
        &self,
        caller: &CallingOperator,
        view: &Arc<View>,
        changes: &[Change],
    ) -> Result<Vec<AddedViolation>, Problem> {
        if view.registry.profile.rules.is_none() {
            return Ok(Vec::new());
        }
        let (now, view, changes) = (now(view, self.raft()), Arc::clone(view), changes.to_vec());
        let latest = Arc::clone(&self.latest);
        let judge = move |_: &_| {
            let index = latest.index(&view.registry);
            judge(&view.registry, &WrittenResource::of_changes(&view.registry, &index, &changes, now))
        };
        self.jobs.run(caller, judge).await?
    }

    /// Rejects changes that add a violation.
    pub(crate) async fn check_change_rules(
        &self,
        caller: &CallingOperator,
        view: &Arc<View>,
        changes: &[Change],
    ) -> Result<(), Problem> {
        check(&self.violations_by(caller, view, changes).await?)
    }

    /// Rejects a command for keys or a consumer that adds a violation. `local` is this node's state: a change of the
    /// rules is fenced, so a cluster without rules needs no read.
    pub(crate) async fn check_command_rules(
        &self,
        caller: &CallingOperator,
        write: &Write,
        local: &Registry,
        command: &Command,
    ) -> Result<(), Problem> {
        if local.profile.rules.is_none() || !may_violate(command) {
            return Ok(());
        }
        let view = self.read().await?;
        if self.is_retry(write) {
            return Ok(());
        }
        let (now, command, team) = (now(&view, self.raft()), command.clone(), caller.team.clone());
        // Not a job: a sign-up service has more calls under way than one operator may have jobs.
        let judged = tokio::task::spawn_blocking(move || {
            let registry = &view.registry;
            let mut written = WrittenResource::of_command(registry, &command, now);
            // The core rejects a write to another team's consumer, and the error must tell nothing about it.
            let is_foreign = |name: Name| {
                registry.consumers.contains_key(&name) && registry.team_of_consumer(&name) != team.as_ref()
            };
            let consumer = |one: &WrittenResource| Name::new(one.consumer()?).ok();
            written.retain(|one| team.is_none() || !consumer(one).is_some_and(is_foreign));
            judge(registry, &written)
        });
        check(&judged.await.map_err(|_| Problem::internal("the operation failed on this node: see its log"))??)
    }
}

/// A revocation is none of these, so it never waits for the rules.
fn may_violate(command: &Command) -> bool {
    match command {
        Command::ImportKeys(keys) => !keys.is_empty(),
        Command::CreateKey { .. }
        | Command::ImportKeysWithPauses { .. }
        | Command::UpdateKey { .. }
        | Command::CreatePassword { .. }
        | Command::RotateKey { not_after: Some(_), .. }
        | Command::EditConsumer { edit: ConsumerEdit::Create { .. } | ConsumerEdit::Update { .. }, .. }
        | Command::SetConsumerEnabled { enabled: true, .. } => true,
        _ => false,
    }
}

fn judge(registry: &Registry, written: &[WrittenResource]) -> Result<Vec<AddedViolation>, Problem> {
    let Some(text) = registry.profile.rules.as_ref().filter(|_| !written.is_empty()) else { return Ok(Vec::new()) };
    let rules = ComplianceRules::read(text).map_err(|_| {
        Problem::refused("unreadable", format!("this node cannot read {RULES_NAME}"))
            .hint("ask a node of the newer release with --endpoint")
    })?;
    Ok(added_violations(&rules, written))
}

fn check(violations: &[AddedViolation]) -> Result<(), Problem> {
    let places = violations.iter().filter(|one| one.is_error).map(|one| {
        let field = match one.kind {
            "Key" => format!("the key of {}", one.name),
            kind => format!("the {} {}", kind.to_lowercase(), one.name),
        };
        Place { field: redacted(&field), message: redacted(&one.message), ..Place::default() }
    });
    let places: Vec<Place> = places.collect();
    let Some(first) = places.first() else { return Ok(()) };
    let more = if places.len() > 1 { format!(" (and {} more)", places.len() - 1) } else { String::new() };
    Err(Problem::refused("violates_rules", format!("nothing was changed: {} {}{more}", first.field, first.message))
        .places(if places.len() > 1 { places.into_iter().take(PLACES_MAX).collect() } else { Vec::new() })
        .hint("correct the change, or ask an admin to change the rules (`cluster settings set --enforce-rules`)"))
}
