//! The files of a rule set: a folder laid out like the Core Rule Set or its Debian package.

use crate::RulesError;
use sha2::{Digest, Sha256};
use std::{collections::BTreeMap, path::Path};

/// Maximum size of one file. The whole Core Rule Set is about one megabyte.
const FILE_BYTES_MAX: u64 = 16 * 1024 * 1024;
/// Maximum files in a rule set.
const FILES_MAX: usize = 1_000;

/// File contents by relative path, such as `rules/a.conf`.
#[derive(Clone, Debug, Default)]
pub struct RuleFiles(BTreeMap<String, String>);

impl RuleFiles {
    /// Reads `crs-setup.conf` and all of `rules` and `plugins`.
    ///
    /// # Errors
    /// If a file cannot be read, or there are no rules.
    pub fn read(folder: &Path) -> Result<Self, RulesError> {
        let failed = |path: &Path, error: &dyn std::fmt::Display| RulesError::File {
            file: path.display().to_string(),
            told: error.to_string(),
        };
        let mut files = BTreeMap::new();
        for part in ["", "rules", "plugins"] {
            let inside = folder.join(part);
            if part == "plugins" && !inside.exists() {
                continue;
            }
            for entry in std::fs::read_dir(&inside).map_err(|error| failed(&inside, &error))? {
                let path = entry.map_err(|error| failed(&inside, &error))?.path();
                let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
                let wanted = match part {
                    "" => name.starts_with("crs-setup.conf"),
                    _ => name.ends_with(".conf") || name.ends_with(".data"),
                };
                if !wanted || !path.is_file() {
                    continue;
                }
                let length = path.metadata().map_err(|error| failed(&path, &error))?.len();
                if length > FILE_BYTES_MAX || files.len() == FILES_MAX {
                    return Err(RulesError::TooLarge);
                }
                let text = std::fs::read(&path).and_then(|bytes| units::text_file::from_bytes_lossy(&bytes));
                let name = if part.is_empty() { name.to_owned() } else { format!("{part}/{name}") };
                files.insert(name, text.map_err(|error| failed(&path, &error))?);
            }
        }
        if !files.keys().any(|name| name.starts_with("rules/") && name.ends_with(".conf")) {
            return Err(RulesError::NoRules { folder: folder.display().to_string() });
        }
        Ok(Self(files))
    }

    /// Adds a file, replacing any with the same name.
    pub fn insert(&mut self, name: &str, text: String) {
        self.0.insert(name.to_owned(), text);
    }

    /// A digest that shows whether two nodes have the same rules: the first 8 bytes of a SHA-256.
    pub(crate) fn digest(&self) -> String {
        let mut digest = Sha256::new();
        for (name, text) in &self.0 {
            digest.update((name.len() as u64).to_le_bytes());
            digest.update(name);
            digest.update((text.len() as u64).to_le_bytes());
            digest.update(text);
        }
        hex::encode(digest.finalize().get(..8).unwrap_or_default())
    }

    /// The rule set's configuration. Falls back to the shipped example.
    pub(crate) fn setup(&self) -> Option<(&str, &str)> {
        let names = ["crs-setup.conf", "crs-setup.conf.example"];
        names.into_iter().find_map(|name| self.0.get_key_value(name)).map(|(name, text)| (name.as_str(), text.as_str()))
    }

    /// The rule files in load order. A plugin's file name says whether it loads before or after the main rules.
    pub(crate) fn rules(&self) -> impl Iterator<Item = (&str, &str)> {
        let ends = [
            ("plugins/", "-config.conf"),
            ("plugins/", "-before.conf"),
            ("rules/", ".conf"),
            ("plugins/", "-after.conf"),
        ];
        ends.into_iter().flat_map(|(start, end)| {
            let files = self.0.iter().filter(move |(name, _)| name.starts_with(start) && name.ends_with(end));
            files.map(|(name, text)| (name.as_str(), text.as_str()))
        })
    }

    /// A data file that rules reference.
    pub(crate) fn data(&self, name: &str) -> Option<&str> {
        let found = ["rules/", "plugins/"].into_iter().find_map(|folder| self.0.get(&format!("{folder}{name}")));
        found.map(String::as_str)
    }
}
