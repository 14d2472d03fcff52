//! The replicated state of a Quorate cluster, and the rules by which it changes.
//!
//! Everything here is a plain value: [`State::apply`] takes the cluster's time and a [`Proposal`] and returns an
//! [`Outcome`]. It depends on nothing else, so every node that applies the same log holds the same state, in this
//! release and the next. This crate deliberately has no I/O, clock, randomness, logging, floating point or hash map:
//! ids, hashes of secrets and the time arrive inside the command.
//!
//! A failure caused by the command (a name already taken, a stale revision) is an [`Outcome`]. Failures specific to one
//! machine cannot occur here.

pub mod adjustment;
pub mod allowance;
mod apply;
pub mod audit;
pub mod authority;
pub mod billing_record;
pub mod bucket;
mod canary;
pub mod cap;
mod cluster;
pub mod command;
pub mod consumer;
pub mod history;
pub mod invariant;
pub mod isolation;
pub mod key;
pub mod key_set;
pub mod limit;
pub mod member;
pub mod name;
pub mod note;
mod octets;
pub mod operator;
pub mod outcome;
pub mod owner;
pub mod plan;
pub mod provisioner;
pub mod purge;
pub mod record;
pub mod registry;
pub mod request;
pub mod resource;
pub mod revocation;
pub mod secret;
pub mod settings;
pub mod split_return;
pub mod stage;
pub mod state;
pub mod suspension;
mod text;
pub mod time;
pub mod token;
pub mod tree;
pub mod usage;
pub mod view;

pub use command::{Actor, Command, Entry, Proposal};
pub use name::Name;
pub use outcome::{Applied, Outcome, ProposalRejection};
pub use record::{Record, RecordKey};
pub use registry::Registry;
pub use request::RequestId;
pub use state::{Effects, State};
pub use time::{At, Tick, Wall};
pub use view::View;

/// The highest feature level (version of [`State::apply`]) that this release supports. A cluster uses it once every
/// member supports it and an operator has raised the cluster's level.
pub const FEATURE_LEVEL_MAX: u32 = 15;

/// The feature level that adds standing shares of limits.
pub const SHARES_LEVEL: u32 = 2;

/// The feature level that lets operators renew their certificates.
pub const RENEWAL_LEVEL: u32 = 3;

/// The feature level that adds sealed secrets.
pub const SECRETS_LEVEL: u32 = 4;

/// The feature level that adds documents of [`resource::Kind::Schema`].
pub const SCHEMAS_LEVEL: u32 = 5;

/// The feature level that adds documents of [`resource::Kind::Api`].
pub const APIS_LEVEL: u32 = 6;

/// The feature level that lets nodes keep tokens for calls in flight past an allowance's expiry:
/// [`bucket::Spent::hold`].
pub const HOLDS_LEVEL: u32 = 7;

/// The feature level that adds purging of cached responses.
pub const PURGES_LEVEL: u32 = 7;

/// The feature level that adds suspension of callers by documents of [`resource::Kind::Suspension`].
pub const SUSPENSIONS_LEVEL: u32 = 7;

/// The feature level that adds keys presented as a user name and password.
pub const PASSWORDS_LEVEL: u32 = 7;

/// The feature level that lets nodes eligible to vote set the cluster's own secrets: its token signing keys.
pub const SIGNING_LEVEL: u32 = 8;

/// The feature level that restricts callers to the routes of their environment.
pub const ENVIRONMENTS_LEVEL: u32 = 8;

/// The feature level that adds operator login through an identity provider, and [`operator::Role::Security`].
pub const LOGINS_LEVEL: u32 = 8;

/// The feature level that adds notes of the cluster's internal tasks.
pub const NOTES_LEVEL: u32 = 8;

/// The feature level that adds documents of [`resource::Kind::Certificate`].
pub const CERTIFICATES_LEVEL: u32 = 8;

/// The feature level that adds rollback of splits: [`split_return`].
pub const SPLIT_RETURNS_LEVEL: u32 = 8;

/// The feature level that makes the audit log a hash chain: [`audit`].
pub const AUDIT_CHAIN_LEVEL: u32 = 9;

/// The feature level that keeps past versions of resources: [`history`].
pub const HISTORY_LEVEL: u32 = 9;

/// The feature level that adds join tokens for pools of nodes, which leave the cluster when they stop.
pub const POOLS_LEVEL: u32 = 9;

/// The feature level that adds the canary key: [`Registry::canary`].
pub const CANARY_LEVEL: u32 = 10;

/// The feature level that keeps revocations of tokens past [`cap::TOKEN_LIFE_MAX_MS`]: [`revocation`].
pub const LASTING_REVOCATIONS_LEVEL: u32 = 12;
