//! The commands of the replicated state. A released variant never changes shape, because bincode identifies variants
//! and fields by position. Add new commands at the end, and add a new variant instead of changing one.

mod rights;

use crate::{
    allowance::Acquire,
    authority::Phase,
    bucket::Terms,
    key::{ImportedKey, KeyId, KeyPause, KeyScope, SecretHash},
    member::{MemberSpec, MemberStanding, NodeId},
    name::Name,
    operator::Role,
    outcome::{ObjectKind, ProposalRejection},
    request::RequestId,
    resource::Change,
    revocation::Revoked,
    secret::SealingKeyId,
    settings::Settings,
    split_return::SplitEvidence,
    time::{At, Wall},
    token::TokenSpec,
};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};

/// One log entry: a batch that the leader collected, with the leader's timestamp.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Stamped by the leader after the last proposal and the last report arrived.
    pub at: At,
    /// The lifetime of the allowances that this entry grants.
    pub terms: Terms,
    /// Applied in order and independently: rejecting one does not affect the others.
    pub proposals: Vec<Proposal>,
    /// The nodes' spend reports and token requests, served together after the proposals.
    pub acquires: Vec<Acquire>,
}

/// One command, and the actor that proposes it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal {
    /// The request id, which stays the same across retries.
    pub request: RequestId,
    /// The proposer, authenticated by the node that received the request.
    pub actor: Actor,
    /// The command to apply.
    pub command: Command,
}

/// The origin of a proposal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Actor {
    /// A person or program with an operator certificate; its role is checked again when the command is applied.
    Operator(Name),
    /// A node, on behalf of the cluster itself.
    Node(NodeId),
    /// `quorate init`, for the first entry of a cluster.
    Bootstrap,
}

impl fmt::Display for Actor {
    /// The actor's name in the audit log. Audit digests cover this text, so it must never change.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Operator(name) => write!(f, "{name}"),
            Self::Node(id) => write!(f, "node-{id}"),
            Self::Bootstrap => f.write_str("bootstrap"),
        }
    }
}

/// The condition under which an edit applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Precondition {
    /// No condition.
    Any,
    /// The object was last changed at this revision.
    Revision(u64),
}

/// A command. The node that received the request has already generated all random values and hashed all secrets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// The first entry of a cluster. Rejected once the cluster is initialized.
    Initialize(Box<Initialize>),
    /// Atomically applies a whole resource file, or one edit to it.
    ApplyResources {
        /// The [`crate::Registry::plan_revision`] that the changes were validated against.
        validated_against: u64,
        /// The edits.
        changes: Vec<Change>,
    },
    /// Enables or disables a consumer.
    SetConsumerEnabled {
        /// The consumer.
        name: Name,
        /// Whether it is to be enabled.
        enabled: bool,
        /// The consumer's expected revision.
        precondition: Precondition,
    },
    /// Creates an API key.
    CreateKey {
        /// The new key's random id.
        id: KeyId,
        /// The consumer that owns the key. It must exist.
        consumer: Name,
        /// A label for display.
        label: Option<String>,
        /// Scopes for policies to check.
        scopes: BTreeSet<KeyScope>,
        /// SHA-256 of the secret.
        hash: SecretHash,
        /// When the key expires; `None` for never.
        not_after: Option<Wall>,
    },
    /// Gives a key a new secret. The previous secret stays valid for `overlap_ms`.
    RotateKey {
        /// The key to rotate.
        id: KeyId,
        /// SHA-256 of the new secret.
        hash: SecretHash,
        /// How long the previous secret stays valid, in milliseconds.
        overlap_ms: u64,
        /// When the new secret expires; `None` keeps the key's expiry.
        not_after: Option<Wall>,
        /// The key's expected revision.
        precondition: Precondition,
    },
    /// Permanently revokes a key.
    RevokeKey {
        /// The key to revoke.
        id: KeyId,
        /// The key's expected revision.
        precondition: Precondition,
    },
    /// Atomically imports keys, given as hashes.
    ImportKeys(Vec<ImportedKey>),
    /// Creates an operator.
    CreateOperator {
        /// Unique among all operators, including revoked ones.
        name: Name,
        /// The operator's role.
        role: Role,
        /// SHA-256 of the DER of its certificate.
        certificate_sha256: [u8; 32],
        /// When the certificate expires.
        not_after: Wall,
    },
    /// Revokes an operator's access. The last admin cannot be revoked.
    RevokeOperator {
        /// The operator to revoke.
        name: Name,
    },
    /// Creates a join token.
    CreateJoinToken(TokenSpec),
    /// Uses a join token: the joining node becomes a member and gets its id.
    AdmitMember {
        /// The public key of the token that the node signed with.
        token: [u8; 32],
        /// The node's description of itself.
        spec: MemberSpec,
        /// See [`crate::member::Member::public_key`].
        public_key: Vec<u8>,
        /// If set, the node never votes unless promoted, whatever the token allows.
        learner: bool,
    },
    /// Updates a member's description of itself.
    UpdateMember {
        /// The member to update.
        id: NodeId,
        /// The new description.
        spec: MemberSpec,
    },
    /// Changes a member's desired standing.
    SetStanding {
        /// The member to change.
        id: NodeId,
        /// The desired standing. [`MemberStanding::Leaving`] is final.
        standing: MemberStanding,
    },
    /// Forgets a leaving member that can no longer hold a lease.
    ForgetMember {
        /// The member to forget.
        id: NodeId,
    },
    /// Changes cluster settings.
    PutSettings {
        /// The complete new settings.
        settings: Settings,
        /// The expected revision of the settings.
        precondition: Precondition,
    },
    /// Raises the feature level. Every member must support the new level.
    RaiseFeatureLevel {
        /// One of the levels up to [`crate::FEATURE_LEVEL_MAX`].
        level: u32,
    },
    /// Adds a certificate authority, trusted and not yet signing.
    AddAuthority {
        /// SHA-256 of the DER of its certificate.
        sha256: [u8; 32],
        /// Its certificate.
        certificate_pem: String,
    },
    /// Advances a CA's phase. `Active` makes it the signing CA and retires the previous one. `Retiring` cannot be
    /// requested directly.
    SetAuthorityPhase {
        /// SHA-256 of the DER of the CA's certificate.
        sha256: [u8; 32],
        /// The new phase.
        phase: Phase,
    },
    /// Stops trusting a retiring or incoming CA.
    RemoveAuthority {
        /// SHA-256 of the DER of the CA's certificate.
        sha256: [u8; 32],
    },
    /// A no-op, which shows that a leader can commit.
    Nothing,
    /// Stages one part of a resource file's edits when they are too many for one entry. Changes no resource yet.
    StageChanges {
        /// The stage's random id, the same for all parts.
        stage: u128,
        /// The part's number, from 0.
        part: u32,
        /// The edits.
        changes: Vec<Change>,
    },
    /// Atomically applies all staged edits.
    ApplyStaged {
        /// As in [`Command::ApplyResources`].
        validated_against: u64,
        /// The stage's id.
        stage: u128,
        /// The number of parts in the stage.
        parts: u32,
    },
    /// Creates a new cluster from the backed-up state of an old one. Applied before the new cluster runs.
    Restore(Box<Restore>),
    /// Stores an issuer's keys, which the leader has fetched and filtered.
    PutKeySet {
        /// The name of the issuer's document; it must exist.
        issuer: Name,
        /// See [`crate::key_set::StoredKeySet::source`].
        source: Arc<str>,
        /// See [`crate::key_set::StoredKeySet::keys`].
        #[serde(with = "crate::octets")]
        keys: Arc<[u8]>,
    },
    /// Revokes third-party tokens or a client certificate.
    Revoke {
        /// The tokens or certificate to revoke.
        what: Revoked,
        /// For an issuer or subject: tokens issued before this time are revoked. `None` means now.
        issued_before: Option<Wall>,
        /// For one token or certificate: its own expiry, if known.
        ends: Option<Wall>,
    },
    /// Ends a node's tenancy, and with it all its standing shares, once its process can no longer hold a lease.
    EndTenancy {
        /// The node.
        node: NodeId,
        /// The tenancy's number. If that tenancy has already ended, nothing changes.
        number: u32,
    },
    /// Gives an operator a new certificate. Earlier ones stay valid until they expire: see
    /// [`crate::operator::Operator::replaced`]. Only the operator itself may request it, and only from
    /// [`crate::Feature::Renewal`] on.
    RenewOperator {
        /// The operator.
        name: Name,
        /// SHA-256 of the certificate that the operator presented to the node that received the request.
        used: [u8; 32],
        /// SHA-256 of the DER of the new certificate.
        certificate_sha256: [u8; 32],
        /// When the new certificate expires. The signing node gives it the same lifetime as the previous one.
        not_after: Wall,
    },
    /// Stores a secret, sealed by the node that received the request. Only with [`crate::Feature::Secrets`].
    SetSecret {
        /// The secret's name.
        name: Name,
        /// See [`crate::secret::StoredSecret::key`].
        key: SealingKeyId,
        /// See [`crate::secret::StoredSecret::sealed`].
        #[serde(with = "crate::octets")]
        sealed: Arc<[u8]>,
        /// The secret's expected revision.
        precondition: Precondition,
    },
    /// Deletes a secret to which no resource refers.
    DeleteSecret {
        /// The secret to delete.
        name: Name,
        /// The [`crate::Registry::resources_revision`] at which no resource referred to the secret.
        validated_against: u64,
        /// The secret's expected revision.
        precondition: Precondition,
    },
    /// Invalidates the responses that nodes have cached so far. Only with [`crate::Feature::Purges`].
    PurgeCache {
        /// The route to purge.
        route: Name,
        /// The path to purge, with everything below it; `None` for the whole route.
        path: Option<Arc<str>>,
    },
    /// Ends a suspension early.
    LiftSuspension {
        /// See [`crate::suspension::Suspension::id`].
        id: u64,
    },
    /// Creates a key that is presented as a user name and password. Only with [`crate::Feature::Passwords`].
    CreatePassword {
        /// The new key's random id, which is also the salt of the hash.
        id: KeyId,
        /// The consumer that owns the key. It must exist.
        consumer: Name,
        /// The user name. It must be unique among keys that are not revoked.
        user: String,
        /// Scopes for policies to check.
        scopes: BTreeSet<KeyScope>,
        /// Argon2id of the password.
        hash: SecretHash,
        /// When the key expires; `None` for never.
        not_after: Option<Wall>,
    },
    /// Stores the state of one of the cluster's internal tasks. Only with [`crate::Feature::Notes`].
    PutNote {
        /// The task's name.
        name: Name,
        /// See [`crate::note::StoredNote::bytes`].
        #[serde(with = "crate::octets")]
        bytes: Arc<[u8]>,
        /// The revision that the task last read; 0 if there was no note.
        precondition: Precondition,
    },
    /// Records an operator's login: an identity provider has identified the operator to the proposing node, which has
    /// signed a certificate. Only with [`crate::Feature::Logins`].
    LogInOperator {
        /// The operator's name.
        name: Name,
        /// The role that the operator's groups at the provider map to.
        role: Role,
        /// SHA-256 of the DER of its certificate.
        certificate_sha256: [u8; 32],
        /// When the certificate expires.
        not_after: Wall,
    },
    /// Rolls back a split: all of the route's requests go where they went before. Only from
    /// [`crate::Feature::SplitReturns`] on.
    ReturnSplit {
        /// The route.
        route: Name,
        /// The revision of the route's document that was evaluated.
        revision: u64,
        /// The request counts that triggered the rollback.
        evidence: SplitEvidence,
    },
    /// Creates a join token for a pool: nodes that never vote and that leave the cluster when they stop. Only from
    /// [`crate::Feature::Pools`] on.
    CreatePoolToken {
        /// The token's keys and terms.
        spec: TokenSpec,
        /// The pool's maximum number of members.
        nodes_max: u32,
    },
    /// Revokes a join token. Only with [`crate::Feature::Pools`].
    RevokeJoinToken {
        /// The token's public key.
        token: [u8; 32],
    },
    /// Replaces the [canary key](crate::Registry::canary). Only with [`crate::Feature::Canary`].
    IssueCanary {
        /// The random id of the new key.
        id: KeyId,
        /// SHA-256 of its secret.
        hash: SecretHash,
    },
    /// Revokes the [canary key](crate::Registry::canary).
    RevokeCanary {
        /// The id with which the key was issued.
        id: KeyId,
    },
    /// Removes a member, unless that would lose the CA key. Only with [`crate::Feature::KeyHolders`].
    RemoveMember {
        /// The member to remove.
        id: NodeId,
        /// Other voters that have confirmed that they hold the key. One of them must still be eligible to vote.
        key_holders: BTreeSet<NodeId>,
    },
    /// Charges quotas with what the proposing node admitted while it could not reach the cluster.
    BookLocalUse(Vec<crate::isolation::LocalUse>),
    /// Records in the audit log that an operator made the proposing node serve all routes without a lease.
    RecordServeIsolated {
        /// When that began, by the node's estimate of the cluster's time.
        began: Wall,
        /// When it ended.
        ended: Wall,
    },
    /// Makes the unconfirmed tokens of a quota available again. Only with [`crate::Feature::Tallies`].
    ForgiveUnconfirmed {
        /// The quota and the subject.
        bucket: crate::allowance::BucketId,
        /// The subject as text, for the audit log.
        subject: String,
    },
    /// Overrides, adds to or resets one subject's amount. Only with [`crate::Feature::Plans`].
    AdjustLimit(Box<crate::adjustment::LimitAdjustment>),
    /// Forgets the notices of thresholds that the leader has delivered. Only with [`crate::Feature::Plans`].
    ForgetUsageNotices {
        /// The number of the first notice that stays.
        below: u64,
    },
    /// Creates, updates or deletes one consumer. Only with [`crate::Feature::Owners`].
    EditConsumer {
        /// The consumer.
        name: Name,
        /// What happens to it.
        edit: crate::consumer::ConsumerEdit,
    },
    /// Creates an operator with [`Role::Provisioner`]. Only with [`crate::Feature::Owners`].
    CreateProvisioner {
        /// Unique among all operators, including revoked ones.
        name: Name,
        /// Its certificate.
        certificate: crate::operator::OperatorCertificate,
        /// The roles that it may give to consumers.
        roles: BTreeSet<Name>,
    },
    /// Replaces the roles that a provisioner may give to consumers.
    AllowRoles {
        /// The provisioner.
        name: Name,
        /// The roles.
        roles: BTreeSet<Name>,
        /// The provisioner's expected revision.
        precondition: Precondition,
    },
    /// Like [`Command::PutSettings`], with the voter timeout. Only with [`crate::Feature::Spares`].
    PutSettingsWithTimeout {
        /// The complete new settings.
        settings: Settings,
        /// See [`crate::spare::Takeover::voter_timeout_ms`].
        voter_timeout_ms: u64,
        /// The expected revision of the settings.
        precondition: Precondition,
    },
    /// Records that the leader gives a silent voter's vote to a spare. Only with [`crate::Feature::Spares`].
    MoveVote {
        /// The silent voter.
        from: NodeId,
        /// The spare.
        to: NodeId,
    },
    /// Gives an operator, expired or not, a new certificate. Only with [`crate::Feature::Reissue`].
    ReissueOperator {
        /// The operator.
        name: Name,
        /// The new certificate.
        certificate: crate::operator::OperatorCertificate,
        /// Whether its earlier certificates stop being accepted.
        revoke_earlier: bool,
        /// The operator's expected revision.
        precondition: Precondition,
    },
    /// Changes an operator's role. Only with [`crate::Feature::Reissue`].
    SetOperatorRole {
        /// The operator.
        name: Name,
        /// The new role.
        role: Role,
        /// For a provisioner, the roles that it may give to consumers.
        allowed_roles: BTreeSet<Name>,
        /// The operator's expected revision.
        precondition: Precondition,
    },
    /// Corrects a usage record. Only with [`crate::Feature::UsageLedger`].
    CorrectUsage(Box<crate::usage_ledger::UsageCorrection>),
    /// Forgets the delivered notices with these numbers. Only with [`crate::Feature::UsageLedger`].
    ForgetNotices(Vec<u64>),
    /// Writes more records of ended periods than any other entry does. Only with [`crate::Feature::UsageLedger`].
    ClosePeriods,
    /// Creates an operator that is confined to a team. Only with [`crate::Feature::Teams`].
    CreateTeamOperator(crate::team::TeamOperator),
    /// Like [`Command::LogInOperator`], for an operator of a team. Only with [`crate::Feature::Teams`].
    LogInTeamOperator(crate::team::TeamOperator),
    /// Changes an operator's role and team at once. Only with [`crate::Feature::Teams`].
    MoveOperator {
        /// The operator.
        name: Name,
        /// The new role.
        role: Role,
        /// The new team; `None` for the whole cluster.
        team: Option<Name>,
        /// The operator's expected revision.
        precondition: Precondition,
    },
    /// Like [`Command::PutSettingsWithTimeout`], with the profile. Only with [`crate::Feature::ClusterProfile`].
    PutSettingsWithProfile {
        /// The complete new settings.
        settings: Settings,
        /// See [`crate::spare::Takeover::voter_timeout_ms`].
        voter_timeout_ms: u64,
        /// The cluster's name and rules.
        profile: crate::profile::ClusterProfile,
        /// The expected revision of the settings.
        precondition: Precondition,
    },
    /// Deletes a consumer, and removes its attributes from the history. Only with [`crate::Feature::Erasure`].
    EraseConsumer {
        /// The consumer, which may be deleted already.
        name: Name,
        /// Its expected revision, if it exists.
        precondition: Precondition,
    },
    /// Suspends callers by hand. Only with [`crate::Feature::ManualSuspensions`].
    Suspend(crate::manual_suspension::NewSuspension),
    /// Records the days on which the proposing node saw keys used. Only with [`crate::Feature::LastUse`].
    RecordKeyUses(Vec<(KeyId, u32)>),
    /// Like [`Command::ForgiveUnconfirmed`], for many subjects. Only with [`crate::Feature::ResetOfAll`].
    ForgiveSubjects {
        /// The quota.
        limit: Name,
        /// Only the first [`crate::cap::FORGIVEN_SUBJECTS_MAX`] are read.
        subjects: Vec<std::sync::Arc<[u8]>>,
    },
    /// Like [`Command::BookLocalUse`], with the revision under which each use was admitted. It tells a deleted consumer or
    /// limit from its namesake. Only with [`crate::Feature::Accounts`].
    BookLocalUseSince(Vec<(crate::isolation::LocalUse, u64)>),
    /// Like [`Command::PutSettingsWithProfile`], with the leader zones. Only with [`crate::Feature::LeaderZones`].
    PutSettingsWithZones {
        /// The complete new settings.
        settings: Settings,
        /// See [`crate::spare::Takeover::voter_timeout_ms`].
        voter_timeout_ms: u64,
        /// The cluster's name and rules.
        profile: crate::profile::ClusterProfile,
        /// See [`crate::Registry::leader_zones`].
        leader_zones: std::collections::BTreeSet<String>,
        /// The expected revision of the settings.
        precondition: Precondition,
    },
    /// Lets the tokens that name a deleted consumer pass as subjects. Only with [`crate::Feature::BarredNames`].
    ReleaseConsumer {
        /// The deleted consumer.
        name: Name,
    },
    /// Like [`Command::LogInOperator`], with the user behind the name. Only with [`crate::Feature::OperatorSubjects`].
    LogInSubject(crate::operator::subjects::SubjectLogin),
    /// Frees the name of an operator that logs in or is revoked. Only with [`crate::Feature::OperatorSubjects`].
    ReleaseOperator {
        /// The operator.
        name: Name,
    },
    /// Stores the addresses of upstreams. Only with [`crate::Feature::AddressSets`].
    ReportAddresses(crate::address_set::AddressReport),
    /// Lets tokens without an issue time pass the revocation of an issuer or a subject. Only with
    /// [`crate::Feature::UndatedTokens`].
    AcceptUndatedTokens(Revoked),
    /// Pauses or resumes a key. Only with [`crate::Feature::KeyEdits`].
    SetKeyPause {
        /// The key, which must not be revoked.
        id: KeyId,
        /// `None` resumes the key.
        pause: Option<KeyPause>,
        /// The key's expected revision.
        precondition: Precondition,
    },
    /// Replaces a key's label or scopes. Only with [`crate::Feature::KeyEdits`].
    UpdateKey {
        /// The key, which must not be revoked.
        id: KeyId,
        /// The new label, empty for none. `None` keeps the label.
        label: Option<String>,
        /// The new scopes. `None` keeps the scopes.
        scopes: Option<BTreeSet<KeyScope>>,
        /// The key's expected revision.
        precondition: Precondition,
    },
    /// Like [`Command::ImportKeys`], for keys of which some are paused. Only with [`crate::Feature::KeyEdits`].
    ImportKeysWithPauses {
        /// The keys.
        keys: Vec<ImportedKey>,
        /// The pauses of those that have one.
        pauses: BTreeMap<KeyId, KeyPause>,
    },
}

/// The initial state of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Initialize {
    /// The cluster's random, permanent id.
    pub cluster: [u8; 16],
    /// The level at which the cluster starts.
    pub feature_level: u32,
    /// The first settings.
    pub settings: Settings,
    /// SHA-256 of the DER of the first authority's certificate.
    pub authority_sha256: [u8; 32],
    /// The first authority's certificate.
    pub authority_pem: String,
    /// The first member, which gets id 1.
    pub member: MemberSpec,
    /// See [`crate::member::Member::public_key`].
    pub public_key: Vec<u8>,
    /// The first operator, an admin.
    pub operator: Name,
    /// SHA-256 of the DER of the first operator's certificate.
    pub operator_certificate_sha256: [u8; 32],
    /// When that certificate expires.
    pub operator_not_after: Wall,
    /// The first join token.
    pub join_token: TokenSpec,
}

/// The parameters for creating a new cluster from an old cluster's state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restore {
    /// The new cluster's initial state. Its member, CA and join token replace all old ones. An existing operator with
    /// the same name is replaced.
    pub first: Initialize,
    /// Whether quotas count as used up until their current windows end, because usage since the backup is unknown.
    pub quotas_are_spent: bool,
}

impl Precondition {
    /// Rejects an edit if the object is not at the revision that the client expects.
    pub(crate) fn check(self, object: ObjectKind, actual: u64) -> Result<(), ProposalRejection> {
        match self {
            Self::Revision(expected) if expected != actual => {
                Err(ProposalRejection::Conflict { object, expected, actual })
            }
            Self::Any | Self::Revision(_) => Ok(()),
        }
    }
}
