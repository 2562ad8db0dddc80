//! Warns if `keva delete` removes more or fewer keys than the user probably means.

use crate::cli::failure::Failure;
use crate::cli::mistakes::lookup::{NEIGHBOURS_MAX, look_after, look_before};
use crate::cli::mistakes::names::{ends_in_word, is_in_other_folder, suggestion, warn_of_missing_slash};
use crate::cli::terminal::output::warn;
use crate::cli::terminal::table::quoted;
use crate::client::Client;
use crate::client::history::Scope;
use crate::client::listing::Listing;

/// Warns if the deleted key names a folder that still has keys. None of `rm app`, `rm app/` and `rm 'app/*'` deletes
/// the keys in `app/`.
pub(super) fn warn_of_remaining_keys(client: &mut Client, key: &str) {
    let prefix =
        if key.ends_with(['*', '/']) { key.trim_end_matches('*').to_owned() } else { format!("{key}/") };
    let remaining =
        look_after(client, Listing { after: Some(prefix.clone()), ..Listing::limited(&prefix, 1) });
    if let Some(listed) = remaining.first() {
        warn(&format!(
            "{} names one key, so keys such as {} stay; to delete those, use --prefix {}",
            quoted(key),
            quoted(&listed.key),
            quoted(&prefix)
        ));
    }
}

/// Warns if a prefix without a final slash also selects keys outside its folder, as `app` selects `app-prod/db`. If no
/// folder is involved, as with `job` for `job1` and `job2`, the prefix is probably intended.
pub(crate) fn warn_of_other_keys(client: &mut Client, prefix: &str) -> Result<(), Failure> {
    if !ends_in_word(prefix) {
        return Ok(());
    }

    let folder = format!("{prefix}/");
    let has_folder = !look_before(&mut client.call(), Listing::limited(&folder, 1))?.is_empty();
    let before_folder = Listing { end: Some(folder), ..Listing::limited(prefix, NEIGHBOURS_MAX) };
    // 0 is the character after the slash.
    let after_folder =
        Listing { start: Some(format!("{prefix}0")), ..Listing::limited(prefix, NEIGHBOURS_MAX) };
    for listing in [before_folder, after_folder] {
        for listed in look_before(&mut client.call(), listing)? {
            if listed.key != prefix && (has_folder || is_in_other_folder(&listed.key, prefix)) {
                warn_of_missing_slash(prefix, &listed.key);
                return Ok(());
            }
        }
    }
    Ok(())
}

/// Warns if `--forget` names a key or prefix that neither exists nor has a history. After such a typo, the user would
/// believe that a secret is gone.
pub(super) fn warn_unless_known(client: &mut Client, scope: Scope<'_>) -> Result<(), Failure> {
    let (Scope::Key(name) | Scope::Prefix(name)) = scope else { return Ok(()) };
    let is_prefix = matches!(scope, Scope::Prefix(_));
    let exists = look_before(&mut client.call(), Listing::limited(name, 1))?
        .iter()
        .any(|listed| is_prefix || listed.key == name);
    // If the history cannot be read, the deletion fails too, and says why.
    if exists || client.call().has_changes(scope) != Ok(false) {
        return Ok(());
    }

    let folder = name.trim_end_matches(|character| character != '/');
    let neighbours = look_before(&mut client.call(), Listing::limited(folder, NEIGHBOURS_MAX))?;
    let meant = suggestion(name, neighbours.iter().map(|listed| listed.key.as_str()));
    warn(&format!(
        "neither the keys nor the history have {}, so there is nothing to forget{meant}",
        quoted(name)
    ));
    Ok(())
}
