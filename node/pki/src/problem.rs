//! The errors of admin calls: a gRPC status whose details are an encoded `Problem`. The code tells a client what it can
//! do, the type is stable for scripts, and the message and hint are for people.

use machine::{Outcome, ProposalRejection, Wall, outcome::ObjectKind, resource::Kind};
use prost::Message as _;
use proto::admin::{Place, Problem as Message};
use raft::{ProposeError, ReadError, TransferError};
use tonic::{Code, Status};

/// Maximum number of source locations in one error. They travel in a header, whose size clients limit, so with
/// thousands the response would not arrive at all.
pub const PLACES_MAX: usize = 100;

/// Maximum size of each text in an error, which may quote the client's input.
const TEXT_BYTES_MAX: usize = 1_000;

/// The error of an admin call, convertible to a gRPC status.
#[derive(Clone, Debug)]
pub struct Problem {
    code: Code,
    // Boxed because most calls succeed, and a `Result` is at least as large as its error.
    message: Box<Message>,
}

impl Problem {
    /// An error with this code, stable type and message.
    #[must_use]
    pub fn new(code: Code, kind: &str, message: impl Into<String>) -> Self {
        let message = Message { r#type: kind.to_owned(), message: message.into(), ..Message::default() };
        Self { code, message: Box::new(message) }
    }

    /// The client's input is invalid.
    #[must_use]
    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(Code::InvalidArgument, "invalid", message)
    }

    /// A resource file is invalid at these locations.
    #[must_use]
    pub fn invalid_places(message: impl Into<String>, places: Vec<Place>) -> Self {
        let mut problem = Self::invalid(message);
        problem.message.places = places;
        problem
    }

    /// No object of this kind has this name.
    #[must_use]
    pub fn not_found(object: ObjectKind, name: &str) -> Self {
        Self::from(ProposalRejection::NotFound { object, name: name.to_owned() })
    }

    /// The cluster's current state does not allow the operation.
    #[must_use]
    pub fn refused(kind: &str, message: impl Into<String>) -> Self {
        Self::new(Code::FailedPrecondition, kind, message)
    }

    /// This node failed, through no fault of the client.
    #[must_use]
    pub fn internal(message: impl Into<String>) -> Self {
        Self::new(Code::Internal, "internal", message)
    }

    /// The error that another node returned.
    #[must_use]
    pub fn passed_on(status: &Status) -> Self {
        match Message::decode(status.details()) {
            Ok(message) if !message.r#type.is_empty() => Self { code: status.code(), message: Box::new(message) },
            _ => Self::new(status.code(), "unavailable", status.message()),
        }
    }

    /// Whether another write changed the object first.
    #[must_use]
    pub fn is_conflict(&self) -> bool {
        self.code == Code::Aborted
    }

    /// Replaces the message.
    #[must_use]
    pub fn message(mut self, message: impl Into<String>) -> Self {
        self.message.message = message.into();
        self
    }

    /// Converts the error into a location in the client's input, so that several errors can be reported together.
    #[must_use]
    pub fn into_place(self, line: u32, field: &str) -> Place {
        Place { line, field: field.to_owned(), message: self.message.message, ..Place::default() }
    }

    /// Prefixes the message with its subject.
    #[must_use]
    pub fn prefix(mut self, about: &str) -> Self {
        self.message.message = format!("{about}: {}", self.message.message);
        self
    }

    /// Sets the locations in resources that the error refers to.
    #[must_use]
    pub fn places(mut self, places: Vec<Place>) -> Self {
        self.message.places = places;
        self
    }

    /// Adds a hint on what to do next.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.message.hint = hint.into();
        self
    }

    /// Adds the nodes to ask instead.
    #[must_use]
    pub fn ask(mut self, addresses: Vec<String>) -> Self {
        self.message.ask = addresses;
        self
    }

    /// Adds the cluster's time, so that a client with a wrong clock can make a request that is accepted.
    #[must_use]
    pub const fn at(mut self, wall: Wall) -> Self {
        self.message.cluster_wall_ms = wall.0;
        self
    }
}

/// Removes credentials that the client pasted, and truncates a text that is too long for a header. Every error of an
/// admin call passes here, so no other code has to.
fn shorten(text: &mut String) {
    *text = units::credentials::redacted(text);
    if text.len() > TEXT_BYTES_MAX {
        let end = (0..TEXT_BYTES_MAX).rev().find(|end| text.is_char_boundary(*end));
        text.truncate(end.unwrap_or(0));
        text.push('…');
    }
}

impl From<Problem> for Status {
    fn from(mut problem: Problem) -> Self {
        let Message { message, hint, places, .. } = &mut *problem.message;
        places.truncate(PLACES_MAX);
        let of_places = places.iter_mut().flat_map(|place| [&mut place.file, &mut place.field, &mut place.message]);
        of_places.chain([message, hint]).for_each(shorten);
        let details = problem.message.encode_to_vec();
        Self::with_details(problem.code, problem.message.message, details.into())
    }
}

impl From<ProposalRejection> for Problem {
    fn from(refusal: ProposalRejection) -> Self {
        let (code, kind, hint) = match &refusal {
            ProposalRejection::NotFound { object, .. } => (Code::NotFound, "not_found", where_to_look(*object)),
            ProposalRejection::AlreadyExists { object: ObjectKind::Member, .. } => (
                Code::AlreadyExists,
                "already_exists",
                "if that node is permanently gone, remove it first with `quoratectl members remove`",
            ),
            ProposalRejection::AlreadyExists { object: ObjectKind::Operator, .. } => (
                Code::AlreadyExists,
                "already_exists",
                "`quoratectl operators reissue` gives it a new certificate; a revoked operator's name stays reserved",
            ),
            ProposalRejection::AlreadyExists { .. } => (Code::AlreadyExists, "already_exists", ""),
            ProposalRejection::Conflict { .. } => {
                (Code::Aborted, "conflict", "read the current version, then repeat the change")
            }
            ProposalRejection::CapReached { .. } => (Code::ResourceExhausted, "cap_reached", ""),
            ProposalRejection::OutOfBounds { .. } => (Code::InvalidArgument, "out_of_bounds", ""),
            ProposalRejection::KeyRevoked => (Code::FailedPrecondition, "key_revoked", ""),
            ProposalRejection::PasswordRenamed => {
                (Code::InvalidArgument, "invalid", "create a password for the new user name, then revoke this one")
            }
            ProposalRejection::TokenUnknown => (Code::FailedPrecondition, "token_unknown", ""),
            ProposalRejection::TokenUsed { .. } => (Code::FailedPrecondition, "token_used", ""),
            ProposalRejection::TokenExpired => (Code::FailedPrecondition, "token_expired", ""),
            ProposalRejection::NotPermitted { .. } => (
                Code::PermissionDenied,
                "not_permitted",
                "an admin can give you an operator certificate with that role",
            ),
            ProposalRejection::OutsideTeam { .. } => (
                Code::PermissionDenied,
                "not_permitted",
                "`quoratectl teams list` shows the team's territory, which an admin can change",
            ),
            ProposalRejection::SuspendedByOthers { .. } => {
                (Code::PermissionDenied, "not_permitted", "wait until it expires, or ask an admin to lift it")
            }
            ProposalRejection::RoleInTeam { .. } => (Code::InvalidArgument, "invalid", ""),
            ProposalRejection::LimitHasRecords { .. } => (Code::AlreadyExists, "already_exists", ""),
            ProposalRejection::LastAdmin { .. } => (Code::FailedPrecondition, "last_admin", ""),
            ProposalRejection::MemberLeaving { .. } => (Code::FailedPrecondition, "member_leaving", ""),
            ProposalRejection::MemberNotLeaving { .. } => (Code::FailedPrecondition, "member_not_leaving", ""),
            ProposalRejection::LastEligible { .. } => (Code::FailedPrecondition, "last_eligible", ""),
            ProposalRejection::KeyHoldersLeft { .. } => {
                (Code::FailedPrecondition, "last_key_holder", "wait until another node is a voter, then try again")
            }
            ProposalRejection::Adjustment(
                machine::adjustment::AdjustmentRejection::IdReused { .. }
                | machine::adjustment::AdjustmentRejection::CorrectionIdReused,
            ) => (Code::AlreadyExists, "already_exists", ""),
            ProposalRejection::Adjustment(
                machine::adjustment::AdjustmentRejection::UnknownId
                | machine::adjustment::AdjustmentRejection::UnknownRecord,
            ) => (Code::NotFound, "not_found", ""),
            ProposalRejection::Adjustment(_) => (Code::FailedPrecondition, "not_adjustable", ""),
            ProposalRejection::RequestOutdated => (Code::FailedPrecondition, "outdated_request", ""),
            ProposalRejection::AlreadyInitialized => (Code::FailedPrecondition, "already_initialized", ""),
            ProposalRejection::NotInitialized => (Code::FailedPrecondition, "not_initialized", ""),
            ProposalRejection::FeatureLevel { .. } => {
                (Code::FailedPrecondition, "feature_level", "upgrade that node, or remove it, and try again")
            }
            ProposalRejection::NeedsFeatureLevel { .. } => (Code::FailedPrecondition, "feature_level", ""),
            ProposalRejection::PoolFull { .. } => (
                Code::FailedPrecondition,
                "pool_full",
                "remove the pool's nodes that are gone, or create another token",
            ),
            ProposalRejection::LimitWithoutRule { .. } => (Code::InvalidArgument, "limit_without_rule", ""),
            ProposalRejection::AuthorityPhase => {
                (Code::FailedPrecondition, "authority_phase", "`quoratectl ca status` shows the phase of the rotation")
            }
        };
        Self::new(code, kind, refusal.to_string()).hint(hint)
    }
}

/// A hint with the command that lists the objects of a kind.
const fn where_to_look(object: ObjectKind) -> &'static str {
    match object {
        ObjectKind::Consumer => {
            "`quoratectl consumers list` lists them; create one with `quoratectl consumers create NAME`, or in a \
             resource file"
        }
        ObjectKind::Key => "`quoratectl keys list` lists them",
        ObjectKind::Operator => "`quoratectl operators list` lists them",
        ObjectKind::Member => "`quoratectl members list` lists them",
        ObjectKind::Secret => "`quoratectl secrets list` lists them",
        ObjectKind::Suspension => "`quoratectl suspensions list` shows the active ones",
        ObjectKind::Document(Kind::Route) => "`quoratectl routes list` lists them",
        ObjectKind::Document(Kind::Upstream) => "`quoratectl upstreams list` lists them",
        ObjectKind::Document(Kind::Policy) => "`quoratectl policies list` lists them",
        ObjectKind::Document(Kind::Listener) => "`quoratectl listeners list` lists them",
        ObjectKind::Document(Kind::Limit) => "`quoratectl limits list` lists them",
        _ => "",
    }
}

impl From<ProposeError> for Problem {
    fn from(error: ProposeError) -> Self {
        let message = error.to_string();
        match error {
            ProposeError::NoLeader => Self::new(Code::Unavailable, "no_leader", message)
                .hint("`quoratectl cluster status` shows which nodes are reachable"),
            ProposeError::Learner => Self::new(Code::Unavailable, "learner", message),
            ProposeError::Unknown => Self::new(Code::DeadlineExceeded, "unknown_outcome", message),
            ProposeError::Overloaded => Self::new(Code::Unavailable, "overloaded", message),
            ProposeError::DiskFull => Self::new(Code::ResourceExhausted, "disk_full", message).hint(
                "free some space for the data directory on each voter whose log says that its disk is nearly full",
            ),
            ProposeError::TooLarge { .. } => Self::new(Code::InvalidArgument, "too_large", message),
            ProposeError::Stopped => Self::new(Code::Unavailable, "stopping", message).hint("ask another node"),
        }
    }
}

impl From<ReadError> for Problem {
    fn from(error: ReadError) -> Self {
        let message = error.to_string();
        match error {
            ReadError::NoLeader => Self::new(Code::Unavailable, "no_leader", message)
                .hint("`quoratectl cluster status` shows which nodes are reachable"),
            ReadError::Behind => Self::new(Code::Unavailable, "behind", message).hint("ask another node"),
            ReadError::Snapshot(_) => Self::internal(message),
            ReadError::Stopped => Self::new(Code::Unavailable, "stopping", message).hint("ask another node"),
        }
    }
}

impl From<TransferError> for Problem {
    fn from(error: TransferError) -> Self {
        let message = error.to_string();
        match error {
            TransferError::NoLeader => Self::new(Code::Unavailable, "no_leader", message),
            TransferError::Refused(_) => Self::refused("transfer_refused", message),
            TransferError::TimedOut => Self::new(Code::DeadlineExceeded, "transfer_timed_out", message),
            TransferError::Stopped => Self::new(Code::Unavailable, "stopping", message).hint("ask another node"),
        }
    }
}

/// The revision of a successful outcome.
///
/// # Errors
/// The command was rejected. For an outdated request, the error carries the cluster's time.
pub fn done(outcome: Outcome, wall: Wall) -> Result<u64, Problem> {
    match outcome {
        Outcome::Done { revision } | Outcome::Admitted { revision, .. } => Ok(revision),
        Outcome::Refused(refusal) => Err(refused(refusal, wall)),
    }
}

/// Converts a rejection into an error. For an outdated request, the error carries the cluster's time.
#[must_use]
pub fn refused(refusal: ProposalRejection, wall: Wall) -> Problem {
    let outdated = refusal == ProposalRejection::RequestOutdated;
    let problem = Problem::from(refusal);
    if outdated { problem.at(wall) } else { problem }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "in-process"]
    fn a_refusal_fits_a_header() {
        let place = Place { field: "𝄞".repeat(5_000), message: "x".repeat(1 << 20), ..Place::default() };
        let problem = Problem::invalid_places("y".repeat(1 << 20), vec![place; 3_000]);
        let status = Status::from(problem);
        assert!(status.details().len() + status.message().len() < 512 * 1024);
        assert_eq!(Message::decode(status.details()).unwrap().places.len(), PLACES_MAX);
    }

    #[test]
    fn a_status_carries_the_problem() {
        let status = Status::from(refused(ProposalRejection::RequestOutdated, Wall(77)));
        assert_eq!(status.code(), Code::FailedPrecondition);
        let problem = Message::decode(status.details()).unwrap();
        assert_eq!(problem.r#type, "outdated_request");
        assert_eq!(problem.cluster_wall_ms, 77);
        assert_eq!(problem.message, status.message());
    }
}
