#!/usr/bin/env bash
# Adds the names of functions to the backtrace of a release program: see --help.
set -euo pipefail
# With CDPATH, cd may go elsewhere, and prints where.
unset CDPATH
# shellcheck source=scripts/tools.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/tools.bash"

usage() {
    cat <<'EOF'
Usage: scripts/backtrace.sh PROGRAM <LOG

Prints the log with the names of the functions in each backtrace.

PROGRAM is the program that has panicked, with its names. Build it from the same commit, with the same compiler:
  if it came from        build it with
  cargo build --release  cargo rustc --release --locked --bin keva -- -C strip=none (on the same machine)
  scripts/package.sh     the same options, and --with-names

Options:
  -h, --help  print this
EOF
}

check_options "$@"
if (($# != 1)); then
    usage >&2
    exit 2
fi
program=$1
need nm addr2line

in_file=$(nm --demangle -- "$program" | sed -n 's/ [tT] keva::\(common::\)\{0,1\}logging::write_panic$//p')
if [[ -z $in_file ]]; then
    printf 'backtrace.sh: %s has no names; see scripts/backtrace.sh --help\n' "$program" >&2
    exit 2
fi

loaded_at=
while IFS= read -r line || [[ -n $line ]]; do
    if [[ $line =~ write_panic\ at\ (0x[0-9a-f]+) ]]; then
        loaded_at=$((BASH_REMATCH[1] - 16#$in_file))
    elif [[ -n $loaded_at && $line =~ (0x[0-9a-f]+)\ -\ \<unknown\>$ ]]; then
        # A frame has the address after its call, which may belong to the next function.
        printf -v address '%#x' $((BASH_REMATCH[1] - loaded_at - 1))
        name=$(addr2line --functions --demangle --exe "$program" "$address" | sed -n 1p)
        line=${line%'<unknown>'}$name
    fi
    printf '%s\n' "$line"
done
