//! The subcommands of `requests`.

use crate::moment;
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
        /// List only requests with these statuses or classes, such as 504 or 5xx,429.
        #[arg(long, value_name = "STATUS", value_delimiter = ',', value_parser = status)]
        status: Vec<String>,
        /// List only requests that began at or after this time, such as 2h or 2026-01-31T14:00:00Z.
        #[arg(long, value_name = "TIME", value_parser = moment::parse_since)]
        since: Option<u64>,
        /// List only requests that began before this time, or up to the end of this minute or day, such as 14:30.
        #[arg(long, value_name = "TIME")]
        until: Option<String>,
        /// Count all recorded requests by route, status, reason and limit, in place of listing the latest.
        #[arg(long, conflicts_with = "limit")]
        summary: bool,
        /// List the requests that succeeded but took a second or more, in place of those that failed.
        #[arg(long)]
        slow: bool,
        /// Maximum number of requests, up to 500. If more match, each caller gets an equal share.
        #[arg(long, value_name = "N", default_value_t = 50, value_parser = value_parser!(u32).range(1..=500))]
        limit: u32,
    },
}

fn status(text: &str) -> Result<String, String> {
    let is_one = proto::failures::parse_statuses(text).is_ok_and(|statuses| statuses.len() == 1);
    is_one.then(|| text.to_owned()).ok_or_else(|| "give a status such as 504, or a class such as 5xx".to_owned())
}
