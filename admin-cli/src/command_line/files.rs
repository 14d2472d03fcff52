//! The commands that read resource files: `apply`, `diff` and `validate`.

use crate::duration;
use clap::Args;
use std::path::PathBuf;
use std::time::Duration;

/// After a longer time, traffic is no longer comparable with that before the change.
const WATCH_MAX: Duration = Duration::from_secs(60 * 60);

/// The resource files that a command reads.
#[derive(Args, Debug)]
pub struct ResourceFiles {
    /// Resource file (YAML or JSON), a folder of resource files, or `-` for standard input. Multiple files are read as
    /// one.
    #[arg(short, long = "file", value_name = "FILE|FOLDER", required = true)]
    pub files: Vec<PathBuf>,
    #[command(flatten)]
    pub variables: VariableArgs,
}

/// The variables of resource files.
#[derive(Args, Debug)]
pub struct VariableArgs {
    /// Fill ${NAME} in the values of the files. Repeat it for several variables.
    #[arg(long = "var", value_name = "NAME=VALUE")]
    pub variables: Vec<String>,
    /// Read variables from a file with NAME=VALUE on each line. --var and later files override it.
    #[arg(long = "var-file", value_name = "FILE")]
    pub variable_files: Vec<PathBuf>,
}

/// On whose behalf resource files are applied.
#[derive(Args, Debug)]
pub struct OwnerArgs {
    /// Record this name as the owner of the files' resources. Changing a resource of another owner fails. An owner
    /// prevents accidents, and restricts no operator.
    #[arg(long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub owner: Option<String>,
    /// Take over the resources in the files that have another owner. Without --owner, they then have none.
    #[arg(long)]
    pub take_over: bool,
}

/// `apply`.
#[derive(Args, Debug)]
pub struct Apply {
    /// The resource files.
    #[command(flatten)]
    pub files: ResourceFiles,
    /// The owner.
    #[command(flatten)]
    pub owner: OwnerArgs,
    /// Delete the owner's resources that are not in the files; without --owner, those that have no owner. Deleting more
    /// than half of them, of their routes or of their keys requires --yes or confirmation on a terminal. So does
    /// deleting a consumer that has a valid key.
    #[arg(long)]
    pub prune: bool,
    /// Show the changes without applying them, like `diff`.
    #[arg(long)]
    pub dry_run: bool,
    /// Describe the change in the history and the audit log, for example with a commit's id and subject.
    #[arg(short, long, value_name = "TEXT")]
    pub message: Option<String>,
    /// Watch the traffic that the change touches for this long. If clearly more of it fails or is rejected than before,
    /// roll the change back and exit with 1.
    #[arg(long, value_parser = watch_time, value_name = "DURATION", conflicts_with = "dry_run")]
    pub watch: Option<Duration>,
}

/// `diff`.
#[derive(Args, Debug)]
pub struct Diff {
    /// The resource files.
    #[command(flatten)]
    pub files: ResourceFiles,
    /// The owner.
    #[command(flatten)]
    pub owner: OwnerArgs,
    /// Include the deletions that `apply --prune` would make.
    #[arg(long)]
    pub prune: bool,
    /// Exit with 1 if there are differences. Errors that would exit with 1 then exit with 2.
    #[arg(long)]
    pub exit_code: bool,
    /// Print a pull request comment in Markdown, with the warnings.
    #[arg(long)]
    pub markdown: bool,
}

/// `validate`.
#[derive(Args, Debug)]
pub struct Validate {
    /// The resource files.
    #[command(flatten)]
    pub files: ResourceFiles,
}

fn watch_time(text: &str) -> Result<Duration, String> {
    let time = duration::parse_positive(text).map_err(|error| error.to_string())?;
    if time > WATCH_MAX { Err("the maximum is 1h".to_owned()) } else { Ok(time) }
}
