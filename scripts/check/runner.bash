# shellcheck shell=bash
# Runs stages side by side, and reports how they ended. Each leaves its results in $RESULTS/STAGE, which is new for each run:
#   log      all that it printed
#   skipped  the checks that could not run; those that MAY_LACK does not excuse are also in `unexcused`
#   failed   the tests that failed, as commands where cargo alone can repeat them
#   tests    what its Rust tests printed
#   needs    the programs that it runs
#   end      its exit code, and its seconds

# How many waiting stages run at a time, and how many computing ones.
readonly WAITING_JOBS=3 COMPUTING_JOBS=2
# The report repeats this many lines of a failed stage.
readonly LAST_LINES=30
# The logs of a failed run stay this long.
readonly LOG_DAYS=7
# What a machine may lack even with --strict, and why. See end_skipped_stage for the exception.
declare -rA MAY_LACK=(
    [micromamba]='Debian has neither Terraform nor OpenTofu nor Traefik nor actionlint nor a kubelet nor Rust for macOS, nor the micromamba that installs them'
    [container-host]='the tests change no setting of the machine'
    [systemd-boot]='that needs root, namespaces, overlayfs, and the control groups of Linux 5.14'
)

is_chosen() { [[ " ${STAGES[*]} " == *" $1 "* ]]; }

# skip MESSAGE [LACK]: reports a check that cannot run, at once and again at the end. LACK names what the machine lacks.
skip() {
    local reason=${MAY_LACK[${2:-other}]:-}
    local message=$1${reason:+ ($reason)}
    printf 'SKIPPED: %s\n' "$message" >&2
    printf '%s\n' "$message" >>"$STAGE_RESULTS/skipped"
    if [[ -z $reason ]]; then printf '%s\n' "$message" >>"$STAGE_RESULTS/unexcused"; fi
}

# Like skip, and ends the stage.
skip_stage() {
    skip "$@"
    end_skipped_stage
}

# Nothing is excused if the run has no other stage: it would pass without having checked anything.
end_skipped_stage() {
    if ((${#STAGES[@]} + ${#UNCHANGED[@]} == 1)); then cp -- "$STAGE_RESULTS"/{skipped,unexcused}; fi
    exit 0
}

# skip_on_code_3 MESSAGE COMMAND...: for the scripts that exit with 3 if this machine cannot run them.
skip_on_code_3() {
    local code=0
    "${@:2}" || code=$?
    if ((code == 3)); then skip_stage "$1"; fi
    return "$code"
}

# Two runs in one target directory would replace each other's programs and passes. The lock is descriptor 9.
wait_for_other_runs() {
    mkdir -p -- "$TARGET/check"
    exec 9<"$TARGET/check"
    if ! flock --nonblock 9; then
        printf 'check.sh: waiting for another run in %s; to run beside it, set CARGO_TARGET_DIR\n' "$TARGET" >&2
        flock 9
    fi
}

run_stages() {
    local stage
    find "$TARGET/check" -maxdepth 1 -name 'run.*' -user "$EUID" -mtime "+$LOG_DAYS" -exec rm -rf -- {} +
    RESULTS=$(mktemp -d -- "$TARGET/check/run.XXXX")
    for stage in "${STAGES[@]}"; do
        forget_pass "$stage"
        mkdir -- "$RESULTS/$stage"
        touch -- "$RESULTS/$stage"/{log,skipped,failed,tests}
        programs_of "$stage" >"$RESULTS/$stage/needs"
        # A stage that never reaches its end has failed.
        echo 1 0 >"$RESULTS/$stage/end"
    done

    run_side_by_side "$WAITING_JOBS" "${WAITING[@]}" &
    (
        # They get only the processor time that is left, so that they delay no node.
        renice -n 10 -p "$BASHPID" >/dev/null || true
        run_side_by_side "$COMPUTING_JOBS" "${COMPUTING[@]}"
    ) &
    wait

    for stage in "${STAGES[@]}"; do
        if [[ " ${WAITING[*]} ${COMPUTING[*]} " != *" $stage "* ]]; then run_side_by_side 1 "$stage"; fi
    done
}

# run_side_by_side JOBS STAGE...: starts the chosen ones in this order.
run_side_by_side() {
    local stage
    # Bash lets background commands ignore Ctrl-C, and the tests would inherit that.
    trap - INT QUIT
    for stage in "${@:2}"; do
        is_chosen "$stage" || continue
        while (($(jobs -rp | wc -l) >= $1)); do wait -n || true; done
        # Start nothing more if the script was killed.
        kill -0 $$ 2>/dev/null || break
        run_stage "$stage" </dev/null &
    done
    wait
}

run_stage() {
    local STAGE_RESULTS=$RESULTS/$1 started=$SECONDS inputs code=0
    trap - INT QUIT
    inputs=$(hash_inputs "$1")
    printf '== %s\n' "$1"

    # The stage must not be part of a condition: there, bash would go on after a command that fails inside.
    # It writes to a file, because a pipe would wait for any process that it leaves behind. Such a process must not keep
    # the lock either.
    (
        trap - INT QUIT
        # shellcheck disable=SC2034 # `has` writes to it
        NEEDS_FILE=$STAGE_RESULTS/needs
        "check_$1"
    ) >>"$STAGE_RESULTS/log" 2>&1 9<&- &
    tail --follow --lines=+1 --sleep-interval=0.1 --pid=$! -- "$STAGE_RESULTS/log" | stdbuf --output=L sed "s/^/$1: /"
    wait $! || code=$?

    if [[ -n $STRICT && -e $STAGE_RESULTS/unexcused ]]; then
        sed 's/^/a check could not run: /' "$STAGE_RESULTS/unexcused" >>"$STAGE_RESULTS/failed"
        code=1
    fi
    echo "$code $((SECONDS - started))" >"$STAGE_RESULTS/end"
    if ((code == 0)); then
        record_pass "$1" "$inputs"
        printf '== %s has passed\n' "$1"
    else
        printf '== %s has FAILED\n' "$1"
    fi
}

# report UNCHANGED_STAGE...: exits with the code of the first stage that has failed.
report() {
    local stage code seconds counts first_code=0 failed=() times=() skipped=()
    for stage in "${STAGES[@]}"; do
        read -r code seconds <"$RESULTS/$stage/end"
        times+=("$(printf '%-16s %4d s' "$stage" "$seconds")")
        mapfile -t -O "${#skipped[@]}" skipped <"$RESULTS/$stage/skipped"
        if ((code != 0)); then
            printf '\n== the end of %s\n' "$RESULTS/$stage/log"
            tail -n "$LAST_LINES" -- "$RESULTS/$stage/log"
            times[-1]+='  FAILED'
            failed+=("$stage")
        fi
        if ((first_code == 0)); then first_code=$code; fi
    done
    for stage in "$@"; do
        times+=("$(printf '%-16s unchanged' "$stage")")
        mapfile -t -O "${#skipped[@]}" skipped <"$PASSES/$stage/skipped"
    done

    counts=$(for stage in "${STAGES[@]}"; do cat -- "$RESULTS/$stage/tests"; done | count_tests)

    printf '%s\n' '' "${times[@]}"
    if ((${#skipped[@]} > 0)); then printf 'WARNING: %s\n' "${skipped[@]}" >&2; fi
    if ((first_code == 0)); then
        printf '== passed in %d s%s%s\n' "$SECONDS" "${skipped[0]:+, but some checks were skipped}" "${counts:+. $counts}"
        rm -r -- "$RESULTS"
        exit
    fi

    for stage in "${failed[@]}"; do
        printf 'check.sh: FAILED: %s\n' "$stage"
        cat -- "$RESULTS/$stage/failed"
    done >&2
    echo 'To resume, run the same stages with --changed.' >&2
    printf '== FAILED in %d s%s\n' "$SECONDS" "${counts:+. $counts}"
    exit "$first_code"
}
