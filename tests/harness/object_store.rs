//! An S3-compatible store on this machine: the Python package `moto` as a server, which `.ci/run` installs.

use crate::{
    client::{Client, call, get},
    free_port::free_port,
    process::Process,
    programs,
};
use std::process::Command;
use tempfile::TempDir;

/// A store with one bucket, in memory.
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
        let program = programs::installed("moto_server")?;
        let packages = program.ancestors().nth(2).expect("it lies in FOLDER/bin").to_owned();
        let directory = tempfile::tempdir().expect("a temporary directory");
        let address = format!("127.0.0.1:{}", free_port());
        let port = address.rsplit(':').next().expect("a port");
        let mut command = Command::new(programs::installed("python3")?);
        command.arg(program).args(["-H", "127.0.0.1", "-p", port]).env("PYTHONPATH", packages);
        let mut process = Process::start(command, &directory.path().join("moto"));
        let client = Client::new(&address);
        crate::eventually("the store makes a bucket", || {
            assert!(process.ended().is_none(), "the store ended\n{}", process.tail());
            let answer = client.try_send(call("PUT", "/backups"))?;
            if answer.status == 200 { Ok(()) } else { Err(answer.to_string()) }
        });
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
        // The store requires a signature but does not verify it.
        Client::new(&self.address).send(get(&format!("/backups/{name}?X-Amz-Signature=x"))).ok().body.to_vec()
    }
}
