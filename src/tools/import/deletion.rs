//! The checks of `keva import --delete`. A key that the file lacks by mistake would be deleted.

use crate::tools::import::entry::Completeness;
use crate::tools::import::keys::KeyOptions;
use crate::tools::terminal::table::quoted;

/// Checks that the file has all keys that belong below the prefix. `--force` does not overrule this, because a recurring
/// job may have that option for another reason.
pub(super) fn check_complete(
    completeness: &Completeness,
    is_regular_file: bool,
    options: &KeyOptions,
) -> Result<(), String> {
    let exported_prefixes = match completeness {
        Completeness::Proven(prefixes) => prefixes,
        Completeness::Unmarked if is_regular_file => return Ok(()),
        Completeness::Unmarked => {
            return Err(String::from(
                "--delete needs all keys, and this input does not show whether its end was cut off; save it as a \
                 file, check that this has worked, and import the file",
            ));
        }
        Completeness::Unproven => {
            return Err(String::from(
                "--delete needs all keys, and no closing count confirms those of this export; create it with keva \
                 get --prefix PREFIX --with-count, and remove no line",
            ));
        }
    };

    for exported in exported_prefixes {
        if !options.strip_prefix.starts_with(exported) {
            let exported = quoted(exported);
            let advice = if options.strip_prefix.is_empty() {
                format!("add --strip-prefix {exported}, and name its new folder with --prefix")
            } else {
                format!("export all of {}", quoted(&options.strip_prefix))
            };
            return Err(format!(
                "it has only the keys that begin with {exported}, and --delete would delete all others below {}; {advice}",
                quoted(options.prefix())
            ));
        }
    }
    Ok(())
}
