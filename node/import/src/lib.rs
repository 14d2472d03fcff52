//! Configurations of other gateways, and descriptions of APIs, turned into resource files. [`translate()`] reads one, writes what Quorate can do
//! as well, and says of everything else why it has no counterpart. Each product has a module that only reads its
//! language and fills a [`draft`]; how the draft becomes text, and that the text is a resource file that can be applied,
//! is the same for all.
//!
//! Two rules hold for every product. What was protected stays protected: a route whose protection has no counterpart is
//! written closed, never open. And no secret is copied: keys leave as SHA-256, other secrets not at all.
//!
//! Files are read and written by [`command`] alone.

mod answer;
mod apisix;
pub mod command;
mod cors;
mod draft;
mod header;
mod htpasswd;
mod kong;
mod later;
mod limit;
mod lookup;
mod network;
mod nginx;
mod openapi;
mod path;
mod plugin;
mod regex;
mod remark;
mod settle;
mod traefik;
mod weight;
mod yaml;

pub use remark::{Remark, RemarkKind};

use draft::Draft;
use resources::Diagnostic;
use std::fmt;

/// Bytes of all files of one configuration: the largest export of a gateway that people keep in one piece.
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
    /// OpenAPI 3.0 or 3.1 document.
    Openapi,
    /// nginx or Apache password file. Its users become consumers and get new passwords.
    Htpasswd,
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
        })
    }
}

/// A configuration in the language of Quorate.
#[derive(Clone, Debug)]
pub struct Translation {
    /// A resource file that can be applied to an empty cluster.
    pub resources: String,
    /// How many resources of each kind it has, in the order of the file.
    pub counts: Vec<(&'static str, usize)>,
    /// What has no counterpart, or works in another way.
    pub remarks: Vec<Remark>,
    /// What `quoratectl keys import` reads; none without keys and users. It holds no secret but hashes of keys.
    pub keys: Option<String>,
    /// How many keys that are.
    pub key_count: usize,
    /// How many users are to get new passwords instead.
    pub user_count: usize,
}

/// Finds the files that a configuration includes, each with its name: given a path or a pattern with `*`.
pub type FindIncluded<'a> = &'a dyn Fn(&str) -> Result<Vec<(String, String)>, String>;

/// Reads the configuration of another gateway.
///
/// # Errors
/// Every place that could not be read.
pub fn translate(
    source: ImportSource,
    file_name: &str,
    text: &str,
    included: FindIncluded<'_>,
) -> Result<Translation, Vec<Diagnostic>> {
    if text.len() > TEXT_BYTES_MAX {
        let message = format!("the file has {} bytes: the most is {TEXT_BYTES_MAX}", text.len());
        return Err(vec![mistake(file_name, 0, message)]);
    }
    let mut draft = Draft::new(source, file_name);
    match source {
        ImportSource::Kong => kong::read(&mut draft, text)?,
        ImportSource::Apisix => apisix::read(&mut draft, text)?,
        ImportSource::Nginx => nginx::read(&mut draft, text, included)?,
        ImportSource::Traefik => traefik::read(&mut draft, text)?,
        ImportSource::Openapi => openapi::read(&mut draft, text)?,
        ImportSource::Htpasswd => htpasswd::read(&mut draft, text)?,
    }
    settle::settle(draft)
}

/// Something that cannot be read, and where.
fn mistake(file: &str, line: u32, message: impl Into<String>) -> Diagnostic {
    let column = u32::from(line > 0);
    Diagnostic { file: file.to_owned(), line, column, field: String::new(), message: message.into() }
}
