//! `[encryption]`: the file of keys for the data directory and for backups. `crate::key_file` reads it.

use super::{ConfigError, NodeConfig, setting, written::WrittenEncryption};
use std::path::{Path, PathBuf};

/// Where the keys are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EncryptionSettings {
    /// The file of keys, as an absolute path.
    pub key_file: PathBuf,
    /// The folders that must not contain it, each with its setting and the reason.
    pub(crate) excluded: Vec<(PathBuf, &'static str)>,
}

impl WrittenEncryption {
    /// For a command that opens no data directory.
    pub(super) fn settle_alone(self) -> Result<Option<EncryptionSettings>, ConfigError> {
        let key_file =
            self.key_file.map(std::path::absolute).transpose().map_err(|error| invalid(error.to_string()))?;
        Ok(key_file.map(|key_file| EncryptionSettings { key_file, excluded: Vec::new() }))
    }

    pub(super) fn settle(self, node: &NodeConfig) -> Result<Option<EncryptionSettings>, ConfigError> {
        let Some(mut settings) = self.settle_alone()? else { return Ok(None) };
        settings.excluded = vec![
            (node.data_dir.clone(), "data_dir, so a copy of the data would include its key"),
            (node.gateway.secret_files.clone(), "gateway.secret_files, so a resource could send it to an upstream"),
        ];
        if let Some(super::BackupTarget::Folder(folder)) = node.backup.as_ref().map(|backup| &backup.target) {
            settings.excluded.push((folder.clone(), "backup.folder, so a copy of the backups would include their key"));
        }
        settings.check_place(|path| std::path::absolute(path).ok()).map_err(invalid)?;
        Ok(Some(settings))
    }
}

impl EncryptionSettings {
    /// Fails if the file is in an excluded folder, once `resolve` has made both paths comparable.
    pub(crate) fn check_place(&self, resolve: fn(&Path) -> Option<PathBuf>) -> Result<(), String> {
        let Some(file) = resolve(&self.key_file) else { return Ok(()) };
        let contains = |folder: &Path| resolve(folder).is_some_and(|folder| is_inside(&file, &folder));
        match self.excluded.iter().find(|(folder, _)| contains(folder)) {
            Some((folder, why)) => Err(format!("it is inside {why}: move it out of {}", folder.display())),
            None => Ok(()),
        }
    }
}

impl NodeConfig {
    /// The absolute path of a folder for an operator's context. `quoratectl` must read the operator's key, so an
    /// encrypted data directory cannot take it.
    pub(crate) fn context_folder(&self, folder: PathBuf) -> Result<PathBuf, String> {
        let folder = std::path::absolute(&folder).unwrap_or(folder);
        if self.encryption.is_some() && is_inside(&resolved(&folder), &resolved(&self.data_dir)) {
            return Err(format!(
                "the operator's key is not encrypted, so it cannot be stored in the encrypted data directory {}: name a \
                 folder outside it with --context-dir",
                self.data_dir.display()
            ));
        }
        Ok(folder)
    }
}

/// Resolves the links in the part of a path that exists.
fn resolved(path: &Path) -> PathBuf {
    let found = path.ancestors().find_map(|part| Some(part.canonicalize().ok()?.join(path.strip_prefix(part).ok()?)));
    found.unwrap_or_else(|| path.to_owned())
}

/// A path that leaves the folder again with `..` is not inside.
fn is_inside(file: &Path, folder: &Path) -> bool {
    file.strip_prefix(folder).is_ok_and(|rest| rest.iter().all(|part| part != ".."))
}

fn invalid(message: String) -> ConfigError {
    setting("encryption.key_file", message)
}
