#!/usr/bin/env bash
# Checks everything that can be checked on one machine: see --help.
# Needs Rust, and installs the rest.
set -euo pipefail
# The loop at the end of a pipeline sets variables of this shell.
shopt -s lastpipe
# With CDPATH, cd may go elsewhere, and prints where.
unset CDPATH
# shellcheck source=scripts/tools.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/tools.bash"
# shellcheck source=scripts/debian.bash
source "$ROOT/scripts/debian.bash"
# shellcheck source=tests/excerpts.bash
source "$ROOT/tests/excerpts.bash"

usage() {
    cat <<'EOF'
Usage: scripts/check.sh [OPTIONS] [STAGE...]

Runs the stage "tests": the quick tests first, then the slow ones. Lists those that fail at the end.
A tier, or a list of stages, runs those checks instead. "scripts/check.sh short" leaves the long tests out.
If this machine cannot run a check, a tier or the default run skips it with a warning. A stage that you name fails
instead, except "tests" and "short".

Tiers. Each includes the ones above it:
  --quick       while editing
  --commit      before a commit; .ci/run does this, with --strict
  --night       the long runs, more than an hour on two cores
  --all         before a release; needs root on Debian

Options:
  --strict      fail if a check cannot run, unless MAY_LACK in this script lists what the machine lacks
  --no-install  if programs are missing, print the command that installs them instead of running it
  -h, --help    print this

Stages, in the order in which they run. Where a script is named, it has --help and options for longer runs.
  quick:   format         rustfmt
           references     each planted bug fits the source; each block that a script takes from README or help exists once
           scripts        shellcheck, actionlint, and the options of the scripts (tests/scripts.sh)
           python         ruff, mypy, and the tests of compare.sh
           javascript     Biome and TypeScript, for the console and the client for Node.js
           lints          clippy
           units          the quick tests, which need neither a cluster nor a disk; "tests" includes them
  commit:  night-lints    clippy for the separate packages that only the night tier runs; the planted bugs compile
           documentation  links in the documentation of the code
           short          the quick tests, real nodes, and the examples of README and the manual; "tests" includes them
           tests          all that "cargo test" runs: also storage, replicas, all tests with real processes, and short runs
                          of the simulator and of chaos
           packages       the clients for Python and Node.js: one table of cases, and their installation (tests/packages)
           api            /v1/openapi.json: generated requests, and a generated client (api.sh)
           browser        the console in Chromium, and axe-core
           alerts         the rules for Prometheus, while nodes are killed
           doors          Terraform, OpenTofu, Prometheus, Caddy, nginx, HAProxy, dnsmasq, certbot, Ansible, age and restic,
                          set up as the help says (tests/doors)
           upgrade        nodes and commands of each earlier release, mixed with these
  night:   simulator      whole clusters in virtual time, with faults of disks, links, clocks and processes (sim.sh)
           semver         no public Rust item of the last release is gone or changed (cargo-semver-checks, tests/signatures)
           posix          the stage "short", and the tests of commands under a lock, with the back end that macOS has
           mutants        planted bugs, one for each safety rule: the checks must find each (mutants.sh)
           states         every state of small clusters (model.sh); the stage "model" checks only the smallest ones
           oracle         the same schedules through Keva's Raft and through another implementation (oracle.sh)
           chaos          real processes are killed, paused and cut off; the history must be linearizable (chaos.sh)
           package-faults the same faults, with Python, Node.js and keva lock as clients; needs root (tests/packages/faults)
           hosts          bare hosts in network namespaces follow README, become a cluster, and move; needs root (tests/hosts)
           manifests      the files for Kubernetes and Compose, without a container engine; needs root (tests/hosts)
           patroni        PostgreSQL under Patroni loses no row while hosts are killed; needs root (tests/doors)
           powercut       hundreds of power cuts under the storage and keva pull, on a real file system (powercut.sh)
           fuzz           millions of broken inputs for every decoder (fuzz.sh)
  all:     release        the optimized program, and its size
           compare        its answers differ from those of earlier releases only as recorded (compare.sh)
           old-tests      the last release's own tests of its commands pass with that program, except for corrected results
           demo           a cluster of three nodes with that program
           arm            an amd64 node and the static arm64 and armhf programs, under qemu-user, keep equal states through
                          three minutes of kills, and run on each other's directories
           macos          the program links for macOS on arm64, and all tests compile for it; nothing runs (macos.sh)
           memory         full nodes in control groups of 64 and 256 MiB, ten minutes each beside greedy clients
           package        a clean Debian installs the package and follows the instructions
           drill          three Debians run the units of "keva help services" beside keepalived, under faults (drill.sh)
           container      the container image, with the documented commands
           fresh          a Debian with only Rust runs the first commands of README.md on what is committed, as root and
                          as a user with sudo, and prints their times; with --all, only as that user and without the tests

Speed is measured, not tested: see scripts/bench.sh.
EOF
}

# Each stage is a function named check_STAGE.
readonly LINTS=(format references scripts python javascript lints)
readonly COMMIT=("${LINTS[@]}" night-lints documentation short tests packages api browser alerts doors upgrade)
readonly NIGHT=("${COMMIT[@]}" simulator semver posix mutants states oracle chaos package-faults hosts manifests patroni powercut fuzz)
readonly ALL=("${NIGHT[@]}" release compare old-tests demo arm macos memory package drill container fresh)
# Not in the workspace: see the Cargo.toml of each.
readonly SEPARATE_PACKAGES=(tests/model tests/oracle tests/powercut tests/signatures)
CARGO_TEST=(cargo test --locked --no-fail-fast)
# The test programs that take seconds, with the tests inside src.
readonly QUICK_TESTS=(--lib --test=config --test=http --test=kv --test=layering --test=raft --test=watch)
# The test programs that use real sockets and clocks, and wait much of the time.
readonly WAITING_TESTS=(--test=chaos --test=peers --test=process)
# The tests with processes that depend most on the operating system.
readonly POSIX_TESTS=(posix:: lock:: jobs:: once:: signals:: stop_command:: wrappers:: deliver::)
# Enough for the simulator to meet each of the rare events that it counts.
readonly NIGHT_SEEDS=10000
# Cases for each operation and kind of test: see scripts/api.sh.
readonly API_EXAMPLES=15
# The size of the optimized program for amd64. Small hosts have little flash memory.
readonly PROGRAM_BYTES_MAX=$((23 * 1024 * 1024 / 2))
# It must know the JSON format of the installed rustdoc.
readonly SEMVER_CHECKS_VERSION=0.51.0
readonly target=$CARGO_TARGET_DIR
# Programs that the checks download, and do not install in the system.
readonly FETCHED=$target/programs
# The commits of the releases that today's nodes must work with.
readonly RELEASES=(
    c0db91e0cc6d429ddb086ea3bedb8297f6b6785b
    ecee644d9e34357c98efcdadf56e1d131d3b28e7
    0d3dfb853a9b4734fcfdf4650ddfbcb64998464e
    ebea0d0ef3e06616dbea4da68e17d9f4b2aa362f
)
# What a machine may lack even with --strict, and why.
declare -rA MAY_LACK=(
    [micromamba]='Debian has neither Terraform nor OpenTofu nor actionlint nor kube-apiserver nor Rust for macOS, nor the micromamba that installs them'
)

is_chosen() { [[ " ${stages[*]} " == *" $1 "* ]]; }

# skip MESSAGE [LACK]: reports a check that cannot run, at once and again at the end. LACK names what the machine lacks.
skip() {
    local reason=${MAY_LACK[${2:-other}]:-}
    local message=$1${reason:+ ($reason)}
    printf 'SKIPPED: %s\n' "$message" >&2
    skipped+=("$message")
    if [[ -z $reason ]]; then unexcused+=("$message"); fi
}

# follow COMMAND...: runs tests, and passes each line on at once, which mawk would not. Notes the tests that say SKIPPED,
# and lists those that fail at the end.
follow() {
    # The names of programs and tests are read from what cargo prints.
    local -x CARGO_TERM_COLOR=never CARGO_TERM_QUIET=false
    local line program test started=0 code=0 failed_tests=() reruns=()
    "$@" 2>&1 | while IFS= read -r line || [[ -n $line ]]; do
        if [[ $line =~ ^\ *Running\  && -n ${test_programs:-} ]]; then
            printf -- '-- test program %d of %d\n' $((++started)) "$test_programs"
        fi
        printf '%s\n' "$line"

        if [[ $line =~ SKIPPED:?\ ([^!]*[^!\ ]) ]]; then
            skip "${BASH_REMATCH[1]}" 2>/dev/null
        elif [[ $line == 'running 0 tests' && $* == *--ignored* ]]; then
            # Cargo passes if a filter matches nothing.
            echo "check.sh: no test matches: $*; correct the name in this script" >&2
            code=1
        elif [[ $line =~ ^test\ ([^\ ]+)\ .*\ FAILED$ ]]; then
            failed_tests+=(" -- --exact ${BASH_REMATCH[1]}")
        elif [[ $line =~ ^error:\ test\ failed,\ to\ rerun\ pass\ \`(.*)\` ]]; then
            program=${BASH_REMATCH[1]}
            # A program that crashed has named no test.
            for test in "${failed_tests[@]:-}"; do reruns+=("cargo test --locked $program$test"); done
            failed_tests=()
        fi
    done || code=$?

    if ((${#reruns[@]} > 0)); then printf '%s\n' '' '== These tests failed. To run one of them again:' "${reruns[@]}"; fi
    return "$code"
}

check_format() {
    local package
    cargo fmt --check --all
    # A macro declares these modules, so cargo does not find them.
    rustfmt --check --edition 2024 src/api/tools/*.rs
    for package in "${SEPARATE_PACKAGES[@]}"; do
        cargo fmt --check --manifest-path "$package/Cargo.toml"
    done
}

# The slow stages quote other files. This notices at once when those have changed.
check_references() {
    if get python3 && python3 -c 'import tomllib' 2>/dev/null; then
        scripts/mutants.sh --check
        python3 -B tests/packages/faults/run.py --check
    else
        skip "Python 3.11 or later is missing: the planted bugs were NOT compared with the source; install it"
    fi
    check_excerpts
}

check_scripts() {
    local PATH=$PATH:$FETCHED/actionlint/bin
    tests/scripts.sh

    if get shellcheck; then
        shellcheck scripts/*.sh scripts/*.bash src/*.sh tests/*.{sh,bash} tests/hosts/* tests/doors/*.{sh,bash} .ci/run \
            scripts/package/{floating-address,reload-nginx} src/cli/process/*.sh src/os/*/*.sh tests/{drill,packages}/*.sh tests/process/slips/*.sh
    else
        skip "shellcheck is missing: the shell scripts were NOT checked; install it (apt-get install shellcheck)"
    fi

    if from_conda actionlint actionlint; then
        actionlint .github/workflows/*.yml
    elif has micromamba; then
        skip "actionlint is missing: the workflows were NOT checked; install it"
    else
        skip "actionlint is missing: the workflows were NOT checked; install it, or micromamba" micromamba
    fi
}

check_python() {
    local tools=$FETCHED/python files
    if ! install_python_tools tests/requirements.txt "$tools"; then
        skip "ruff and mypy cannot be installed: the Python files were NOT checked; see above"
        return 0
    fi

    extract_examples "$tools/clients"
    mapfile -t files < <(find "$tools/clients" scripts src tests -name target -prune -o -name '*.py' -print)
    "$tools/bin/ruff" format --config tests/pyproject.toml --no-cache --check "${files[@]}"
    "$tools/bin/ruff" check --config tests/pyproject.toml --no-cache "${files[@]}"
    "$tools/bin/mypy" --config-file tests/pyproject.toml --cache-dir "$tools/cache" "${files[@]}"
    "$tools/bin/python" -B tests/compare/test_reasons.py
}

check_javascript() {
    local tools=$FETCHED/javascript
    if ! { get npm && install_javascript_tools tests/javascript/package.json "$tools"; }; then
        skip "Biome and TypeScript cannot be installed: the JavaScript files were NOT checked; that needs npm and its registry"
        return 0
    fi

    extract_examples "$tools/clients"
    cp src/packages/node/keva.mjs tests/process/clients/*.mjs tests/packages/{,faults/}*.mjs "$tools/clients"
    rm -rf -- "$tools/console" "$tools/browser"
    mkdir -- "$tools/console" "$tools/browser"
    cp -R src/api/page/. "$tools/console"
    rm -r -- "$tools/console/html"
    cp tests/process/browser/*.js "$tools/browser"
    cp tests/javascript/{biome,tsconfig,tsconfig.console}.json "$tools"
    (
        cd -- "$tools"
        node_modules/.bin/biome ci --colors off --error-on-warnings clients console browser
        node_modules/.bin/tsc
        node_modules/.bin/tsc --project tsconfig.console.json
    )
}

# extract_examples DIRECTORY: writes the programs that "keva help clients" shows.
extract_examples() {
    rm -rf -- "$1"
    tests/packages/examples.sh "$1"
}

check_packages() {
    if ! { get npm && get git && get openssl && install_python_tools tests/requirements.txt "$FETCHED/python" &&
        install_javascript_tools tests/javascript/package.json "$FETCHED/javascript"; }; then
        skip "the packages for Python and Node.js were NOT tried: that needs npm, git, openssl, PyPI and npm's registry"
        return 0
    fi
    cargo test --locked --test process --no-run
    KEVA_BIN=$target/debug/keva tests/packages/run.sh "$FETCHED/python" "$FETCHED/javascript"
}

# Warnings are denied after `--` and not in RUSTFLAGS, which would recompile every dependency.
check_lints() {
    cargo clippy --locked --workspace --all-targets -- --deny warnings
    cargo clippy --locked --no-default-features --features posix --all-targets -- --deny warnings
}

check_night-lints() {
    local package setting planted profile=()
    # Nothing runs here, so optimize nothing. With the same settings, the packages also share checked dependencies.
    for setting in opt-level 'package."*".opt-level' package.keva.opt-level; do
        profile+=(--config "profile.dev.$setting=0")
    done

    for package in "${SEPARATE_PACKAGES[@]}"; do
        cargo clippy --locked --manifest-path "$package/Cargo.toml" --all-targets "${profile[@]}" -- --deny warnings
    done

    # A bug can fit the source and still not compile, which would stop three stages of the night tier.
    planted=$(scripts/mutants.sh --copy)
    # In the usual target directory, cargo would take the copy for Keva itself.
    cargo check --locked --manifest-path "$planted/Cargo.toml" --target-dir "$target/mutants" --lib
}

# Shares the checked dependencies with the lints.
check_documentation() {
    RUSTDOCFLAGS='--deny warnings' cargo doc --locked --no-deps --document-private-items
}

check_units() {
    follow "${CARGO_TEST[@]}" "${QUICK_TESTS[@]}"
}

check_short() {
    local -x RUST_TEST_THREADS=${RUST_TEST_THREADS:-$(test_threads)}
    "${CARGO_TEST[@]}" --no-run "${QUICK_TESTS[@]}" --test=process
    # The nodes wait most of the time, while the quick tests compute.
    follow beside "${QUICK_TESTS[*]}" "${CARGO_TEST[@]}" --test=process -- basic:: readme:: help::
}

# A test that needs Linux is marked with `cfg_attr(posix_back_end, ignore = "REASON")`, and cargo prints the reason.
check_posix() {
    local CARGO_TEST=("${CARGO_TEST[@]}" --features posix)
    local -x RUST_TEST_THREADS=${RUST_TEST_THREADS:-$(test_threads)}
    need ps
    check_short
    follow "${CARGO_TEST[@]}" --test=process -- "${POSIX_TESTS[@]}"
}

# One more than there are processors: tests of whole clusters wait most of the time.
test_threads() { echo $(($(getconf _NPROCESSORS_ONLN) + 1)); }

check_tests() {
    local built test_programs name computing_tests=()
    cargo test --locked --no-run

    built=$(CARGO_TERM_COLOR=never CARGO_TERM_QUIET=false cargo test --locked --no-run 2>&1 | grep '^ *Executable ')
    test_programs=$(wc -l <<<"$built")
    sed -nE '/Executable unittests /d; s:.*/([^/]+)-[0-9a-f]+\)$:\1:p' <<<"$built" | while read -r name; do
        if [[ " ${QUICK_TESTS[*]} ${WAITING_TESTS[*]} --test=simulation " != *" --test=$name "* ]]; then
            computing_tests+=("--test=$name")
        fi
    done

    local -x RUST_TEST_THREADS=${RUST_TEST_THREADS:-$(test_threads)}
    # The simulator needs the most time, so it gets every idle processor from the start. Optimizing it takes half
    # as long as running it without.
    follow beside '--profile=sim --test=simulation' run_quick_then_slow "${computing_tests[@]}"
}

# run_quick_then_slow COMPUTING_TEST...: after the quick tests, the computing and the waiting ones run side by side.
run_quick_then_slow() {
    local code=0
    is_chosen short || "${CARGO_TEST[@]}" "${QUICK_TESTS[@]}" || code=$?
    beside "$*" "${CARGO_TEST[@]}" "${WAITING_TESTS[@]}" || code=$?
    return "$code"
}

# beside TESTS COMMAND...: runs tests while a command runs. They have the lowest priority, so that they delay no node of
# the command. The pipe holds their output back until the command has ended.
beside() {
    local tests code=0
    read -ra tests <<<"$1"

    nice -n 19 "${CARGO_TEST[@]}" "${tests[@]}" 2>&1 | {
        "${@:2}" </dev/null || code=$?
        cat
    } || code=$?
    return "$code"
}

check_model() { scripts/model.sh --short; }
check_simulator() {
    scripts/sim.sh --seeds "$NIGHT_SEEDS" --marks
    scripts/sim.sh --seeds 1000 --marks --with Failover --nodes 3 --election-ms 300
    scripts/sim.sh --seeds 1000 --marks --with Rollout --nodes 3 --election-ms 300
}

check_mutants() { scripts/mutants.sh; }
check_states() { scripts/model.sh; }
check_oracle() { scripts/oracle.sh; }
check_chaos() { scripts/chaos.sh --minutes 2.5 && scripts/chaos.sh --minutes 2.5 --wait-time unset; }
check_fuzz() { scripts/fuzz.sh; }

check_powercut() {
    follow scripts/powercut.sh
    follow scripts/powercut.sh --mutants
    if ((EUID == 0)) && [[ -w /dev/loop-control ]] && get strace; then
        follow cargo test --locked --test process interruptions -- --ignored
    else
        skip "the power was NOT cut under keva pull: that needs root, loop devices and strace"
    fi
}

check_package-faults() {
    local -x KEVA_BIN=$target/debug/keva
    if ! { get ip && has_namespaces && get python3 && get node; }; then
        skip "the packages were NOT tried under faults: that needs root, iproute2, network namespaces, python3 and node"
        return 0
    fi
    cargo test --locked --test process --no-run
    python3 -B tests/packages/faults/run.py --planted
    python3 -B tests/packages/faults/run.py
}

check_hosts() {
    if ! { get ip && has_namespaces && get dnsmasq && get busybox; }; then
        skip "no cluster was created on bare hosts: that needs root, iproute2, dnsmasq, busybox and network namespaces"
        return 0
    fi
    cargo test --locked --test process --no-run
    KEVA_BIN=$target/debug/keva tests/hosts/first_hour.sh
    KEVA_BIN=$target/debug/keva tests/hosts/founding.sh
    KEVA_BIN=$target/debug/keva tests/hosts/following.sh
}

check_manifests() {
    local PATH=$PATH:$FETCHED/kubernetes/bin:$FETCHED/etcd/bin:$FETCHED/docker-compose/bin
    local -x KEVA_BIN=$target/debug/keva
    if ! { get ip && has_namespaces && get dnsmasq && get openssl; }; then
        skip "the files for Kubernetes and Compose were NOT tried: that needs root, iproute2, dnsmasq, openssl and network namespaces"
        return 0
    fi
    cargo test --locked --test process --no-run
    tests/hosts/pods.sh

    if from_conda kube-apiserver kubernetes && from_conda etcd etcd && from_conda docker-compose docker-compose; then
        tests/hosts/manifests.sh
    elif has micromamba; then
        skip "kube-apiserver, etcd or docker-compose is missing: the files for them were NOT validated; install them"
    else
        skip "kube-apiserver, etcd or docker-compose is missing: the files for them were NOT validated; install them, or micromamba" micromamba
    fi
}

# Its packages are not installed here, because that would start a database server.
check_patroni() {
    local packages=(patroni python3-etcd python3-idna postgresql-15)
    if ! { dpkg -s "${packages[@]}" >/dev/null 2>&1 && get ip && get kill && get openssl && has_namespaces; }; then
        skip "Patroni was NOT tried: that needs root, iproute2, network namespaces, and: $(install_command "${packages[@]}")"
        return 0
    fi
    cargo test --locked --test process --no-run
    KEVA_BIN=$target/debug/keva tests/doors/patroni.sh
}

check_release() {
    local bytes
    cargo build --locked --release --bin keva

    bytes=$(wc -c <"$target/release/keva")
    printf 'the program has %d bytes\n' "$bytes"
    if [[ $(uname -m) == x86_64 ]] && ((bytes > PROGRAM_BYTES_MAX)); then
        printf 'check.sh: the program may have at most %d bytes; see "A small program" in src/README.md\n' "$PROGRAM_BYTES_MAX" >&2
        return 1
    fi
}

check_arm() {
    local arm64 armhf
    if ! { [[ $(uname -m) == x86_64 ]] && unshare --mount true 2>/dev/null && get debootstrap && get qemu-aarch64 && get qemu-arm; }; then
        skip "the programs for ARM were NOT tried: that needs root on amd64, mount namespaces, debootstrap and qemu-user"
        return 0
    fi
    cargo build --locked --release --bin keva
    arm64=$(scripts/package.sh --static --architecture arm64 --no-package)
    armhf=$(scripts/package.sh --static --architecture armhf --no-package)
    KEVA_BIN=$target/release/keva KEVA_ARM64_BIN=$arm64 KEVA_ARMHF_BIN=$armhf \
        follow cargo test --locked --test chaos architectures -- --ignored
}

check_macos() {
    local program
    if ! has micromamba; then
        skip "the program for macOS was NOT linked; install micromamba" micromamba
        return 0
    fi
    scripts/macos.sh --lint
    program=$(scripts/macos.sh)
    # The header of a Mach-O executable with 64 bits, for arm64.
    [[ $(od -An -tx1 -N16 -- "$program" | tr -d ' ') == cffaedfe0c0000010000000002000000 ]]
    printf 'the program for macOS has %d bytes\n' "$(wc -c <"$program")"
}

check_memory() {
    local mebibytes code=0
    check_release
    for mebibytes in 64 256; do
        KEVA_BIN=$target/release/keva python3 -B tests/memory/full_nodes.py --mebibytes "$mebibytes" || code=$?
        if ((code == 3)); then
            skip "no node ran under a memory limit: that needs root and control groups"
            return 0
        fi
    done
    return "$code"
}

check_demo() {
    # An address of its own, so that it does not collide with a running cluster or another check.
    local address=127.$((RANDOM % 254 + 1)).$((RANDOM % 256)).$((RANDOM % 254 + 1))
    KEVA_BIN=$target/release/keva scripts/cluster.sh --address "$address" demo
}

check_api() {
    local code=0
    # The program of the tests: it is built already, and has all assertions.
    cargo test --locked --test process --no-run
    KEVA_BIN=$target/debug/keva scripts/api.sh --examples "$API_EXAMPLES" || code=$?
    if ((code == 3)); then
        skip "Schemathesis or the client generator cannot be installed: answers were NOT compared with the OpenAPI document; see above"
        return 0
    fi
    return "$code"
}

check_browser() {
    if ! { get chromium && get certutil && get ip; }; then
        skip "chromium, certutil or ip is missing: the console was NOT tried in a browser"
        return 0
    fi
    if ! { get npm && install_javascript_tools tests/javascript/package.json "$FETCHED/javascript"; }; then
        skip "axe-core cannot be installed: the console was NOT tried in a browser; that needs npm and its registry"
        return 0
    fi
    KEVA_AXE=$FETCHED/javascript/node_modules/axe-core/axe.min.js follow cargo test --locked --test process browser -- --ignored
}

check_alerts() {
    local PATH=$PATH:$FETCHED/usr/bin
    if ! unpack promtool prometheus; then
        skip "promtool is missing: the rules for Prometheus were NOT tried; install it (apt-get install prometheus)"
        return 0
    fi
    follow cargo test --locked --test process alerts -- --ignored
}

check_doors() {
    local PATH=$PATH:/usr/sbin:$FETCHED/usr/bin:$FETCHED/usr/sbin:$FETCHED/terraform/bin:$FETCHED/opentofu/bin tool
    local -x KEVA_BIN=$target/debug/keva
    cargo test --locked --test process --no-run
    for tool in terraform:terraform tofu:opentofu; do
        if from_conda "${tool%:*}" "${tool#*:}"; then
            tests/doors/terraform.sh "${tool%:*}"
        elif has micromamba; then
            skip "${tool%:*} is missing, and was NOT tried with Keva; install it"
        else
            skip "${tool%:*} is missing, and was NOT tried with Keva; install it, or micromamba" micromamba
        fi
    done
    for tool in prometheus caddy; do
        if unpack "$tool" "$tool"; then
            "tests/doors/$tool.sh"
        else
            skip "$tool is missing, and was NOT tried with Keva; install it (apt-get install $tool)"
        fi
    done
    if unpack nginx nginx && unpack_haproxy && get python3; then
        tests/doors/upstreams.sh
    else
        skip "nginx, haproxy or python3 is missing: the templates were NOT tried; install them (apt-get install nginx haproxy python3)"
    fi
    if get dnsmasq && get busybox; then
        tests/doors/dnsmasq.sh
    else
        skip "dnsmasq or busybox is missing: DNS names were NOT tried; install them (apt-get install dnsmasq-base busybox)"
    fi
    if unpack_certbot && unpack pebble pebble && get openssl; then
        tests/doors/certbot.sh
    else
        skip "certbot, pebble or openssl is missing: the hook was NOT tried; install them (apt-get install certbot pebble openssl)"
    fi
    if get ansible-playbook; then
        tests/doors/ansible.sh
    else
        skip "Ansible is missing, and was NOT tried with Keva; install it (apt-get install ansible-core)"
    fi
    if unpack age age && unpack age-keygen age && unpack restic restic; then
        tests/doors/backups.sh
    else
        skip "age or restic is missing: encrypted backups were NOT tried; install them (apt-get install age restic)"
    fi
}

# unpack PROGRAM PACKAGE: takes a missing program out of Debian's package. Installing that would start a server.
unpack() {
    ! has "$1" || return 0
    [[ -n $install ]] && has apt-get && mkdir -p -- "$FETCHED" || return 1
    (
        cd -- "$FETCHED"
        rm -f -- ./*.deb
        { apt-get download "$2" || { apt-get update && apt-get download "$2"; }; } >/dev/null 2>&1 &&
            dpkg-deb --fsys-tarfile "$2"_*.deb | tar -x --wildcards "./usr/*bin/$1"
    )
}

# Unlike the other servers, it needs libraries that few systems have.
unpack_haproxy() {
    ! has haproxy || return 0
    local libraries
    unpack haproxy haproxy || return 1
    mapfile -t libraries < <(dpkg-deb --field "$FETCHED"/haproxy_*.deb Depends | grep -oE '\blib[a-z0-9.+-]+')
    install_packages "${libraries[@]}" </dev/null
}

# The package certbot has only the command, and a timer that renews this machine's certificates. The code is in another.
unpack_certbot() {
    has certbot || { install_packages python3-certbot </dev/null && unpack certbot certbot; }
}

# from_conda PROGRAM PACKAGE: installs a missing program that Debian does not have.
from_conda() {
    ! has "$1" || return 0
    [[ -n $install ]] && has micromamba &&
        micromamba create --yes --quiet --prefix "$FETCHED/$2" --override-channels -c conda-forge "$2" >/dev/null
}

# Everything that tests/installed.sh does.
check_package() {
    local root group init result=0
    if ! has_namespaces || ! group=$(new_control_group) || ! make_debian "$target/package/debian"; then
        skip "the package was NOT installed in a clean Debian: that needs root, debootstrap, iproute2, Debian's packages, namespaces and control groups of version 2"
        return 0
    fi
    root=$target/package/root
    rm -rf -- "$root"
    cp -a --reflink=auto -- "$target/package/debian" "$root"
    printf '%s\n' '127.0.0.1 localhost' '192.0.2.11 host1' '192.0.2.12 host2' '192.0.2.13 host3' >"$root/etc/hosts"
    echo host1 >"$root/etc/hostname"
    scripts/package.sh --program "$target/release/keva" --out "$root/root"
    cp -r --parents Cargo.toml README.md src/help tests/{excerpts.bash,installed.sh} "$root/srv"
    unshare --net tests/boot.sh "$root" "$group" >"$root.log" 2>&1 &
    # shellcheck disable=SC2016
    if init=$(timeout 30 sh -c 'until grep -qx unshare "/proc/$1/comm" && grep -o "[0-9]*" "/proc/$1/task/$1/children"; do sleep 0.1; done' - "$!") &&
        timeout 60 sh -c 'until [ "$(nsenter -t "$1" -m -p -r -w systemctl is-system-running --wait)" = running ]; do sleep 0.1; done' - "$init" 2>/dev/null; then
        nsenter -t "$init" -m -u -i -n -p -r -w env -i HOME=/root PATH=/usr/sbin:/usr/bin:/sbin:/bin /srv/tests/installed.sh || result=$?
    else
        cat "$root.log" >&2
        skip "the package was NOT installed: a Debian does not boot in namespaces here; see above"
    fi
    kill -KILL "$!" || true
    wait "$!" || true
    remove_control_group "$group"
    rm -rf -- "$root"
    return "$result"
}

check_drill() {
    local code=0
    scripts/drill.sh || code=$?
    if ((code == 3)); then
        skip "the units for services were NOT tried under faults; see above"
        return 0
    fi
    return "$code"
}

# Runs the commands for containers in src/help/containers.md.
check_container() {
    local directory=$target/package/container lines health_check
    if ! { get podman && get runc && get podman-compose && get aardvark-dns && get iptables && has_namespaces; }; then
        skip "the image for containers was NOT tried: that needs root, podman, podman-compose, aardvark-dns, iptables, runc, iproute2 and network namespaces"
        return 0
    fi
    rm -rf -- "$directory"
    scripts/package.sh --program "$target/release/keva" --out "$directory"
    # What also works inside of another container.
    cat >"$directory/containers.conf" <<'TEXT'
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "none"
[containers]
default_ulimits = ["nofile=1024:1024", "nproc=1024:1024"]
TEXT
    printf '[network]\nnetwork_backend = "netavark"\nnetwork_config_dir = "%s/networks"\n' "$directory" >>"$directory/containers.conf"
    printf '[storage]\ndriver = "vfs"\ngraphroot = "%s/images"\nrunroot = "%s/run"\n' "$directory" "$directory" >"$directory/storage.conf"
    lines=$(excerpt container | sed "s:target/package/::; s/amd64/$(dpkg --print-architecture)/")
    health_check=$(sed -n 's/^ *test: \[CMD,\(.*\)\]$/\1/p' scripts/package/compose.yml | tr -d , | grep .)
    # The node is alone on its network, and ends with the shell. Health checks get no timers in the systemd of this host.
    DISABLE_HC_SYSTEMD=true CONTAINERS_CONF=$directory/containers.conf CONTAINERS_STORAGE_CONF=$directory/storage.conf \
        unshare --net --pid --fork --mount-proc bash -ec "
            ip link set lo up
            cd -- '$directory'
            trap 'podman rm --all --force --time 3 >/dev/null' EXIT
            $lines
            [[ \$($(tail -n 1 <<<"$lines" | sed 's/ put greeting hello/ get greeting/')) == hello ]]
            podman rm --all --force --time 3
            podman-compose -f '$PWD/scripts/package/compose.yml' up -d
            '$target/release/keva' put greeting 'hello, three'
            [[ \$('$target/release/keva' get greeting --endpoint localhost:8382) == 'hello, three' ]]
            podman exec \$(podman ps --quiet --last 1) $health_check"
    rm -rf -- "$directory"
}

check_upgrade() { with_each_release try_upgrade; }
check_compare() { with_each_release compare_answers; }

try_upgrade() {
    # Some tests depend on the format level at which the release creates a cluster.
    local others
    case $1 in
    c0db91e | ecee644) others=(--skip at_level_3 --skip from_level_3) ;;
    0d3dfb8) others=(--skip below_level_3) ;;
    *) others=(--skip below_level_3 --skip at_level_3) ;;
    esac
    KEVA_OLDER_BIN=$2 KEVA_OLDER_RELEASE=$1 follow cargo test --locked --test process upgrade -- --ignored "${others[@]}"
}

compare_answers() {
    # The scenarios store tokens, which the first release cannot do.
    if [[ $1 != c0db91e ]]; then scripts/compare.sh "$2" "$target/release/keva"; fi
}

# A comparison of answers knows only its own cases. The tests of a release know all that it was meant to do.
check_old-tests() {
    local commit=${RELEASES[-1]} directory=$target/old-tests program=$target/release/keva
    local known=tests/compare/known/${commit:0:7}.tests cargo_test names name skips=()
    if ! get_commit "$commit"; then
        skip "this copy lacks the release ${commit:0:7}: its tests were NOT run with this program; use a full clone"
        return 0
    fi
    cargo build --locked --release --bin keva
    if [[ ! -d $directory/$commit ]]; then extract_release "$commit" "$directory/$commit"; fi
    # Its tests keep their clusters beside the program, where only a build of tests creates this.
    mkdir -p -- "$target/tmp"

    # Its tests find the program in one of these variables. Cargo would overwrite the second.
    cargo_test=(cargo test --locked --test process --manifest-path "$directory/$commit/Cargo.toml" --target-dir "$directory/build"
        --config "target.'cfg(unix)'.runner = ['env', 'KEVA_BIN=$program', 'CARGO_BIN_EXE_keva=$program']")
    names=$("${cargo_test[@]}" -- --list --format terse)
    sed -E '/^(#|$)/d' "$known" | while read -r name; do
        if ! grep -qxF "$name: test" <<<"$names"; then
            echo "check.sh: the release has no test $name; correct $known" >&2
            return 1
        fi
        skips+=(--skip "$name")
    done
    RUST_TEST_THREADS=${RUST_TEST_THREADS:-$(test_threads)} follow "${cargo_test[@]}" -- --exact "${skips[@]}"
}

# with_each_release FUNCTION: calls it with the short commit and the program, which is built from the history once, and kept.
with_each_release() {
    local commit program
    for commit in "${RELEASES[@]}"; do
        program=$target/upgrade/programs/keva-$commit
        if [[ ! -x $program ]]; then
            if ! get_commit "$commit"; then
                skip "this copy lacks the release ${commit:0:7}: today's nodes were NOT tried with it; use a full clone"
                continue
            fi
            build_release "$commit" "$program"
        fi
        "$1" "${commit:0:7}" "$program"
    done
    rm -rf -- "$target/upgrade/build"
}

# Whether this copy has a commit. A shallow clone fetches it.
get_commit() {
    ! git cat-file -e "$1^{commit}" 2>/dev/null || return 0
    [[ -n $install && $(git rev-parse --is-shallow-repository 2>/dev/null) == true ]] &&
        GIT_TERMINAL_PROMPT=0 git fetch --quiet --depth 1 origin "$1"
}

# extract_release COMMIT DIRECTORY
extract_release() {
    rm -rf -- "$2"
    mkdir -p -- "$2"
    # With the times of the commit, cargo could take the files for those that it has compiled for another release.
    git archive "$1" | tar -x --touch -C "$2"
    # Otherwise cargo takes it for a part of this workspace.
    grep -qxF '[workspace]' "$2/Cargo.toml" || printf '\n[workspace]\n' >>"$2/Cargo.toml"
}

# build_release COMMIT PROGRAM
build_release() {
    local source=$target/upgrade/source build=$target/upgrade/build
    extract_release "$1" "$source"
    mkdir -p -- "${2%/*}"

    # In one target directory, two sources with the same version number would replace each other's program.
    CARGO_INCREMENTAL=0 cargo build --locked --bin keva --manifest-path "$source/Cargo.toml" --target-dir "$build"
    mv -- "$build/debug/keva" "$2"
    rm -rf -- "$source"
}

check_semver() {
    local PATH=$PATH:$FETCHED/semver/bin commit=${RELEASES[-1]} directory=$target/semver
    if ! get_commit "$commit"; then
        skip "this copy lacks the release ${commit:0:7}: the public Rust items were NOT compared with it; use a full clone"
        return 0
    fi
    if ! get_semver_checks; then
        skip "cargo-semver-checks is missing: the public Rust items were NOT compared; install it (cargo install --locked cargo-semver-checks)"
        return 0
    fi

    extract_release "$commit" "$directory/source"
    describe_items "$directory/source" "$directory/release-public.json"
    describe_items . "$directory/today-public.json"
    cargo run --locked --manifest-path tests/signatures/Cargo.toml --example signatures -- \
        "$directory/release-public.json" "$directory/today-public.json"

    describe_items "$directory/source" "$directory/release.json" --document-private-items --document-hidden-items
    describe_items . "$directory/today.json" --document-private-items --document-hidden-items
    # By the version numbers alone, a step from 0.3 to 0.4 may break everything.
    cargo-semver-checks semver-checks --release-type minor \
        --baseline-rustdoc "$directory/release.json" --current-rustdoc "$directory/today.json"
}

# Optimizing it would take much longer than it saves.
get_semver_checks() {
    ! has cargo-semver-checks || return 0
    [[ -n $install ]] &&
        cargo install --locked --debug --config 'profile.dev.package."*".opt-level=0' --config profile.dev.debug=false \
            --root "$FETCHED/semver" --target-dir "$FETCHED/semver/build" "cargo-semver-checks@$SEMVER_CHECKS_VERSION" &&
        rm -rf -- "$FETCHED/semver/build"
}

# describe_items SOURCE FILE [OPTION...]: writes rustdoc's JSON. cargo-semver-checks would do that without the lock file.
describe_items() {
    # In the usual target directory, RUSTC_BOOTSTRAP would make the other stages compile dependencies again.
    local build=$target/semver/build
    RUSTC_BOOTSTRAP=1 cargo rustdoc --locked --lib --manifest-path "$1/Cargo.toml" --target-dir "$build" \
        -Z unstable-options --output-format json -- --cap-lints allow "${@:3}"
    mv -- "$build/doc/keva.json" "$2"
}

# Everything that tests/fresh.sh does, in a new Debian for each user.
check_fresh() {
    local root=$target/package/fresh user rust settings
    rust=$(rustc --print sysroot)
    if [[ $rust == /usr ]] || ! has_namespaces || ! make_debian "$target/package/debian"; then
        skip "README.md's first commands were NOT tried in a clean Debian: that needs root, debootstrap, iproute2, Debian's packages and Rust from rustup"
        return 0
    fi
    mapfile -d '' -t settings < <(env -0 | grep -z -i -E '^(CARGO_(HTTP|NET|REGISTR|SOURCE)[^=]*|[a-z]+_proxy)=')
    local users=(newcomer) commands
    commands=("$(excerpt demo)")
    if [[ -z $all ]]; then
        users+=(root)
        commands+=("$(excerpt all-tests)")
    fi
    commands+=("$(excerpt cargo-install)")
    for user in "${users[@]}"; do
        rm -rf -- "$root"
        cp -a --reflink=auto -- "$target/package/debian" "$root"
        git clone --quiet . "$root/srv/keva"
        lend_settings "$root"
        # It has this machine's network and devices, and its own processes.
        # shellcheck disable=SC2016
        unshare --kill-child --mount --pid --fork --propagation private sh -ec '
            cd -- "$1"
            mkdir opt/rust
            mount --bind -o ro "$2" opt/rust
            mount -t proc proc proc
            mount -t sysfs -o ro sysfs sys
            mount --rbind /dev dev
            shift 2
            exec env -i PATH=/opt/rust/bin:/usr/sbin:/usr/bin:/sbin:/bin "$@"
        ' - "$root" "$rust" ${settings[@]+"${settings[@]}"} chroot . /srv/keva/tests/fresh.sh "$user" "${commands[@]}"
        rm -rf -- "$root"
    done
}

# How this machine reaches the hosts that packages come from.
lend_settings() {
    local file
    cp -L /etc/hosts /etc/resolv.conf "$1/etc"
    cp -a /etc/apt/apt.conf.d "$1/etc/apt"
    # This Debian need not survive a power cut.
    echo force-unsafe-io >"$1/etc/dpkg/dpkg.cfg.d/fast"
    [[ ! -d /usr/local/share/ca-certificates ]] || cp -a /usr/local/share/ca-certificates "$1/usr/local/share"
    for file in "${CARGO_HOME:-$HOME/.cargo}"/config{,.toml}; do
        if [[ -e $file ]]; then cp -L -- "$file" "$1/etc/cargo.toml"; fi
    done
}

stages=()
skipped=()
# The skipped checks that MAY_LACK does not excuse.
unexcused=()
strict=
all=
timings=()
while (($# > 0)); do
    case $1 in
    --quick) stages=("${LINTS[@]}" units) ;;
    --commit) stages=("${COMMIT[@]}") ;;
    --night) stages=("${NIGHT[@]}") ;;
    --all) stages=("${ALL[@]}") all=1 ;;
    --strict) strict=1 ;;
    --no-install) install= ;;
    -h | --help)
        usage
        exit
        ;;
    *)
        if [[ " ${ALL[*]} units model " != *" $1 "* ]]; then
            printf 'check.sh: there is no option or stage %s; see scripts/check.sh --help\n' "$1" >&2
            exit 2
        fi
        stages+=("$1")
        # Most tests run for any user, so the few that need root are no reason to fail.
        [[ $1 == tests || $1 == short ]] || strict=1
        ;;
    esac
    shift
done
((${#stages[@]} > 0)) || stages=(tests)

cd -- "$(dirname -- "${BASH_SOURCE[0]}")/.."
needed=(curl cc certificates rust)
# What the tests and the commands in the help run, too.
if is_chosen tests || is_chosen short || is_chosen posix || is_chosen old-tests; then
    needed+=(wget python3 node kill busybox strace jq)
    # A few tests skip themselves without these.
    if [[ -n $strict ]]; then needed+=(ip nft openssl); fi
fi
need "${needed[@]}"
# The quick tier runs again after each edit.
is_chosen units || choose_fastest_first_build
stage=
trap '[[ -z $stage ]] || printf "check.sh: FAILED: %s\n" "$stage" >&2' EXIT
for stage in "${stages[@]}"; do
    printf '== %s, %d of %d\n' "$stage" "$((${#timings[@]} + 1))" "${#stages[@]}"
    started=$SECONDS
    # Not part of a condition: there, bash would go on after a command that fails inside.
    "check_$stage"
    if [[ -n $strict ]] && ((${#unexcused[@]} > 0)); then
        printf 'check.sh: a check could not run: %s\n' "${unexcused[@]}" >&2
        exit 1
    fi
    timings+=("$(printf '%-14s %4d s' "$stage" "$((SECONDS - started))")")
done
stage=
printf '== passed in %d s%s\n' "$SECONDS" "${skipped[0]:+, but some checks were skipped}"
printf '%s\n' "${timings[@]}"
if ((${#skipped[@]} > 0)); then
    printf 'WARNING: %s\n' "${skipped[@]}" >&2
fi
