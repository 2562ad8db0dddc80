#!/bin/sh
# Prints the version of this source tree: release, time and commit. Later commits get higher versions, also in apt's
# ordering. A tree with uncommitted changes gets the current time.
set -eu
unset CDPATH
cd -- "$(dirname -- "$0")/.."
sources='Cargo.lock Cargo.toml src'

# stat and date have other options on macOS.
if stat -c %Y . >/dev/null 2>&1; then time_of_change=-c%Y; else time_of_change=-f%m; fi
if date -d @0 >/dev/null 2>&1; then at_time=-d@; else at_time=-r; fi

# `git archive` writes time and commit into this line.
# shellcheck disable=SC2016 # for git
made='$Format:%ct %H$'
is_committed=
# Git hooks set variables that point to their own repository.
# shellcheck disable=SC2046 # names
unset $(git rev-parse --local-env-vars 2>/dev/null)
# With --git-dir, root can read another user's repository, and repositories in parent directories are ignored.
if log=$(git --git-dir=.git log --first-parent -99 --reverse --no-show-signature --format='%ct %H' 2>/dev/null); then
    # Keep times increasing: commits may share a second, or come from a wrong clock.
    made=$(printf '%s\n' "$log" | awk '{ time = $1 > time ? $1 : time + 1; commit = $2 } END { print time, commit }')
    # shellcheck disable=SC2086 # names
    [ -n "$(git --git-dir=.git --no-optional-locks status --porcelain -- $sources)" ] || is_committed=1
elif [ "${made#*Format}" = "$made" ]; then
    # Unchanged files from an archive have the time of its commit.
    # shellcheck disable=SC2086 # names
    latest=$(find $sources -exec stat "$time_of_change" {} + 2>/dev/null | sort -n | tail -n 1)
    [ "$latest" -gt "${made% *}" ] || is_committed=1
else
    made=' '
fi
time=${made% *} commit=${made#* }
[ -n "$is_committed" ] || time=${SOURCE_DATE_EPOCH:-$(date +%s)}
release=$(sed -n -e 's/^version = "\(.*\)"$/\1/p' -e '/^version/q' Cargo.toml)
printf '%s+%s' "$release" "$(date -u "$at_time$time" +%Y%m%d.%H%M%S)"
if [ -n "$commit" ]; then printf '.%.7s' "$commit"; fi
if [ -n "$commit" ] && [ -z "$is_committed" ]; then printf .changed; fi
echo
