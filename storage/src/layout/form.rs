//! Whether a data directory is plain or encrypted: the files `VERSION` and `KEYS`.
//!
//! `KEYS` is written before `VERSION`, and both before any data. A crash in between leaves a directory without data,
//! which the next process completes.

use std::fs::File;
use std::io::{ErrorKind, Write};
use std::path::Path;

use super::{identity, pki, private, read_small, sync_dir};
use crate::Error;
use crate::encryption::{DataKey, EncryptionKeyId, Envelope, FileKind, KeyProblem, KeyRing};
use crate::fs::Real;

const VERSION: &str = "VERSION";
pub(super) const KEYS: &str = "KEYS";
/// The format of a plain directory.
const PLAIN: u32 = 1;
/// The format of an encrypted directory, and the newest that this release reads.
const ENCRYPTED: u32 = 2;

/// The data key of a directory, for callers that do not own it; `None` if it is plain or new. Changes no file, and
/// fails as [`DataDir::open_with`](super::DataDir::open_with) does if the keys do not fit.
pub fn data_key(dir: &Path, keys: Option<&KeyRing>) -> Result<Option<DataKey>, Error> {
    match (wrapped_key(dir)?, keys) {
        (None, Some(_)) if holds_data(dir)? => Err(Error::key(dir, KeyProblem::NotEncrypted)),
        (None, _) => Ok(None),
        (Some(wrapped), None) => Err(Error::key(dir, KeyProblem::Missing { wanted: wrapped.key_ids() })),
        (Some(wrapped), Some(keys)) => {
            keys.require_one_of(wrapped.key_ids()).map_err(|problem| Error::key(dir, problem))?;
            DataKey::unwrapped(&wrapped, keys).map(Some)
        }
    }
}

/// The keys that open a directory; none if it is plain or new.
pub fn key_ids(dir: &Path) -> Result<Vec<EncryptionKeyId>, Error> {
    Ok(wrapped_key(dir)?.map(|wrapped| wrapped.key_ids()).unwrap_or_default())
}

/// Returns the data key of a locked directory, and writes the files that a new one lacks.
pub(super) fn establish(dir: &Path, keys: Option<&KeyRing>) -> Result<Option<DataKey>, Error> {
    let mut key = data_key(dir, keys)?;
    if let (None, Some(keys)) = (&key, keys) {
        let new = key.insert(DataKey::generate()?);
        replace(dir, KEYS, &new.wrapped(keys)?)?;
    }
    let format = if key.is_some() { ENCRYPTED } else { PLAIN };
    if version(dir)? != Some(format) {
        replace(dir, VERSION, format!("{format}\n").as_bytes())?;
    }
    Ok(key)
}

/// See [`DataDir::rewrap`](super::DataDir::rewrap).
pub(super) fn rewrap(dir: &Path, key: &DataKey, keys: &KeyRing) -> Result<bool, Error> {
    match read_keys(dir) {
        Ok(Some(wrapped)) if key.is_in(&wrapped) => {
            if wrapped.key_ids() == keys.ids() {
                // An earlier call may have failed between its rename and its sync.
                return sync_dir(dir).map(|()| false);
            }
            keys.require_one_of(wrapped.key_ids()).map_err(|problem| Error::key(dir, problem))?;
        }
        Ok(_) | Err(Error::Corrupt { .. }) => {}
        Err(error) => return Err(error),
    }
    replace(dir, KEYS, &key.wrapped(keys)?).map(|()| true)
}

/// The contents of `KEYS`, if the directory is encrypted.
fn wrapped_key(dir: &Path) -> Result<Option<Envelope>, Error> {
    match version(dir)? {
        Some(PLAIN) => Ok(None),
        Some(_) => {
            let missing =
                || Error::corrupt(&dir.join(KEYS), 0, "the file is missing, and no data is readable without it");
            read_keys(dir)?.ok_or_else(missing).map(Some)
        }
        None => read_keys(dir),
    }
}

fn read_keys(dir: &Path) -> Result<Option<Envelope>, Error> {
    let path = dir.join(KEYS);
    match Real::open_to_read(&path) {
        Ok(file) => Envelope::read(FileKind::Keys, &path, file.as_ref()).map(Some),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Error::io(&path, "open", error)),
    }
}

fn version(dir: &Path) -> Result<Option<u32>, Error> {
    let file = dir.join(VERSION);
    let found = match File::open(&file) {
        Ok(mut open) => read_small(&mut open).map_err(|error| Error::io(&file, "read", error))?,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(Error::io(&file, "open", error)),
    };
    match found.trim().parse::<u32>() {
        Ok(known @ (PLAIN | ENCRYPTED)) => Ok(Some(known)),
        Ok(newer) if newer > ENCRYPTED => Err(Error::Newer { file, found: newer, supported: ENCRYPTED }),
        _ => Err(Error::corrupt(&file, 0, "expected the format number of the data directory")),
    }
}

/// Whether a node has stored anything here. A command that failed early leaves only empty folders.
fn holds_data(dir: &Path) -> Result<bool, Error> {
    for folder in [dir.join("log"), dir.join("checkpoint"), dir.join("snapshots"), pki(dir)] {
        match std::fs::read_dir(&folder).map(|mut files| files.next().is_some()) {
            Ok(true) => return Ok(true),
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(Error::io(&folder, "list", error)),
            _ => {}
        }
    }
    identity(dir).try_exists().map_err(|error| Error::io(&identity(dir), "find", error))
}

/// Replaces a file atomically and durably.
fn replace(dir: &Path, name: &str, contents: &[u8]) -> Result<(), Error> {
    let file = &dir.join(name);
    let aside = file.with_extension("new");
    let io = |action| move |error| Error::io(file, action, error);
    let mut open = private().create(true).truncate(true).open(&aside).map_err(io("create"))?;
    open.write_all(contents).map_err(io("write"))?;
    open.sync_all().map_err(io("sync"))?;
    std::fs::rename(&aside, file).map_err(io("rename"))?;
    sync_dir(dir)
}
