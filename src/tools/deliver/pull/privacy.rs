//! Who may read the files that a pull creates without `--mode`.
//!
//! What needs a token to read is private on disk. But a program that reads the earlier files must be able to read a
//! file that is added months later, so a new file has the readers that all earlier files have.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use crate::client::Client;
use crate::tools::deliver::directory::{Directory, Kind};
use crate::tools::deliver::prefix::Prefix;
use crate::tools::deliver::pull::options::FileOptions;
use crate::tools::deliver::pull::plan::PullPlan;
use crate::tools::deliver::pull::revision::{noted_readers, pulled_revision};
use crate::tools::deliver::readers::Readers;
use crate::tools::failure::Failure;
use crate::tools::terminal::output::warn;
use crate::tools::terminal::table::quoted;

/// How long a node may take to say what a client without a token may read.
const QUESTION_TIMEOUT: Duration = Duration::from_secs(5);
const ADVICE: &str = "add --mode 644 if all users may read them, or --mode 600 to confirm";

/// Whether the keys need a token. They do if this client has one, and no node says that they can be read without it.
fn needs_token(client: &Client, prefix: &Prefix) -> bool {
    if client.endpoint().access.is_none() {
        return false;
    }
    let mut client = client.another();
    let public = client.call().within(QUESTION_TIMEOUT).single_round().public_prefixes();
    !public.unwrap_or_default().iter().any(|public| prefix.0.starts_with(public))
}

/// Tells the user who installs a service that its files will be private.
pub(super) fn announce_for_service(options: &FileOptions, client: &Client) {
    if options.mode.is_none() && needs_token(client, &options.prefix) {
        warn(&format!(
            "{} needs a token, so only the service's user can read the new files in {}, unless others can read its \
             earlier files; {ADVICE}",
            quoted(&options.prefix.0),
            quoted(&options.directory.to_string_lossy())
        ));
    }
}

/// Restricts the files that the plan creates. `directory` is `None` if it does not exist.
pub(super) fn restrict_new_files(
    plan: &mut PullPlan<'_>,
    options: &FileOptions,
    directory: Option<&Directory>,
    client: &Client,
) -> Result<(), Failure> {
    if options.mode.is_some() || client.endpoint().access.is_none() {
        return Ok(());
    }

    let earlier = match directory {
        Some(directory) => earlier_readers(plan, options, directory)?,
        None => BTreeSet::new(),
    };
    plan.earlier_readers = earlier.first().copied();
    let readers = plan.earlier_readers.unwrap_or(Readers::Owner);
    let creates_files = plan.writes.iter().any(|file| !file.replaces);
    if !creates_files || readers == Readers::All || !needs_token(client, &options.prefix) {
        return Ok(());
    }

    for file in &mut plan.writes {
        file.readers = readers;
    }
    let is_like_earlier_files = earlier.len() == 1;
    plan.has_new_restriction = !is_like_earlier_files;
    Ok(())
}

/// Tells the user that new files are private, because a program of another user would fail with a less helpful error.
pub(super) fn announce_restriction(options: &FileOptions) {
    warn(&format!(
        "{} needs a token, so the new files in {} are private; {ADVICE}",
        quoted(&options.prefix.0),
        quoted(&options.directory.to_string_lossy())
    ));
}

/// The different readers of the files that earlier pulls have written. The set is empty if none of them is known.
fn earlier_readers(
    plan: &PullPlan<'_>,
    options: &FileOptions,
    directory: &Directory,
) -> Result<BTreeSet<Readers>, Failure> {
    // A placeholder from a package is no earlier file. Some file systems keep no notes, so an equal file counts too.
    let was_pulled = pulled_revision(&options.directory, &options.prefix).is_some();
    let mut readers = BTreeSet::new();
    if was_pulled || plan.report.unchanged > 0 {
        readers.extend(&plan.existing_readers);
    }
    if was_pulled && readers.is_empty() {
        let top = directory.metadata(Path::new(""))?;
        for (path, kind) in plan.obstacles.iter().chain(&plan.surplus) {
            if *kind == Kind::File {
                readers.insert(Readers::of(&directory.metadata(path)?, &top));
            }
        }
    }

    if readers.is_empty() {
        readers.extend(noted_readers(&options.directory, &options.prefix));
    }
    Ok(readers)
}
