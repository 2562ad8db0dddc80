//! The value of `--owner`, and the IDs of its names.

use std::time::Duration;

use crate::tools::failure::Failure;
use crate::tools::process::capture::capture;
use crate::tools::process::signals::Signals;

/// How long a directory service may take to look up a name.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);

/// A user, a group, or both, each as a name or a number.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Owner {
    pub(super) user: Option<String>,
    pub(super) group: Option<String>,
}

impl Owner {
    pub(super) fn parse(text: &str) -> Result<Owner, &'static str> {
        let (user, group) = match text.split_once(':') {
            None => (Some(text), None),
            Some(("", group)) => (None, Some(group)),
            Some((user, group)) => (Some(user), Some(group)),
        };
        if user == Some("") || group == Some("") {
            return Err("write USER, USER:GROUP or :GROUP, with names or numbers");
        }
        Ok(Owner { user: user.map(String::from), group: group.map(String::from) })
    }
}

/// The ID of a name or a number. `database` is `passwd` or `group`. The program `getent` looks a name up, because a
/// statically linked `keva` does not see the names of a directory service.
pub(super) fn find_id(database: &str, name: Option<&str>, signals: &Signals) -> Result<Option<u32>, Failure> {
    let Some(name) = name else { return Ok(None) };
    let mut number = name.to_owned();
    if name.parse::<u32>().is_err() {
        let entry = capture(&["getent", database, name], LOOKUP_TIMEOUT, signals).unwrap_or_default();
        number = entry.split(':').nth(2).unwrap_or_default().to_owned();
    }
    match number.parse() {
        // For `chown`, the highest number means no change.
        Ok(id) if id != u32::MAX => Ok(Some(id)),
        _ => Err(Failure::usage(format!(
            "--owner names '{name}', but getent {database} does not find it; correct the name, or give its number"
        ))),
    }
}
