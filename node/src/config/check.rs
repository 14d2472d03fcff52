//! `quorate check`: validates a file, or several resource files as one, without a cluster. The kind of file is detected from its name or content.
//! Checks that need a running cluster, such as whether a referenced name exists there, are skipped.

pub mod upgrade;

use super::{ConfigError, parse, position, read, settle, unserved_addresses};
use crate::{attached, certificate_files::CertificateStore, key_file};
use clock::SystemClock;
use resources::{Diagnostic, ResourceFile, upgrade::PREVIOUS_VERSION};
use std::{
    fmt,
    path::{Path, PathBuf},
};
use units::variables::FileVariables;

/// The kind of a file that passed the check.
#[derive(Debug, PartialEq, Eq)]
pub enum Checked {
    /// Settings of a node.
    NodeSettings {
        /// A summary of which firewall rules are evaluated, if the node has any.
        firewall: Option<String>,
        /// Their likely mistakes: one line each, with its location if the file has the setting.
        warnings: Vec<String>,
    },
    /// Resource files.
    Resources {
        /// The number of files.
        files: usize,
        /// The number of their resources.
        count: usize,
        /// Their likely mistakes: one line each, with its location.
        warnings: Vec<String>,
    },
}

/// The errors in a file: one line each, with its location.
#[derive(Debug, PartialEq, Eq)]
pub struct FileErrors(pub Vec<String>);

impl fmt::Display for Checked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NodeSettings { firewall: None, .. } => f.write_str("valid node settings"),
            Self::NodeSettings { firewall: Some(rules), .. } => write!(f, "valid node settings\n{rules}"),
            Self::Resources { files: 1, count, .. } => write!(f, "a valid resource file with {count} resources"),
            Self::Resources { files, count, .. } => write!(f, "{files} valid resource files with {count} resources"),
        }
    }
}

impl fmt::Display for FileErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join("\n"))
    }
}

/// Checks a file.
///
/// # Errors
/// All errors found, with their locations.
pub fn check(file: &Path, clock: SystemClock) -> Result<Checked, FileErrors> {
    let text = read(file, resources::TEXT_BYTES_MAX as u64).map_err(one)?;
    if is_toml(file, &text) { check_settings(file, &text, clock) } else { check_resources(&[(file, text)], None) }
}

/// Checks files and folders. Resource files are read as one, as `quoratectl apply` reads them.
///
/// # Errors
/// All errors found, with their locations.
pub fn check_all(
    paths: &[PathBuf],
    variables: Option<&FileVariables>,
    clock: SystemClock,
) -> Result<Checked, FileErrors> {
    let paths = units::folder::files(paths, variables).map_err(|message| FileErrors(vec![message]))?;
    if let ([file], None) = (paths.as_slice(), variables) {
        return check(file, clock);
    }
    let files = read_all(&paths)?;
    if let Some((path, _)) = files.iter().find(|(path, text)| is_settings(path, text)) {
        let message = "node settings are checked alone, and without --var and --var-file";
        return Err(FileErrors(vec![format!("{}: {message}", path.display())]));
    }
    check_resources(&files, variables)
}

fn read_all(paths: &[PathBuf]) -> Result<Vec<(&Path, String)>, FileErrors> {
    let (mut files, mut bytes_left) = (Vec::new(), resources::TEXT_BYTES_MAX);
    for path in paths {
        let text = read(path, bytes_left as u64).map_err(one)?;
        bytes_left = bytes_left.saturating_sub(text.len());
        files.push((path.as_path(), text));
    }
    Ok(files)
}

/// Beside other files, an empty one counts as a resource file.
fn is_settings(file: &Path, text: &str) -> bool {
    !text.trim().is_empty() && is_toml(file, text)
}

/// Decides by the file extension if it is known, otherwise by whether the text parses as TOML. A resource file never
/// does.
fn is_toml(file: &Path, text: &str) -> bool {
    match file.extension().and_then(|extension| extension.to_str()).map(str::to_ascii_lowercase).as_deref() {
        Some("toml") => true,
        Some("yaml" | "yml" | "json") => false,
        _ => text.parse::<toml::Table>().is_ok(),
    }
}

fn check_settings(file: &Path, text: &str, clock: SystemClock) -> Result<Checked, FileErrors> {
    let settings = parse(file, text).and_then(settle).map_err(|error| one(position::in_file(error, file, text)))?;
    let located = |(setting, warning)| format!("{}: {setting}: {warning}", position::of_setting(setting, file, text));
    let warnings = unserved_addresses(&settings).into_iter().map(located).collect();
    let keys = key_file::read(settings.encryption.as_ref()).map_err(|error| FileErrors(vec![error.to_string()]))?;
    // Other errors say nothing about the settings: the caller may not be allowed to read the directory.
    if let Err(error @ storage::Error::Key { .. }) = storage::layout::data_key(&settings.data_dir, keys.as_ref()) {
        return Err(FileErrors(vec![key_file::explained(&error)]));
    }
    let errors = settings.gateway.tls.map(|tls| CertificateStore::new(&tls).read(clock.utc_ms())).unwrap_or_default();
    if errors.is_empty() {
        let Some(folder) = settings.gateway.firewall_rules else {
            return Ok(Checked::NodeSettings { firewall: None, warnings });
        };
        let rules = firewall::RuleFiles::read(&folder).and_then(|files| firewall::FirewallRules::compile(&files));
        let rules = rules.map_err(|error| FileErrors(vec![format!("gateway.firewall_rules: {error}")]))?;
        return Ok(Checked::NodeSettings { firewall: Some(firewall_summary(&folder, &rules)), warnings });
    }
    Err(FileErrors(errors.iter().map(|error| format!("gateway_tls: {error}")).collect()))
}

/// Reports how many rules are evaluated, and lists each unsupported one.
fn firewall_summary(folder: &Path, rules: &firewall::FirewallRules) -> String {
    let mut text = format!(
        "{}: {} firewall rules for requests, {} for responses, digest {}",
        folder.display(),
        rules.len(),
        rules.response_rules(),
        rules.digest()
    );
    if !rules.unsupported().is_empty() {
        text += &format!("\n{} not evaluated, since this release does not support them:", rules.unsupported().len());
    }
    for firewall::UnsupportedRule { rule, place, reason } in rules.unsupported() {
        text += &format!("\n  {place}: rule {rule}: {reason}");
    }
    text
}

fn check_resources(files: &[(&Path, String)], variables: Option<&FileVariables>) -> Result<Checked, FileErrors> {
    let resources = parse_resources(files, variables)?;
    let errors = resources.offline_errors();
    if !errors.is_empty() {
        return Err(FileErrors(lines(&errors)));
    }
    let mistakes = [resources.unpermitted_routes(), resources.guard_warnings(), resources.unfilled.clone()];
    let mut warnings = lines(&mistakes.concat());
    // The previous release's manual checks an export for an upgrade without the option.
    let is_export = files.iter().any(|(_, text)| units::export::revision(text).is_some());
    if is_export || !resources.upgrade_warnings().is_empty() {
        warnings.push(format!("if you upgrade from {PREVIOUS_VERSION}, run `quorate check --upgrade` for the steps"));
    }
    Ok(Checked::Resources { files: files.len(), count: resources.len(), warnings })
}

fn parse_resources(files: &[(&Path, String)], variables: Option<&FileVariables>) -> Result<ResourceFile, FileErrors> {
    let names: Vec<String> = files.iter().map(|(path, _)| path.display().to_string()).collect();
    let texts = names.iter().zip(files).map(|(name, (_, text))| (name.as_str(), text.as_str()));
    let attached = |name: &str, path: &str| {
        let file = names.iter().zip(files).find(|(known, _)| *known == name);
        attached::read(file.map_or(Path::new(name), |(_, (file, _))| *file), path)
    };
    ResourceFile::parse_with(texts, attached, variables).map_err(|errors| FileErrors(lines(&errors)))
}

fn lines(places: &[Diagnostic]) -> Vec<String> {
    places.iter().map(ToString::to_string).collect()
}

#[expect(clippy::needless_pass_by_value, reason = "fits map_err")]
fn one(error: ConfigError) -> FileErrors {
    FileErrors(vec![error.to_string()])
}
