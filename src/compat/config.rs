//! Released methods of the configuration.

use crate::config::{ConfigFile, NodeArguments, Settings};

impl Settings {
    /// Builds the settings from the command line, the environment and the configuration file. `owner` is the
    /// identity stored in the working directory. It takes precedence over the host name, which may have
    /// changed.
    ///
    /// # Errors
    /// The file is unreadable or invalid, or has no node with this identity.
    pub fn from_arguments(arguments: &NodeArguments, owner: Option<String>) -> Result<Settings, String> {
        let file = ConfigFile::read(arguments.config_file.as_deref())?;
        Settings::from_file(arguments, &file, owner)
    }
}
