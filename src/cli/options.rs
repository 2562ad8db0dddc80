//! The options that all client commands share, and the client that they describe.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;

use crate::cli::duration::duration;
use crate::cli::failure::Failure;
use crate::cli::wait_notice::WaitNotice;
use crate::client::system::System;
use crate::client::{Client, ClientSetup};
use crate::secrets::AccessFile;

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
    #[arg(long, value_name = "TIME", default_value = "15s", value_parser = duration)]
    pub(crate) timeout: Duration,
}

impl ClientOptions {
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
        Ok(client)
    }
}
