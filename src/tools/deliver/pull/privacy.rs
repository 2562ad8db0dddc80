//! Who may read the files that a pull creates without `--mode`: what needs a token to read is private on disk.
//!
//! The other files in the directory do not count, because a private key may join files that are public.

use std::time::Duration;

use crate::client::Client;
use crate::tools::deliver::layers::Layers;
use crate::tools::deliver::pull::options::FileOptions;
use crate::tools::terminal::output::warn;
use crate::tools::terminal::table::quoted;

/// How long a node may take to say what a client without a token may read.
const QUESTION_TIMEOUT: Duration = Duration::from_secs(5);

/// Whether new files get the mode 600.
pub(super) fn are_new_files_private(options: &FileOptions, client: &Client) -> bool {
    options.mode.is_none() && needs_token(client, options.layers())
}

/// Whether the keys need a token. They do if this client has one, and no node says that they can be read without it.
fn needs_token(client: &Client, layers: Layers<'_>) -> bool {
    if client.endpoint().access.is_none() {
        return false;
    }
    let mut client = client.another();
    let public = client.call().within(QUESTION_TIMEOUT).single_round().public_prefixes();
    let public = public.unwrap_or_default();
    !layers.iter().all(|prefix| public.iter().any(|public| prefix.0.starts_with(public)))
}

/// Tells the user that new files are private, because a program of another user would fail with a less helpful error.
/// A user who has named their owner needs no advice.
pub(super) fn announce_private_files(options: &FileOptions) {
    if options.owner.as_ref().is_some_and(|owner| owner.user.is_some()) {
        return;
    }
    let prefixes: Vec<String> = options.layers().iter().map(|prefix| quoted(&prefix.0)).collect();
    warn(&format!(
        "{} needs a token, so new files in {} are private; add --mode 644 if all users may read them, --owner USER \
         if one other user must, or --mode 600 to confirm",
        prefixes.join(" or "),
        quoted(&options.directory.to_string_lossy())
    ));
}
