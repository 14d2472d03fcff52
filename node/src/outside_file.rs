//! Reads a file that another program writes, such as a secret or a certificate. It may be on a mount that hangs, and a
//! hung read cannot be cancelled. So each read has a thread of its own, callers stop waiting at a deadline, and a file
//! has at most one read at a time. Files of the data directory are not read here.

use parking_lot::{Condvar, Mutex};
use std::{
    fmt,
    fs::File,
    io::Read,
    path::{Path, PathBuf},
    sync::Arc,
    thread,
    time::{Duration, Instant},
};
use zeroize::Zeroizing;

/// A file whose read has lasted this long counts as unreadable.
pub(crate) const SILENT_AFTER: Duration = Duration::from_secs(10);

/// The bytes of a file, or why it cannot be read. The error names neither the file nor any of its content.
pub(crate) type FileContent = Result<Arc<Zeroizing<Vec<u8>>>, String>;

/// One file, and the result of its last read. Clones share both.
#[derive(Clone)]
pub(crate) struct OutsideFile(Arc<FileReads>);

struct FileReads {
    path: PathBuf,
    read: Box<dyn Fn(&Path) -> FileContent + Send + Sync>,
    state: Mutex<FileReadState>,
    ended: Condvar,
}

#[derive(Default)]
struct FileReadState {
    /// When the running read began.
    began: Option<Instant>,
    last: Option<FileContent>,
}

impl OutsideFile {
    /// A file of at most `bytes_max`. It is not read yet.
    pub(crate) fn new(path: PathBuf, bytes_max: usize) -> Self {
        Self::with(path, move |path| read_bounded(path, bytes_max))
    }

    /// A file that `read` reads.
    pub(crate) fn with(path: PathBuf, read: impl Fn(&Path) -> FileContent + Send + Sync + 'static) -> Self {
        Self(Arc::new(FileReads { path, read: Box::new(read), state: Mutex::default(), ended: Condvar::new() }))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0.path
    }

    /// Begins a read, unless one is running.
    pub(crate) fn begin(&self) {
        let mut state = self.0.state.lock();
        if state.began.is_some() {
            return;
        }
        let file = Arc::clone(&self.0);
        let read = move || {
            let content = (file.read)(&file.path);
            *file.state.lock() = FileReadState { began: None, last: Some(content) };
            file.ended.notify_all();
        };
        match thread::Builder::new().name("file".to_owned()).spawn(read) {
            Ok(_) => state.began = Some(Instant::now()),
            // A shortage of threads says nothing about the file, so its last content stays.
            Err(error) => drop(state.last.get_or_insert_with(|| Err(format!("no thread can read it: {error}")))),
        }
    }

    /// Blocks until the running read ends, or has lasted for `patience`.
    pub(crate) fn wait(&self, patience: Duration) {
        let mut state = self.0.state.lock();
        if let Some(began) = state.began {
            self.0.ended.wait_while_until(&mut state, |state| state.began == Some(began), began + patience);
        }
    }

    /// The result of the last read that has ended.
    pub(crate) fn last(&self) -> FileContent {
        self.0.state.lock().last.clone().unwrap_or_else(|| Err("its first read has not ended".to_owned()))
    }

    /// For how long the running read has lasted.
    pub(crate) fn reading_for(&self) -> Option<Duration> {
        self.0.state.lock().began.map(|began| began.elapsed())
    }

    /// Like [`Self::last`], but an error while the file is silent.
    pub(crate) fn current(&self) -> FileContent {
        match self.reading_for() {
            Some(lasted) if lasted >= SILENT_AFTER => {
                Err(format!("its file system has not responded within {SILENT_AFTER:?}"))
            }
            _ => self.last(),
        }
    }

    /// Why the file is unreadable. A first read that is still in time is no problem.
    pub(crate) fn problem(&self) -> Option<String> {
        let is_known = self.0.state.lock().last.is_some() || self.reading_for() >= Some(SILENT_AFTER);
        is_known.then(|| self.current().err()).flatten()
    }

    /// Reads the file now. Blocks for at most [`SILENT_AFTER`].
    pub(crate) fn read_blocking(&self) -> FileContent {
        self.begin();
        self.wait(SILENT_AFTER);
        self.current()
    }

    /// Like [`Self::read_blocking`], for async code.
    pub(crate) async fn read(&self) -> FileContent {
        let file = self.clone();
        tokio::task::spawn_blocking(move || file.read_blocking()).await.unwrap_or_else(|error| Err(error.to_string()))
    }
}

impl fmt::Debug for OutsideFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.path.fmt(f)
    }
}

/// Reads all files at the same time. Blocks for at most `patience`, and not at all for a file that was late before.
pub(crate) fn read_all<'f>(files: impl Iterator<Item = &'f OutsideFile> + Clone, patience: Duration) {
    files.clone().for_each(OutsideFile::begin);
    files.for_each(|file| file.wait(patience));
}

/// Reads a whole file on this thread.
pub(crate) fn read_bounded(path: &Path, bytes_max: usize) -> FileContent {
    let file = File::open(path).map_err(|error| error.to_string())?;
    // A buffer that grows would leave copies of a secret behind.
    let length = file.metadata().ok().and_then(|found| usize::try_from(found.len()).ok()).unwrap_or(0);
    let mut bytes = Zeroizing::new(Vec::with_capacity(length.min(bytes_max) + 1));
    file.take(bytes_max as u64 + 1).read_to_end(&mut bytes).map_err(|error| error.to_string())?;
    if bytes.len() > bytes_max {
        return Err(format!("it is larger than {bytes_max} bytes"));
    }
    Ok(Arc::new(bytes))
}

/// The text of a file's content.
pub(crate) fn as_text(bytes: &[u8]) -> Result<Zeroizing<String>, String> {
    units::text_file::from_bytes(bytes).map(Zeroizing::new).map_err(|error| error.to_string())
}
