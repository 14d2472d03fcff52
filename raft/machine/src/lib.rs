//! The replicated state of a Quorate cluster, and the rules by which it changes.
//!
//! Everything here is a plain value: [`State::apply`] takes the cluster's time and a [`Proposal`] and gives an
//! [`Outcome`]. It depends on nothing else, so every node that applies the same log holds the same state, in this
//! release and the next. There is deliberately no I/O, clock, randomness, logging, floating point or hash map in this
//! crate: ids, hashes of secrets and the time arrive inside the command.
//!
//! A failure that follows from the command (a name that is taken, a stale revision) is an [`Outcome`]. A failure of
//! one machine cannot happen here.

pub mod allowance;
mod apply;
pub mod audit;
pub mod authority;
pub mod bucket;
mod canary;
pub mod cap;
mod cluster;
pub mod command;
pub mod consumer;
pub mod history;
pub mod invariant;
pub mod key;
pub mod key_set;
pub mod limit;
pub mod member;
pub mod name;
pub mod note;
mod octets;
pub mod operator;
pub mod outcome;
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

/// The newest behaviour of [`State::apply`] that this release knows. A cluster uses it once every member supports it
/// and an operator has raised the cluster's level.
pub const FEATURE_LEVEL_MAX: u32 = 10;

/// From this feature level on there are standing shares of limits.
pub const SHARES_LEVEL: u32 = 2;

/// From this feature level on operators renew their certificates.
pub const RENEWAL_LEVEL: u32 = 3;

/// From this feature level on the state holds sealed secrets.
pub const SECRETS_LEVEL: u32 = 4;

/// From this feature level on there are documents of [`resource::Kind::Schema`].
pub const SCHEMAS_LEVEL: u32 = 5;

/// From this feature level on there are documents of [`resource::Kind::Api`].
pub const APIS_LEVEL: u32 = 6;

/// From this feature level on nodes keep tokens for calls in flight beyond the end of an allowance: [`bucket::Spent::hold`].
pub const HOLDS_LEVEL: u32 = 7;

/// From this feature level on stored answers can be purged.
pub const PURGES_LEVEL: u32 = 7;

/// From this feature level on callers are suspended by documents of [`resource::Kind::Suspension`].
pub const SUSPENSIONS_LEVEL: u32 = 7;

/// From this feature level on there are keys that are shown as a user name and a password.
pub const PASSWORDS_LEVEL: u32 = 7;

/// From this feature level on nodes that may vote set secrets for the cluster itself: the keys with which it signs tokens.
pub const SIGNING_LEVEL: u32 = 8;

/// From this feature level on callers are kept to routes of their environment.
pub const ENVIRONMENTS_LEVEL: u32 = 8;

/// From this feature level on operators can log in through an identity provider, and there is [`operator::Role::Security`].
pub const LOGINS_LEVEL: u32 = 8;

/// From this feature level on the state holds notes of the cluster's own tasks.
pub const NOTES_LEVEL: u32 = 8;

/// From this feature level on there are documents of [`resource::Kind::Certificate`].
pub const CERTIFICATES_LEVEL: u32 = 8;

/// From this feature level on splits go back: [`split_return`].
pub const SPLIT_RETURNS_LEVEL: u32 = 8;

/// From this feature level on the audit log is a hash chain: [`audit`].
pub const AUDIT_CHAIN_LEVEL: u32 = 9;

/// From this feature level on the state knows what resources were: [`history`].
pub const HISTORY_LEVEL: u32 = 9;

/// From this feature level on there are join tokens for many nodes, which leave the cluster when they stop.
pub const POOLS_LEVEL: u32 = 9;

/// From this feature level on the cluster has a canary key: [`Registry::canary`].
pub const CANARY_LEVEL: u32 = 10;
