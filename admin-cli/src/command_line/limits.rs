//! The subcommands of `limits`.

use super::ResourceVerb;
use crate::duration;
use clap::{ArgGroup, Args, Subcommand, builder::NonEmptyStringValueParser, value_parser};
use std::{str::FromStr, time::Duration};

/// `limits`.
#[derive(Debug, Subcommand)]
pub enum LimitsVerb {
    /// The subcommands that all resource kinds share.
    #[command(flatten)]
    Resource(ResourceVerb),
    /// Show the remaining amount of a limit for one subject, and how much each node holds.
    Usage(LimitUsage),
    /// Give one subject its own amount, which goes before its plan. What it has used stays counted.
    Override(LimitOverride),
    /// Add to one subject's quota for the current window, or to its credit.
    Grant(LimitGrant),
    /// Take back what is unspent of a grant or of credit, such as after a refund.
    TakeBack(LimitTakeBack),
    /// Make one subject's quota available again. Reports keep what was used.
    Reset {
        /// The quota and the subject.
        #[command(flatten)]
        bucket: LimitUsage,
        /// Reset only the tokens that crashed nodes left unconfirmed. Some may have been spent, so the quota can be
        /// exceeded by their number.
        #[arg(long)]
        unconfirmed: bool,
        /// Reset the unconfirmed tokens of every subject.
        #[arg(long, requires = "unconfirmed", conflicts_with_all = ["subject", "overflow"])]
        all_subjects: bool,
    },
    /// List what each subject has used of a quota in one window.
    Report(LimitReport),
}

/// A limit and one of its subjects.
#[derive(Args, Debug)]
pub struct LimitUsage {
    /// Name of the limit.
    pub name: String,
    /// Subject to look up: one value for each part of the limit's `per`, in order, separated by commas or given by
    /// repeating the option. For a key, give its ID or the full key (only the ID is sent). For a header, give its
    /// value, or an empty value for requests without the header.
    #[arg(long, value_name = "S", allow_hyphen_values = true)]
    pub subject: Vec<String>,
    /// Select the overflow bucket, which all subjects beyond `max_subjects` share.
    #[arg(long, conflicts_with = "subject")]
    pub overflow: bool,
}

/// `limits override`.
#[derive(Args, Debug)]
#[command(group(ArgGroup::new("amount").required(true).args(["quota", "rate", "in_flight", "remove", "show"])))]
pub struct LimitOverride {
    /// The limit and the subject.
    #[command(flatten)]
    pub bucket: LimitUsage,
    /// Quota with the limit's window, such as `5000/month`, or `unlimited`.
    #[arg(long, value_name = "Q")]
    pub quota: Option<String>,
    /// Rate such as `100/s`, or `unlimited`.
    #[arg(long, value_name = "R")]
    pub rate: Option<String>,
    /// Burst of the rate. The default is one second's worth.
    #[arg(long, value_name = "B", conflicts_with_all = ["quota", "in_flight", "remove"], value_parser = value_parser!(u64).range(1..))]
    pub burst: Option<u64>,
    /// Maximum number of requests at once, or `unlimited`.
    #[arg(long, value_name = "N")]
    pub in_flight: Option<InFlightAmount>,
    /// Remove the override.
    #[arg(long)]
    pub remove: bool,
    /// Show the override, and change nothing.
    #[arg(long, conflicts_with_all = ["burst", "lasts"])]
    pub show: bool,
    /// Let the override expire after this time, such as `7d`.
    #[arg(long = "for", value_name = "DURATION", conflicts_with = "remove", value_parser = duration::parse_positive)]
    pub lasts: Option<Duration>,
}

/// The places in an override of a limit on requests in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InFlightAmount {
    /// At least 1.
    Places(u64),
    /// No request is rejected.
    Unlimited,
}

impl FromStr for InFlightAmount {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.parse() {
            Ok(places @ 1..) => Ok(Self::Places(places)),
            _ if text == "unlimited" => Ok(Self::Unlimited),
            _ => Err("must be a whole number from 1, or unlimited"),
        }
    }
}

/// `limits grant`.
#[derive(Args, Debug)]
pub struct LimitGrant {
    /// The quota and the subject.
    #[command(flatten)]
    pub bucket: LimitUsage,
    /// Number of tokens to add.
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..))]
    pub amount: u64,
    /// ID of the grant, such as an order number. For 100 days, repeating the grant with this ID changes nothing.
    #[arg(long, value_name = "ORDER", value_parser = NonEmptyStringValueParser::new())]
    pub id: Option<String>,
    /// Add to the subject's credit, which outlives windows and is spent after the quota.
    #[arg(long)]
    pub credit: bool,
}

/// `limits take-back`.
#[derive(Args, Debug)]
pub struct LimitTakeBack {
    /// The quota and the subject.
    #[command(flatten)]
    pub bucket: LimitUsage,
    /// ID of the grant. It stays used, so repeating the grant adds nothing.
    #[arg(long, value_name = "ORDER", value_parser = NonEmptyStringValueParser::new())]
    pub id: String,
}

/// `limits report`.
#[derive(Args, Debug)]
pub struct LimitReport {
    /// Name of the quota. It may have been deleted.
    pub name: String,
    /// Each subject's `current` or `previous` window, `all` that are kept, or the one that contains a UTC date or an
    /// RFC 3339 time.
    #[arg(long, value_name = "current|previous|all|DATE", default_value = "current")]
    pub window: String,
    /// Report on this subject only, written as for `limits usage`. Its consumer or key may have been deleted.
    #[arg(long, value_name = "S", allow_hyphen_values = true)]
    pub subject: Vec<String>,
    /// Print CSV, whatever the output format.
    #[arg(long)]
    pub csv: bool,
}
