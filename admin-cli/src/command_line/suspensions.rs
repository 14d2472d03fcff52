//! The arguments of `quoratectl suspensions add`.

use crate::duration;
use clap::{Args, builder::NonEmptyStringValueParser};
use std::time::Duration;

/// `suspensions add`.
#[derive(Args, Debug)]
#[command(group = clap::ArgGroup::new("caller").required(true))]
pub struct AddSuspension {
    /// Suspend this consumer, whatever its credential.
    #[arg(long, group = "caller", value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub consumer: Option<String>,
    /// Suspend the clients with this address, or in this network, such as 192.0.2.0/24.
    #[arg(long, group = "caller", value_name = "NETWORK", value_parser = NonEmptyStringValueParser::new())]
    pub ip: Option<String>,
    /// How long the suspension lasts: at most 31d.
    #[arg(long = "for", value_name = "DURATION", value_parser = duration::parse_positive)]
    pub lasts: Duration,
    /// Why, for other operators and the audit log. Callers do not see it.
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    pub reason: String,
}
