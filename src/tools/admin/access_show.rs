//! `keva access show`: prints parts of an access file, for programs that cannot read it. It asks no node.

use std::path::{Path, PathBuf};

use clap::Args;

use crate::common::secrets::AccessFile;
use crate::common::util::text::for_terminal;
use crate::tools::failure::Failure;
use crate::tools::terminal::output::{print, print_line};

/// The arguments of `keva access show`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub(super) struct Show {
    /// The access file [default: that of --access-file or KEVA_ACCESS_FILE]
    file: Option<PathBuf>,

    /// Print only the token
    #[arg(long, group = "part")]
    token: bool,

    /// Print only the certificate of the cluster's CA, as keva ca does
    #[arg(long, group = "part")]
    ca: bool,

    /// Print only the nodes, with commas between them
    #[arg(long, group = "part")]
    nodes: bool,
}

impl Show {
    /// Prints the chosen part of the access file. If the command names no file, `default` from `--access-file` is used.
    pub(super) fn run(&self, default: Option<&Path>) -> Result<(), Failure> {
        let Some(path) = self.file.as_deref().or(default) else {
            return Err(Failure::usage("name the access file, as in keva access show web.access"));
        };
        let file = AccessFile::read(path).map_err(Failure::usage)?;

        if self.token {
            print_line(file.token.as_str())
        } else if self.ca {
            print(authorities(&file, path)?.as_bytes())
        } else if self.nodes {
            print_line(nodes(&file, path)?)
        } else {
            print(summary(&file).as_bytes())
        }
    }
}

/// The CA certificates for all keys of the nodes, as PEM. Fails if one is missing, because a client with only some of
/// them would fail in the middle of a rotation of the secret.
fn authorities(file: &AccessFile, path: &Path) -> Result<String, Failure> {
    let shown = path.display();
    let keys = file.node_keys();
    if keys.is_empty() {
        return Err(Failure::failed(format!(
            "{shown} has no CA, because it was not created from a secret; if the nodes have a \
             certificate_file, use the CA of that certificate"
        )));
    }

    let mut pem = String::new();
    for pin in &keys {
        let Some(authority) = file.notes.authority(pin) else {
            return Err(Failure::failed(format!(
                "{shown} lacks the CA of a pinned key; update it with keva access add NAME {shown} \
                 --secret-file keva.secret"
            )));
        };
        pem += &authority.to_pem();
    }
    Ok(pem)
}

fn nodes(file: &AccessFile, path: &Path) -> Result<String, Failure> {
    let nodes = file.notes.addresses();
    if nodes.is_empty() {
        let shown = path.display();
        return Err(Failure::failed(format!(
            "{shown} names no nodes; update it with keva access add NAME {shown}"
        )));
    }
    Ok(for_terminal(&nodes.join(",")))
}

/// Describes the nodes and pinned keys of an access file. The token is left out, so that the output may be shared.
fn summary(file: &AccessFile) -> String {
    let nodes = file.notes.addresses();
    let nodes = if nodes.is_empty() { String::from("none") } else { for_terminal(&nodes.join(",")) };

    let mut text = format!("nodes: {nodes}\n");
    for pin in &file.pins {
        let authority = if file.notes.authority(pin).is_some() { "with" } else { "without" };
        text += &format!("pinned key: {pin}, {authority} its CA\n");
    }
    text
}
