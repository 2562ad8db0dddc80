//! Where Cargo has put what it built. Only test programs are told that at compile time, not a library.

use std::path::PathBuf;

/// The `keva` program that was built with the tests.
pub(crate) fn program() -> PathBuf {
    // Cargo sets the variable when it runs a test. Scripts that run one directly find it in a folder above the test.
    let above_test = || {
        let test = std::env::current_exe().expect("a test knows its own path");
        let mut candidates = test.ancestors().map(|folder| folder.join("keva"));
        candidates.find(|path| path.is_file()).expect("tests are built below TARGET/PROFILE")
    };
    std::env::var_os("CARGO_BIN_EXE_keva").map_or_else(above_test, PathBuf::from)
}

/// Cargo's directory for the files of tests. Unlike /tmp, it is on a real disk.
pub fn scratch_directory() -> PathBuf {
    program().ancestors().nth(2).expect("the program is built in TARGET/PROFILE").join("tmp")
}
