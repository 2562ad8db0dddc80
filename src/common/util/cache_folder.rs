//! Finds the folder in which client commands remember what they know of clusters.

use std::env;
use std::path::PathBuf;

/// Keva's folder in the user's cache directory, by the XDG Base Directory Specification. It may not exist yet.
pub(crate) fn cache_folder() -> Option<PathBuf> {
    let cache_home = match env::var_os("XDG_CACHE_HOME").map(PathBuf::from) {
        Some(path) if path.is_absolute() => path,
        _ => env::home_dir().filter(|home| home.is_absolute() && home.is_dir())?.join(".cache"),
    };
    Some(cache_home.join("keva"))
}
