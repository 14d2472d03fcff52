//! The memory use of the process, and its limit: that of its cgroup or its data segment, or the machine's memory.

use std::{
    fs::{self, File},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

/// The percentage of memory that the node may use before it rejects requests. The rest is for buffers that fill up
/// before the next check, and for other programs on the machine.
const PERCENT: u64 = 80;

/// Measures this process's memory use. The file stays open, so a reading costs the worker one system call, and still
/// works when the node has run out of file descriptors.
pub(crate) struct MemoryMeter {
    statm: File,
    page_bytes: u64,
}

impl MemoryMeter {
    /// `None` if `/proc` cannot be read.
    pub(crate) fn open() -> Option<Self> {
        let page_bytes = uapi::sysconf(uapi::c::_SC_PAGESIZE).ok()?.try_into().ok()?;
        Some(Self { statm: File::open("/proc/self/statm").ok()?, page_bytes })
    }

    /// The resident anonymous memory, in bytes. File-backed pages can be reclaimed and are excluded.
    pub(crate) fn used(&self) -> Option<u64> {
        let mut line = [0; 128];
        let length = self.statm.read_at(&mut line, 0).ok()?;
        // The fields are size, resident and shared, in pages: proc_pid_statm(5).
        let mut pages = str::from_utf8(line.get(..length)?).ok()?.split(' ').skip(1).map(str::parse::<u64>);
        let (resident, shared) = (pages.next()?.ok()?, pages.next()?.ok()?);
        resident.checked_sub(shared)?.checked_mul(self.page_bytes)
    }
}

/// The default memory use, in bytes, above which requests are rejected.
pub fn memory_default() -> u64 {
    let machine = fs::read_to_string("/proc/meminfo").ok().and_then(|text| kib(&text, "MemTotal:"));
    let group = fs::read_to_string("/proc/self/cgroup").ok().and_then(|text| group_limit(&text, Path::new(GROUPS)));
    let data = fs::read_to_string("/proc/self/limits").ok().and_then(|text| {
        text.lines().find_map(|line| line.strip_prefix("Max data size"))?.split_whitespace().next()?.parse().ok()
    });
    machine.into_iter().chain(group).chain(data).min().map_or(u64::MAX, |bytes| bytes / 100 * PERCENT)
}

const GROUPS: &str = "/sys/fs/cgroup";

/// The lowest memory limit of the process's cgroup (v1 or v2) and its ancestors. In a container the path may not exist under
/// the mount. The mounted root is then the container's own cgroup.
fn group_limit(membership: &str, root: &Path) -> Option<u64> {
    let v2 = membership.lines().find_map(|line| line.strip_prefix("0::/")).unwrap_or("");
    // A v1 line is `ID:CONTROLLER,…:/PATH`, and each controller has its own mount: cgroups(7).
    let v1 = membership.lines().find_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
        controllers.split(',').any(|controller| controller == "memory").then_some(path)
    });
    let v1 = v1.and_then(|path| lowest_limit(&root.join("memory"), path, "memory.limit_in_bytes"));
    // Above `memory.high` the kernel slows the process so much that it would stall before it sheds load.
    ["memory.max", "memory.high"].into_iter().filter_map(|file| lowest_limit(root, v2, file)).chain(v1).min()
}

/// The lowest number in the files of this name, from `path` up to `root`.
fn lowest_limit(root: &Path, path: &str, file: &str) -> Option<u64> {
    let own: PathBuf = root.join(path);
    own.ancestors()
        .take_while(|folder| folder.starts_with(root))
        .filter_map(|folder| fs::read_to_string(folder.join(file)).ok()?.trim().parse().ok())
        .min()
}

/// Parses a line such as `MemTotal:  16303428 kB` into bytes.
fn kib(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    line.trim().strip_suffix("kB")?.trim().parse::<u64>().ok()?.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_use_is_measured_and_below_the_default_limit() {
        let meter = MemoryMeter::open().unwrap();
        assert!(memory_default() > meter.used().unwrap());
        let added = std::hint::black_box(vec![1_u8; 32 << 20]);
        // Other tests allocate and free at the same time, so one pair of readings can differ.
        let agrees = (0..1000).any(|_| {
            let anonymous = kib(&fs::read_to_string("/proc/self/status").unwrap(), "RssAnon:").unwrap();
            meter.used().unwrap().abs_diff(anonymous) < 4 << 20
        });
        assert!(agrees && meter.used().unwrap() > added.len() as u64);
    }

    #[test]
    fn cgroup_v1_limits_apply() {
        let root = tempfile::tempdir().unwrap();
        let mount = root.path().join("memory");
        fs::create_dir_all(mount.join("a/b")).unwrap();
        // Version 1 shows "no limit" as a very large number.
        fs::write(mount.join("a/b/memory.limit_in_bytes"), "9223372036854771712\n").unwrap();
        fs::write(mount.join("a/memory.limit_in_bytes"), "4000\n").unwrap();
        fs::write(mount.join("memory.limit_in_bytes"), "6000\n").unwrap();
        assert_eq!(group_limit("5:cpu,cpuacct:/x\n4:memory:/a/b\n0::/\n", root.path()), Some(4000));
        assert_eq!(group_limit("4:hugetlb,memory:/a/b\n", root.path()), Some(4000));
        assert_eq!(group_limit("4:memory:/docker/1f\n", root.path()), Some(6000), "a container sees its own as root");
        assert_eq!(group_limit("5:cpu:/a/b\n", root.path()), None);
    }

    #[test]
    fn the_lowest_cgroup_limit_applies() {
        let root = tempfile::tempdir().unwrap();
        let inner = root.path().join("a/b");
        fs::create_dir_all(&inner).unwrap();
        let limit = || group_limit("1:cpu:/x\n0::/a/b\n", root.path());
        assert_eq!(limit(), None);
        fs::write(inner.join("memory.max"), "max\n").unwrap();
        assert_eq!(limit(), None);
        fs::write(inner.join("memory.max"), "5000\n").unwrap();
        fs::write(root.path().join("a/memory.max"), "4000\n").unwrap();
        assert_eq!(limit(), Some(4000));
        fs::write(inner.join("memory.high"), "3000\n").unwrap();
        assert_eq!(limit(), Some(3000));
        assert_eq!(group_limit("0::/elsewhere\n", root.path()), None);
    }
}
