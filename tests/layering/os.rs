//! Linux's calls and paths stay in its back end, and only `src/common/os` asks which system this is. Tests are exempt.
//!
//! The names here are those that Keva has used, and their relatives. The stage `macos` finds any other.

use std::collections::BTreeSet;
use std::path::Path;

use crate::tokens::{tokens_with_literals, without_tests};

const MODULE: &str = "src/common/os/";
const LINUX_BACK_END: &str = "src/common/os/linux/";
/// It sets the `cfg`.
const BUILD_SCRIPT: &str = "src/build/mod.rs";

const LINUX_NAMES: &str = "linux fadvise FallocateFlags fallocate IFlags ioctl_getflags ioctl_setflags MemfdFlags \
    memfd_create statx renameat2 renameat_with openat2 syncfs inotify TMPFILE NO_AUTOMOUNT NOATIME DIRECT UCLEAN \
    Boottime timerfd_create eventfd epoll prlimit set_child_subreaper pidfd_open set_parent_process_death_signal \
    mlock2 capabilities sysinfo GetRandomFlags POWER STKFLT SIGRTMIN netlink netdevice PACKET SocketFlags set_tcp_user_timeout";
/// Alone, these words have other meanings too.
const LINUX_MEMBERS: [[&str; 2]; 2] = [["OFlags", "PATH"], ["Resource", "Locks"]];
const LINUX_PATHS: &[&str] = &["/proc", "/sys"];
/// The C library differs between systems, and so does what these two syncs promise.
const MODULE_NAMES: &str = "libc target_os target_vendor posix_back_end fsync fdatasync";

/// The broken rules of a Rust file, each with its line.
pub(crate) fn check(file: &str, source: &str) -> Vec<(usize, String)> {
    if file.starts_with(LINUX_BACK_END) || file == "src/common/os/mod.rs" || file == BUILD_SCRIPT {
        return Vec::new();
    }

    let linux_names = BTreeSet::from_iter(LINUX_NAMES.split_whitespace());
    let module_names = BTreeSet::from_iter(MODULE_NAMES.split_whitespace());
    let mut rules = Vec::new();
    for window in tokens_with_literals(without_tests(source)).windows(3) {
        let [owner, _, token] = window else { unreachable!("the window has three tokens") };
        let text = token.text.as_str();
        // A comment for documentation arrives as `doc = "text"`.
        if token.is_literal && owner.text != "doc" && has_linux_path(text) {
            rules.push((token.line, format!("the path in {text} belongs into {LINUX_BACK_END}")));
        } else if linux_names.contains(text) || LINUX_MEMBERS.contains(&[&owner.text, text]) {
            rules.push((token.line, format!("{text} belongs into {LINUX_BACK_END}")));
        } else if module_names.contains(text) && !file.starts_with(MODULE) {
            rules.push((token.line, format!("{text} belongs into {MODULE}")));
        }
    }
    rules
}

/// Whether a shell script that is part of the program may be there.
pub(crate) fn is_script_in_place(file: &str, script: &str) -> bool {
    file.starts_with(LINUX_BACK_END) || !has_linux_path(script)
}

fn has_linux_path(text: &str) -> bool {
    let is_in_path = |character: char| character.is_alphanumeric() || "/._-".contains(character);
    let is_linux_path = |word: &str| LINUX_PATHS.iter().any(|top| Path::new(word).starts_with(top));
    text.split(|character| !is_in_path(character)).any(is_linux_path)
}
