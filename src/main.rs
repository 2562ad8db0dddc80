//! The `keva` program. Its code is in the library, where it can use private items.

use std::process::ExitCode;

fn main() -> ExitCode {
    keva::run_program()
}
