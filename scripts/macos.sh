#!/usr/bin/env bash
# Builds the program for macOS, on Linux: see --help.
set -euo pipefail
# With CDPATH set, cd may choose another directory, and prints its name.
unset CDPATH
# shellcheck source=scripts/tools.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/tools.bash"

usage() {
    cat <<'TEXT'
Usage: scripts/macos.sh [OPTIONS]

Builds the program for macOS on arm64, and prints where it is. It runs on Linux, and needs no SDK from Apple. On a Mac,
use "cargo install --locked --path ." instead.

It needs micromamba and python3. The first time it fetches Rust from conda-forge and Zig from PyPI, together about 2 GB,
into target/macos.

Options:
  --lint       build nothing, and run clippy for macOS on the program and the tests
  -h, --help   print this
TEXT
}

readonly TRIPLE=aarch64-apple-darwin
# The newest version for which conda-forge has that standard library. It may be older than Cargo.toml's rust-version.
readonly COMPILER_VERSION=1.96.0
readonly directory=$CARGO_TARGET_DIR/macos

install_compiler() {
    local prefix=$directory/rust-$COMPILER_VERSION
    if [[ ! -d $prefix/lib/rustlib/$TRIPLE ]]; then
        if ! has micromamba; then
            echo 'macos.sh: micromamba is missing; install it: https://mamba.readthedocs.io' >&2
            exit 2
        fi
        micromamba create --yes --quiet --prefix "$prefix" --override-channels -c conda-forge \
            "rust=$COMPILER_VERSION" "rust-std-$TRIPLE=$COMPILER_VERSION" >&2
    fi
    install_python_tools scripts/package/zig.txt "$directory/zig" >&2
    PATH=$prefix/bin:$directory/zig/bin:$PATH
    export CARGO_ZIGBUILD_PYTHON_PATH=$directory/zig/bin/python
}

check_options "$@"
cd -- "$ROOT"
need cc certificates >&2
install_compiler
export CARGO_TARGET_DIR=$directory/build
if [[ ${1:-} == --lint ]]; then
    # This compiler's new lints are no concern of Keva's version, so only those of rustc count.
    cargo-zigbuild clippy --locked --ignore-rust-version --lib --bins --tests --target "$TRIPLE" -- --allow clippy::all --deny warnings
    exit
fi

# rustc warns that it finds no SDK. Zig has the headers and the list of symbols that the linker needs.
# The paths inside the program are the same on all machines.
CARGO_ENCODED_RUSTFLAGS="--remap-path-prefix=${CARGO_HOME:-$HOME/.cargo}=/cargo"$'\x1f'"--remap-path-prefix=$PWD=/keva" \
    cargo-zigbuild zigbuild --release --locked --ignore-rust-version --bin keva --target "$TRIPLE" >&2
printf '%s\n' "$CARGO_TARGET_DIR/$TRIPLE/release/keva"
