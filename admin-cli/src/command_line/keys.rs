//! The subcommands of `keys`.

use crate::duration;
use clap::{Args, Subcommand, ValueEnum};
use std::path::PathBuf;
use std::time::Duration;

/// What a key may be.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum KeyStateArg {
    /// It is good.
    Active,
    /// Its time is over.
    Expired,
    /// It was revoked.
    Revoked,
    /// It is good, and so is its secret before.
    Rotating,
}

/// `keys`.
#[derive(Debug, Subcommand)]
pub enum KeysVerb {
    /// Makes a key and prints it, once.
    Create {
        /// Whose it is.
        #[arg(long)]
        consumer: String,
        /// What people call it.
        #[arg(long, default_value = "", hide_default_value = true)]
        name: String,
        /// Make a password instead, for clients that can only show a user name and a password (HTTP Basic).
        #[arg(long, value_name = "USER", conflicts_with = "name")]
        basic_user: Option<String>,
        /// Take the password from standard input; without it the cluster makes one.
        #[arg(long, requires = "basic_user")]
        password_stdin: bool,
        /// What it may be used for.
        #[arg(long, value_delimiter = ',', value_name = "SCOPE,…")]
        scopes: Vec<String>,
        /// How long it lasts; `never` is the default.
        #[arg(long, value_parser = duration::parse_expiry, value_name = "DURATION")]
        expires: Option<Duration>,
    },
    /// All keys, or some.
    List {
        /// Of this consumer alone.
        #[arg(long, default_value = "", hide_default_value = true)]
        consumer: String,
        /// In this state alone.
        #[arg(long, value_enum)]
        state: Option<KeyStateArg>,
        /// At most so many.
        #[arg(long, value_name = "N")]
        limit: Option<usize>,
    },
    /// One key.
    Show {
        /// Its id, or the whole key.
        id: String,
    },
    /// Gives a key a new secret and prints it, once.
    Rotate(RotateKey),
    /// Gives each key that ends soon a new secret and a new end, and prints them: to be run by a schedule.
    Renew(RenewKeys),
    /// Refuses a key from now on, on every node.
    Revoke {
        /// Its id, or the whole key.
        id: String,
    },
    /// Takes over keys of which only the SHA-256 is known, or makes passwords for a list of users.
    Import {
        /// CSV with the header sha256,consumer,name,scopes,expires (scopes parted by blanks), or JSON lines; `-` is
        /// standard input. With the header basic_user,consumer each user gets a new password, which is printed once.
        file: PathBuf,
    },
}

/// `keys rotate`.
#[derive(Args, Debug)]
pub struct RotateKey {
    /// Its id, or the whole key.
    pub id: String,
    /// How long the secret before stays good; 0 ends it at once.
    #[arg(long, value_parser = duration::parse, value_name = "DURATION", required_unless_present = "finish")]
    pub overlap: Option<Duration>,
    /// How long the new secret lasts; without it the key ends when it would have.
    #[arg(long, value_parser = duration::parse_positive, value_name = "DURATION")]
    pub expires: Option<Duration>,
    /// Of a password: take the new one from standard input; without it the cluster makes one.
    #[arg(long)]
    pub password_stdin: bool,
    /// End the secret before now, if no node was shown it lately. Makes no new one.
    #[arg(long, conflicts_with_all = ["overlap", "expires", "password_stdin"])]
    pub finish: bool,
    /// How long it must not have been shown; 0 ends it whatever the nodes know.
    #[arg(long, value_parser = duration::parse, value_name = "DURATION", default_value = "1d", requires = "finish")]
    pub unused_for: Duration,
}

/// `keys renew`.
#[derive(Args, Debug)]
pub struct RenewKeys {
    /// Keys that end within this time. Until then the secrets before stay good.
    #[arg(long, value_parser = duration::parse_positive, value_name = "DURATION")]
    pub ending_within: Duration,
    /// How long the new secrets last.
    #[arg(long, value_parser = duration::parse_positive, value_name = "DURATION")]
    pub expires: Duration,
    /// Of this consumer alone.
    #[arg(long, default_value = "", hide_default_value = true)]
    pub consumer: String,
}
