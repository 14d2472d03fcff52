//! `[backup]`: where the cluster stores its automatic backups, and how many it keeps.

use super::{ConfigError, count, setting, written::WrittenBackup};
use std::{path::PathBuf, time::Duration};

/// Settings of the cluster's automatic backups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupSettings {
    /// Where backups are stored.
    pub target: BackupTarget,
    /// The time between two backups.
    pub interval: Duration,
    /// How many backups are kept; never 0.
    pub keep: usize,
}

/// Where backups are stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BackupTarget {
    /// A local or mounted folder.
    Folder(PathBuf),
    /// A bucket of an S3-compatible store.
    Bucket(Box<BucketSettings>),
}

/// A bucket of an S3-compatible store, and how to access it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketSettings {
    /// `https://HOST`, with its port.
    pub endpoint: String,
    /// The name of the bucket.
    pub name: String,
    /// The prefix of backup names in the bucket: empty, or a path that ends with a slash.
    pub prefix: String,
    /// The region, which is part of each request signature.
    pub region: String,
    /// The file with the access key and its secret, in the format of the AWS tools.
    pub credentials_file: PathBuf,
    /// A PEM file of CAs trusted for the store's certificate, or `None` for the system's CAs.
    pub ca: Option<PathBuf>,
    /// Whether requests name the bucket in the host, and not in the path.
    pub virtual_host: bool,
    /// The headers with which an upload requests server-side encryption. Their values are printable ASCII.
    pub encryption_headers: Vec<(&'static str, String)>,
}

pub(super) fn settle_backup(written: WrittenBackup) -> Result<Option<BackupSettings>, ConfigError> {
    let is_of_bucket = written.region.is_some()
        || written.credentials_file.is_some()
        || written.ca.is_some()
        || written.virtual_host.is_some()
        || written.encryption.is_some()
        || written.kms_key.is_some();
    let target = match (&written.folder, &written.bucket) {
        (None, None) if written.interval.is_none() && written.keep.is_none() && !is_of_bucket => return Ok(None),
        (None, None) => {
            let message = "is required for backups: name an existing folder, or a bucket with backup.bucket".to_owned();
            return Err(setting("backup.folder", message));
        }
        (Some(_), Some(_)) => {
            return Err(setting("backup.bucket", "and backup.folder are both set: leave one of them out".to_owned()));
        }
        (Some(_), None) if is_of_bucket => {
            return Err(setting("backup.bucket", "is required for the settings of a bucket".to_owned()));
        }
        (Some(folder), None) => {
            let folder = std::path::absolute(folder).map_err(|error| setting("backup.folder", error.to_string()))?;
            BackupTarget::Folder(folder)
        }
        (None, Some(address)) => {
            let (endpoint, name, prefix) =
                read_address(address).map_err(|message| setting("backup.bucket", message.to_owned()))?;
            let credentials_file = written.credentials_file.clone().ok_or_else(|| {
                let message = "is required: the file with aws_access_key_id and aws_secret_access_key".to_owned();
                setting("backup.credentials_file", message)
            })?;
            let virtual_host = written.virtual_host()?;
            if virtual_host {
                check_virtual_host(&endpoint, &name)
                    .map_err(|message| setting("backup.virtual_host", message.to_owned()))?;
            }
            let encryption_headers = encryption_headers(written.encryption.clone(), written.kms_key.clone())?;
            BackupTarget::Bucket(Box::new(BucketSettings {
                endpoint,
                name,
                prefix,
                region: written.region()?,
                credentials_file,
                ca: written.ca.clone(),
                virtual_host,
                encryption_headers,
            }))
        }
    };
    Ok(Some(BackupSettings { target, interval: written.interval()?.duration(), keep: count(written.keep()?) }))
}

fn encryption_headers(method: Option<String>, key: Option<String>) -> Result<Vec<(&'static str, String)>, ConfigError> {
    let uses_kms = matches!(method.as_deref(), Some("aws:kms" | "aws:kms:dsse"));
    if !uses_kms && method.as_deref().is_some_and(|method| method != "AES256") {
        return Err(setting("backup.encryption", "must be AES256, aws:kms or aws:kms:dsse".to_owned()));
    }
    if key.is_some() && !uses_kms {
        return Err(setting("backup.kms_key", "needs backup.encryption = \"aws:kms\" or \"aws:kms:dsse\"".to_owned()));
    }
    if key.as_ref().is_some_and(|key| key.is_empty() || !key.bytes().all(|byte| byte.is_ascii_graphic())) {
        return Err(setting("backup.kms_key", "must be the id, alias or ARN of a key, without spaces".to_owned()));
    }
    let headers = [("x-amz-server-side-encryption", method), ("x-amz-server-side-encryption-aws-kms-key-id", key)];
    Ok(headers.into_iter().filter_map(|(name, value)| Some((name, value?))).collect())
}

/// Checks that `BUCKET.HOST` is a host name.
fn check_virtual_host(endpoint: &str, bucket: &str) -> Result<(), &'static str> {
    let host = endpoint.parse::<http::Uri>().ok().and_then(|uri| uri.host().map(str::to_owned)).unwrap_or_default();
    if host.starts_with('[') || host.parse::<std::net::Ipv4Addr>().is_ok() {
        return Err("needs a host name in backup.bucket, not an IP address");
    }
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    if !bucket.split('.').all(|label| !label.is_empty() && label.bytes().all(is_allowed)) {
        return Err("needs a bucket whose name has only lower-case letters, digits, `-` and single dots");
    }
    Ok(())
}

/// Parses `https://HOST/BUCKET[/FOLDER…]` into endpoint, bucket and prefix.
fn read_address(address: &str) -> Result<(String, String, String), &'static str> {
    const FORM: &str = "must look like https://s3.eu-central-1.amazonaws.com/BUCKET or https://HOST:PORT/BUCKET/FOLDER";
    let uri: http::Uri = address.parse().map_err(|_| FORM)?;
    let (Some(scheme), Some(authority), None) = (uri.scheme_str(), uri.authority(), uri.query()) else {
        return Err(FORM);
    };
    let is_local = matches!(authority.host(), "127.0.0.1" | "[::1]" | "localhost");
    match scheme {
        "https" => {}
        "http" if is_local => {}
        "http" => return Err("must begin with https://: a backup holds the hashes of all keys"),
        _ => return Err(FORM),
    }
    let mut parts = uri.path().trim_matches('/').split('/');
    let name = parts.next().filter(|name| !name.is_empty()).ok_or(FORM)?;
    let folders: Vec<&str> = parts.collect();
    let is_plain = |part: &&str| {
        let letters = part.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.'));
        letters && part.bytes().any(|byte| byte != b'.')
    };
    if !folders.iter().chain([&name]).all(is_plain) {
        return Err("may contain only letters, digits, `-`, `_` and `.` in bucket and folder names");
    }
    let prefix = folders.iter().map(|folder| format!("{folder}/")).collect();
    Ok((format!("{scheme}://{authority}"), name.to_owned(), prefix))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unusable_encryption_and_virtual_hosts_are_rejected() {
        for (bucket, more, says) in [
            ("s3.test/b", "encryption = 'aes256'", "backup.encryption: must be AES256"),
            ("s3.test/b", "encryption = 'AES256'\nkms_key = 'k'", "backup.kms_key: needs backup.encryption"),
            ("s3.test/b", "kms_key = 'k'", "backup.kms_key: needs backup.encryption"),
            ("s3.test/b", "encryption = 'aws:kms'\nkms_key = 'a b'", "backup.kms_key: must be the id"),
            ("127.0.0.1:9000/b", "virtual_host = true", "backup.virtual_host: needs a host name"),
            ("[::1]/b", "virtual_host = true", "backup.virtual_host: needs a host name"),
            ("s3.test/My_Bucket", "virtual_host = true", "backup.virtual_host: needs a bucket"),
        ] {
            let written = format!("bucket = 'https://{bucket}'\ncredentials_file = 'c'\n{more}");
            let error = settle_backup(toml::from_str(&written).unwrap()).unwrap_err().to_string();
            assert!(error.contains(says), "{error}");
        }
        for more in ["virtual_host = true", "encryption = 'AES256'", "kms_key = 'k'"] {
            assert!(settle_backup(toml::from_str(&format!("folder = 'f'\n{more}")).unwrap()).is_err(), "{more}");
        }
    }

    #[test]
    fn an_address_names_a_bucket_and_maybe_a_folder_in_it() {
        let read = |address| read_address(address).map(|(endpoint, name, prefix)| [endpoint, name, prefix].join(" "));
        assert_eq!(read("https://s3.example.com/backups"), Ok("https://s3.example.com backups ".to_owned()));
        assert_eq!(
            read("https://s3.example.com:9000/b/q/prod/"),
            Ok("https://s3.example.com:9000 b q/prod/".to_owned())
        );
        assert!(read("http://127.0.0.1:9000/backups").is_ok());
        assert!(read("http://s3.example.com/backups").unwrap_err().contains("https"));
        for wrong in
            ["s3://backups", "https://s3.example.com", "https://s3.example.com/", "https://s3.example.com/b?x=1"]
        {
            assert!(read(wrong).unwrap_err().contains("must look like"), "{wrong}");
        }
        for wrong in ["https://s3.example.com/b/../c", "https://s3.example.com/b//c", "https://s3.example.com/a%2Fb"] {
            assert!(read(wrong).unwrap_err().contains("may contain only"), "{wrong}");
        }
    }
}
