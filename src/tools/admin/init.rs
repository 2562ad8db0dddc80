//! `keva init`.
//!
//! A node cannot tell its first start from a start after the loss of its disk. So the operator says once that
//! there is no cluster yet, and the command that starts the node never creates one on its own.

use std::iter;
use std::path::PathBuf;

use clap::Args;

use crate::common::config::{WORKING_DIRECTORY_DEFAULT, host_name};
use crate::tools::backup::stopped_node::{EarlierCluster, Founded, StoppedNodes};
use crate::tools::failure::Failure;
use crate::tools::terminal::output::print_line;

/// The arguments of `keva init`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = "\
Run it once, by hand, before the first start. Never put it into a start script: after the loss of the disk, \
it would create a second cluster. Hosts that join later do not need it, and neither do several hosts that \
start together.

Example, on the host host1:
  keva secret keva.secret
  keva init
  keva --join host1 --secret-file keva.secret

More help: keva help cluster")]
pub struct Init {
    /// The node's data directory; it is created if missing
    #[arg(long, value_name = "DIRECTORY", default_value = WORKING_DIRECTORY_DEFAULT)]
    #[arg(env = "KEVA_WORKING_DIRECTORY", hide_env_values = true)]
    working_directory: PathBuf,

    /// The node's identity [default: the host name]
    #[arg(long, value_name = "IDENTITY", env = "KEVA_NODE_IDENTITY", hide_env_values = true)]
    node_identity: Option<String>,
}

impl Init {
    pub(crate) fn run(&self, stopped: &impl StoppedNodes) -> Result<(), Failure> {
        let directory = &self.working_directory;
        let identity = self.node_identity.as_deref();
        let Founded { identity, .. } =
            stopped.found(directory, identity, &EarlierCluster::default(), &mut iter::empty())?;

        print_line(format!(
            "created a cluster with the node {identity} in {}; start it with --join {} --secret-file FILE, or with its keva.toml",
            directory.display(),
            host_name()
        ))
    }
}
