//! The name of a process in a lock's value or in a report's key: `HOST:PID:RANDOM`.

/// The end of the key that `keva once` renews while its job runs.
pub(crate) const LEASE_SUFFIX: &str = ".running";
const MOUNT_FOLDER_SUFFIX: &str = ".mounted/";
const RUN_VALUE_PREFIX: &str = "once ";

pub(crate) fn is_plain(character: char) -> bool {
    character.is_ascii_alphanumeric() || "-._".contains(character)
}

/// A host's name in the form that it has in `HOST:PID:RANDOM`.
pub(crate) fn plain_name(name: &str) -> String {
    name.replace(|character| !is_plain(character), "-")
}

/// Whether the value names a process. That is also true of a [`run_value`].
pub(crate) fn is_holder_name(value: &str) -> bool {
    let parts: Vec<&str> = value.splitn(3, ':').collect();
    let [host, process, random] = parts[..] else { return false };
    let is_random_name = random.len() == 32 && random.bytes().all(|byte| byte.is_ascii_hexdigit());
    !host.contains('/') && process.parse::<u32>().is_ok() && is_random_name
}

/// Whether the value shows that a process holds its key: it begins with the name of that process, as the values of a lock
/// and of a job's lease do.
pub(crate) fn is_held_value(value: &str) -> bool {
    value.split(' ').next().is_some_and(is_holder_name)
}

/// The value of the key with which `keva once` notes a run. That key outlasts the process, so it must not look held.
pub(crate) fn run_value(process: &str) -> String {
    format!("{RUN_VALUE_PREFIX}{process}")
}

/// Whether two names mean the same host. Case does not count, and one of them may lack the domain.
pub(crate) fn is_same_host(first: &str, second: &str) -> bool {
    let first = format!("{}.", first.to_lowercase());
    let second = format!("{}.", second.to_lowercase());
    first.starts_with(&second) || second.starts_with(&first)
}

/// The prefix of the keys that say which hosts may have an unfenced mount under this lock. It begins with the lock's
/// key, so that the right for the lock covers it.
pub(crate) fn mount_folder(lock: &str) -> String {
    format!("{lock}{MOUNT_FOLDER_SUFFIX}")
}

/// Whether Keva has added this key by itself: for the run of a job, for its lease, or for a mount. Such a key is never a
/// setting. The value decides, so a user's own `x.running` is none of them.
pub(crate) fn is_bookkeeping(key: &str, value: &[u8]) -> bool {
    let names_process = |text: &[u8]| {
        let first_word = text.split(|byte| *byte == b' ').next().unwrap_or_default();
        str::from_utf8(first_word).is_ok_and(is_holder_name)
    };
    if let Some(process) = value.strip_prefix(RUN_VALUE_PREFIX.as_bytes()) {
        return names_process(process);
    }
    (key.ends_with(LEASE_SUFFIX) || key.contains(MOUNT_FOLDER_SUFFIX)) && names_process(value)
}
