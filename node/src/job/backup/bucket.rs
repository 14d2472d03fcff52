//! Scheduled backups in a bucket of an S3-compatible store: upload, read-back, verification and removal. A backup gets
//! its final name only after verification. Until then it has the node's temporary name, and the next attempt overwrites
//! it.

use super::{
    ANSWER_TIMEOUT, BackupError, Saved, TRANSFER_TIMEOUT_MAX, blocking, key_ids_of,
    names::{BackupFile, BackupNames, too_many},
    transfer_timeout,
};
use crate::{
    config::BucketSettings,
    http_client::ServerClient,
    outside_file::{OutsideFile, as_text},
};
use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use clock::SystemClock;
use futures::{Stream, StreamExt, TryStreamExt};
use http::{HeaderName, HeaderValue, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Empty, Limited, StreamBody};
use hyper::body::{Body, Frame, Incoming};
use jiff::Timestamp;
use machine::member::NodeId;
use md5::{Digest, Md5};
use raft::Backup;
use resources::{compile::CompiledTarget, document::Target};
use rusty_s3::{Bucket, Credentials, S3Action, UrlStyle, actions::ListObjectsV2};
use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};
use storage::{
    encryption::{EncryptionKeyId, KeyRing},
    fs::{File, Fs, Real},
};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use zeroize::Zeroizing;

/// Maximum size of a response. One page of a listing has at most 1,000 names.
const ANSWER_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Maximum pages read of a listing: a hundred times more backups than are usually kept.
const PAGES_MAX: usize = 10;
/// The size of one read from the local file.
const PIECE_BYTES: usize = 256 * 1024;
/// How much of a backup is read for the ids of its keys. Its header has the sealing keys too, at 32 bytes each.
const HEADER_BYTES_MAX: u64 = 256 * 1024;
/// Maximum size of the credentials file and of the CA file. A system's bundle of CAs has about 200 kB.
const FILE_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The bucket in which a node stores its cluster's backups.
#[derive(Debug)]
pub(super) struct BackupBucket {
    settings: BucketSettings,
    credentials_file: OutsideFile,
    ca_file: Option<OutsideFile>,
    names: BackupNames,
    /// The temporary name of a backup that is not verified yet. Each node has its own.
    unfinished: String,
    keep: usize,
    /// The file from which a backup is uploaded, and into which it is read back.
    copy: PathBuf,
}

/// The bucket with its credentials, loaded for one operation, because credentials may be replaced while the node runs.
struct OpenBucket<'b> {
    of: &'b BackupBucket,
    bucket: Bucket,
    credentials: Credentials,
    client: ServerClient,
}

impl BackupBucket {
    pub(super) fn new(
        settings: BucketSettings,
        cluster: &[u8; 16],
        node: NodeId,
        keep: usize,
        data_dir: &Path,
    ) -> Self {
        let names = BackupNames::new(cluster);
        let unfinished = names.unfinished(node);
        let credentials_file = OutsideFile::new(settings.credentials_file.clone(), FILE_BYTES_MAX);
        let ca_file = settings.ca.clone().map(|file| OutsideFile::new(file, FILE_BYTES_MAX));
        Self { settings, credentials_file, ca_file, names, unfinished, keep, copy: data_dir.join("backup.check") }
    }

    /// The bucket's URL and prefix, as configured.
    pub(super) fn place(&self) -> String {
        let BucketSettings { endpoint, name, prefix, .. } = &self.settings;
        format!("{endpoint}/{name}/{prefix}")
    }

    /// The backups of this cluster, oldest first.
    pub(super) async fn list(&self) -> Result<Vec<BackupFile>, BackupError> {
        self.open().await?.list().await
    }

    /// The keys that open a backup.
    pub(super) async fn key_ids(&self, file: &BackupFile) -> Result<Vec<EncryptionKeyId>, BackupError> {
        let (bucket, name, copy) = (self.open().await?, self.names.write(file)?, self.copy.clone());
        let bytes = file.bytes.min(HEADER_BYTES_MAX);
        let range = HeaderValue::from_str(&format!("bytes=0-{}", bytes.saturating_sub(1)));
        let range = [(header::RANGE, range.map_err(|error| broken(&self.place(), error))?)];
        let read = timeout(transfer_timeout(bytes), bucket.download(&name, &range, bytes)).await;
        let key_ids = blocking(move || {
            let key_ids = key_ids_of(&copy);
            // If this fails, the next backup replaces the leftover file.
            let _: io::Result<()> = Real.remove(&copy);
            Ok(key_ids)
        });
        read.map_err(|_| late(&self.place())).flatten().and(key_ids.await)
    }

    /// Uploads a backup, verifies it, and only then removes the surplus old ones.
    pub(super) async fn save(&self, backup: Backup, now_ms: u64) -> Result<Saved, BackupError> {
        let made_s = i64::try_from(now_ms / 1000).unwrap_or(i64::MAX);
        let file = BackupFile { made_s, revision: backup.revision, bytes: backup.bytes };
        let name = self.names.write(&file)?;
        let (bucket, keys) = (self.open().await?, backup.keys.clone());
        // If this fails, the next backup replaces the leftover file.
        bucket.send(backup).await.inspect_err(|_| drop(Real.remove(&self.copy)))?;
        let named = match bucket.check(file.bytes, keys).await {
            Ok(()) => bucket.publish(&name, file.bytes).await,
            Err(error) => Err(error),
        };
        let removed = bucket.remove(&self.unfinished).await;
        named?;
        let not_removed = removed.and(bucket.remove_old(&file).await).err();
        Ok(Saved { place: format!("{}{name}", self.place()), file, not_removed })
    }

    async fn open(&self) -> Result<OpenBucket<'_>, BackupError> {
        let BucketSettings { endpoint, name, region, credentials_file, virtual_host, .. } = &self.settings;
        let wrong = |what: String| BackupError::Store { place: self.place(), what };
        let url = endpoint.parse().map_err(|_| wrong("invalid URL".to_owned()))?;
        let style = if *virtual_host { UrlStyle::VirtualHost } else { UrlStyle::Path };
        let bucket = Bucket::new(url, style, name.clone(), region.clone());
        let bucket = bucket.map_err(|error| wrong(error.to_string()))?;
        let credentials = read_file(&self.credentials_file).await?;
        let credentials = read_credentials(&credentials).ok_or_else(|| BackupError::File {
            path: credentials_file.clone(),
            source: io::Error::other(
                "the file must contain the lines `aws_access_key_id = …` and `aws_secret_access_key = …`",
            ),
        })?;
        let ca = match &self.ca_file {
            Some(ca) => Some(read_file(ca).await?),
            None => None,
        };
        let target = server(&self.settings)
            .and_then(|target| CompiledTarget::with_ca(&target, ca.as_deref().map(String::as_str)));
        Ok(OpenBucket { of: self, bucket, credentials, client: ServerClient::new(target.map_err(wrong)?, true) })
    }
}

impl OpenBucket<'_> {
    /// The object key for a name.
    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.of.settings.prefix)
    }

    async fn list(&self) -> Result<Vec<BackupFile>, BackupError> {
        let (place, prefix) = (self.of.place(), self.key(&self.of.names.prefix));
        let mut files = Vec::new();
        let mut next: Option<String> = None;
        for _ in 0..PAGES_MAX {
            let mut action = self.bucket.list_objects_v2(Some(&self.credentials));
            action.with_prefix(prefix.clone());
            if let Some(token) = next {
                action.with_continuation_token(token);
            }
            let answer = timeout(ANSWER_TIMEOUT, async {
                text(self.ask(&action, Empty::new(), &[], &place).await?, &place).await
            });
            let answer = answer.await.map_err(|_| late(&place))??;
            let page = ListObjectsV2::parse_response(&in_amazon_namespace(answer));
            let page = page.map_err(|error| broken(&place, error))?;
            for object in page.contents {
                let name = object.key.strip_prefix(&self.of.settings.prefix);
                if let Some(file) = name.and_then(|name| self.of.names.read(name)) {
                    files.push(BackupFile { bytes: object.size.unwrap_or(0), ..file });
                }
            }
            next = page.next_continuation_token;
            if next.is_none() {
                break;
            }
        }
        files.sort();
        Ok(files)
    }

    /// Uploads a backup with its checksum, which a bucket with Object Lock requires before the first byte. The backup
    /// therefore passes through a local file.
    async fn send(&self, backup: Backup) -> Result<(), BackupError> {
        let (place, key) = (self.place_of(&self.of.unfinished), self.key(&self.of.unfinished));
        let (file, digest) = self.store(ReceiverStream::new(backup.pieces).err_into(), backup.bytes).await?;
        let pieces = futures::stream::iter((0..backup.bytes).step_by(PIECE_BYTES)).then(move |at| {
            let file = Arc::clone(&file);
            blocking(move || {
                let mut piece = vec![0; PIECE_BYTES];
                let length = file.read_at(&mut piece, at).map_err(|error| BackupError::Broken(error.to_string()))?;
                piece.truncate(length);
                Ok(Frame::data(Bytes::from(piece)))
            })
        });
        let checksum = ("content-md5", BASE64_STANDARD.encode(digest));
        let sending = self.put(&key, checksum, StreamBody::new(pieces.boxed()), backup.bytes, &place);
        timeout(transfer_timeout(backup.bytes), sending).await.map_err(|_| late(&place))?.map(drop)
    }

    /// Creates an object, with one signed header of the caller. A copy needs the encryption headers too, because it
    /// does not inherit the encryption of its source.
    async fn put<B>(
        &self,
        key: &str,
        own_header: (&'static str, String),
        body: B,
        bytes: u64,
        place: &str,
    ) -> Result<Response<Incoming>, BackupError>
    where
        B: Body<Data = Bytes> + Send + Unpin + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let mut action = self.bucket.put_object(Some(&self.credentials), key);
        let mut headers = vec![(header::CONTENT_LENGTH, HeaderValue::from(bytes))];
        for (name, value) in self.of.settings.encryption_headers.iter().cloned().chain([own_header]) {
            let sent = HeaderValue::from_str(&value).map_err(|error| broken(place, error))?;
            headers.push((HeaderName::from_static(name), sent));
            action.headers_mut().insert(name, value);
        }
        self.ask(&action, body, &headers, place).await
    }

    /// Downloads the uploaded backup into a local file, and opens it as a restore would.
    async fn check(&self, bytes: u64, keys: Option<KeyRing>) -> Result<(), BackupError> {
        let copy = self.of.copy.clone();
        let copied = timeout(transfer_timeout(bytes), self.download(&self.of.unfinished, &[], bytes)).await;
        let result = match copied.map_err(|_| late(&self.place_of(&self.of.unfinished))).flatten() {
            Ok(()) => {
                blocking(move || raft::inspect(&copy, keys.as_ref()).map(drop).map_err(BackupError::Damaged)).await
            }
            Err(error) => Err(error),
        };
        // If this fails, the next check replaces the leftover file.
        let _: io::Result<()> = Real.remove(&self.of.copy);
        result
    }

    async fn download(&self, name: &str, headers: &[(HeaderName, HeaderValue)], bytes: u64) -> Result<(), BackupError> {
        let (place, key) = (self.place_of(name), self.key(name));
        let action = self.bucket.get_object(Some(&self.credentials), &key);
        let body = self.ask(&action, Empty::new(), headers, &place).await?.into_body();
        self.store(body.into_data_stream().map_err(|error| broken(&place, error)), bytes).await.map(drop)
    }

    /// Writes a backup of this many bytes to the local file. Returns the file and its MD5 digest.
    async fn store(
        &self,
        mut pieces: impl Stream<Item = Result<Bytes, BackupError>> + Unpin,
        bytes: u64,
    ) -> Result<(Arc<dyn File>, [u8; 16]), BackupError> {
        let file_failed = |source| BackupError::File { path: self.of.copy.clone(), source };
        // An existing file could have a different owner or mode.
        let _: io::Result<()> = Real.remove(&self.of.copy);
        let file: Arc<dyn File> = Real.create(&self.of.copy).map_err(file_failed)?.into();
        let (mut written, mut digest) = (0_u64, Md5::new());
        while let Some(piece) = pieces.try_next().await? {
            let (file, at) = (Arc::clone(&file), written);
            written = written.saturating_add(piece.len() as u64);
            if written > bytes {
                return Err(BackupError::Broken(format!("more than its {bytes} bytes")));
            }
            let writing = move || Ok(file.write_at(&piece, at).map(|()| digest.chain_update(&piece)));
            digest = blocking(writing).await?.map_err(file_failed)?;
        }
        if written < bytes {
            return Err(BackupError::Broken(format!("{written} bytes of {bytes}")));
        }
        Ok((file, digest.finalize().into()))
    }

    /// Gives the verified backup its final name, using a server-side copy.
    async fn publish(&self, name: &str, bytes: u64) -> Result<(), BackupError> {
        let (place, key) = (self.place_of(name), self.key(name));
        let source = format!("/{}/{}", self.of.settings.name, self.key(&self.of.unfinished));
        let answer = timeout(transfer_timeout(bytes), async {
            text(self.put(&key, ("x-amz-copy-source", source), Empty::new(), 0, &place).await?, &place).await
        });
        let answer = answer.await.map_err(|_| late(&place))??;
        // A copy can fail after the store has sent status 200, so check the body.
        match answer.contains("<Error>") {
            true => Err(broken(&place, refusal(StatusCode::OK, &answer))),
            false => Ok(()),
        }
    }

    async fn remove_old(&self, made: &BackupFile) -> Result<(), BackupError> {
        for old in too_many(&self.list().await?, made, self.of.keep) {
            self.remove(&self.of.names.write(old)?).await?;
        }
        Ok(())
    }

    async fn remove(&self, name: &str) -> Result<(), BackupError> {
        let (place, key) = (self.place_of(name), self.key(name));
        let action = self.bucket.delete_object(Some(&self.credentials), &key);
        let removing = self.ask(&action, Empty::new(), &[], &place);
        timeout(ANSWER_TIMEOUT, removing).await.map_err(|_| late(&place))?.map(drop)
    }

    fn place_of(&self, name: &str) -> String {
        format!("{}{name}", self.of.place())
    }

    /// Sends a request to the store. The URL contains the signature, so error messages use `place` instead.
    async fn ask<'a, A, B>(
        &self,
        action: &A,
        body: B,
        headers: &[(HeaderName, HeaderValue)],
        place: &str,
    ) -> Result<Response<Incoming>, BackupError>
    where
        A: S3Action<'a>,
        B: Body<Data = Bytes> + Send + Unpin + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        // Sign with this machine's clock: the cluster's may be wrong, and the store compares with real time.
        let now = i64::try_from(SystemClock.utc_ms()).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
        let now = now.ok_or_else(|| broken(place, "this machine's date is wrong"))?;
        let address = action.sign_with_time(TRANSFER_TIMEOUT_MAX, &now);
        let path = format!("{}?{}", address.path(), address.query().unwrap_or_default());
        // The `Host` header must match what was signed.
        let host = address.host_str().unwrap_or_default();
        let host = address.port().map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"));
        let mut request = Request::builder()
            .method(A::METHOD.to_str())
            .uri(path)
            .header(header::HOST, host)
            .body(body)
            .map_err(|error| broken(place, error))?;
        request.headers_mut().extend(headers.iter().cloned());
        let answer = self.client.open(request).await.map_err(|error| broken(place, error))?;
        let status = answer.status();
        if status.is_success() {
            return Ok(answer);
        }
        let said = text(answer, place).await.unwrap_or_default();
        Err(broken(place, refusal(status, &said)))
    }
}

/// The server to connect to. A name below `localhost` is not looked up: it may be used without TLS, and a name server
/// could place it on another machine.
fn server(settings: &BucketSettings) -> Result<Target, String> {
    let target = Target::read(&settings.endpoint)?;
    let has_own_name = settings.virtual_host && target.host != "localhost";
    Ok(if has_own_name { Target { host: format!("{}.{}", settings.name, target.host), ..target } } else { target })
}

/// Reads a response body as text.
async fn text(answer: Response<Incoming>, place: &str) -> Result<String, BackupError> {
    let body = Limited::new(answer.into_body(), ANSWER_BYTES_MAX).collect().await;
    let body = body.map_err(|error| broken(place, error))?.to_bytes();
    Ok(String::from_utf8_lossy(&body).into_owned())
}

/// Moves a listing into Amazon's XML namespace, the only one that the parser accepts. Other stores use their own, or
/// none.
fn in_amazon_namespace(listing: String) -> String {
    const ROOT: &str = "<ListBucketResult";
    const NAMESPACE: &str = "http://s3.amazonaws.com/doc/2006-03-01/";
    let Some((before, rest)) = listing.split_once(ROOT) else { return listing };
    let Some((attributes, content)) = rest.split_once('>') else { return listing };
    let others: Vec<&str> = attributes.split_whitespace().filter(|one| !one.starts_with("xmlns=")).collect();
    format!("{before}{ROOT} xmlns=\"{NAMESPACE}\" {}>{content}", others.join(" "))
}

/// Describes an error response by its status, its error code, such as `NoSuchBucket`, and the start of its message.
fn refusal(status: StatusCode, body: &str) -> String {
    let element = |name: &str| Some(body.split_once(&format!("<{name}>"))?.1.split_once(&format!("</{name}>"))?.0);
    let code = element("Code").filter(|code| code.len() < 100 && code.bytes().all(|byte| byte.is_ascii_alphanumeric()));
    let Some(code) = code else { return format!("the response is {status}") };
    let printable = |letter: char| if letter.is_ascii_graphic() { letter } else { ' ' };
    let message: String = element("Message").unwrap_or_default().chars().take(200).map(printable).collect();
    format!("the response is {status}: {code}{}{message}", if message.is_empty() { "" } else { ": " })
}

fn broken(place: &str, what: impl ToString) -> BackupError {
    BackupError::Store { place: place.to_owned(), what: what.to_string() }
}

fn late(place: &str) -> BackupError {
    broken(place, "the request to the store timed out")
}

async fn read_file(file: &OutsideFile) -> Result<Zeroizing<String>, BackupError> {
    let text = file.read().await.and_then(|bytes| as_text(&bytes));
    text.map_err(|error| BackupError::File { path: file.path().to_owned(), source: io::Error::other(error) })
}

/// Parses the access key of the `[default]` profile in an AWS credentials file, or else the first one. Its secret and
/// token must be in the same profile.
fn read_credentials(text: &str) -> Option<Credentials> {
    let profiles = || text.split("\n[");
    let is_default = |profile: &&str| profile.trim_start().trim_start_matches('[').starts_with("default]");
    profiles().filter(is_default).chain(profiles()).find_map(read_profile)
}

fn read_profile(text: &str) -> Option<Credentials> {
    let value = |name: &str| {
        let mut lines = text.lines().filter_map(|line| line.split_once('='));
        lines.find(|(key, _)| key.trim() == name).map(|(_, value)| value.trim()).filter(|value| !value.is_empty())
    };
    let (key, secret) = (value("aws_access_key_id")?, value("aws_secret_access_key")?);
    Some(match value("aws_session_token") {
        Some(token) => Credentials::new_with_token(key, secret, token),
        None => Credentials::new(key, secret),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body_util::Full;
    use hyper::{server::conn::http1, service::service_fn};
    use hyper_util::rt::TokioIo;
    use parking_lot::Mutex;
    use tokio::net::TcpListener;

    #[test]
    fn aws_credentials_files_are_parsed() {
        let read = |text: &str| {
            read_credentials(text).map(|found| [found.key(), found.secret(), found.token().unwrap_or("-")].join(" "))
        };
        let file =
            "[default]\naws_access_key_id = AK\naws_secret_access_key=a/b+c==\n\n[other]\naws_access_key_id = no\n";
        assert_eq!(read(file).as_deref(), Some("AK a/b+c== -"));
        let own_token = file.replace("[other]", "aws_session_token = t\n[other]");
        assert_eq!(read(&own_token).as_deref(), Some("AK a/b+c== t"));
        let other_token = format!("{file}aws_session_token = t");
        assert_eq!(read(&other_token).as_deref(), Some("AK a/b+c== -"), "the token is of another profile");
        assert_eq!(read("aws_access_key_id = AK\naws_secret_access_key ="), None);
        let first = "[default-old]\naws_access_key_id = first\naws_secret_access_key = s\n";
        assert_eq!(read(&format!("{first}{file}")).as_deref(), Some("AK a/b+c== -"));
        assert_eq!(read(first).as_deref(), Some("first s -"), "there is no default profile");
    }

    #[test]
    fn listings_are_parsed_in_any_namespace() {
        for attributes in [
            " xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"",
            " xmlns='http://doc.s3.amazonaws.com/2006-03-01'",
            "\n xmlns:x=\"urn:x\" xmlns=\"urn:store\"",
            "",
        ] {
            let listing = format!(
                "<?xml version='1.0' encoding='UTF-8'?><ListBucketResult{attributes}><Name>b</Name>\
                 <Contents><Key>q/a</Key><Generation>1</Generation><Size>9</Size></Contents></ListBucketResult>"
            );
            let page = ListObjectsV2::parse_response(&in_amazon_namespace(listing)).unwrap();
            let objects: Vec<_> = page.contents.iter().map(|object| (object.key.as_str(), object.size)).collect();
            assert_eq!(objects, [("q/a", Some(9))], "{attributes}");
        }
        assert!(ListObjectsV2::parse_response(&in_amazon_namespace("<html></html>".to_owned())).is_err());
    }

    /// An object store that accepts every upload, but returns different bytes.
    async fn forgetful_store(asked: Arc<Mutex<Vec<String>>>) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let answer = move |request: Request<Incoming>| {
            let (method, path) = (request.method().clone(), request.uri().path().to_owned());
            assert!(request.uri().query().is_some_and(|query| query.contains("X-Amz-Signature=")), "it is signed");
            if method == http::Method::PUT {
                assert_eq!(request.headers()["content-md5"], "G39e96vK1BLMGS34kyqvsg==");
            }
            asked.lock().push(format!("{method} {path}"));
            async move {
                let _sent = request.into_body().collect().await?;
                let body = if method == http::Method::GET { Bytes::from_static(b"something") } else { Bytes::new() };
                Ok::<_, hyper::Error>(Response::new(Full::new(body)))
            }
        };
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let serving = http1::Builder::new().serve_connection(TokioIo::new(stream), service_fn(answer.clone()));
                tokio::spawn(serving);
            }
        });
        endpoint
    }

    #[tokio::test]
    async fn a_backup_that_reads_back_damaged_is_deleted_and_older_ones_stay() {
        let asked = Arc::new(Mutex::new(Vec::new()));
        let place = tempfile::tempdir().unwrap();
        let credentials_file = place.path().join("credentials");
        std::fs::write(&credentials_file, "aws_access_key_id=a\naws_secret_access_key=b\n").unwrap();
        let settings = BucketSettings {
            endpoint: forgetful_store(Arc::clone(&asked)).await,
            name: "b".to_owned(),
            prefix: "q/".to_owned(),
            region: "us-east-1".to_owned(),
            credentials_file,
            ca: None,
            virtual_host: false,
            encryption_headers: Vec::new(),
        };
        let bucket = BackupBucket::new(settings, &[0x2d; 16], 3, 1, place.path());
        let (send, pieces) = tokio::sync::mpsc::channel(1);
        send.try_send(Ok(Bytes::from_static(b"a backup!"))).unwrap();
        drop(send);
        let at = machine::At { tick: machine::Tick(0), wall: machine::Wall(0) };
        let backup = Backup { index: 1, revision: 7, at, bytes: 9, keys: None, pieces };
        let error = bucket.save(backup, 1_797_854_400_000).await.unwrap_err();
        assert!(matches!(error, BackupError::Damaged(_)), "{error}");
        // The object never had a final backup name.
        let unfinished = "/b/q/.quorate-2d2d2d2d2d2d-node3.partial";
        assert_eq!(*asked.lock(), ["PUT", "GET", "DELETE"].map(|method| format!("{method} {unfinished}")));
        assert!(!bucket.copy.exists(), "what was read back is not left behind");
    }

    #[test]
    fn a_virtual_host_is_the_server_unless_it_is_local() {
        let host = |endpoint: &str, virtual_host| {
            let settings = BucketSettings {
                endpoint: endpoint.to_owned(),
                name: "b".to_owned(),
                prefix: String::new(),
                region: String::new(),
                credentials_file: PathBuf::new(),
                ca: None,
                virtual_host,
                encryption_headers: Vec::new(),
            };
            server(&settings).unwrap().to_string()
        };
        assert_eq!(host("https://s3.test:9000", true), "https://b.s3.test:9000");
        assert_eq!(host("https://s3.test:9000", false), "https://s3.test:9000");
        assert_eq!(host("http://localhost:9000", true), "http://localhost:9000");
    }

    #[test]
    fn an_error_response_is_reduced_to_its_status_code_and_message() {
        let body = "<?xml version=\"1.0\"?><Error><Code>NoSuchBucket</Code><Message>No such\nbucket</Message></Error>";
        assert_eq!(refusal(StatusCode::NOT_FOUND, body), "the response is 404 Not Found: NoSuchBucket: No such bucket");
        assert_eq!(refusal(StatusCode::FORBIDDEN, "<Code>a b</Code>"), "the response is 403 Forbidden");
    }
}
