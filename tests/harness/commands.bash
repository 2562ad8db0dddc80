# shellcheck shell=bash
# Runs commands without the user's settings, and waits for them. Load it with `source`.

# Seconds for one condition or command.
readonly PATIENCE=120
poll_seconds=0.1

# enter_home DIRECTORY: later commands keep their files there.
enter_home() {
    cd -- "$1" || exit
    # shellcheck disable=SC2046 # names of variables
    unset $(compgen -e | grep -i -E '^(ANSIBLE|CURL|KEVA|RESTIC|TF|XDG)_|_proxy$' | grep -vx KEVA_BIN)
    export HOME=$PWD TMPDIR=$PWD
}

# Repeats a command until it succeeds.
wait_until() {
    local deadline=$((SECONDS + PATIENCE)) output
    until output=$("$@" 2>&1); do
        if ((SECONDS > deadline)); then
            printf 'waited in vain for: %s\n%s\n' "$*" "$output" >&2
            return 1
        fi
        sleep "$poll_seconds"
    done
}
