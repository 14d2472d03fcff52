//! `quorate import`: reads the configuration, writes the resource file and the key file, and reports on standard error
//! what has no equivalent.

mod secrets;

use crate::{
    ChartValues, ImportChoices, ImportSite, ImportSource, TEXT_BYTES_MAX, Translation,
    nginx::is_match,
    remark::{self, Remark},
    translate_with, variables,
};
use resources::Diagnostic;
use serde::Serialize;
use std::{
    collections::BTreeMap,
    fs::{self, File, OpenOptions},
    io::{self, Read, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};
use units::text_file;

/// Maximum files that one `include` may match.
const INCLUDED_MAX: usize = 1_000;
/// Maximum errors that are printed.
const PLACES_MAX: usize = 20;

/// `quorate import`.
#[derive(Clone, Debug, clap::Args)]
pub struct ImportOptions {
    /// Product or format to import from.
    #[arg(value_name = "PRODUCT")]
    pub source: ImportSource,
    /// Configuration file, or `-` for standard input.
    pub file: PathBuf,
    /// Resource file to write. [default: standard output]
    #[arg(short, long, value_name = "FILE")]
    pub output: Option<PathBuf>,
    /// File to write for `quoratectl keys import`, with the SHA-256 hashes of consumers' keys or the users of a
    /// password file. Only its owner can read it.
    #[arg(long, value_name = "FILE")]
    pub keys: Option<PathBuf>,
    /// Format of the report on standard error, which lists settings that have no equivalent.
    #[arg(long, default_value = "text", value_name = "text|json")]
    pub report: ReportFormat,
    /// Replace references to this environment variable, such as `${NAME}`, with its value. Can be repeated.
    #[arg(long, value_name = "NAME")]
    pub env: Vec<String>,
    /// Decisions that the configuration leaves open.
    #[command(flatten)]
    pub choices: ImportChoices,
}

/// How remarks are printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum ReportFormat {
    /// Human-readable text.
    Text,
    /// One JSON object, for scripts.
    Json,
}

/// Why nothing was imported.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// A file cannot be read or written.
    #[error("{0}: {1}")]
    File(PathBuf, io::Error),
    /// A variable named by `--env` has no usable value.
    #[error(
        "--env {0}: the variable is not set, or is neither one line of text nor a PEM key: export it and import again"
    )]
    Variable(String),
    /// The configuration cannot be parsed.
    #[error("{}", listed(.0))]
    Configuration(Vec<Diagnostic>),
}

fn listed(places: &[Diagnostic]) -> String {
    let mut lines: Vec<String> =
        places.iter().take(PLACES_MAX).map(|place| remark::plain(&place.to_string())).collect();
    if places.len() > PLACES_MAX {
        lines.push(format!("and {} more", places.len() - PLACES_MAX));
    }
    lines.join("\n")
}

/// Imports a configuration, and reports on standard error what has no equivalent.
///
/// # Errors
/// A file cannot be read or written, or the configuration is invalid.
pub fn perform(options: &ImportOptions) -> Result<(), ImportError> {
    let report = run(options)?;
    // A closed standard error is harmless: the resource file contains the remarks too.
    let _ = io::stderr().write_all(report.as_bytes());
    Ok(())
}

/// Imports a configuration, and returns the report.
///
/// # Errors
/// A file cannot be read or written, or the configuration is invalid.
pub fn run(options: &ImportOptions) -> Result<String, ImportError> {
    let text = read(&options.file, options.source).map_err(|error| ImportError::File(options.file.clone(), error))?;
    let folder = options.file.parent().unwrap_or(Path::new("")).to_path_buf();
    let values = environment(&options.env)?;
    let text = variables::fill(&text, &values)
        .map_err(|reason| ImportError::File(options.file.clone(), io::Error::other(reason)))?;
    let find = |pattern: &str| included(&folder, pattern, options.source, &values);
    let translation = translate_with(options.source, &shown(&options.file), &text, &find, &options.choices)
        .map_err(ImportError::Configuration)?;
    if let (Some(file), Some(keys)) = (&options.keys, &translation.keys) {
        write_secret(file, keys).map_err(|error| ImportError::File(file.clone(), error))?;
    }
    if let Some(folder) = options.choices.secrets.as_ref().filter(|_| !translation.secrets.is_empty()) {
        secrets::write(folder, &translation.secrets).map_err(|error| ImportError::File(folder.clone(), error))?;
    }
    match &options.output {
        Some(file) => {
            fs::write(file, &translation.resources).map_err(|error| ImportError::File(file.clone(), error))?;
        }
        None => io::stdout()
            .write_all(translation.resources.as_bytes())
            .map_err(|error| ImportError::File(PathBuf::from("standard output"), error))?,
    }
    Ok(units::text::escaped(&report(options, &translation)).into_owned())
}

/// Reads the file of `--values`.
pub(crate) fn chart_values(file: &str) -> Result<ChartValues, String> {
    let most = u64::try_from(TEXT_BYTES_MAX).unwrap_or(u64::MAX);
    let text = text_file::open(Path::new(file), most).map_err(|error| error.to_string())?;
    ChartValues::read(file, &text).map_err(|error| listed(&[error]))
}

/// Reads the named environment variables. A line break in a value would move the line numbers of remarks.
fn environment(names: &[String]) -> Result<BTreeMap<String, String>, ImportError> {
    let entry = |name: &String| {
        let value = std::env::var(name).ok().and_then(variables::pem::folded);
        // `--env NAME=VALUE` is a likely mistake, and the value may be a secret.
        let shown = || ImportError::Variable(remark::plain(name.split('=').next().unwrap_or_default()));
        Ok((name.clone(), value.ok_or_else(shown)?))
    };
    names.iter().map(entry).collect()
}

/// The name of the configuration in messages.
fn shown(file: &Path) -> String {
    if file == Path::new("-") { "standard input".to_owned() } else { file.display().to_string() }
}

fn read(file: &Path, source: ImportSource) -> io::Result<String> {
    let most = u64::try_from(TEXT_BYTES_MAX).unwrap_or(u64::MAX);
    let input: Box<dyn Read> = if file == Path::new("-") { Box::new(io::stdin()) } else { Box::new(File::open(file)?) };
    // nginx reads bytes, so its comments may be in any encoding. Its parser rejects malformed text elsewhere.
    if matches!(source, ImportSource::Nginx) {
        text_file::read_lossy(input, most)
    } else {
        text_file::read(input, most)
    }
}

/// Writes a file that only its owner can read, because a guessable key can be recovered from its hash.
fn write_secret(file: &Path, text: &str) -> io::Result<()> {
    match fs::remove_file(file) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(file)?;
    file.write_all(text.as_bytes())
}

/// Reads the files that a configuration includes. Wildcards are supported only in the last path component.
fn included(
    folder: &Path,
    pattern: &str,
    source: ImportSource,
    values: &BTreeMap<String, String>,
) -> Result<Vec<(String, String)>, String> {
    let path = folder.join(pattern);
    let wrong = |path: &Path, error: &io::Error| format!("{}: {error}", path.display());
    let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default().to_owned();
    let parent = path.parent().unwrap_or(Path::new("")).to_path_buf();
    let mut files = Vec::new();
    if name.contains(['*', '?', '[']) {
        let entries = match fs::read_dir(&parent) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.map_err(|error| wrong(&parent, &error))?,
        };
        for entry in entries {
            let entry = entry.map_err(|error| wrong(&parent, &error))?;
            let fits = |other: &str| is_match(&name, other) && other.starts_with('.') == name.starts_with('.');
            if entry.file_name().to_str().is_some_and(fits) {
                files.push(entry.path());
            }
        }
        // The order in which nginx reads them.
        files.sort();
    } else if path.exists() {
        files.push(path);
    }
    if files.len() > INCLUDED_MAX {
        return Err(format!("include {pattern:?} matches too many files: {} (maximum {INCLUDED_MAX})", files.len()));
    }
    let mut bytes = 0;
    let named = files.into_iter().map(|file| {
        let text = variables::fill(&read(&file, source).map_err(|error| wrong(&file, &error))?, values)?;
        bytes += text.len();
        if bytes > TEXT_BYTES_MAX {
            return Err(format!(
                "include {pattern:?}: the configuration is too large (maximum {TEXT_BYTES_MAX} bytes in all files): \
                 import it in parts"
            ));
        }
        Ok((file.display().to_string(), text))
    });
    named.collect()
}

#[derive(Serialize)]
struct JsonReport<'a> {
    file: String,
    resources: serde_json::Map<String, serde_json::Value>,
    site: Option<&'a ImportSite>,
    keys: usize,
    users: usize,
    /// The names of the shared secrets and passwords.
    secrets: Vec<&'a str>,
    remarks: &'a [Remark],
}

fn report(options: &ImportOptions, translation: &Translation) -> String {
    if options.report == ReportFormat::Json {
        let resources =
            translation.counts.iter().map(|(section, count)| ((*section).to_owned(), (*count).into())).collect();
        let report = JsonReport {
            file: shown(&options.file),
            resources,
            site: translation.site.as_ref(),
            keys: translation.key_count,
            users: translation.user_count,
            secrets: translation.secrets.iter().map(|secret| secret.name.as_str()).collect(),
            remarks: &translation.remarks,
        };
        return serde_json::to_string(&report).unwrap_or_default() + "\n";
    }
    let counts: Vec<String> = translation.counts.iter().map(|(section, count)| counted(*count, section)).collect();
    let mut text = format!("{}: {}\n", shown(&options.file), counts.join(", "));
    text.push_str(&remark::summary(&translation.remarks));
    text.extend(translation.site.as_ref().map(|site| apply_advice(options, site)));
    if translation.key_count > 0 {
        let count = counted(translation.key_count, "keys");
        text.push_str(&match &options.keys {
            Some(file) => {
                format!("\n{count}: after `quoratectl apply`, run: quoratectl keys import {}\n", file.display())
            }
            None => format!(
                "\n{count} not exported: use --keys FILE to write SHA-256 hashes for `quoratectl keys \
                             import`\n"
            ),
        });
    }
    if translation.user_count > 0 {
        let count = counted(translation.user_count, "users");
        text.push_str(&match &options.keys {
            Some(file) => format!(
                "\n{count} to get new passwords: after `quoratectl apply`, run: quoratectl keys import {}\n",
                file.display()
            ),
            None => format!(
                "\n{count} not exported: use --keys FILE to write a list for `quoratectl keys import`, \
                             which generates passwords\n"
            ),
        });
    }
    text + &secrets::advice(options.choices.secrets.as_deref(), &translation.secrets)
}

/// How to apply the file, and what its name means.
fn apply_advice(options: &ImportOptions, site: &ImportSite) -> String {
    let file = options.output.as_deref().unwrap_or(Path::new("FILE")).display();
    let owner = &site.owner;
    let name = options.choices.site.as_ref().unwrap_or(owner);
    let role = site.role.iter().map(|role| format!("A new consumer needs the role {role} to call these routes.\n"));
    format!(
        "\nTo apply the file, run: quoratectl apply -f {file} --owner {owner}\n\
         If a name belongs to another import, nothing is applied: rename it in the configuration before any other step.\n\
         To import this configuration again, pass --site {name}, and apply with --prune.\n{}",
        role.collect::<String>()
    )
}

/// `1 policy`, `3 routes`
fn counted(count: usize, plural: &str) -> String {
    if count != 1 {
        return format!("{count} {plural}");
    }
    let singular = plural.strip_suffix("ies").map(|stem| format!("{stem}y"));
    format!("1 {}", singular.unwrap_or_else(|| plural.trim_end_matches('s').to_owned()))
}
