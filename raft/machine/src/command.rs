//! What can be asked of the replicated state. A variant, once released, never changes its shape: bincode numbers
//! variants and fields by position, so new commands are added at the end and a changed one is a new one.

use crate::{
    allowance::Acquire,
    authority::Phase,
    bucket::Terms,
    key::{ImportedKey, KeyId, SecretHash},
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
use std::{collections::BTreeSet, fmt, sync::Arc};

/// One log entry: what the leader gathered, and the instant it stamped on it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Stamped by the leader after the last proposal and the last report arrived.
    pub at: At,
    /// How long the allowances last that this entry grants.
    pub terms: Terms,
    /// Applied in order, each on its own: one that is refused does not touch the others.
    pub proposals: Vec<Proposal>,
    /// What nodes report and want of the limits: served together, after the proposals.
    pub acquires: Vec<Acquire>,
}

/// One command, and the actor that proposes it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal {
    /// Kept over retries.
    pub request: RequestId,
    /// Who wants it. The node that took the request has authenticated them.
    pub actor: Actor,
    /// What they want.
    pub command: Command,
}

/// Who wants something done.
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
    /// As the audit log names it. Its digests cover this text, so it never changes.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Operator(name) => write!(f, "{name}"),
            Self::Node(id) => write!(f, "node-{id}"),
            Self::Bootstrap => f.write_str("bootstrap"),
        }
    }
}

/// What an edit expects to find.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Precondition {
    /// Anything.
    Any,
    /// That the thing was last changed at this revision.
    Revision(u64),
}

/// A command. Everything random or secret has been made and hashed by the node that took the request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// The first entry of a cluster. Refused once there is one.
    Initialize(Box<Initialize>),
    /// A whole resource file, or one edit of it: all of it or nothing.
    ApplyResources {
        /// The [`crate::Registry::resources_revision`] that the changes were validated against.
        validated_against: u64,
        /// The edits.
        changes: Vec<Change>,
    },
    /// Enables or disables a consumer.
    SetConsumerEnabled {
        /// Which.
        name: Name,
        /// What it shall be.
        enabled: bool,
        /// What the operator expects.
        precondition: Precondition,
    },
    /// Makes an API key.
    CreateKey {
        /// Random.
        id: KeyId,
        /// Whose; it must exist.
        consumer: Name,
        /// For people.
        label: Option<String>,
        /// For policies.
        scopes: BTreeSet<Name>,
        /// SHA-256 of the secret.
        hash: SecretHash,
        /// When it ends.
        not_after: Option<Wall>,
    },
    /// Gives a key a new secret; the one before stays valid for a while.
    RotateKey {
        /// Which.
        id: KeyId,
        /// SHA-256 of the new secret.
        hash: SecretHash,
        /// How long the one before stays valid, in milliseconds.
        overlap_ms: u64,
        /// The end of the new secret; `None` keeps the key's end.
        not_after: Option<Wall>,
        /// What the operator expects.
        precondition: Precondition,
    },
    /// Refuses a key for good.
    RevokeKey {
        /// Which.
        id: KeyId,
        /// What the operator expects.
        precondition: Precondition,
    },
    /// Takes in keys as hashes: all or nothing.
    ImportKeys(Vec<ImportedKey>),
    /// Names a new operator.
    CreateOperator {
        /// Unique, revoked ones included.
        name: Name,
        /// What it may do.
        role: Role,
        /// SHA-256 of the DER of its certificate.
        certificate_sha256: [u8; 32],
        /// When the certificate ends.
        not_after: Wall,
    },
    /// Takes an operator's access. The last admin cannot be revoked.
    RevokeOperator {
        /// Which.
        name: Name,
    },
    /// Makes a join token.
    CreateJoinToken(TokenSpec),
    /// Uses a join token: the newcomer becomes a member and gets its number.
    AdmitMember {
        /// The public key of the token with which it signed.
        token: [u8; 32],
        /// What it tells of itself.
        spec: MemberSpec,
        /// See [`crate::member::Member::public_key`].
        public_key: Vec<u8>,
        /// It never votes unless promoted, whatever the token allows.
        learner: bool,
    },
    /// What a member tells of itself has changed.
    UpdateMember {
        /// Which.
        id: NodeId,
        /// What it is now.
        spec: MemberSpec,
    },
    /// Changes what the operator wants of a member.
    SetStanding {
        /// Which.
        id: NodeId,
        /// What is wanted. [`MemberStanding::Leaving`] is final.
        standing: MemberStanding,
    },
    /// Forgets a member that was leaving and can hold no lease any more.
    ForgetMember {
        /// Which.
        id: NodeId,
    },
    /// Changes cluster settings.
    PutSettings {
        /// The new ones, whole.
        settings: Settings,
        /// What the operator expects of the settings' revision.
        precondition: Precondition,
    },
    /// Raises the behaviour of `apply`; every member must support it.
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
    /// Moves an authority on: `Active` makes it the signing one (the one before is retiring), `Retiring` is not asked
    /// for by itself.
    SetAuthorityPhase {
        /// Which.
        sha256: [u8; 32],
        /// Where it shall stand.
        phase: Phase,
    },
    /// Trusts a retiring (or incoming) authority no more.
    RemoveAuthority {
        /// Which.
        sha256: [u8; 32],
    },
    /// Changes nothing: shows that a leader can commit.
    Nothing,
    /// Brings some of the edits of a resource file that are too many for one entry. Changes nothing yet.
    StageChanges {
        /// Which stage: random, the same for all parts.
        stage: u128,
        /// Which part, from 0.
        part: u32,
        /// The edits.
        changes: Vec<Change>,
    },
    /// Applies everything that was staged: all of it or nothing.
    ApplyStaged {
        /// As [`Command::ApplyResources`] has it.
        validated_against: u64,
        /// Which stage.
        stage: u128,
        /// How many parts it has.
        parts: u32,
    },
    /// Makes a new cluster of the state of an old one, which comes from a backup. Applied before the new cluster runs.
    Restore(Box<Restore>),
    /// Stores the keys of an issuer, as the leader has fetched and filtered them.
    PutKeySet {
        /// The name of the issuer's document; it must exist.
        issuer: Name,
        /// See [`crate::key_set::StoredKeySet::source`].
        source: Arc<str>,
        /// See [`crate::key_set::StoredKeySet::keys`].
        #[serde(with = "crate::octets")]
        keys: Arc<[u8]>,
    },
    /// Revokes tokens or a client certificate of others.
    Revoke {
        /// What.
        what: Revoked,
        /// For tokens of an issuer or subject: issued before which instant. Now, if it is not given.
        issued_before: Option<Wall>,
        /// For one token or certificate: when it ends by itself, if that is known.
        ends: Option<Wall>,
    },
    /// Ends a node's tenancy, whose process can hold no lease any more, and with it all standing shares of the node.
    EndTenancy {
        /// Whose.
        node: NodeId,
        /// Which: one that has ended already is left alone.
        number: u32,
    },
    /// Gives an operator another certificate. Those before stay good until they end: see [`crate::operator::Operator::replaced`].
    /// Only the operator itself may ask for it, and only above [`crate::RENEWAL_LEVEL`].
    RenewOperator {
        /// Which.
        name: Name,
        /// SHA-256 of the certificate with which it asks. The node that took the request has seen it.
        used: [u8; 32],
        /// SHA-256 of the DER of the new certificate.
        certificate_sha256: [u8; 32],
        /// When the new certificate ends. The node that signed it has made it last as long as the one before.
        not_after: Wall,
    },
    /// Stores a secret, which the node that took the request has sealed. Only from [`crate::SECRETS_LEVEL`] on.
    SetSecret {
        /// Which.
        name: Name,
        /// See [`crate::secret::StoredSecret::key`].
        key: SealingKeyId,
        /// See [`crate::secret::StoredSecret::sealed`].
        #[serde(with = "crate::octets")]
        sealed: Arc<[u8]>,
        /// What the operator expects.
        precondition: Precondition,
    },
    /// Deletes a secret to which no resource refers.
    DeleteSecret {
        /// Which.
        name: Name,
        /// The [`crate::Registry::resources_revision`] at which that was checked.
        validated_against: u64,
        /// What the operator expects.
        precondition: Precondition,
    },
    /// Makes nodes use no answer any more that they have stored until now. Only from [`crate::PURGES_LEVEL`] on.
    PurgeCache {
        /// Of which route.
        route: Name,
        /// Of which path, and what lies below it; all if it is not given.
        path: Option<Arc<str>>,
    },
    /// Ends a suspension before its time.
    LiftSuspension {
        /// See [`crate::suspension::Suspension::id`].
        id: u64,
    },
    /// Makes a key that is shown as a user name and a password. Only from [`crate::PASSWORDS_LEVEL`] on.
    CreatePassword {
        /// Random; the salt of the hash.
        id: KeyId,
        /// Whose; it must exist.
        consumer: Name,
        /// What it is shown with. No other key that is not revoked may have it.
        user: String,
        /// For policies.
        scopes: BTreeSet<Name>,
        /// Argon2id of the password.
        hash: SecretHash,
        /// When it ends.
        not_after: Option<Wall>,
    },
    /// Writes what one of the cluster's own tasks must remember. Only from [`crate::NOTES_LEVEL`] on.
    PutNote {
        /// Of which task.
        name: Name,
        /// See [`crate::note::StoredNote::bytes`].
        #[serde(with = "crate::octets")]
        bytes: Arc<[u8]>,
        /// What the task has read before; revision 0 if there was no note.
        precondition: Precondition,
    },
    /// An identity provider has named an operator to the node that proposes this, which has signed a certificate. Only from
    /// [`crate::LOGINS_LEVEL`] on.
    LogInOperator {
        /// Who.
        name: Name,
        /// What the provider's groups make of it.
        role: Role,
        /// SHA-256 of the DER of its certificate.
        certificate_sha256: [u8; 32],
        /// When the certificate ends.
        not_after: Wall,
    },
    /// Sends all requests of a split route back to where they went before. Only from [`crate::SPLIT_RETURNS_LEVEL`] on.
    ReturnSplit {
        /// Which.
        route: Name,
        /// Of its document, as it was judged.
        revision: u64,
        /// Why.
        evidence: SplitEvidence,
    },
    /// Makes a join token for a pool: nodes that never vote, and that leave the cluster when they stop. Only from
    /// [`crate::POOLS_LEVEL`] on.
    CreatePoolToken {
        /// What it is good for.
        spec: TokenSpec,
        /// How many members the pool has at most.
        nodes_max: u32,
    },
    /// Takes a join token back. Only from [`crate::POOLS_LEVEL`] on.
    RevokeJoinToken {
        /// Its public key.
        token: [u8; 32],
    },
    /// Replaces the [canary key](crate::Registry::canary). Only from [`crate::CANARY_LEVEL`] on.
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
}

/// What makes a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Initialize {
    /// Random, for life.
    pub cluster: [u8; 16],
    /// The level at which the cluster starts.
    pub feature_level: u32,
    /// The first settings.
    pub settings: Settings,
    /// SHA-256 of the DER of the first authority's certificate.
    pub authority_sha256: [u8; 32],
    /// The first authority's certificate.
    pub authority_pem: String,
    /// The first member, which gets number 1.
    pub member: MemberSpec,
    /// See [`crate::member::Member::public_key`].
    pub public_key: Vec<u8>,
    /// The first operator, an admin.
    pub operator: Name,
    /// SHA-256 of the DER of the first operator's certificate.
    pub operator_certificate_sha256: [u8; 32],
    /// When that certificate ends.
    pub operator_not_after: Wall,
    /// The first join token.
    pub join_token: TokenSpec,
}

/// What makes a new cluster of an old one's state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restore {
    /// What the new cluster begins with. Its members, authorities and join tokens are all that there are; an operator of
    /// the same name is replaced.
    pub first: Initialize,
    /// Whether quotas count as used up until their present windows end: what was used since the backup is not known.
    pub quotas_are_spent: bool,
}

impl Precondition {
    /// Refuses an edit of a thing that is not at the revision that the client expects.
    pub(crate) fn check(self, object: ObjectKind, actual: u64) -> Result<(), ProposalRejection> {
        match self {
            Self::Revision(expected) if expected != actual => {
                Err(ProposalRejection::Conflict { object, expected, actual })
            }
            Self::Any | Self::Revision(_) => Ok(()),
        }
    }
}

impl Command {
    /// The least role of an operator that may ask for it.
    #[must_use]
    pub const fn role_needed(&self) -> Role {
        match self {
            Self::ApplyResources { .. }
            | Self::StageChanges { .. }
            | Self::ApplyStaged { .. }
            | Self::SetConsumerEnabled { .. }
            | Self::CreateKey { .. }
            | Self::CreatePassword { .. }
            | Self::RotateKey { .. }
            | Self::RevokeKey { .. }
            | Self::ImportKeys(_)
            | Self::SetSecret { .. }
            | Self::DeleteSecret { .. }
            | Self::PurgeCache { .. }
            | Self::LiftSuspension { .. }
            | Self::Revoke { .. } => Role::Operator,
            Self::Initialize(_)
            | Self::CreateOperator { .. }
            | Self::CreateJoinToken(_)
            | Self::CreatePoolToken { .. }
            | Self::RevokeJoinToken { .. }
            | Self::AdmitMember { .. }
            | Self::UpdateMember { .. }
            | Self::SetStanding { .. }
            | Self::ForgetMember { .. }
            | Self::PutSettings { .. }
            | Self::RaiseFeatureLevel { .. }
            | Self::LogInOperator { .. }
            | Self::Restore(_)
            | Self::PutKeySet { .. }
            | Self::EndTenancy { .. }
            | Self::PutNote { .. }
            | Self::ReturnSplit { .. }
            | Self::IssueCanary { .. }
            | Self::RevokeCanary { .. }
            | Self::Nothing => Role::Admin,
            // Operators with this role are there from `LOGINS_LEVEL` on; before, only admins reach it.
            Self::RevokeOperator { .. }
            | Self::AddAuthority { .. }
            | Self::SetAuthorityPhase { .. }
            | Self::RemoveAuthority { .. } => Role::Security,
            // For itself alone: see `operator::permit`.
            Self::RenewOperator { .. } => Role::Viewer,
        }
    }

    /// Whether a node may ask for it on behalf of the cluster.
    #[must_use]
    pub const fn is_for_nodes(&self) -> bool {
        matches!(
            self,
            Self::AdmitMember { .. }
                | Self::UpdateMember { .. }
                | Self::SetStanding { .. }
                | Self::ForgetMember { .. }
                | Self::PutKeySet { .. }
                | Self::EndTenancy { .. }
                | Self::PutNote { .. }
                | Self::LogInOperator { .. }
                | Self::ReturnSplit { .. }
                | Self::IssueCanary { .. }
                | Self::RevokeCanary { .. }
                | Self::Nothing
        )
    }

    /// Whether only a node may ask for it: no operator can bring keys that an issuer does not have, or know that a process
    /// has lost its lease, what became of requests, or what the cluster's tasks have done.
    pub(crate) const fn is_for_nodes_alone(&self) -> bool {
        matches!(
            self,
            Self::PutKeySet { .. }
                | Self::EndTenancy { .. }
                | Self::PutNote { .. }
                | Self::LogInOperator { .. }
                | Self::ReturnSplit { .. }
                | Self::IssueCanary { .. }
                | Self::RevokeCanary { .. }
        )
    }

    /// Whether it takes away something for good, so that doing it twice is doing it once.
    pub(crate) const fn is_final(&self) -> bool {
        matches!(self, Self::RevokeKey { .. } | Self::RevokeOperator { .. } | Self::Revoke { .. })
    }

    /// As the audit log and metrics name it: `object.verb`.
    #[must_use]
    pub const fn action(&self) -> &'static str {
        match self {
            Self::Initialize(_) => "cluster.initialize",
            Self::ApplyResources { .. } | Self::ApplyStaged { .. } => "resources.apply",
            Self::StageChanges { .. } => "resources.stage",
            Self::SetConsumerEnabled { enabled: true, .. } => "consumer.enable",
            Self::SetConsumerEnabled { enabled: false, .. } => "consumer.disable",
            Self::CreateKey { .. } | Self::CreatePassword { .. } => "key.create",
            Self::RotateKey { .. } => "key.rotate",
            Self::RevokeKey { .. } => "key.revoke",
            Self::ImportKeys(_) => "key.import",
            Self::CreateOperator { .. } => "operator.create",
            Self::RevokeOperator { .. } => "operator.revoke",
            Self::RenewOperator { .. } => "operator.renew",
            Self::CreateJoinToken(_) | Self::CreatePoolToken { .. } => "join_token.create",
            Self::RevokeJoinToken { .. } => "join_token.revoke",
            Self::AdmitMember { .. } => "member.admit",
            Self::UpdateMember { .. } => "member.update",
            Self::SetStanding { standing: MemberStanding::Eligible, .. } => "member.promote",
            Self::SetStanding { standing: MemberStanding::Learner, .. } => "member.demote",
            Self::SetStanding { standing: MemberStanding::Leaving, .. } => "member.remove",
            Self::ForgetMember { .. } => "member.forget",
            Self::PutSettings { .. } => "settings.put",
            Self::RaiseFeatureLevel { .. } => "cluster.finalize_upgrade",
            Self::AddAuthority { .. } => "authority.add",
            Self::SetAuthorityPhase { .. } => "authority.set_phase",
            Self::RemoveAuthority { .. } => "authority.remove",
            Self::Nothing => "nothing",
            Self::Restore(_) => "cluster.restore",
            Self::PutKeySet { .. } => "issuer.keys",
            Self::Revoke { what: Revoked::Certificate(_), .. } => "certificate.revoke",
            Self::Revoke { .. } => "token.revoke",
            Self::EndTenancy { .. } => "tenancy.end",
            Self::SetSecret { .. } => "secret.set",
            Self::DeleteSecret { .. } => "secret.delete",
            Self::PurgeCache { .. } => "cache.purge",
            Self::LiftSuspension { .. } => "suspension.lift",
            Self::PutNote { .. } => "note.put",
            Self::LogInOperator { .. } => "operator.log_in",
            Self::ReturnSplit { .. } => "split.return",
            Self::IssueCanary { .. } => "canary.issue",
            Self::RevokeCanary { .. } => "canary.revoke",
        }
    }
}
