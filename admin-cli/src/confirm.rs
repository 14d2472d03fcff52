//! Prompts for confirmation before destructive actions, but only on a terminal. Scripts are never prompted: the call
//! itself states their intent. A warning that may change the decision is fetched before the prompt.

use crate::exit::Failure;
use crate::render::Printer;
use crate::resources::resources;
use crate::session::Session;
use proto::admin::{ApplyRequest, ResourceFile, ResourceName};
use std::io::{self, BufRead, IsTerminal};

/// Whether the user would be prompted.
pub fn asks(yes: bool) -> bool {
    !yes && io::stdin().is_terminal()
}

/// Fails if the user was prompted and did not answer yes.
pub fn confirm(yes: bool, printer: &Printer, question: &str) -> Result<(), Failure> {
    if !asks(yes) {
        return Ok(());
    }
    printer.question(question);
    let mut answer = String::new();
    let read = io::stdin().lock().read_line(&mut answer);
    if read.is_ok() && agrees(&answer) {
        return Ok(());
    }
    Err(Failure::usage("not confirmed; nothing was done", "pass --yes to skip the confirmation"))
}

/// What the cluster would warn of after deleting a resource. `Resources.Delete` has no dry run, and an older node would
/// ignore a new field and delete, so this previews an empty file with that deletion.
pub async fn deletion_warnings(session: &Session, kind: &str, name: &str) -> Vec<String> {
    let request = ApplyRequest {
        files: vec![ResourceFile { name: "delete".to_owned(), text: "{}".to_owned(), attached: Vec::new() }],
        delete: vec![ResourceName { kind: kind.to_owned(), name: name.to_owned() }],
        dry_run: true,
        keep_owners: true,
        deletions_agreed: u64::MAX,
        ..ApplyRequest::default()
    };
    match session.client.read(async |channel| resources(channel).apply(request.clone()).await).await {
        Ok(preview) => preview.warnings.into_iter().map(|place| place.message).collect(),
        // A provisioner may delete its consumers, but not preview a file.
        Err(failure) if failure.kind == "not_permitted" => Vec::new(),
        Err(failure) => vec![format!("the preview of this deletion failed: {}", failure.message)],
    }
}

fn agrees(answer: &str) -> bool {
    matches!(answer.trim().to_ascii_lowercase().as_str(), "y" | "yes")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_y_or_yes_confirms() {
        assert!(agrees("y\n") && agrees(" YES \n"));
        assert!(!agrees("\n") && !agrees("yeah\n") && !agrees(""));
    }
}
