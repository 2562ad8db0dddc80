//! The configuration file. It is read only once, because it may come from a pipe.

use std::path::Path;

use crate::config::Config;
use crate::config::check::Source;
use crate::config::file::File;
use crate::util::files::read_small;
use crate::util::text::decode_lines;

/// A validated configuration file, or the defaults if there is none.
#[derive(Debug)]
pub struct ConfigFile {
    /// The file's settings, without the secrets, and without what the command line adds.
    pub(super) config: Config,
    /// The identities of the nodes whose tables set `wait_time`. This is not in [`Config`], because a new field in that
    /// public struct would break its users.
    with_wait_time: Vec<String>,
}

impl ConfigFile {
    /// Reads the file, if one is named.
    ///
    /// # Errors
    /// It is unreadable or invalid.
    pub fn read(path: Option<&Path>) -> Result<ConfigFile, String> {
        let Some(path) = path else { return ConfigFile::parse("", Path::new("")) };
        let file = path.display();
        let bytes = read_small(path).map_err(|error| {
            format!("{file}: cannot read the configuration file: {error}; check --config-file")
        })?;
        let text = decode_lines(&bytes).map_err(|problem| format!("{file}{problem}"))?;
        ConfigFile::parse(&text, path)
    }

    fn parse(text: &str, path: &Path) -> Result<ConfigFile, String> {
        let source = Source { text, path, node: String::new() };
        let file: File = toml::from_str(text).map_err(|error| source.parse_error(&error))?;

        let mut with_wait_time = Vec::new();
        for table in &file.node {
            let node = table.get_ref();
            if let Some(identity) = &node.identity
                && node.wait_time.is_some()
            {
                with_wait_time.push(identity.get_ref().clone());
            }
        }

        let config = source.config(file).map_err(|mistake| source.describe(&mistake))?;
        Ok(ConfigFile { config, with_wait_time })
    }

    /// Whether the operator has chosen this node's `wait_time`, even if that equals the default.
    #[must_use]
    pub fn sets_wait_time(&self, identity: &str) -> bool {
        self.with_wait_time.iter().any(|name| name == identity)
    }
}

impl Config {
    /// Parses and validates `text`. Error messages name `path` as the file.
    ///
    /// # Errors
    /// The text is not TOML, or a setting is invalid.
    pub fn parse(text: &str, path: &Path) -> Result<Config, String> {
        Ok(ConfigFile::parse(text, path)?.config)
    }
}
