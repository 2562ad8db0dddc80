# shellcheck shell=bash
# Decides for --changed whether a stage has passed with the same files and programs. A pass leaves its results in
# $PASSES/STAGE, and also:
#   inputs     a hash of the files that the stage reads, and of its settings
#   versions   the programs that it needs, each with its version
#   installed  the names of all programs on the machine

readonly PASSES=$TARGET/check/passed

# hash_inputs STAGE: prints nothing if git cannot list the files, or the user names the program. The stage then always runs.
hash_inputs() {
    local hash
    [[ -e .git && -z ${KEVA_BIN:-} ]] || return 0
    if hash=$(describe_inputs "$1" | sha256sum); then echo "$hash"; fi
}

describe_inputs() {
    local file files=()
    while IFS= read -r -d '' file; do
        if [[ -f $file ]]; then files+=("$file"); fi
    done < <(list_files "$1")
    ((${#files[@]} > 0)) || return 1

    settings_of "$1"
    stat --format=%a -- "${files[@]}" && sha256sum -- "${files[@]}"
}

# Prints PATH with the folders that stages add to it.
full_path() {
    printf '%s' "$PATH"
    printf ':%s' /usr/sbin "$FETCHED"/*/*bin
}

# Reads a program's name from the start of each line. Prints those that are installed, each with its version.
list_versions() (
    PATH=$(full_path)
    while read -r program _; do
        file=$(type -P -- "$program") || continue
        case $program in
        # These may only start the real program, as a version manager does.
        cargo | rustc | cc | node | npm | python3 | chromium | firefox-esr | ansible-playbook | certbot)
            version=$("$file" --version 2>&1 </dev/null) || true
            ;;
        # The others have no common option for their version, so their checksum stands for it.
        *) version=$(cksum <"$file") ;;
        esac
        echo "$program ${version%%$'\n'*}"
    done
)

list_installed() {
    local folders
    IFS=: read -ra folders <<<"$(full_path)"
    { find -L "${folders[@]}" -maxdepth 1 -type f -executable ! -name keva -printf '%f\n' 2>/dev/null || true; } | LC_ALL=C sort -u
}

forget_pass() { rm -rf -- "${PASSES:?}/$1"; }

# record_pass STAGE HASH_AT_THE_START: a run proves nothing if a file was edited meanwhile.
record_pass() {
    if [[ -n $2 && $2 == "$(hash_inputs "$1")" ]]; then
        install -D -m 644 -t "$PASSES/$1" -- "$STAGE_RESULTS"/*
        sort -u -- "$STAGE_RESULTS/needs" | list_versions >"$PASSES/$1/versions"
        list_installed >"$PASSES/$1/installed"
        echo "$2" >"$PASSES/$1/inputs"
    fi
}

has_passed() {
    local record=$PASSES/$1
    [[ -s $record/inputs && $(<"$record/inputs") == "$(hash_inputs "$1")" ]] || return 1
    if [[ -n $STRICT && -e $record/unexcused ]]; then return 1; fi
    # Any new program may be the one that a skipped check has lacked.
    if [[ -s $record/skipped && $(<"$record/installed") != "$(list_installed)" ]]; then return 1; fi
    [[ $(<"$record/versions") == "$(list_versions <"$record/versions")" ]]
}
