//! The two forms of a data directory, so that one test covers both.

#![allow(dead_code, reason = "each test program uses a part")]

use std::path::Path;
use std::sync::Arc;

use storage::encryption::{DataKey, KeyRing};
use storage::fs::Fs;
use storage::snapshot::Snapshots;
use storage::{Checkpoint, DataDir, Error};

/// The key file of the encrypted form. The frozen files were written with it.
pub const KEY_FILE: &str = "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    Plain,
    Encrypted,
}

impl Form {
    pub fn data_dir(self, path: impl AsRef<Path>) -> Result<DataDir, Error> {
        DataDir::open_with(path, KeyRing::parse(KEY_FILE.as_bytes()).ok().filter(|_| self == Form::Encrypted).as_ref())
    }

    /// The data key of a store that is opened without a directory around it.
    pub fn key(self) -> Option<DataKey> {
        (self == Form::Encrypted).then(|| DataKey::from_bytes(&[7; 32]))
    }

    pub fn checkpoint(self, dir: &Path) -> Result<Checkpoint, Error> {
        Checkpoint::open_with(dir, self.key().as_ref())
    }

    pub fn snapshots(self, fs: impl Fs, dir: &Path) -> Result<Snapshots, Error> {
        Ok(Snapshots::open_on(Arc::new(fs), dir)?.with_key(self.key().as_ref()))
    }
}

/// Makes the tests `plain::NAME` and `encrypted::NAME` of each function that takes a [`Form`]. A function that is not
/// listed is reported as dead code.
macro_rules! in_both_forms {
    ($($(#[$group:meta])? $name:ident),+ $(,)?) => {
        mod plain {
            $(#[test] $(#[$group])?
            fn $name() {
                super::$name(crate::form::Form::Plain);
            })+
        }

        mod encrypted {
            $(#[test] $(#[$group])?
            fn $name() {
                super::$name(crate::form::Form::Encrypted);
            })+
        }
    };
}

pub(crate) use in_both_forms;
