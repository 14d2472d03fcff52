//! The outcome of a proposal. A rejection changes nothing, and names its cause so that the caller can handle it.

use crate::{member::NodeId, name::Name, operator::Role};
use serde::{Deserialize, Serialize};

/// The outcome of a proposal. Kept small, because it is remembered for a day.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// Done; the cluster is at this revision.
    Done {
        /// The revision that the change created, or the current one if there was nothing to change.
        revision: u64,
    },
    /// Done, and a new member was given an id.
    Admitted {
        /// The revision that the change created.
        revision: u64,
        /// The member's id.
        id: NodeId,
    },
    /// Rejected; nothing has changed.
    Refused(ProposalRejection),
}

/// An outcome, with the log index that produced it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Applied {
    /// The outcome of the proposal.
    pub outcome: Outcome,
    /// The log index that applied the proposal. For a retry it is the original index, which is what the fence waits
    /// for.
    pub index: u64,
}

/// Why a proposal was rejected. A released variant never changes shape; add new ones at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ProposalRejection {
    /// The object does not exist.
    #[error("there is no {object} {name:?}")]
    NotFound {
        /// `consumer`, `key`, …
        object: ObjectKind,
        /// The requested name.
        name: String,
    },
    /// The name or id is taken.
    #[error("the {object} {name:?} already exists")]
    AlreadyExists {
        /// `consumer`, `key`, …
        object: ObjectKind,
        /// The requested name.
        name: String,
    },
    /// The precondition does not hold.
    #[error("the revision of the {object} is {actual}, not {expected}: it was changed in the meantime")]
    Conflict {
        /// The kind of object edited.
        object: ObjectKind,
        /// The revision that the client expected.
        expected: u64,
        /// The current revision.
        actual: u64,
    },
    /// A collection is full.
    #[error("cannot add another {object}: the cluster has the maximum of {cap}")]
    CapReached {
        /// The kind of object in the collection.
        object: ObjectKind,
        /// Its cap.
        cap: u64,
    },
    /// A text or list is too long, or a value is out of range.
    #[error("{what} is out of range (maximum {max})")]
    OutOfBounds {
        /// The offending field.
        what: Field,
        /// Its maximum.
        max: u64,
    },
    /// The key is revoked or expired, so the operation is not allowed.
    #[error("the key is revoked or has expired: create a new one")]
    KeyRevoked,
    /// No such join token.
    #[error("the join token is unknown: it was mistyped, or belongs to another cluster")]
    TokenUnknown,
    /// The join token was used before.
    #[error("the join token was already used by node {by}: create a new one with `quoratectl cluster join-token`")]
    TokenUsed {
        /// The node that used it.
        by: NodeId,
    },
    /// The join token has expired.
    #[error("the join token has expired: create a new one with `quoratectl cluster join-token`")]
    TokenExpired,
    /// The operator's role is too low, or the operator is revoked.
    #[error("this needs the role {needed:?}")]
    NotPermitted {
        /// The lowest role that is allowed.
        needed: Role,
    },
    /// The change would remove the last admin.
    #[error("{name} is the last admin: create another one first")]
    LastAdmin {
        /// The admin's name.
        name: Name,
    },
    /// The member is being removed.
    #[error("node {id} has been removed")]
    MemberLeaving {
        /// The member's id.
        id: NodeId,
    },
    /// The request id is older than the cluster remembers, or ahead of its clock.
    #[error("the request id is too old or from the future: send the request again with a new one")]
    RequestOutdated,
    /// The cluster is already initialized.
    #[error("the cluster is already initialized")]
    AlreadyInitialized,
    /// A command arrived before the cluster was initialized.
    #[error("the cluster is not initialized")]
    NotInitialized,
    /// A member does not support the level, or the level is below the current one.
    #[error(
        "feature level {level} is not possible: node {node} supports at most {supported}, and a level never goes back"
    )]
    FeatureLevel {
        /// The requested level.
        level: u32,
        /// The member with the lowest supported level.
        node: NodeId,
        /// The highest level that this member supports.
        supported: u32,
    },
    /// The command needs a higher feature level than the cluster has.
    #[error("this needs feature level {needed}: finish the upgrade with `quoratectl cluster finalize-upgrade`")]
    NeedsFeatureLevel {
        /// The required level.
        needed: u32,
    },
    /// The CA's current phase does not allow this rotation step.
    #[error("the certificate authority is not in the phase that this step needs")]
    AuthorityPhase,
    /// Only a leaving member can be forgotten.
    #[error("node {id} is a member: remove it first")]
    MemberNotLeaving {
        /// The member's id.
        id: NodeId,
    },
    /// No member that may vote would be left.
    #[error("node {id} is the last member that may vote: add or promote another one first")]
    LastEligible {
        /// The member's id.
        id: NodeId,
    },
    /// A limit's document was written without its rule.
    #[error("the limit {name} has neither a rate nor a quota")]
    LimitWithoutRule {
        /// The limit's name.
        name: Name,
    },
    /// A pool has as many members as its join token allows.
    #[error("the pool of this join token is full (maximum {nodes_max} members)")]
    PoolFull {
        /// The pool's maximum number of members.
        nodes_max: u32,
    },
    /// The members that would have kept the CA key were removed or demoted first.
    #[error(
        "node {id} may hold the last copy of the CA key: the other voters that held it were just removed or demoted"
    )]
    KeyHoldersLeft {
        /// The member that was to be removed.
        id: NodeId,
    },
    /// An override, a grant, a reset or a plan does not fit its limit.
    #[error("{0}")]
    Adjustment(crate::adjustment::AdjustmentRejection),
    /// The operator is confined to a team that does not have what the command changes, or that is deleted.
    #[error("this is outside the team {team}")]
    OutsideTeam {
        /// The operator's team.
        team: Name,
    },
    /// An operator of a team would get a role that acts on the whole cluster.
    #[error("an operator of the team {team} can only be a viewer or an operator")]
    RoleInTeam {
        /// The team.
        team: Name,
    },
    /// A team would get a limit under whose name the ledger keeps the records of another owner.
    #[error("the name of the limit {name} is taken by the usage records of a deleted limit: choose another one")]
    LimitHasRecords {
        /// The limit's name.
        name: Name,
    },
    /// An operator of a team would end a suspension that its team did not impose.
    #[error("an operator outside the team has suspended the consumer {consumer}")]
    SuspendedByOthers {
        /// The team's consumer.
        consumer: Name,
    },
    /// The name of a password is the user name that its clients send, so a new name would lock them out.
    #[error("a password cannot be renamed, because its name is its user name")]
    PasswordRenamed,
}

impl ProposalRejection {
    pub(crate) fn not_found(object: ObjectKind, name: &impl ToString) -> Self {
        Self::NotFound { object, name: name.to_string() }
    }

    pub(crate) fn already_exists(object: ObjectKind, name: &impl ToString) -> Self {
        Self::AlreadyExists { object, name: name.to_string() }
    }

    /// Rejects adding an object if `count` has reached `cap`.
    pub(crate) fn if_full(object: ObjectKind, count: usize, cap: usize) -> Result<(), Self> {
        if count < cap { Ok(()) } else { Err(Self::CapReached { object, cap: cap as u64 }) }
    }

    /// Rejects a value above `max`.
    pub(crate) fn check_at_most(what: Field, value: usize, max: usize) -> Result<(), Self> {
        if value <= max { Ok(()) } else { Err(Self::OutOfBounds { what, max: max as u64 }) }
    }
}

/// The kind of object that a rejection refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ObjectKind {
    /// A consumer.
    Consumer,
    /// An API key.
    Key,
    /// A document of this kind.
    Document(crate::resource::Kind),
    /// The resources as a whole.
    Resources,
    /// An operator.
    Operator,
    /// A member.
    Member,
    /// A join token.
    JoinToken,
    /// A certificate authority.
    Authority,
    /// The cluster settings.
    Settings,
    /// A remembered request.
    Request,
    /// A revocation of a token or client certificate.
    Revocation,
    /// A sealed secret.
    Secret,
    /// A suspension of a caller.
    Suspension,
    /// A note of one of the cluster's internal tasks.
    Note,
    /// The mark of a deleted consumer.
    BarredName,
    /// An operator's last report of addresses.
    AddressReport,
}

/// A field that can be out of bounds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Field {
    /// Bytes of one document.
    DocumentBytes,
    /// Bytes of all documents of one apply.
    ApplyBytes,
    /// Changes in one apply.
    Changes,
    /// Keys in one import.
    ImportedKeys,
    /// The number of roles, scopes or attributes.
    Labels,
    /// Bytes of a role, scope, attribute or label.
    LabelBytes,
    /// Bytes of an address, zone or version.
    MemberText,
    /// Bytes of a certificate.
    CertificateBytes,
    /// The number of voters: 1, 3, 5 or 7.
    Voters,
    /// The number of audit entries.
    AuditEntries,
    /// The feature level.
    FeatureLevel,
    /// A rate's tokens per period.
    LimitTokens,
    /// The period of a rate, in microseconds.
    LimitPeriod,
    /// A rate's burst.
    LimitBurst,
    /// A quota's amount per window.
    LimitAmount,
    /// Bytes of a member's public key.
    PublicKeyBytes,
    /// Bytes of an issuer's keys.
    KeySetBytes,
    /// Bytes of the text that records where an issuer's keys were fetched.
    KeySetSourceBytes,
    /// Bytes of an issuer, subject or token id that is revoked.
    RevokedTextBytes,
    /// The instant before which revoked tokens were issued, in milliseconds since 1970.
    IssuedBefore,
    /// Bytes of a sealed secret.
    SecretBytes,
    /// How long a suspension lasts, in milliseconds.
    SuspensionMs,
    /// Bytes of a note.
    NoteBytes,
    /// The voter timeout.
    VoterTimeout,
    /// The number of zones in which the leader should be.
    LeaderZones,
    /// The number of callers that a rule may suspend at a time.
    SuspendedMax,
    /// The number of reported addresses: of an upstream, in a report, or in all.
    Addresses,
}

impl std::fmt::Display for ObjectKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Consumer => "consumer",
            Self::Key => "key",
            Self::Document(kind) => kind.as_str(),
            Self::Resources => "resources",
            Self::Operator => "operator",
            Self::Member => "member",
            Self::JoinToken => "join token",
            Self::Authority => "certificate authority",
            Self::Settings => "settings",
            Self::Request => "remembered request",
            Self::Revocation => "revocation",
            Self::Secret => "secret",
            Self::Suspension => "suspension",
            Self::Note => "note",
            Self::BarredName => "barred name",
            Self::AddressReport => "last report of addresses",
        })
    }
}

impl std::fmt::Display for Field {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::DocumentBytes => "the size of a document in bytes",
            Self::ApplyBytes => "the size of all documents in bytes",
            Self::Changes => "the number of changes in one apply",
            Self::ImportedKeys => "the number of keys in one import",
            Self::Labels => "the number of roles, scopes or attributes",
            Self::LabelBytes => "the length of a role, scope, attribute or label in bytes",
            Self::MemberText => "the length of an address, zone or version in bytes",
            Self::CertificateBytes => "the size of a certificate in bytes",
            Self::Voters => "the number of voters (1, 3, 5 or 7)",
            Self::AuditEntries => "the number of audit entries",
            Self::FeatureLevel => "the feature level",
            Self::LimitTokens => "the rate of a limit (at least 1)",
            Self::LimitPeriod => "the period of a limit in microseconds (at least 1)",
            Self::LimitBurst => "the burst of a limit (at least 1)",
            Self::LimitAmount => "the quota of a limit (at least 1)",
            Self::PublicKeyBytes => "the size of a public key in bytes",
            Self::KeySetBytes => "the size of an issuer's keys in bytes",
            Self::KeySetSourceBytes => "the length of an issuer's addresses in bytes",
            Self::RevokedTextBytes => "the length of an issuer, subject or token id in bytes",
            Self::IssuedBefore => "the instant before which tokens were issued, in milliseconds since 1970",
            Self::SecretBytes => "the size of a sealed secret in bytes",
            Self::SuspensionMs => "the length of a suspension in milliseconds (at least 1)",
            Self::SuspendedMax => "the number of callers that a rule may suspend (at least 1)",
            Self::Addresses => "the number of reported addresses",
            Self::NoteBytes => "the size of a note in bytes",
            Self::LeaderZones => "the number of leader zones",
            Self::VoterTimeout => "the voter timeout in milliseconds (0, or at least 30000)",
        })
    }
}
