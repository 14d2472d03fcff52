//! An S3-compatible store on this machine: SeaweedFS, which verifies the signature of every write.

use crate::{
    client::{Client, call, get},
    free_port::free_port,
    process::Process,
    programs,
};
use std::process::Command;
use tempfile::TempDir;

/// Only the access key `test`, whose secret is `test`, may write. Tests read without a signature.
const IDENTITIES: &str = r#"{"identities": [
    {"name": "anonymous", "actions": ["Read", "List"]},
    {"name": "test", "actions": ["Read", "List", "Write"], "credentials": [{"accessKey": "test", "secretKey": "test"}]}
]}"#;

/// A store with one bucket.
#[derive(Debug)]
pub struct ObjectStore {
    /// The address of the bucket.
    pub bucket: String,
    address: String,
    _process: Process,
    _directory: TempDir,
}

impl ObjectStore {
    /// Starts the store; `None` if it is not installed.
    pub fn start() -> Option<Self> {
        let mut command = Command::new(programs::installed("weed")?);
        let directory = tempfile::tempdir().expect("a temporary directory");
        std::fs::write(directory.path().join("identities.json"), IDENTITIES).expect("a writable directory");
        command.current_dir(&directory).env_clear().env("HOME", directory.path());
        command.args(["-logtostderr", "server", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-dir=."]);
        command.args(["-master.telemetry=false", "-master.peers=none", "-master.volumeSizeLimitMB=64"]);
        command.args(["-volume.max=32", "-volume.minFreeSpace=0", "-filer.localSocket=filer.sock"]);
        command.args(["-s3", "-s3.config=identities.json", "-s3.port.iceberg=0", "-s3.localSocket=s3.sock"]);
        command.arg("-s3.domainName=localhost");
        let [_, _, filer, address] = ["master", "volume", "filer", "s3"].map(|server| {
            let port = free_port();
            command.arg(format!("-{server}.port={port}")).arg(format!("-{server}.port.grpc={}", free_port()));
            format!("127.0.0.1:{port}")
        });
        let mut process = Process::start(command, &directory.path().join("weed"));
        // A bucket is a folder of the file server.
        for (server, method, path) in [(&filer, "POST", "/buckets/backups/"), (&address, "GET", "/backups")] {
            crate::eventually("the store has a bucket", || {
                assert!(process.ended().is_none(), "the store ended\n{}", process.tail());
                let answer = Client::new(server).try_send(call(method, path))?;
                if matches!(answer.status, 200 | 201) { Ok(()) } else { Err(answer.to_string()) }
            });
        }
        let bucket = format!("http://{address}/backups");
        Some(Self { bucket, address, _process: process, _directory: directory })
    }

    /// The names of all objects except hidden ones, in order.
    pub fn names(&self) -> Vec<String> {
        let list = Client::new(&self.address).send(get("/backups?list-type=2")).ok().text();
        let names = list.split("<Key>").skip(1).filter_map(|rest| rest.split("</Key>").next());
        names.filter(|name| !name.contains("/.")).map(str::to_owned).collect()
    }

    /// The bytes of an object.
    pub fn read(&self, name: &str) -> Vec<u8> {
        Client::new(&self.address).send(get(&format!("/backups/{name}"))).ok().body.to_vec()
    }
}
