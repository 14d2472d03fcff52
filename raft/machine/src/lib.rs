//! The replicated state of a Quorate cluster, and the rules by which it changes.
//!
//! Everything here is a plain value: [`State::apply`] takes the cluster's time and a [`Proposal`] and returns an
//! [`Outcome`]. It depends on nothing else, so every node that applies the same log holds the same state, in this
//! release and the next. This crate deliberately has no I/O, clock, randomness, logging, floating point or hash map:
//! ids, hashes of secrets and the time arrive inside the command.
//!
//! A failure caused by the command (a name already taken, a stale revision) is an [`Outcome`]. Failures specific to one
//! machine cannot occur here.

pub mod address_set;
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
pub mod feature;
pub mod history;
pub mod invariant;
pub mod isolation;
pub mod key;
pub mod key_set;
pub mod lifetime;
pub mod limit;
pub mod limit_terms;
pub mod lineage;
pub mod manual_suspension;
pub mod member;
pub mod name;
pub mod note;
mod octets;
pub mod operator;
pub mod outcome;
pub mod owner;
pub mod plan;
pub mod profile;
pub mod provisioner;
pub mod purge;
pub mod record;
pub mod registry;
pub mod request;
pub mod resource;
pub mod revocation;
pub mod secret;
pub mod settings;
pub mod spare;
pub mod split_return;
pub mod stage;
pub mod state;
pub mod suspension;
pub mod team;
mod text;
pub mod time;
pub mod token;
pub mod tree;
pub mod usage;
pub mod usage_ledger;
pub mod view;

pub use command::{Actor, Command, Entry, Proposal};
pub use feature::{FEATURE_LEVEL_MAX, FEATURE_LEVEL_MIN, Feature};
pub use name::Name;
pub use outcome::{Applied, Outcome, ProposalRejection};
pub use record::{Record, RecordKey};
pub use registry::Registry;
pub use request::RequestId;
pub use state::{Effects, State};
pub use time::{At, Tick, Wall};
pub use view::View;
