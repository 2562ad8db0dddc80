//! The text of the configuration file. It is read only once, because it may come from a pipe.

use std::path::{Path, PathBuf};

use crate::config::file::File;
use crate::util::files::read_small;
use crate::util::text::decode;

/// A configuration file that is read, but not validated. Empty if there is none.
#[derive(Debug, Default)]
pub struct ConfigFile {
    pub(super) path: PathBuf,
    pub(super) text: String,
}

impl ConfigFile {
    /// Reads the file, if one is named.
    ///
    /// # Errors
    /// It is unreadable, or not text.
    pub fn read(path: Option<&Path>) -> Result<ConfigFile, String> {
        let Some(path) = path else { return Ok(ConfigFile::default()) };
        let file = path.display();
        let bytes = read_small(path).map_err(|error| {
            format!("{file}: cannot read the configuration file: {error}; check --config-file")
        })?;
        let text = decode(&bytes).map_err(|problem| format!("{file}{problem}"))?;
        Ok(ConfigFile { path: path.to_owned(), text: text.into_owned() })
    }

    /// Whether the operator has chosen this node's `wait_time`, even if that equals the default.
    #[must_use]
    pub fn sets_wait_time(&self, identity: &str) -> bool {
        let Ok(file) = toml::from_str::<File>(&self.text) else { return false };
        file.node.iter().any(|table| {
            let node = table.get_ref();
            let is_own = node.identity.as_ref().is_some_and(|name| name.get_ref() == identity);
            is_own && node.wait_time.is_some()
        })
    }
}
