#!/usr/bin/env bash
# Compares the answers of two Keva programs: see --help.
# Needs Python 3.11 or later.
set -euo pipefail
# With CDPATH set, cd may choose another directory, and prints its name.
unset CDPATH

usage() {
    cat <<'TEXT'
Usage: scripts/compare.sh [OPTIONS] OLD NEW

Starts the same clusters on this machine with each of the two Keva programs OLD and NEW, sends them the same requests,
and runs the same commands. Compares the status line, the headers in their order and the body of each response, and the
output and exit code of each command. Only what differs between two runs of one program is masked: dates, IDs,
durations, versions and addresses, and the revisions of a cluster with several nodes.

New JSON fields are listed, and pass. Any other difference fails, unless tests/compare/known/COMMIT.toml gives its
reason, and COMMIT.txt has exactly that new answer: see README.md there. COMMIT ends the version of OLD, or is in its
file name. A reason that states no answer, or explains no difference, fails too. So does an operation in
/v1/openapi.json or a command in keva --help that was not tried with success.

Not tested: clients on other hosts, full disks, and the log of a node.

Exit code: 0 if the programs agree, 1 if they do not, 2 for wrong usage.

Options:
  --only NAME     run only the scenarios whose name begins with NAME; skips the checks for completeness
  --known FILE    the known differences [default: tests/compare/known/COMMIT.toml, if it exists]
  --record        write the new answers that have a reason to the .txt beside that file; review them with git diff
  --save DIR      write all answers, after masking, to DIR/old.txt and DIR/new.txt
  -h, --help      print this

Examples:
  scripts/compare.sh /usr/bin/keva target/debug/keva
  scripts/compare.sh --only patroni --save /tmp/answers /usr/bin/keva target/debug/keva
TEXT
}

die() {
    printf 'compare.sh: %s\n' "$1" >&2
    exit 2
}

options=()
programs=()
while (($# > 0)); do
    case $1 in
    -h | --help)
        usage
        exit
        ;;
    --record) options+=("$1") ;;
    --only | --known | --save)
        (($# > 1)) || die "$1 takes a value; see scripts/compare.sh --help"
        options+=("$1=$2")
        shift
        ;;
    -*) die "there is no option $1; see scripts/compare.sh --help" ;;
    *)
        [[ -f $1 && -x $1 ]] || die "$1 is not a program"
        programs+=("$1")
        ;;
    esac
    shift
done
((${#programs[@]} == 2)) || die "name two programs, the old and the new one; see scripts/compare.sh --help"
python3 -c 'import tomllib' 2>/dev/null || die "Python 3.11 or later is missing; install it (apt-get install python3)"

root=$(cd -- "$(dirname -- "${BASH_SOURCE[0]}")/.." && pwd)
exec python3 -B "$root/tests/compare/main.py" ${options[@]+"${options[@]}"} -- "${programs[@]}"
