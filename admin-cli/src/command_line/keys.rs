//! The subcommands of `keys`.

use crate::duration;
use clap::{Args, Subcommand, ValueEnum};
use std::path::PathBuf;
use std::time::Duration;

/// The state of a key.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum KeyStateArg {
    /// The key is valid.
    Active,
    /// The key has expired.
    Expired,
    /// The key is rejected until it is resumed.
    Paused,
    /// The key was revoked.
    Revoked,
    /// The key is valid, and so is its previous secret.
    Rotating,
}

/// `keys`.
#[derive(Debug, Subcommand)]
pub enum KeysVerb {
    /// Create a key and print it. The key is shown only once.
    Create {
        /// Consumer that owns the key.
        #[arg(long)]
        consumer: String,
        /// Display name of the key.
        #[arg(long, default_value = "", hide_default_value = true)]
        name: String,
        /// Create an HTTP Basic password for this user name instead of a key, for clients that support nothing else.
        #[arg(long, value_name = "USER", conflicts_with = "name")]
        basic_user: Option<String>,
        /// Read the password from standard input. By default the cluster generates one.
        #[arg(long, requires = "basic_user")]
        password_stdin: bool,
        /// Scopes granted to the key.
        #[arg(long, value_delimiter = ',', value_name = "SCOPE,…")]
        scopes: Vec<String>,
        /// Lifetime of the key. Defaults to `never`: the key does not expire.
        #[arg(long, value_parser = duration::parse_expiry, value_name = "DURATION")]
        expires: Option<Duration>,
        /// Print only the key to standard output, and the rest to standard error.
        #[arg(short, long, conflicts_with = "password_stdin")]
        quiet: bool,
    },
    /// List keys.
    List {
        /// List only this consumer's keys.
        #[arg(long, default_value = "", hide_default_value = true)]
        consumer: String,
        /// List only keys in this state.
        #[arg(long, value_enum)]
        state: Option<KeyStateArg>,
        /// List only keys that have existed for this long without a use, such as 90d. Every node must respond.
        #[arg(long, value_parser = duration::parse_positive, value_name = "DURATION")]
        unused_for: Option<Duration>,
        /// Maximum number of keys to list.
        #[arg(long, value_name = "N")]
        limit: Option<usize>,
    },
    /// Show the details of a key.
    Show {
        /// Key ID, or the full key.
        id: String,
    },
    /// Rotate a key's secret. The new secret is shown only once.
    Rotate(RotateKey),
    /// Rotate and extend all keys that expire soon, and print the new secrets. Intended for scheduled jobs.
    Renew(RenewKeys),
    /// Change a key's name or scopes. Its secret stays the same.
    Update(UpdateKey),
    /// Reject a key on every node until it is resumed.
    Pause {
        /// Key ID, or the full key.
        id: String,
    },
    /// Accept a paused key again.
    Resume {
        /// Key ID, or the full key.
        id: String,
    },
    /// Revoke a key on every node.
    Revoke {
        /// Key ID, or the full key.
        id: String,
    },
    /// Import keys by their SHA-256 hashes, or create passwords for a list of users.
    Import {
        /// CSV file with the header sha256,consumer,name,scopes,expires (scopes separated by spaces), or JSON lines.
        /// Use `-` for standard input. With the header basic_user,consumer, each user gets a new password, which is
        /// shown only once. The output of `keys export` is accepted too.
        file: PathBuf,
    },
    /// Print the hashes of the valid and paused keys as JSON lines, for `keys import` in another cluster. Passwords are
    /// left out.
    Export {
        /// Export only this consumer's keys.
        #[arg(long, default_value = "", hide_default_value = true)]
        consumer: String,
    },
}

/// `keys rotate`.
#[derive(Args, Debug)]
pub struct RotateKey {
    /// Key ID, or the full key.
    pub id: String,
    /// How long the old secret stays valid. 0s retires it immediately.
    #[arg(long, value_parser = duration::parse, value_name = "DURATION", required_unless_present = "finish")]
    pub overlap: Option<Duration>,
    /// Lifetime of the new secret. By default the key keeps its current expiry.
    #[arg(long, value_parser = duration::parse_positive, value_name = "DURATION")]
    pub expires: Option<Duration>,
    /// For a password, read the new one from standard input. By default the cluster generates one.
    #[arg(long)]
    pub password_stdin: bool,
    /// Retire the old secret now, if no node has seen it recently. Does not create a new secret.
    #[arg(long, conflicts_with_all = ["overlap", "expires", "password_stdin"])]
    pub finish: bool,
    /// How long the old secret must have been unused. 0s retires it regardless of use.
    #[arg(long, value_parser = duration::parse, value_name = "DURATION", default_value = "1d", requires = "finish")]
    pub unused_for: Duration,
    /// Print only the key to standard output, and the rest to standard error.
    #[arg(short, long, conflicts_with_all = ["finish", "password_stdin"])]
    pub quiet: bool,
}

/// `keys update`.
#[derive(Args, Debug)]
#[command(group = clap::ArgGroup::new("change").required(true).multiple(true))]
pub struct UpdateKey {
    /// Key ID, or the full key.
    pub id: String,
    /// New display name. An empty one removes the name.
    #[arg(long, group = "change")]
    pub name: Option<String>,
    /// Scopes that replace all of the key's. Losing one ends the key's requests in flight.
    #[arg(long, group = "change", value_delimiter = ',', value_name = "SCOPE,…")]
    pub scopes: Option<Vec<String>>,
    /// Remove all scopes.
    #[arg(long, group = "change", conflicts_with = "scopes")]
    pub no_scopes: bool,
}

/// `keys renew`.
#[derive(Args, Debug)]
pub struct RenewKeys {
    /// Renew keys that expire within this duration. The old secrets stay valid until their original expiry.
    #[arg(long, value_parser = duration::parse_positive, value_name = "DURATION")]
    pub ending_within: Duration,
    /// Lifetime of the new secrets.
    #[arg(long, value_parser = duration::parse_positive, value_name = "DURATION")]
    pub expires: Duration,
    /// Renew only this consumer's keys.
    #[arg(long, default_value = "", hide_default_value = true)]
    pub consumer: String,
}
