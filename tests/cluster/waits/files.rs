//! The cells of secret files and certificate files.

use super::{Bystander, Outlived, problems::health_says};
use crate::traffic::https;
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};
use tempfile::TempDir;
use tests::{Client, Cluster, Upstream, client::get, eventually, free_port::free_port, process::Process, programs};

/// Takes a lease on a file. The kernel then blocks whatever opens the file, for up to 45 s, and signals the holder.
const HOLD: &str = "
import fcntl, os, signal, sys
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGIO])
fcntl.fcntl(os.open(sys.argv[1], os.O_RDONLY), fcntl.F_SETLEASE, fcntl.F_WRLCK)
print('held', flush=True)
signal.sigwait([signal.SIGIO])
print('opened', flush=True)
signal.pause()
";

/// Replaces a file with one that hangs like a mount until the result is dropped. Returns once the node waits for it. A
/// FIFO would not do, because a secret must be a regular file.
pub(super) fn hang(file: &Path, content: impl AsRef<[u8]>) -> Option<Process> {
    let staged = file.with_extension("staged");
    fs::write(&staged, content).unwrap();
    let mut command = Command::new(programs::installed("python3")?);
    command.args(["-c", HOLD]).arg(&staged);
    // The output of an earlier holder would be appended to.
    fs::write(staged.with_extension("out"), "").unwrap();
    let holder = Process::start(command, &staged);
    let prints = |word| eventually(word, || if holder.stdout().contains(word) { Ok(()) } else { Err(holder.tail()) });
    prints("held");
    fs::rename(&staged, file).unwrap();
    prints("opened");
    Some(holder)
}

/// Asserts that few threads wait for files, however often the node has tried to read them.
fn assert_few_readers(cluster: &Cluster, files: usize) {
    let threads = fs::read_dir(format!("/proc/{}/task", cluster.node(1).process.as_ref().unwrap().pid())).unwrap();
    let names = threads.filter_map(|thread| fs::read_to_string(thread.ok()?.path().join("comm")).ok());
    let readers = names.filter(|name| name.trim() == "file").count();
    assert!(readers <= files, "{readers} threads read {files} files");
}

/// A node with the routes `/first` and `/second`, whose upstreams get the secret files of the same names.
struct SecretSite {
    cluster: Cluster,
    bystander: Bystander,
    folder: TempDir,
    upstream: Upstream,
}

impl SecretSite {
    fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let cluster = Cluster::start_with(1, &[("QUORATE_GATEWAY_SECRET_FILES", folder.path().to_str().unwrap())]);
        let site = Self { bystander: Bystander::join(&cluster), cluster, folder, upstream: Upstream::echo() };
        site.add("first");
        site.add("second");
        site
    }

    fn add(&self, name: &str) {
        fs::write(self.file(name), "old").unwrap();
        self.cluster.ctl().apply(&format!(
            "upstreams: {{ {name}: {{ targets: ['{}'], credentials: {{ bearer: 'file:{}' }} }} }}\n\
             routes: {{ {name}: {{ paths: [/{name}], upstream: {name}, authenticate: [none], policies: off }} }}",
            self.upstream.url(),
            self.file(name).display()
        ));
        self.responds(name, "Bearer old");
    }

    fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn responds(&self, name: &str, words: &str) {
        eventually(&format!("/{name} responds with {words}"), || {
            let body = self.cluster.node(1).client().send(get(&format!("/{name}"))).text();
            if body.contains(words) { Ok(()) } else { Err(body) }
        });
    }
}

pub(super) fn slow_secret() -> Option<Outlived> {
    let mut site = SecretSite::start();
    let hanging = hang(&site.file("first"), "new")?;
    // A write takes effect before the read has ended.
    site.add("third");
    site.responds("first", "Bearer old");
    drop(hanging);
    site.responds("first", "Bearer new");
    health_says(&site.cluster, &[]);
    let _hanging = hang(&site.file("first"), "newer")?;
    site.bystander.outlives(&mut site.cluster)
}

pub(super) fn silent_secret() -> Option<Outlived> {
    let mut site = SecretSite::start();
    let _hanging = hang(&site.file("first"), "new")?;
    // Changes of resources, and of other files, take effect.
    site.add("third");
    fs::write(site.file("second"), "new").unwrap();
    site.responds("second", "Bearer new");
    health_says(&site.cluster, &[("secret_file_unreadable", "first: its file system has not responded")]);
    assert_few_readers(&site.cluster, 3);
    site.responds("first", "Bearer ");
    site.bystander.outlives(&mut site.cluster)
}

pub(super) fn gone_secret() -> Option<Outlived> {
    let mut site = SecretSite::start();
    fs::remove_file(site.file("first")).unwrap();
    // An issuer's secret is reported before any token has needed it.
    site.cluster.ctl().apply(&format!(
        "issuers: {{ corp: {{ issuer: 'https://corp.test', audiences: [api], \
         introspection: {{ url: '{}', client_id: a, client_secret: 'file:{}' }} }} }}",
        site.upstream.url(),
        site.file("corp").display()
    ));
    site.responds("first", "upstream-unavailable");
    site.responds("second", "Bearer old");
    let missing = ["first: the file cannot be read", "corp: the file cannot be read"];
    health_says(&site.cluster, &missing.map(|words| ("secret_file_unreadable", words)));
    // A file that no resource names is no problem.
    site.cluster.ctl().json(["routes", "delete", "first"]);
    site.cluster.ctl().json(["upstreams", "delete", "first"]);
    site.cluster.ctl().json(["issuers", "delete", "corp"]);
    health_says(&site.cluster, &[]);
    fs::remove_file(site.file("second")).unwrap();
    site.responds("second", "upstream-unavailable");
    site.bystander.outlives(&mut site.cluster)
}

/// A node that serves `chain.pem` and `key.pem` of `live`. A renewal waits in `next`.
struct HttpsSite {
    cluster: Cluster,
    bystander: Bystander,
    address: String,
    live: TempDir,
    first: TempDir,
    next: TempDir,
}

impl HttpsSite {
    fn start() -> Self {
        let [live, first, next] = [(); 3].map(|()| tempfile::tempdir().unwrap());
        https::write(live.path(), 90);
        https::write(next.path(), 91);
        fs::copy(live.path().join("chain.pem"), first.path().join("chain.pem")).unwrap();
        let address = format!("127.0.0.1:{}", free_port());
        let files = format!("{0}/chain.pem:{0}/key.pem", live.path().display());
        let settings = [("QUORATE_GATEWAY_TLS_BIND", address.as_str()), ("QUORATE_GATEWAY_TLS_CERTIFICATES", &files)];
        let cluster = Cluster::start_with(1, &settings);
        Self { bystander: Bystander::join(&cluster), cluster, address, live, first, next }
    }

    /// Renews both files, of which the key hangs.
    fn renew_with_hanging_key(&self) -> Option<Process> {
        let hanging = hang(&self.live.path().join("key.pem"), fs::read(self.next.path().join("key.pem")).unwrap())?;
        fs::copy(self.next.path().join("chain.pem"), self.live.path().join("chain.pem")).unwrap();
        Some(hanging)
    }

    fn serves(&self, folder: &TempDir) {
        let client = Client::new(&self.address).tls(&folder.path().join("chain.pem"));
        eventually("the certificate is served", || client.try_send(get("/")));
    }
}

pub(super) fn slow_certificate() -> Option<Outlived> {
    let mut site = HttpsSite::start();
    let hanging = site.renew_with_hanging_key()?;
    site.serves(&site.first);
    drop(hanging);
    site.serves(&site.next);
    health_says(&site.cluster, &[]);
    let _hanging = site.renew_with_hanging_key()?;
    site.bystander.outlives(&mut site.cluster)
}

pub(super) fn silent_certificate() -> Option<Outlived> {
    let mut site = HttpsSite::start();
    let key = site.live.path().join("key.pem");
    let _hanging = hang(&key, fs::read(&key).unwrap())?;
    // Signals must not block further threads.
    for _ in 0..3 {
        site.cluster.node_mut(1).process.as_mut().unwrap().signal(rustix::process::Signal::HUP);
    }
    health_says(&site.cluster, &[("certificate_not_served", "files of its HTTPS listener")]);
    assert_few_readers(&site.cluster, 2);
    site.serves(&site.first);
    site.bystander.outlives(&mut site.cluster)
}

pub(super) fn gone_certificate() -> Option<Outlived> {
    let mut site = HttpsSite::start();
    fs::remove_file(site.live.path().join("chain.pem")).unwrap();
    health_says(&site.cluster, &[("certificate_not_served", "files of its HTTPS listener")]);
    site.serves(&site.first);
    site.bystander.outlives(&mut site.cluster)
}
