//! `operators create --pem-dir`: an operator's credentials as the PEM files that curl and generated clients read.

use crate::exit::Failure;
use crate::file::{self, StagedFile};
use proto::admin::CreateOperatorReply;
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

/// The three files, opened and still unpublished.
pub struct PemFiles {
    pub folder: PathBuf,
    authorities: StagedFile,
    certificate: StagedFile,
    key: StagedFile,
}

impl PemFiles {
    /// Creates the folder if necessary. Fails if it already has one of the files.
    pub fn open(folder: &Path) -> Result<Self, Failure> {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(folder)
            .map_err(|error| file::unwritable(folder, &error))?;
        let open = |name: &str, mode| {
            let path = folder.join(name);
            if path.symlink_metadata().is_ok() {
                let hint = "choose another folder with --pem-dir";
                return Err(Failure::usage(format!("{} already exists", path.display()), hint));
            }
            StagedFile::create(&path, mode)
        };
        Ok(Self {
            folder: folder.to_owned(),
            authorities: open("ca.pem", 0o644)?,
            certificate: open("operator.pem", 0o644)?,
            key: open("operator.key", 0o600)?,
        })
    }

    /// Writes and publishes the files.
    pub fn write(self, reply: &CreateOperatorReply, key_pem: &str) -> Result<(), Failure> {
        let texts = [key_pem, &reply.certificate_pem, &reply.authorities_pem];
        [self.key, self.certificate, self.authorities].into_iter().zip(texts).try_for_each(|(file, text)| {
            file.write(text.as_bytes())?;
            file.publish()
        })
    }
}
