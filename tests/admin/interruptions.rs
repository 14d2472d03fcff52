//! Ctrl-C while a command writes a file.

use rustix::process::Signal;
use std::{fs, net::TcpListener, process::Command};
use tests::{process::signal, programs};

#[test]
fn an_interrupted_command_leaves_no_partial_file() {
    for command in ["snapshot save new", "operators create ann --role viewer --out new --pem-dir ."] {
        let (silent, folder) = (TcpListener::bind("127.0.0.1:0").unwrap(), tempfile::tempdir().unwrap());
        let mut running = Command::new(programs::quoratectl())
            .arg("--context")
            .arg(crate::shared::ctl().context())
            .args(["--endpoint", &silent.local_addr().unwrap().to_string(), "--timeout", "1min"])
            .args(command.split(' '))
            .current_dir(&folder)
            .spawn()
            .unwrap();
        let _connection = silent.accept().unwrap();
        let files = || fs::read_dir(&folder).unwrap().count();
        assert_ne!(files(), 0, "{command}");
        signal(running.id(), Signal::INT);
        assert!(!running.wait().unwrap().success());
        assert_eq!(files(), 0, "{command}");
    }
}
