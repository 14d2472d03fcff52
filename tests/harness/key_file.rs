//! Key files for `encryption.key_file`.

use crate::cluster::Node;
use base64::{Engine, prelude::BASE64_STANDARD};
use std::{
    fs,
    path::{Path, PathBuf},
};

/// A key as `openssl rand -base64 32` prints it.
pub fn new_key() -> String {
    let mut bytes = [0; 32];
    aws_lc_rs::rand::fill(&mut bytes).expect("random bytes");
    BASE64_STANDARD.encode(bytes)
}

/// Replaces a key file atomically, as a vault's agent does.
pub fn write_keys(file: &Path, keys: &[&str]) {
    let beside = file.with_extension("new");
    fs::write(&beside, keys.join("\n") + "\n").expect("a writable folder");
    fs::rename(beside, file).expect("a writable folder");
}

impl Node {
    /// Gives the node a key file with these keys, or replaces its keys.
    pub fn encrypt_with(&self, keys: &[&str]) {
        write_keys(&self.key_file(), keys);
        let settings = fs::read_to_string(self.config()).expect("a settings file");
        if !settings.contains("[encryption]") {
            fs::write(self.config(), settings + "[encryption]\nkey_file = \"keys\"\n").expect("a settings file");
        }
    }

    /// The file that [`Self::encrypt_with`] writes.
    pub fn key_file(&self) -> PathBuf {
        self.directory.join("keys")
    }
}
