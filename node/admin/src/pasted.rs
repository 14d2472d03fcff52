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
    // Compare whole names, because a stored one may have a credential as a part.
    let names = names(command);
    let mut words = names.split(|letter: char| !letter.is_ascii_alphanumeric() && !"._-+@".contains(letter));
    let Some(word) = words.find(|word| credentials::whole(word).next().is_some() && !is_stored(word)) else {
        return Ok(());
    };
    // The word is redacted with the rest of the error.
    let message = format!("the name, label or id {word} is a key or a token, and would be stored as plain text");
    Err(Problem::invalid(message)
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
        | Change::PutSuspension { name, .. }
        | Change::PutSuspensionWithOptions { name, .. } => format!("{name} "),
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

#[cfg(test)]
mod tests {
    use super::*;
    use machine::{Name, Tick, command::Precondition, consumer::ConsumerSpec};

    #[test]
    fn a_stored_name_that_contains_a_key_can_be_disabled() {
        let name = Name::new(&format!("old-qk_abcdefghijklmnop_{}@team", "s".repeat(58))).unwrap();
        let disable =
            Command::SetConsumerEnabled { name: name.clone(), enabled: false, precondition: Precondition::Any };
        let rejected = tonic::Status::from(check(&Registry::default(), &disable).unwrap_err());
        assert!(rejected.message().contains(" old-qk_abcdefghijklmnop_…@team "), "{rejected}");
        let put = Change::PutConsumer { name, spec: ConsumerSpec::default() };
        let registry = Registry::default().preview(&[put], Tick::default()).unwrap();
        assert!(check(&registry, &disable).is_ok());
    }
}
