//! The arguments of `history` and `rollback`.

use clap::Args;

/// `history`.
#[derive(Args, Debug)]
pub struct HistoryQuery {
    /// Show only resources of this kind, such as `route` or `consumer`.
    pub kind: Option<String>,
    /// Show only the resource with this name.
    pub name: Option<String>,
    /// Show every change of this revision.
    #[arg(long, conflicts_with_all = ["kind", "before", "limit", "brief"])]
    pub revision: Option<u64>,
    /// Show only revisions below this one.
    #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(u64).range(1..))]
    pub before: Option<u64>,
    /// Maximum number of revisions, up to 200.
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=200))]
    pub limit: u32,
    /// Show one line for each revision, without diffs.
    #[arg(long)]
    pub brief: bool,
    /// Leave out the changes of consumers that were signed up, and not applied from a file.
    #[arg(long, conflicts_with = "revision")]
    pub no_sign_ups: bool,
}

/// `rollback`.
#[derive(Args, Debug)]
pub struct Rollback {
    /// Revision to undo, as `history` lists it.
    pub revision: u64,
    /// Fail if the rollback would change a resource of an owner other than this one.
    #[arg(long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub owner: Option<String>,
    /// Show the changes, and who gains and loses access, without applying them.
    #[arg(long)]
    pub dry_run: bool,
}
