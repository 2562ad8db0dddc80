//! Replaces functions of the C library in a program, through `LD_PRELOAD`.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::launch;

/// Compiles C code into a library in `directory`, and returns its path. Rust's own linker is `cc`, so that is installed.
pub fn build_library(directory: &Path, code: &str) -> PathBuf {
    let source = directory.join("preload.c");
    let library = directory.join("preload.so");
    std::fs::write(&source, code).expect("there is space");
    launch::output_of(Command::new("cc").args(["-shared", "-fPIC", "-o"]).args([&library, &source]));
    library
}
