//! `keva upgrade`.

use clap::Args;

use crate::client::Client;
use crate::common::limits::levels::LEVEL;
use crate::tools::failure::Failure;
use crate::tools::terminal::output::print_line;

/// The arguments of `keva upgrade`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = "\
Raises the cluster to the highest format level that all members support. Afterwards, no node can go back to a \
release without that level. Run it when all nodes have the new release, and you want to keep it. keva status says \
when it is possible.

This release adds level 6, which has the new rules of the history, and quotas and ends of tokens: see keva help upgrade.

The cluster keeps working meanwhile. A second run changes nothing. If the cluster checks tokens, this \
command needs the root token:
  keva upgrade --access-file root.access")]
pub struct Upgrade {}

impl Upgrade {
    /// Raises the format level, and prints what follows from that.
    pub(crate) fn run(mut client: Client) -> Result<(), Failure> {
        let level = client.call().upgrade()?;
        print_line(format!(
            "the cluster has format level {level}: its nodes cannot go back to a release without that level"
        ))?;
        print_line(match client.call().cluster().map(|cluster| cluster.history) {
            Ok(history) if history.keep == 0 => "the history is off: see keva history --help",
            _ => "replaced and deleted values are kept: see keva history and keva undo",
        })?;
        if level < LEVEL {
            return Err(Failure::failed(format!(
                "not all members are known to support format level {LEVEL}; update and start all nodes, then run keva \
                 upgrade again"
            )));
        }
        Ok(())
    }
}
