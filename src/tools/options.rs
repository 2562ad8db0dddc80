//! The options that all client commands share, and the client that they describe.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;

use crate::client::system::System;
use crate::client::{Client, ClientSetup};
use crate::common::secrets::AccessFile;
use crate::tools::duration::duration;
use crate::tools::effects::WRITES;
use crate::tools::failure::{DETAILED_CODES_VARIABLE, Failure};
use crate::tools::terminal::output::warn;
use crate::tools::wait_notice::WaitNotice;

/// Options that every client command accepts, but a node does not.
pub(super) const ACCESS_OPTIONS: [&str; 3] = ["--endpoint", "--timeout", "--access-file"];

/// The default of `--timeout`.
pub(crate) const TIMEOUT_DEFAULT: &str = "15s";

/// The options that all client commands share.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub(crate) struct ClientOptions {
    /// Nodes to try, in this order [default: those in the access file, else 127.0.0.1:8380]
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',')]
    #[arg(env = "KEVA_ENDPOINT", hide_env_values = true)]
    pub(crate) endpoint: Vec<String>,

    /// Access file, created by keva access add or keva token
    #[arg(long, value_name = "FILE", env = "KEVA_ACCESS_FILE", hide_env_values = true)]
    pub(crate) access_file: Option<PathBuf>,

    /// How long to keep trying
    #[arg(long, value_name = "TIME", default_value = TIMEOUT_DEFAULT, value_parser = duration)]
    pub(crate) timeout: Duration,

    /// Exit with 115 for a missing key or a false condition, 116 for a missing right, 117 if nothing was
    /// applied, and 118 if the outcome is unknown
    #[arg(long, env = DETAILED_CODES_VARIABLE, hide_env_values = true, value_parser = switch)]
    detailed_exit_codes: bool,
}

/// Parses the on or off value of `KEVA_DETAILED_EXIT_CODES`. Any other text is an error, so that a typo does not
/// silently turn the codes off.
fn switch(text: &str) -> Result<bool, String> {
    match text.to_ascii_lowercase().as_str() {
        "1" | "true" | "yes" | "on" => Ok(true),
        "0" | "false" | "no" | "off" => Ok(false),
        _ => Err(format!("set {DETAILED_CODES_VARIABLE} to 1 or 0")),
    }
}

impl ClientOptions {
    /// The options of an installed service, which sees none of this process's environment variables.
    pub(crate) fn of_service(endpoint: Vec<String>, timeout: Duration) -> ClientOptions {
        ClientOptions { endpoint, access_file: None, timeout, detailed_exit_codes: false }
    }

    /// Runs a whole command, and gives its failure the kind of exit code that the user has chosen.
    pub(crate) fn run(&self, command: impl FnOnce() -> Result<(), Failure>) -> Result<(), Failure> {
        if self.detailed_exit_codes {
            command().map_err(Failure::with_detailed_code)
        } else {
            command().map_err(Failure::with_plain_code)
        }
    }

    pub(crate) fn read_access_file(&self) -> Result<Option<AccessFile>, Failure> {
        let Some(path) = &self.access_file else { return Ok(None) };
        AccessFile::read(path).map(Some).map_err(Failure::usage)
    }

    pub(crate) fn client(&self) -> Result<Client, Failure> {
        // A pipe can be read only once.
        let access_path = self.access_file.clone().filter(|path| path.is_file());
        self.build_client(self.read_access_file()?, access_path)
    }

    /// A client that uses `access` instead of the access file in the options.
    pub(crate) fn client_with(&self, access: Option<AccessFile>) -> Result<Client, Failure> {
        self.build_client(access, None)
    }

    fn build_client(
        &self,
        access: Option<AccessFile>,
        access_path: Option<PathBuf>,
    ) -> Result<Client, Failure> {
        let setup =
            ClientSetup { endpoints: self.endpoint.clone(), access, access_path, timeout: self.timeout };
        let mut client = Client::new(Arc::new(System::default()), setup)?;
        client.report_to(WaitNotice::default());
        client.warn = warn;
        client.writes = Arc::clone(&WRITES);
        Ok(client)
    }
}
