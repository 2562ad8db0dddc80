//! The *mark* of a large change: the empty key `FOLDER/` with a content type of its own.
//!
//! A command that needs several transactions writes the mark first, and deletes it last. Readers keep their last state
//! meanwhile. The content type tells it from the empty keys with which Consul marks a folder.

use crate::common::util::shell::shell_word;

/// The beginning of a mark's content type. The checksum of the command's input follows.
const CONTENT_TYPE_START: &str = "application/x-keva-mark; input=";

/// The content type of the mark of a command whose input has this checksum.
#[must_use]
pub fn content_type(input: u32) -> String {
    format!("{CONTENT_TYPE_START}{input:08x}")
}

/// Whether a key with this content type is a mark.
pub(crate) fn is_mark(key: &str, content_type: Option<&str>) -> bool {
    key.ends_with('/') && content_type.is_some_and(|name| name.starts_with(CONTENT_TYPE_START))
}

/// Whether this line of a backup may be a mark. It looks only at the end, where a node writes the content type.
pub(crate) fn may_be_in(line: &[u8]) -> bool {
    let end = &line[line.len().saturating_sub(2 * CONTENT_TYPE_START.len())..];
    end.windows(CONTENT_TYPE_START.len()).any(|window| window == CONTENT_TYPE_START.as_bytes())
}

/// Says that this folder has a mark, and what to do if it stays.
pub(crate) fn describe(folder: &str) -> String {
    format!(
        "{0} is in the middle of a large change; if the push, import, restore or undo has stopped, run it again, or see \
         keva history {0} for the way back",
        shell_word(folder)
    )
}

/// Says that a command has lost the mark of this folder.
pub(crate) fn taken_over(folder: &str) -> String {
    format!("another command has taken over the change of {}", shell_word(folder))
}

/// Says that a backup or an export has the mark of this folder.
pub(crate) fn describe_copy(kind: &str, folder: &str) -> String {
    format!(
        "this {kind} was taken in the middle of a large change of {}, so it may have old and new keys of that folder",
        shell_word(folder)
    )
}
