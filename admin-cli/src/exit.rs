//! The exit codes that scripts rely on, and the error type of every subcommand. `render.rs` prints failures;
//! `client/problem.rs` builds them from gRPC statuses.

use crate::client::NO_MAJORITY;
use proto::admin::Place;

/// Exit codes. Public: scripts rely on the numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// Refused by the cluster, or by this machine (a file that cannot be written).
    Refused = 1,
    /// Wrong usage: the command line, the context or a local input file.
    Usage = 2,
    /// No leader, no reachable node, a timeout, or a node that has not confirmed a write. The write may have been
    /// applied if the failure says so.
    Unreachable = 3,
    /// The operator may not do this.
    NotPermitted = 4,
    /// The object has changed in the meantime, or already exists.
    Conflict = 5,
}

/// Why a command failed.
#[derive(Clone, Debug, PartialEq)]
pub struct Failure {
    /// The process's exit code.
    pub exit: Exit,
    /// A stable name, for scripts.
    pub kind: String,
    /// What happened.
    pub message: String,
    /// What to do about it; may be empty.
    pub hint: String,
    /// Positions in an input file.
    pub places: Vec<Place>,
}

impl Failure {
    /// Creates a failure without file positions.
    pub fn new(exit: Exit, kind: &str, message: impl Into<String>, hint: impl Into<String>) -> Self {
        Self { exit, kind: kind.to_owned(), message: message.into(), hint: hint.into(), places: Vec::new() }
    }

    /// The command line, the context or an input file is wrong.
    pub fn usage(message: impl Into<String>, hint: impl Into<String>) -> Self {
        Self::new(Exit::Usage, "usage", message, hint)
    }

    /// A failure on the local machine.
    pub fn local(message: impl Into<String>) -> Self {
        Self::new(Exit::Refused, "local", message, "")
    }

    /// A response that violates the protocol.
    pub fn malformed(what: &str) -> Self {
        Self::new(
            Exit::Refused,
            "malformed_answer",
            format!("the cluster's response has no {what}"),
            "compare the versions of quoratectl and of the nodes (quoratectl cluster status)",
        )
    }

    /// Whether the failure means that no leader is available to confirm a response.
    pub fn is_no_leader(&self) -> bool {
        [NO_MAJORITY, "no_leader", "timed_out", "learner"].contains(&self.kind.as_str())
    }

    /// The failure without the credentials that it quotes from the user's input.
    pub fn redacted(mut self) -> Self {
        let of_places =
            self.places.iter_mut().flat_map(|place| [&mut place.file, &mut place.field, &mut place.message]);
        for text in of_places.chain([&mut self.message, &mut self.hint]) {
            *text = units::credentials::redacted(text);
        }
        // A place quotes its file, which must not forge a line.
        for text in self.places.iter_mut().flat_map(|place| [&mut place.field, &mut place.message]) {
            *text = units::text::escaped_line(text);
        }
        self
    }

    /// Adds to the hint.
    pub fn with_hint(mut self, hint: &str) -> Self {
        if !self.hint.is_empty() {
            self.hint.push_str("; ");
        }
        self.hint.push_str(hint);
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_cannot_forge_a_line() {
        let places = vec![Place { message: "unknown field `x\nNo changes.`".to_owned(), ..Place::default() }];
        let shown = Failure { places, ..Failure::local("invalid") }.redacted().places;
        assert!(shown.iter().map(|place| &place.message).eq([r"unknown field `x\nNo changes.`"]));
    }

    #[test]
    fn exit_codes_are_stable() {
        let all = [Exit::Refused, Exit::Usage, Exit::Unreachable, Exit::NotPermitted, Exit::Conflict];
        assert_eq!(all.map(|exit| exit as u8), [1, 2, 3, 4, 5]);
    }

    #[test]
    fn hints_are_concatenated() {
        let failure = Failure::local("x").with_hint("a").with_hint("b");
        assert_eq!(failure.hint, "a; b");
    }
}
