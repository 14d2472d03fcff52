//! Ctrl-C while a command writes a file.

use rustix::process::Signal;
use std::process::{Command, Stdio};
use std::{fs, net::TcpListener};
use tests::{process::signal, programs};

#[test]
fn an_interrupted_command_leaves_no_partial_file() {
    for (command, hint) in [
        ("snapshot save new", "nothing was saved"),
        ("operators create ann --role viewer --out new --pem-dir .", "may have taken effect"),
        ("operators create ann --role viewer --out new --certificate -", "may have taken effect"),
    ] {
        let (silent, folder) = (TcpListener::bind("127.0.0.1:0").unwrap(), tempfile::tempdir().unwrap());
        let mut running = Command::new(programs::quoratectl())
            .arg("--context")
            .arg(crate::shared::ctl().context())
            .args(["--endpoint", &silent.local_addr().unwrap().to_string(), "--timeout", "1min"])
            .args(command.split(' '))
            .current_dir(&folder)
            .stdin(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        drop(running.stdin.take());
        let _connection = silent.accept().unwrap();
        let files = || fs::read_dir(&folder).unwrap().count();
        assert_ne!(files(), 0, "{command}");
        signal(running.id(), Signal::INT);
        let ran = running.wait_with_output().unwrap();
        assert!(!ran.status.success() && String::from_utf8_lossy(&ran.stderr).contains(hint), "{ran:?}");
        assert_eq!(files(), 0, "{command}");
    }
}
