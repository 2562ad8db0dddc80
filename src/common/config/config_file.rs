//! Reads the configuration file.

use std::path::Path;

use crate::common::config::Config;
use crate::common::config::check::ConfigText;
use crate::common::config::file::File;
use crate::common::util::files::read_small;
use crate::common::util::text::decode_lines;

impl Config {
    /// Reads the file, or uses the defaults if none is named. The result has neither the secrets nor what the command
    /// line adds. Call this only once, because the file may be a pipe.
    ///
    /// # Errors
    /// The file is unreadable or invalid.
    pub fn read(path: Option<&Path>) -> Result<Config, String> {
        let Some(path) = path else { return Config::parse("", Path::new("")) };
        let file = path.display();
        let bytes = read_small(path).map_err(|error| {
            format!("{file}: cannot read the configuration file: {error}; check --config-file")
        })?;
        let text = decode_lines(&bytes).map_err(|problem| format!("{file}{problem}"))?;
        Config::parse(&text, path)
    }

    /// Parses and validates `text`. Error messages name `path` as the file.
    ///
    /// # Errors
    /// The text is not TOML, or a setting is invalid.
    pub fn parse(text: &str, path: &Path) -> Result<Config, String> {
        let source = ConfigText { text, path, node: String::new() };
        let file: File = toml::from_str(text).map_err(|error| source.parse_error(&error))?;
        source.config(file).map_err(|mistake| source.describe(&mistake))
    }
}
