//! The subcommands of `requests`.

use clap::{Subcommand, builder::NonEmptyStringValueParser, value_parser};

/// `requests`.
#[derive(Debug, Subcommand)]
pub enum RequestsVerb {
    /// Show why a recent request failed or was slow, and the remedy. Asks every node, and needs no majority.
    Show {
        /// The response's `X-Request-Id`.
        request_id: String,
        /// Show only this consumer's requests, if several clients have sent the same ID.
        #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
        consumer: Option<String>,
    },
    /// List the most recent requests that were rejected or failed, on all nodes.
    List {
        /// List only requests to this route.
        #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
        route: Option<String>,
        /// List only this consumer's requests.
        #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
        consumer: Option<String>,
        /// List the requests that succeeded but took a second or more, in place of those that failed.
        #[arg(long)]
        slow: bool,
        /// Maximum number of requests, up to 500.
        #[arg(long, value_name = "N", default_value_t = 50, value_parser = value_parser!(u32).range(1..=500))]
        limit: u32,
    },
}
