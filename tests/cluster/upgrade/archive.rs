//! The frozen files in `releases/`. Nodes and `quoratectl` run at the date of their archive, so that its certificates,
//! tokens and quota windows never expire.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::{SystemTime, UNIX_EPOCH},
};
use tempfile::TempDir;
use tests::{
    Ctl,
    cluster::{Node, printed_context, quorate, run_to_its_end},
    json::{Value, number},
    permit::Permit,
    programs,
};

/// An archive is opened this many seconds after it was written. All leases in it have expired by then.
const DOWNTIME_S: i64 = 120;

/// The archived nodes' ports may be another test's by now.
const IGNORES_OLD_NODES: &str = "ignores_old_nodes = true\n";

/// An unpacked archive.
pub struct Archive {
    /// The secrets in the data, and what the release reported about it.
    pub facts: Value,
    folder: TempDir,
    faketime: PathBuf,
    clock_offset_s: i64,
    _permit: Permit,
}

impl Archive {
    /// `None` if the test is skipped, because `xz` or `faketime` is not installed.
    pub fn unpack(file: &Path) -> Option<Self> {
        eprintln!("{}", file.display());
        programs::installed("xz")?;
        let (faketime, _permit) = (programs::installed("faketime")?, Permit::take());
        let folder = tempfile::tempdir().unwrap();
        tar(&["-x"], folder.path(), file);
        let facts = folder.path().join("facts.json");
        let seconds = |time: SystemTime| time.duration_since(UNIX_EPOCH).unwrap().as_secs().cast_signed();
        let written = fs::metadata(&facts).unwrap().modified().unwrap();
        #[expect(clippy::disallowed_methods, reason = "the offset is relative to this machine's date")]
        let clock_offset_s = seconds(written) + DOWNTIME_S - seconds(SystemTime::now());
        let faults = format!("utc_offset_ms = {}\ndigest_entries = 1\n{IGNORES_OLD_NODES}", clock_offset_s * 1000);
        fs::write(folder.path().join("faults.toml"), faults).unwrap();
        let facts = serde_json::from_slice(&fs::read(facts).unwrap()).unwrap();
        Some(Self { facts, folder, faketime, clock_offset_s, _permit })
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// A node with new ports, which takes over the archived data directory `data`.
    pub fn node(&self, name: &str, data: &str) -> Node {
        let node = Node::prepare(self.folder.path(), name, "");
        fs::rename(self.path(data), node.data_dir()).unwrap();
        node
    }

    /// Starts a node at the archive's date.
    pub fn run(&self, node: &mut Node, arguments: &[&str]) {
        node.run_with(|command| {
            command.arg("--unsafe-test-faults").arg(self.path("faults.toml")).args(arguments);
        });
    }

    /// Checks that the node exits, and names both ways to upgrade its data.
    pub fn assert_does_not_start(&self, node: &mut Node) {
        self.run(node, &[]);
        assert_exits_for_its_level(node);
    }

    /// The feature level of the archived cluster.
    pub fn level(&self) -> u32 {
        number(&self.backup(), "feature_level").try_into().unwrap()
    }

    /// Whether the archived cluster needs a migration.
    pub fn is_old(&self) -> bool {
        self.level() < machine::FEATURE_LEVEL_MIN
    }

    /// `quoratectl` with an archived context, at the archive's date.
    pub fn ctl(&self, context: &str, node: &Node) -> Ctl {
        let offset = format!("{:+}", self.clock_offset_s);
        let wrapper = [self.faketime.to_str().unwrap(), "-m", "--exclude-monotonic", "-f", &offset];
        Ctl::new(self.path(context)).at(&[&node.cluster]).under(&wrapper)
    }

    /// What `snapshot inspect` reports about the backup.
    pub fn backup(&self) -> Value {
        quorate(&["snapshot", "inspect", self.path("backup.quorate").to_str().unwrap(), "-o", "json"]).done()
    }

    /// Restores the backup, at today's date, and starts the new node.
    pub fn restore(&self, options: &[&str]) -> (Node, Ctl) {
        self.restore_with(programs::quorate(), options)
    }

    /// Like `restore`, with the program of another release.
    pub fn restore_with(&self, program: &Path, options: &[&str]) -> (Node, Ctl) {
        let mut node = Node::prepare(self.folder.path(), "restored", "");
        node.program = program.to_owned();
        let (backup, config) = (self.path("backup.quorate"), node.config());
        let revision = number(&self.backup(), "revision").to_string();
        let command = ["snapshot", "restore", backup.to_str().unwrap(), "--config", config.to_str().unwrap()];
        let ran = run_to_its_end(program, &[&command[..], &["--accept-loss-after", &revision], options].concat());
        assert_eq!(ran.code, 0, "{ran}");
        let faults = self.path("restored-faults.toml");
        fs::write(&faults, IGNORES_OLD_NODES).unwrap();
        node.run_with(|command| _ = command.arg("--unsafe-test-faults").arg(&faults));
        node.wait_ready();
        (node, Ctl::new(printed_context(&ran)))
    }
}

/// Waits for the end of a node that was started on data below the levels that are served.
pub fn assert_exits_for_its_level(node: &mut Node) {
    let mut process = node.process.take().unwrap();
    assert_eq!(process.exit_code(), Some(78), "{}", process.tail());
    for remedy in ["quoratectl cluster finalize-upgrade", "quorate migrate"] {
        assert!(process.stderr().contains(remedy), "{}", process.tail());
    }
}

/// Raises the cluster to the newest level, as soon as all of its members have reported their release.
pub fn finalize(ctl: &Ctl) {
    let raised = ctl.json_soon(&["cluster", "finalize-upgrade", "--yes"]);
    assert_eq!(raised["feature_level"], machine::FEATURE_LEVEL_MAX, "{raised}");
}

pub fn releases() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("releases")
}

/// The frozen files in a folder of `releases/`.
pub fn frozen(folder: &str) -> Vec<PathBuf> {
    let files = fs::read_dir(releases().join(folder)).unwrap().map(|entry| entry.unwrap().path());
    let is_frozen = |file: &PathBuf| file.is_file() && !file.ends_with("README.md") && !file.ends_with("sources.txt");
    let mut found: Vec<PathBuf> = files.filter(is_frozen).collect();
    found.sort();
    assert!(!found.is_empty(), "nothing is frozen in releases/{folder}");
    found
}

/// The commit whose programs are under test while it is frozen.
pub fn name_to_freeze() -> String {
    std::env::var("QUORATE_FREEZE").expect("QUORATE_FREEZE names a commit: see tests/releases/README.md")
}

/// The path for a new frozen file.
pub fn new_frozen_file(folder: &str, extension: &str) -> PathBuf {
    let file = releases().join(folder).join(format!("{}.{extension}", name_to_freeze()));
    assert!(!file.exists(), "{} is frozen already", file.display());
    file
}

pub fn tar(arguments: &[&str], folder: &Path, archive: &Path) {
    let ran = Command::new("tar").arg("-C").arg(folder).args(["-f"]).arg(archive).args(arguments).status();
    assert!(ran.expect("tar runs").success(), "tar {arguments:?} {}", archive.display());
}
