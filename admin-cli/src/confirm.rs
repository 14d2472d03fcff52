//! Prompts for confirmation before destructive actions, but only on a terminal. Scripts are never prompted: the call
//! itself states their intent.

use crate::exit::Failure;
use crate::render::Printer;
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
