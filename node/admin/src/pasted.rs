//! Keeps a credential that was pasted in place of a name out of the replicated state. The audit log would show it to
//! every viewer, and cannot be edited afterwards.

use machine::{Command, Registry, consumer::ConsumerEdit, resource::Change};
use pki::problem::Problem;
use units::credentials;

/// Rejects a command with an API key, a join token or a signed token in a name, a label or a subject. An object that
/// already has such a name can still be changed and deleted.
pub(super) fn check(registry: &Registry, command: &Command) -> Result<(), Problem> {
    let is_stored = |text: &str| {
        registry.consumers.contains_key(text)
            || registry.operators.contains_key(text)
            || registry.secrets.contains_key(text)
            || registry.documents.keys().any(|(_, name)| name.as_str() == text)
    };
    if credentials::whole(&names(command)).all(is_stored) {
        return Ok(());
    }
    Err(Problem::invalid("a name, label or id in this request is a key or a token, and would be stored as plain text")
        .hint("give its id instead: the part of a key between the underscores, or the jti of a token"))
}

/// The texts of a command, in its debug form so that new commands and fields are covered. Documents and attributes are
/// left out: they may hold an upstream's key on purpose, and are not in the audit log.
fn names(command: &Command) -> String {
    let of_change = |change: &Change| match change {
        Change::PutConsumer { name, spec } => format!("{name} {:?} ", spec.roles),
        Change::PutDocument { name, .. }
        | Change::PutLimit { name, .. }
        | Change::PutPlannedLimit { name, .. }
        | Change::PutSuspension { name, .. } => format!("{name} "),
        other => format!("{other:?} "),
    };
    match command {
        Command::ApplyResources { changes, .. } | Command::StageChanges { changes, .. } => {
            changes.iter().map(of_change).collect()
        }
        Command::EditConsumer { name, edit: ConsumerEdit::Create { roles, .. } } => format!("{name} {roles:?}"),
        Command::EditConsumer { name, edit: ConsumerEdit::Update { patch, .. } } => {
            format!("{name} {:?}", patch.add_roles)
        }
        other => format!("{other:?}"),
    }
}
