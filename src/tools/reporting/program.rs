//! Checks that the program of the user's command is executable, before a standby has to start it.

use std::env;
use std::ffi::{OsStr, OsString};
use std::path::Path;

use rustix::fs::{Access, access};

/// Where the C library searches for programs if `PATH` is not set.
const PATH_DEFAULT: &str = "/usr/local/bin:/bin:/usr/bin";

pub(in crate::tools) fn can_execute(command: &[OsString]) -> bool {
    let Some((program, arguments)) = command.split_first() else { return true };
    if !is_on_path(program) {
        return false;
    }

    // The unit of `keva service install --user` starts its program through setpriv.
    if let [_, separator, inner, ..] = arguments
        && program == "setpriv"
        && separator == "--"
    {
        return is_on_path(inner);
    }

    // The example unit also starts its program through setpriv.
    let operand = arguments.iter().find(|word| !word.as_encoded_bytes().starts_with(b"-")).map(Path::new);
    match operand {
        Some(inner) if Path::new(program).ends_with("setpriv") && inner.is_absolute() => is_executable(inner),
        _ => true,
    }
}

fn is_on_path(program: &OsStr) -> bool {
    if program.as_encoded_bytes().contains(&b'/') {
        return is_executable(Path::new(program));
    }
    let path = env::var_os("PATH").unwrap_or_else(|| PATH_DEFAULT.into());
    env::split_paths(&path).any(|folder| is_executable(&folder.join(program)))
}

fn is_executable(file: &Path) -> bool {
    file.is_file() && access(file, Access::EXEC_OK).is_ok()
}
