//! The system's configuration, which is read again when it changes, and its own resolver. Used only on the resolver's
//! thread.

use crate::{NameError, servers::NameServers};
use parking_lot::Mutex;
use std::{
    collections::HashMap,
    fs, io,
    net::{IpAddr, SocketAddr, ToSocketAddrs},
    os::unix::fs::MetadataExt,
    sync::{Arc, LazyLock},
    thread,
    time::Duration,
};
use tokio::{
    sync::{Semaphore, oneshot, watch},
    time::{sleep, timeout},
};

const FILES: [&str; 2] = ["/etc/resolv.conf", "/etc/hosts"];
/// How often the files are checked between lookups.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum concurrent calls of `getaddrinfo`. A call cannot be cancelled, and holds its thread until it returns.
const LIBRARY_THREADS_MAX: usize = 4;
/// How long to wait for a thread and its result.
const LIBRARY_TIMEOUT: Duration = Duration::from_secs(10);

static CONFIG: LazyLock<watch::Sender<Arc<SystemConfig>>> =
    LazyLock::new(|| watch::Sender::new(Arc::new(SystemConfig::parse("", ""))));
/// The versions of the files that `CONFIG` was read from.
static VERSIONS: Mutex<[Option<FileStamp>; 2]> = Mutex::new([None; 2]);
static LIBRARY_THREADS: Semaphore = Semaphore::const_new(LIBRARY_THREADS_MAX);

/// The inode, the size, and the time of the last change.
type FileStamp = (u64, u64, i64, i64);

/// The contents of `/etc/resolv.conf` and `/etc/hosts`.
pub(crate) struct SystemConfig {
    pub(crate) servers: NameServers,
    hosts: HashMap<String, Vec<IpAddr>>,
}

impl SystemConfig {
    pub(crate) fn parse(resolv_conf: &str, hosts_file: &str) -> Self {
        let mut hosts: HashMap<String, Vec<IpAddr>> = HashMap::new();
        for line in hosts_file.lines() {
            let mut words = line.split('#').next().unwrap_or_default().split_whitespace();
            let Some(Ok(address)) = words.next().map(str::parse::<IpAddr>) else { continue };
            words.for_each(|name| hosts.entry(canonical(name)).or_default().push(address));
        }
        Self { servers: NameServers::of_system(resolv_conf), hosts }
    }

    /// The addresses of a name in the hosts file.
    pub(crate) fn listed(&self, name: &str) -> Option<&[IpAddr]> {
        self.hosts.get(&canonical(name)).map(Vec::as_slice)
    }
}

fn canonical(name: &str) -> String {
    name.trim_end_matches('.').to_ascii_lowercase()
}

/// The configuration, as of the last [`refresh`].
pub(crate) fn subscribe() -> watch::Receiver<Arc<SystemConfig>> {
    CONFIG.subscribe()
}

/// Checks the files for as long as the process runs.
pub(crate) async fn follow() {
    loop {
        sleep(CHECK_INTERVAL).await;
        refresh();
    }
}

/// Reads the files again if one has changed.
pub(crate) fn refresh() {
    let version = |path| fs::metadata(path).ok().map(|it| (it.ino(), it.len(), it.ctime(), it.ctime_nsec()));
    let (versions, mut known) = (FILES.map(version), VERSIONS.lock());
    if versions == *known {
        return;
    }
    // After an error such as too many open files, the last configuration stays until the next check.
    if let [Some(resolv_conf), Some(hosts)] = FILES.map(read) {
        *known = versions;
        CONFIG.send_replace(Arc::new(SystemConfig::parse(&resolv_conf, &hosts)));
    }
}

/// A missing or forbidden file counts as empty, as it does for the C library.
fn read(path: &str) -> Option<String> {
    match fs::read(path) {
        Ok(bytes) => Some(String::from_utf8_lossy(&bytes).into_owned()),
        Err(error) => {
            matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied).then(String::new)
        }
    }
}

/// Asks `getaddrinfo`, which also knows the other sources in `/etc/nsswitch.conf`, such as mDNS. Every failure counts as
/// an absent name: whether the name servers work is known from asking them.
pub(crate) async fn ask_library(name: &str) -> Result<Vec<SocketAddr>, NameError> {
    let asking = async {
        let permit = LIBRARY_THREADS.acquire().await.ok()?;
        let (name, (sender, result)) = (name.to_owned(), oneshot::channel());
        let call = move || {
            let _ = sender.send((name.as_str(), 0).to_socket_addrs().map(Iterator::collect::<Vec<SocketAddr>>));
            drop(permit);
        };
        thread::Builder::new().name("getaddrinfo".to_owned()).spawn(call).ok()?;
        result.await.ok()?.ok()
    };
    timeout(LIBRARY_TIMEOUT, asking).await.ok().flatten().filter(|found| !found.is_empty()).ok_or(NameError::Absent)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hosts_file_has_aliases_comments_and_both_families() {
        let config = SystemConfig::parse("", "10.0.0.1\tDb.test db # old\nbroken line\n#10.0.0.9 db\n::2 db\r\n");
        let listed = |name| config.listed(name).map(|all| all.iter().map(ToString::to_string).collect::<Vec<_>>());
        assert_eq!(listed("db.TEST.").unwrap(), ["10.0.0.1"]);
        assert_eq!(listed("db").unwrap(), ["10.0.0.1", "::2"]);
        assert_eq!([listed("old"), listed("line")], [None, None]);
    }
}
