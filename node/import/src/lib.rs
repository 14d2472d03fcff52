//! Translates configurations of other gateways, and API descriptions, into resource files. [`translate()`] reads one,
//! writes everything that Quorate supports, and explains for the rest why it has no equivalent. Each product has a
//! module that only parses its language and fills a [`draft`]. All products share the code that renders the draft as
//! text and checks that the text is a resource file that can be applied.
//!
//! Two rules hold for every product. Protected routes stay protected: a route whose protection has no equivalent is
//! written closed, and so is any weaker route that would get its requests. No secret reaches the resource file: keys are exported as SHA-256 hashes, and shared
//! secrets and passwords only on request, to files of their own.
//!
//! Each import has [a name](ImportSite), which keeps its resources and its consumers apart from those of others.
//!
//! Only [`command`] reads and writes files.

mod acme;
mod answer;
mod apisix;
mod budget;
mod choices;
pub mod command;
mod cors;
mod credentials;
mod draft;
mod gateway_api;
mod header;
mod htpasswd;
mod kong;
mod later;
mod limit;
mod lookup;
mod matcher;
mod network;
mod nginx;
mod openapi;
mod options;
mod ordered;
mod path;
mod plans;
mod plugin;
mod remark;
mod secret;
mod settle;
mod shape;
mod traefik;
mod variables;
mod weight;
mod yaml;

pub use choices::{ApisixRouter, DefaultAuth, ImportChoices};
pub use credentials::CarriedSecret;
pub use draft::ImportSite;
pub use gateway_api::ChartValues;
pub use remark::{Remark, RemarkKind};

use draft::Draft;
use resources::Diagnostic;
use std::fmt;

/// Maximum total bytes of all files of one configuration. Sized for the largest gateway export that is kept in one
/// piece.
pub const TEXT_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Where a configuration comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum ImportSource {
    /// Kong declarative configuration, as written by `deck` or `kong config db_export`.
    Kong,
    /// APISIX standalone configuration (`apisix.yaml`).
    Apisix,
    /// nginx configuration: `nginx.conf` and its included files, or the output of `nginx -T`.
    Nginx,
    /// Traefik dynamic configuration, in the format of the file provider.
    Traefik,
    /// OpenAPI 3.0 or 3.1 document, or Swagger 2.0.
    Openapi,
    /// nginx or Apache password file. Its users become consumers and get new passwords.
    Htpasswd,
    /// Kubernetes manifests: Gateways, their routes, and the Services and Secrets that they name.
    GatewayApi,
}

impl fmt::Display for ImportSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Kong => "Kong",
            Self::Apisix => "APISIX",
            Self::Nginx => "nginx",
            Self::Traefik => "Traefik",
            Self::Openapi => "OpenAPI",
            Self::Htpasswd => "htpasswd",
            Self::GatewayApi => "Gateway API",
        })
    }
}

/// A configuration translated for Quorate.
#[derive(Clone, Debug)]
pub struct Translation {
    /// A resource file that can be applied to an empty cluster, once its secrets are set.
    pub resources: String,
    /// The number of resources of each kind, in file order.
    pub counts: Vec<(&'static str, usize)>,
    /// The name of the import. `None` for a password file, and for the Gateway API.
    pub site: Option<ImportSite>,
    /// Remarks on everything that has no equivalent or behaves differently.
    pub remarks: Vec<Remark>,
    /// The input for `quoratectl keys import`, or `None` if there are no keys and no users. It holds key hashes, and no
    /// other secrets.
    pub keys: Option<String>,
    /// The number of keys in `keys`.
    pub key_count: usize,
    /// The number of users who get new passwords instead.
    pub user_count: usize,
    /// The shared secrets that the resource file refers to, and the passwords that users keep.
    pub secrets: Vec<CarriedSecret>,
}

impl Translation {
    /// A cluster to which the resource file can be applied: it has these secrets and nothing else.
    #[must_use]
    pub fn prepared_cluster(&self) -> machine::Registry {
        settle::cluster_with(&self.secrets)
    }
}

/// Finds the files that a configuration includes. Takes a path or a pattern with `*`, and returns each file's name and
/// text.
pub type FindIncluded<'a> = &'a dyn Fn(&str) -> Result<Vec<(String, String)>, String>;

/// Translates the configuration of another gateway.
///
/// # Errors
/// A diagnostic for every position that could not be parsed.
pub fn translate(
    source: ImportSource,
    file_name: &str,
    text: &str,
    included: FindIncluded<'_>,
) -> Result<Translation, Vec<Diagnostic>> {
    translate_with(source, file_name, text, included, &ImportChoices::default())
}

/// Translates the configuration of another gateway, with the operator's decisions.
///
/// # Errors
/// A diagnostic for every position that could not be parsed.
pub fn translate_with(
    source: ImportSource,
    file_name: &str,
    text: &str,
    included: FindIncluded<'_>,
    choices: &ImportChoices,
) -> Result<Translation, Vec<Diagnostic>> {
    if text.len() > TEXT_BYTES_MAX {
        let message = format!("file is too large: {} bytes (maximum {TEXT_BYTES_MAX}); import it in parts", text.len());
        return Err(vec![mistake(file_name, 0, message)]);
    }
    let mut draft = Draft::new(source, file_name);
    draft.choices = choices.clone();
    let budget = std::rc::Rc::clone(&draft.budget);
    budget.add_input(text.len());
    // An OpenAPI document, a password file and manifests are read as they are.
    let cleaned = (!matches!(source, ImportSource::Openapi | ImportSource::Htpasswd | ImportSource::GatewayApi))
        .then(|| variables::without_secret_defaults(text));
    let original = text;
    let text = cleaned.as_deref().unwrap_or(text);
    let included_cleaned = |pattern: &str| {
        let files = included(pattern)?.into_iter();
        Ok(files.map(|(name, text)| (name, variables::without_secret_defaults(&text))).collect())
    };
    let read = match source {
        ImportSource::Kong => kong::read(&mut draft, text),
        ImportSource::Apisix => apisix::read(&mut draft, text),
        ImportSource::Nginx => nginx::read(&mut draft, text, &included_cleaned),
        ImportSource::Traefik => traefik::read(&mut draft, text),
        ImportSource::Openapi => openapi::read(&mut draft, text, included),
        ImportSource::Htpasswd => htpasswd::read(&mut draft, text),
        ImportSource::GatewayApi => {
            choices.report_unused(&mut draft);
            return gateway_api::translate(draft, text).map_err(|errors| with_lookalike(errors, source, text));
        }
    };
    let read = read.map_err(|errors| with_lookalike(errors, source, text));
    if choices.site.is_none() && source != ImportSource::Htpasswd {
        draft.choices.site = Some(draft.generated_site());
        // The hosts are known only now, and some names depend on them.
        if read.is_ok() && !budget.is_spent() && draft.has_names_of_site() {
            let choices = ImportChoices { site: draft.choices.site.take(), ..choices.clone() };
            drop(draft);
            return translate_with(source, file_name, original, included, &choices);
        }
    }
    choices.report_unused(&mut draft);
    let translation = read.and_then(|()| settle::settle(draft));
    if budget.is_spent() { Err(vec![mistake(file_name, 0, budget::TOO_LARGE)]) } else { translation }
}

/// Names a character that only looks like the space after a YAML key. The parser reports it on a later line, or not at all.
fn with_lookalike(mut errors: Vec<Diagnostic>, source: ImportSource, text: &str) -> Vec<Diagnostic> {
    let is_yaml = !matches!(source, ImportSource::Nginx | ImportSource::Htpasswd);
    let note = |(number, line): (u32, &str)| {
        let (_, value) = line.split_once(':').filter(|_| !line.trim_start().starts_with('#'))?;
        resources::tree::lookalike_note(value.get(..value.chars().next()?.len_utf8())?)?;
        Some(format!("; see line {number}{}", resources::tree::lookalike_note(line)?))
    };
    if let Some(first) = errors.first_mut().filter(|first| is_yaml && !first.message.contains(", U+")) {
        first.message.extend((1..).zip(text.lines()).find_map(note));
    }
    errors
}

/// A parse error at a line of a file.
fn mistake(file: &str, line: u32, message: impl Into<String>) -> Diagnostic {
    let column = u32::from(line > 0);
    Diagnostic { file: file.to_owned(), line, column, field: String::new(), message: message.into() }
}
