//! Parses `mountinfo`, in which Linux lists the mounts that a process sees: see proc(5).

use std::path::PathBuf;

/// A line of `mountinfo`.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct Mount {
    /// The ID of the mount. It is unique among all namespaces, but is reused after an unmount.
    pub(super) id: u64,
    /// The file system's number, as `major:minor`. A bind mount shares it with its origin.
    pub(super) device: String,
    /// The directory of the file system that is mounted.
    pub(super) root: PathBuf,
    pub(super) mount_point: PathBuf,
    /// The type of the file system, such as `ext4`.
    pub(super) kind: String,
    pub(super) source: PathBuf,
    /// The options of the file system, with commas between them.
    pub(super) options: String,
}

impl Mount {
    pub(super) fn parse(line: &str) -> Option<Mount> {
        let (head, tail) = line.split_once(" - ")?;
        let head: Vec<&str> = head.split(' ').collect();
        let tail: Vec<&str> = tail.split(' ').collect();
        let [id, _, device, root, mount_point, ..] = head[..] else { return None };
        let [kind, source, options, ..] = tail[..] else { return None };
        Some(Mount {
            id: id.parse().ok()?,
            device: device.to_owned(),
            root: unescape(root),
            mount_point: unescape(mount_point),
            kind: kind.to_owned(),
            source: unescape(source),
            options: options.to_owned(),
        })
    }
}

fn unescape(field: &str) -> PathBuf {
    field.replace(r"\040", " ").replace(r"\011", "\t").replace(r"\012", "\n").replace(r"\134", r"\").into()
}
