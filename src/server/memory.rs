//! Finds out how much memory the daemon has.

use std::fs;
use std::path::Path;
use std::sync::LazyLock;

use procfs_core::{FromRead as _, ProcessCGroup, ProcessCGroups};

use crate::config::Settings;
use crate::types::memory::MemoryBudget;

static CGROUP_LIMIT: LazyLock<Option<usize>> = LazyLock::new(|| {
    cgroup_limit(&ProcessCGroups::from_file("/proc/self/cgroup").ok()?, Path::new("/sys/fs/cgroup"))
});

pub(super) fn budget(settings: &Settings) -> MemoryBudget {
    let configured = Some(settings.memory.bytes_max).filter(|bytes| *bytes > 0);
    configured.or_else(|| *CGROUP_LIMIT).map_or(MemoryBudget::MAX, MemoryBudget::new)
}

/// The lowest limit of the process's cgroup and of those above it, in version 1 or 2 (cgroups(7)). A container
/// may see its own cgroup at the root, under another path than `membership` names.
fn cgroup_limit(membership: &ProcessCGroups, root: &Path) -> Option<usize> {
    let limit = |cgroup: &ProcessCGroup| {
        let path = cgroup.pathname.strip_prefix('/')?;
        // Above `memory.high`, the kernel throttles the process. Version 1 shows the limits of hidden parents.
        let (mount, files) = match cgroup.controllers.as_slice() {
            [] => ("", [("memory.max", ""), ("memory.high", "")]),
            [only] if only == "memory" => {
                ("memory", [("memory.limit_in_bytes", ""), ("memory.stat", "hierarchical_memory_limit ")])
            }
            _ => return None,
        };
        let read = |group: &Path, (file, label): (&str, &str)| {
            let text = fs::read_to_string(root.join(mount).join(group).join(file)).ok()?;
            text.lines().find_map(|line| line.strip_prefix(label))?.trim().parse().ok()
        };
        Path::new(path).ancestors().flat_map(|group| files.map(|file| read(group, file))).flatten().min()
    };
    membership.0.iter().filter_map(limit).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lowest_limit_above_the_process_counts() {
        for (membership, files, expected) in [
            ("0::/\n", &[("memory.max", "64\n")][..], Some(64)),
            ("0::/\n", &[("memory.max", "max\n")], None),
            (
                "0::/a/b\n",
                &[("a/b/memory.max", "max"), ("a/memory.max", "7"), ("c/memory.max", "1")],
                Some(7),
            ),
            ("5:cpu:/a\n4:memory:/docker/1f\n0::/\n", &[("memory/memory.limit_in_bytes", "9")], Some(9)),
            ("0::/\n", &[("memory.max", "64\n"), ("memory.high", "48\n")], Some(48)),
            ("4:memory:/\n", &[("memory/memory.stat", "cache 1\nhierarchical_memory_limit 5\n")], Some(5)),
            ("", &[("memory.max", "64")], None),
        ] {
            let root = tempfile::tempdir().unwrap();
            for (file, text) in files {
                let path = root.path().join(file);
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(path, text).unwrap();
            }
            let cgroups = ProcessCGroups::from_read(membership.as_bytes()).unwrap();
            assert_eq!(cgroup_limit(&cgroups, root.path()), expected, "{membership}");
        }
    }
}
