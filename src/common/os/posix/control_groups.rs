//! This system has no control groups.

pub(crate) fn is_populated(_group: &str) -> bool {
    false
}

pub(crate) fn has_stuck_process(_group: &str) -> bool {
    false
}
