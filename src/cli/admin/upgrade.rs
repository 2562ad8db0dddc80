//! `keva upgrade`.

use clap::Args;

use crate::cli::failure::Failure;
use crate::cli::terminal::output::{print_line, warn};
use crate::client::Client;
use crate::client::cluster::HistorySupport;
use crate::limits::levels::LEVEL;

/// The arguments of `keva upgrade`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = "\
A cluster that an older release has created keeps its formats, so that its nodes can go back to that \
release. This command raises it to the highest format level that all members support: 4 with this release. \
Run it when all nodes have the new release, and you want to keep it. keva status says when it is possible.

After the upgrade:
  - No node can go back to a release before 0.3.0, which brought level 4. Older keva commands and scripts keep
    working.
  - Keys can be renewed without writing to the disk: keva renew, lock and hold, and Patroni.
  - Clients can queue for locks and share slots: keva lock, and keva put with --wait or --slots.
  - Each change has a writer and a time, and the value that it replaces is kept: keva history and keva undo.
    To delete a secret with its earlier values, use keva rm --forget.
  - From level 4 on, a node that was removed while it was joining stays removed, and a write that changes
    nothing pushes no value out of the history.

The cluster keeps working meanwhile. A second run changes nothing. If the cluster checks tokens, this \
command needs the root token:
  keva upgrade --access-file root.access")]
pub struct Upgrade {}

impl Upgrade {
    /// Raises the format level, and prints what follows from that.
    pub(crate) fn run(mut client: Client) -> Result<(), Failure> {
        let level = client.call().upgrade()?;
        if level < LEVEL {
            warn(&format!(
                "not all members are known to support format level {LEVEL}; update and start all \
                 nodes, then run keva upgrade again"
            ));
        }
        let history = match client.call().cluster().map(|cluster| cluster.history) {
            Ok(HistorySupport::Supported(history)) if history.keep == 0 => {
                "the history is off: see keva history --help"
            }
            _ => "from now on, replaced and deleted values are kept: see keva history and keva undo",
        };
        print_line(format!(
            "the cluster has format level {level}: its nodes cannot go back to a release without that level\n\
             clients can renew keys without writing to the disk, wait in line for locks, and share slots\n\
             {history}"
        ))
    }
}
