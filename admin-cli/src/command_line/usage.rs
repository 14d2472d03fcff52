//! The subcommands of `usage`.

use clap::{Args, Subcommand, builder::NonEmptyStringValueParser};

/// `usage`.
#[derive(Debug, Subcommand)]
pub enum UsageVerb {
    /// List the usage records after a cursor, and print the next cursor.
    Records(RecordsQuery),
    /// Append a correction of a record. The record itself never changes.
    Correct(CorrectRecord),
}

/// `usage records`.
#[derive(Args, Debug)]
pub struct RecordsQuery {
    /// Cursor that the last run printed. Without it, or if it is empty, start at the oldest record that is kept.
    #[arg(long, value_name = "CURSOR")]
    pub after: Option<String>,
    /// List only the records of this quota, which may have been deleted. Keep one cursor for each quota.
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub limit: Option<String>,
    /// Print CSV, whatever the output format. The cursor goes to standard error.
    #[arg(long)]
    pub csv: bool,
}

/// `usage correct`.
#[derive(Args, Debug)]
pub struct CorrectRecord {
    /// ID of the record.
    pub record: String,
    /// Number to add to the record's use. A negative one takes off overage first, then credit, which is returned.
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    pub by: i64,
    /// ID of the correction, such as a ticket number. Repeating the correction with this ID changes nothing.
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    pub id: String,
    /// Reason, which the correction and the audit log show.
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    pub reason: String,
}
