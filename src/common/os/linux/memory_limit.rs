//! Finds the lowest limit that the system sets for this process's memory.

use std::fs;
use std::path::{Path, PathBuf};

use rustix::process::{Resource, getrlimit};

use crate::common::os::linux::mount_table::Mount;

/// The files of a control group that hold a limit: see cgroups(7). Above `memory.high` the process is not
/// killed, but slowed down until it is useless.
const LIMIT_FILES: [&str; 3] = ["memory.max", "memory.high", "memory.limit_in_bytes"];

/// The most memory that a process can use, whatever its host has. A 32-bit process often has only 3 GiB of
/// address space, and maps its log and snapshots there too.
const ADDRESSABLE_BYTES_MAX: Option<u64> =
    if cfg!(target_pointer_width = "32") { Some(2 << 30) } else { None };

/// systemd creates this file if it has booted a container.
const CONTAINER_FILE: &str = "run/systemd/container";

/// Reads the system's memory limits from its files.
#[derive(Debug)]
pub(super) struct SystemMemory {
    /// The root of the file system.
    root: PathBuf,
    mounts: Vec<Hierarchy>,
}

/// A mounted hierarchy of control groups.
#[derive(Debug)]
struct Hierarchy {
    /// Whether this is cgroup version 1, which has a separate hierarchy for memory.
    is_version_1: bool,
    /// The group at the top of the mount. In a container, it is often the container's own.
    group: PathBuf,
    directory: PathBuf,
}

impl Default for SystemMemory {
    fn default() -> SystemMemory {
        SystemMemory::below(Path::new("/"))
    }
}

impl SystemMemory {
    fn below(root: &Path) -> SystemMemory {
        let mut mounts = vec![
            Hierarchy { is_version_1: false, group: "/".into(), directory: "sys/fs/cgroup".into() },
            Hierarchy { is_version_1: true, group: "/".into(), directory: "sys/fs/cgroup/memory".into() },
        ];

        let mountinfo = read(&root.join("proc/self/mountinfo"));
        for mount in mountinfo.lines().filter_map(Mount::parse).filter_map(hierarchy_at) {
            let is_known =
                mounts.iter().any(|known| known.directory == mount.directory && known.group == mount.group);
            if !is_known {
                mounts.push(mount);
            }
        }
        SystemMemory { root: root.to_owned(), mounts }
    }

    /// The lowest of the host's memory, the address space, the limits of the control groups, and `ulimit -d`
    /// and `-v`, in bytes.
    pub(super) fn limit(&self) -> u64 {
        // A system container, such as one of LXC, may show its limit only here.
        let meminfo = read(&self.root.join("proc/meminfo"));
        let shown = number_after("MemTotal:", &meminfo).map(|kib| kib.saturating_mul(1024));

        let others =
            [shown, self.group_limit(), getrlimit(Resource::Data).current, getrlimit(Resource::As).current];
        others.into_iter().flatten().fold(host_bytes(), u64::min)
    }

    /// Whether this process may have a memory limit that it cannot see: it runs in a system container, such as LXC, and
    /// finds only the host's memory size. The container's control group is not visible from inside, and a service's
    /// sandbox hides the container's `meminfo` under a new `/proc`.
    pub(super) fn may_hide_limit(&self) -> bool {
        self.root.join(CONTAINER_FILE).exists() && self.limit() == host_bytes()
    }

    /// The lowest limit of this process's control groups and their ancestors.
    fn group_limit(&self) -> Option<u64> {
        let mut limits = Vec::new();
        for line in read(&self.root.join("proc/self/cgroup")).lines() {
            let Some((_, rest)) = line.split_once(':') else { continue };
            let Some((controllers, group)) = rest.split_once(':') else { continue };
            let is_version_1 = !controllers.is_empty();
            if is_version_1 && !has_memory(controllers) {
                continue;
            }

            for mount in self.mounts.iter().filter(|mount| mount.is_version_1 == is_version_1) {
                self.collect_limits(mount, Path::new(group), &mut limits);
            }
        }
        limits.into_iter().min()
    }

    /// Adds the limits of `group` and its ancestors, as far as this mount shows them.
    fn collect_limits(&self, mount: &Hierarchy, group: &Path, limits: &mut Vec<u64>) {
        let below_top = group.strip_prefix(&mount.group).unwrap_or(Path::new(""));
        let directory = self.root.join(&mount.directory);
        for ancestor in below_top.ancestors() {
            if let Some(limit) = limit_in(&directory.join(ancestor)) {
                limits.push(limit);
            }
        }

        if mount.is_version_1 {
            // It includes the ancestors that the mount does not show.
            let statistics = read(&directory.join(below_top).join("memory.stat"));
            if let Some(limit) = number_after("hierarchical_memory_limit ", &statistics) {
                limits.push(limit);
            }
        }
    }
}

/// The host's memory, as far as a process can address it.
fn host_bytes() -> u64 {
    let system = rustix::system::sysinfo();
    #[allow(clippy::useless_conversion, reason = "it has 32 bits on some hosts")]
    let bytes = u64::from(system.totalram) * u64::from(system.mem_unit);
    bytes.min(ADDRESSABLE_BYTES_MAX.unwrap_or(u64::MAX))
}

/// The content of a file. Empty if it cannot be read, so that it sets no limit.
fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

fn has_memory(controllers: &str) -> bool {
    controllers.split(',').any(|controller| controller == "memory")
}

/// The hierarchy of control groups at this mount, if it has one that can limit memory.
fn hierarchy_at(mount: Mount) -> Option<Hierarchy> {
    let is_version_1 = match mount.kind.as_str() {
        "cgroup2" => false,
        "cgroup" if has_memory(&mount.options) => true,
        _ => return None,
    };
    let directory = mount.mount_point.strip_prefix("/").ok()?.to_owned();
    Some(Hierarchy { is_version_1, group: mount.root, directory })
}

fn limit_in(directory: &Path) -> Option<u64> {
    LIMIT_FILES.iter().filter_map(|file| read(&directory.join(file)).trim().parse().ok()).min()
}

/// The number in the line that begins with `name`.
fn number_after(name: &str, text: &str) -> Option<u64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(name))?;
    let number = rest.split_whitespace().next()?;
    number.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOUNTS: &str = "30 20 0:25 /pod /elsewhere rw shared:9 - cgroup2 cgroup2 rw\n\
                          31 20 0:26 / /both rw - cgroup cgroup rw,cpu,memory\n";

    #[test]
    fn the_memory_that_a_container_shows_counts() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join("proc")).unwrap();
        fs::write(root.path().join("proc/meminfo"), "MemTotal: 65536 kB\n").unwrap();
        assert_eq!(SystemMemory::below(root.path()).limit(), 64 << 20);
    }

    #[test]
    fn the_lowest_limit_of_the_control_groups_counts() {
        let root = tempfile::tempdir().unwrap();
        let write = |file: &str, text: &str| {
            let path = root.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };

        write("proc/self/mountinfo", MOUNTS);
        write("sys/fs/cgroup/a/memory.max", "900\n");
        write("sys/fs/cgroup/a/b/memory.max", "max\n");
        write("sys/fs/cgroup/a/c/memory.max", "700\n");
        write("sys/fs/cgroup/a/d/memory.high", "600\n");
        write("sys/fs/cgroup/memory/memory.limit_in_bytes", "500\n");
        write("sys/fs/cgroup/memory/hidden/memory.stat", "cache 1\nhierarchical_memory_limit 450\n");
        write("elsewhere/keva/memory.max", "400\n");
        write("both/x/memory.limit_in_bytes", "300\n");

        for (groups, limit) in [
            ("0::/a/b\n", Some(900)),
            ("0::/a/c\n", Some(700)),
            ("0::/a/d\n", Some(600)),
            ("0::/\n", None),
            ("5:cpu:/a\n4:memory:/docker/7\n0::/a\n", Some(500)),
            ("4:memory:/hidden\n", Some(450)),
            ("0::/pod/keva\n", Some(400)),
            ("4:cpu,memory:/x\n", Some(300)),
        ] {
            write("proc/self/cgroup", groups);
            assert_eq!(SystemMemory::below(root.path()).group_limit(), limit, "{groups}");
        }
    }
}
