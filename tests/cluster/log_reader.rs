//! A named pipe for a node's logs, whose reader a test can slow down, stall and close.

use rustix::fs::{CWD, FileType, Mode, OFlags, mknodat};
use std::{
    fs::File,
    io::Read,
    sync::{Arc, Mutex},
    time::Duration,
};
use tempfile::TempDir;
use tests::{cluster::Node, eventually};

/// Bytes that the reader takes every 10 ms.
pub const FAST: usize = 1 << 20;
pub const SLOW: usize = 256;
pub const STALLED: usize = 0;

pub struct LogReader {
    folder: TempDir,
    state: Arc<Mutex<ReaderState>>,
}

#[derive(Default)]
struct ReaderState {
    pipe: Option<File>,
    pace: usize,
    text: Vec<u8>,
}

impl LogReader {
    /// A pipe that has no reader yet.
    pub fn absent() -> Self {
        let reader = Self { folder: tempfile::tempdir().unwrap(), state: Arc::default() };
        mknodat(CWD, reader.path(), FileType::Fifo, Mode::RUSR | Mode::WUSR, 0).unwrap();
        let state = Arc::downgrade(&reader.state);
        std::thread::spawn(move || {
            while let Some(state) = state.upgrade() {
                std::thread::sleep(Duration::from_millis(10));
                let ReaderState { pipe, pace, text } = &mut *state.lock().unwrap();
                // An empty pipe ends the read with an error.
                let _ = pipe.as_ref().map(|pipe| pipe.take(*pace as u64).read_to_end(text));
            }
        });
        reader
    }

    pub fn start() -> Self {
        let reader = Self::absent();
        reader.read(FAST);
        reader
    }

    pub fn path(&self) -> String {
        self.folder.path().join("pipe").display().to_string()
    }

    /// Sends both of a node's logs into the pipe, as under systemd.
    pub fn take_output(&self, node: &mut Node) {
        node.under = ["sh", "-c", r#"exec "$@" >"$0" 2>&1"#, &self.path()].map(str::to_owned).into();
        node.environment.push(("QUORATE_ACCESS_LOG", "stdout".to_owned()));
    }

    /// Opens the pipe if necessary, and reads at this pace.
    pub fn read(&self, pace: usize) {
        let open = || rustix::fs::open(self.path(), OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty());
        let mut state = self.state.lock().unwrap();
        state.pipe.get_or_insert_with(|| open().unwrap().into());
        state.pace = pace;
    }

    pub fn close(&self) {
        self.state.lock().unwrap().pipe = None;
    }

    /// Waits until these words have been read. Returns all complete lines.
    pub fn wait_for(&self, words: &str) -> Vec<String> {
        eventually(&format!("the reader gets {words:?}"), || {
            let text = String::from_utf8_lossy(&self.state.lock().unwrap().text).into_owned();
            let whole = text.rsplit_once('\n').map_or("", |(whole, _)| whole);
            whole.contains(words).then(|| whole.lines().map(str::to_owned).collect()).ok_or(text.len())
        })
    }
}
