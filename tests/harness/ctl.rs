//! `quoratectl` as a user runs it.

use crate::{json::Value, programs, wait::eventually};
use std::{
    ffi::OsStr,
    fs,
    io::Write,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::RwLock,
};

/// Runs the admin CLI with one context.
#[derive(Clone, Debug)]
pub struct Ctl {
    context: PathBuf,
    endpoints: Vec<String>,
    /// A wrapper command that runs the program, with its arguments.
    under: Vec<String>,
    /// Whether other tests change the same cluster.
    is_shared: bool,
}

/// A deletion is planned again after each other change of resources, so the applies of other tests could keep it from
/// ending. On the shared cluster, it therefore runs alone.
static DELETION: RwLock<()> = RwLock::new(());

/// A finished run.
#[derive(Clone, Debug)]
pub struct Ran {
    /// The arguments, for messages.
    pub arguments: String,
    /// The exit code; -1 after a signal.
    pub code: i32,
    /// Standard output.
    pub stdout: String,
    /// Standard error.
    pub stderr: String,
}

impl Ctl {
    /// Uses the given context file.
    pub fn new(context: impl Into<PathBuf>) -> Self {
        Self { context: context.into(), endpoints: Vec::new(), under: Vec::new(), is_shared: false }
    }

    /// The same operator on the cluster that many tests share.
    #[must_use]
    pub fn shared(self) -> Self {
        Self { is_shared: true, ..self }
    }

    /// The same operator, running the program through a wrapper command such as `faketime`.
    #[must_use]
    pub fn under(self, wrapper: &[&str]) -> Self {
        Self { under: wrapper.iter().map(|&word| word.to_owned()).collect(), ..self }
    }

    /// The context file.
    pub fn context(&self) -> &Path {
        &self.context
    }

    /// The same operator, talking to these nodes only (`host:port` of cluster listeners).
    #[must_use]
    pub fn at(&self, endpoints: &[&str]) -> Self {
        Self {
            context: self.context.clone(),
            under: self.under.clone(),
            is_shared: self.is_shared,
            endpoints: endpoints.iter().map(|&endpoint| endpoint.to_owned()).collect(),
        }
    }

    /// Runs with these arguments after `--context FILE`.
    pub fn run<S: AsRef<OsStr>>(&self, arguments: impl IntoIterator<Item = S>) -> Ran {
        self.run_with_input(arguments, "")
    }

    /// Like `run`, with text on standard input.
    pub fn run_with_input<S: AsRef<OsStr>>(&self, arguments: impl IntoIterator<Item = S>, input: &str) -> Ran {
        let mut words = self.under.iter().map(OsStr::new).chain([programs::quoratectl().as_os_str()]);
        let mut command = Command::new(words.next().expect("the program at least"));
        command.args(words).arg("--context").arg(&self.context);
        for endpoint in &self.endpoints {
            command.arg("--endpoint").arg(endpoint);
        }
        command.args(arguments);
        // Keep the developer's environment out of the tests.
        for variable in ["QUORATE_CONTEXT", "QUORATE_HOME"] {
            command.env_remove(variable);
        }
        let has = |word: &str| self.is_shared && command.get_args().any(|argument| argument == word);
        let deletes = has("delete") || has("--prune");
        let _alone = deletes.then(|| DELETION.write());
        let _beside = (!deletes && has("apply")).then(|| DELETION.read());
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("quoratectl starts");
        let mut stdin = child.stdin.take().expect("piped");
        let input = input.to_owned();
        let writer = std::thread::spawn(move || {
            let _ = stdin.write_all(input.as_bytes());
        });
        let output = child.wait_with_output().expect("quoratectl ends");
        let _ = writer.join();
        Ran {
            arguments: std::iter::once(OsStr::new("quoratectl"))
                .chain(command.get_args())
                .map(|argument| argument.to_string_lossy())
                .collect::<Vec<_>>()
                .join(" "),
            code: output.status.code().unwrap_or(-1),
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }

    /// Runs with `-o json`, asserts success, and returns the output.
    pub fn json<S: AsRef<OsStr>>(&self, arguments: impl IntoIterator<Item = S>) -> Value {
        self.run_json(arguments).done()
    }

    /// Runs with `-o json`.
    pub fn run_json<S: AsRef<OsStr>>(&self, arguments: impl IntoIterator<Item = S>) -> Ran {
        let arguments = arguments.into_iter().map(|argument| argument.as_ref().to_owned());
        self.run(["-o".into(), "json".into()].into_iter().chain(arguments))
    }

    /// Retries with `-o json` until the command succeeds, to ride out elections. Only for commands that are safe to
    /// repeat.
    pub fn json_soon<S: AsRef<OsStr> + Clone>(&self, arguments: &[S]) -> Value {
        eventually("an admin command", || {
            let ran = self.run_json(arguments.iter().cloned());
            if ran.code == 0 { Ok(ran.done()) } else { Err(format!("{ran}")) }
        })
    }

    /// Creates a key for a consumer, and returns its text.
    pub fn key(&self, consumer: &str) -> String {
        crate::json::text(&self.json(["keys", "create", "--consumer", consumer]), "key").to_owned()
    }

    /// Applies a resource file given as text.
    pub fn apply(&self, text: &str) -> Value {
        self.run_file("apply", text, &["--yes"]).done()
    }

    /// Runs `apply`, `diff` or `validate` with `-o json` on a resource file given as text, named `resources.yaml`.
    pub fn run_file(&self, verb: &str, text: &str, more: &[&str]) -> Ran {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let file = directory.path().join("resources.yaml");
        fs::write(&file, text).expect("a resource file can be written");
        let mut arguments: Vec<&OsStr> = vec![verb.as_ref(), "-f".as_ref(), file.as_ref()];
        arguments.extend(more.iter().map(|argument| OsStr::new(*argument)));
        self.run_json(arguments)
    }
}

impl Ran {
    /// The output as JSON; panics unless the exit code is 0.
    pub fn done(&self) -> Value {
        assert_eq!(self.code, 0, "{self}");
        if self.stdout.trim().is_empty() {
            return Value::Null;
        }
        serde_json::from_str(&self.stdout).unwrap_or_else(|error| panic!("not JSON ({error}): {self}"))
    }

    /// The error object from standard error; panics unless the exit code is `code`.
    pub fn refused(&self, code: i32) -> Value {
        assert_eq!(self.code, code, "{self}");
        assert!(self.stdout.trim().is_empty(), "a refused command prints nothing to standard output: {self}");
        let value: Value =
            serde_json::from_str(&self.stderr).unwrap_or_else(|error| panic!("stderr is not JSON ({error}): {self}"));
        let error = value["error"].clone();
        assert!(error["type"].is_string() && error["message"].is_string(), "an error has type and message: {self}");
        error
    }
}

impl std::fmt::Display for Ran {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}\nexit {}\nstdout: {}\nstderr: {}", self.arguments, self.code, self.stdout, self.stderr)
    }
}
