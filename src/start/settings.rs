//! The settings with which a node starts, and which `keva check-config` checks.

use std::io::Write as _;

use crate::common::config::{Config, IDENTITY_DEFAULT, NodeArguments, Settings};
use crate::common::logging;
#[cfg(feature = "tls")]
use crate::common::secrets::tls::server_from_files;
use crate::common::util::credentials::hide_credentials;
use crate::node::server::setup::NEEDS_TOKENS_ADVICE;
use crate::node::storage::{DataDir, is_unused, needs_tokens, owner};
use crate::start::rename::settings_with_new_name;
use crate::tools::Failure;

/// The settings of a node, and what follows from them for its start.
pub(super) struct StartSettings {
    pub(super) settings: Settings,
    /// Whether this start renames the node.
    pub(super) is_renamed: bool,
}

impl StartSettings {
    /// Reads keva.toml, and all files that the settings name. It changes no file.
    pub(super) fn read(arguments: &NodeArguments) -> Result<StartSettings, Failure> {
        let file = Config::read(arguments.config_file.as_deref()).map_err(Failure::usage)?;
        let renamed = settings_with_new_name(arguments, &file);
        let is_renamed = renamed.is_some();
        let settings = match renamed {
            Some(settings) => settings,
            None => {
                let stored_name = owner(&arguments.working_directory);
                Settings::from_file(arguments, &file, stored_name).map_err(Failure::usage)?
            }
        };
        #[cfg(feature = "tls")]
        let settings = with_checked_certificate(settings)?;
        refuse_to_expose_keys(&settings)?;

        Ok(StartSettings { settings, is_renamed })
    }

    /// One line with the node's name, its address and its working directory.
    pub(super) fn summary(&self) -> String {
        let Settings { node, working_directory, .. } = &self.settings;
        let name = &node.identity;
        let address = node.client_address();
        format!("node {name}, clients on {address}, data in {}", working_directory.display())
    }
}

/// Fails if the keys in the working directory need a token, and this node would check none.
fn refuse_to_expose_keys(settings: &Settings) -> Result<(), Failure> {
    let directory = &settings.working_directory;
    if settings.config.checks_tokens() || !needs_tokens(directory) || is_unused(directory) {
        return Ok(());
    }
    Err(Failure::usage(format!(
        "the keys in {} need a token, and this node would serve them without one; {NEEDS_TOKENS_ADVICE}",
        directory.display()
    )))
}

/// Loads the operator's own certificate, if there is one, and adds a hint if its dates are wrong.
#[cfg(feature = "tls")]
fn with_checked_certificate(mut settings: Settings) -> Result<Settings, Failure> {
    if let Some(files) = &settings.config.access.certificate_files {
        let (_, validity) = server_from_files(&files.certificate, &files.key).map_err(Failure::usage)?;
        if let Some(problem) = validity.problem_now() {
            settings.hints.push(format!("the certificate {} {problem}", files.certificate.display()));
        }
    }
    Ok(settings)
}

/// `keva check-config`: prints what would run, and hints at possible mistakes.
pub(crate) fn check_configuration(arguments: &NodeArguments) -> Result<(), Failure> {
    logging::parse_level(&arguments.log_level).map_err(Failure::usage)?;
    let start = StartSettings::read(arguments)?;
    let settings = &start.settings;
    let name = if start.is_renamed { IDENTITY_DEFAULT } else { &settings.node.identity };
    DataDir::check(&settings.working_directory, name).map_err(Failure::usage)?;

    let hints = settings.hints.iter().map(|hint| format!("\nhint: {hint}")).collect::<String>();
    let report = hide_credentials(&format!("{}{hints}", start.summary()));
    writeln!(std::io::stdout(), "{report}").map_err(Failure::failed)
}
