# shellcheck shell=bash
# Finds and installs the programs that other scripts need, and sets cargo's target directory. Load it with `source`.

# If empty, print the install command instead of running it.
install=1
# rustup installs cargo there. A shell that was started earlier does not have it in PATH yet.
PATH=$PATH:${CARGO_HOME:-${HOME:-}/.cargo}/bin
ROOT=$(cd -- "${BASH_SOURCE[0]%/*}/.." && pwd -P)
RUST_VERSION=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' "$ROOT/Cargo.toml")
# What src/packages/node/package.json requires.
NODE_VERSION=26
# Overrides a target directory in the user's cargo configuration.
export CARGO_TARGET_DIR
CARGO_TARGET_DIR=$(cd -- "$ROOT" && realpath -m -- "${CARGO_TARGET_DIR:-target}")
# The system's package manager.
MANAGER=$(type -P apt-get dnf apk pacman | head -n 1) || true
MANAGER=${MANAGER##*/}
readonly ROOT RUST_VERSION NODE_VERSION MANAGER

# Incremental compilation and line numbers for backtraces help while editing, but Keva takes 40 % longer to compile with them.
# A plain cargo command still uses both, in a build of its own. So this is for README's first commands and .ci/run.
choose_fastest_first_build() {
    export CARGO_INCREMENTAL=${CARGO_INCREMENTAL:-0} CARGO_PROFILE_DEV_DEBUG=${CARGO_PROFILE_DEV_DEBUG:-false}
}

may_install() { [[ -n $install ]]; }

# Installs whatever is missing, and exits if that fails. Each argument is a command, `certificates` or `rust`.
need() {
    local tool packages=() languages=()
    for tool in "$@"; do
        if has "$tool"; then
            continue
        elif [[ $tool == rust ]]; then
            languages+=("Rust $RUST_VERSION or later: https://rustup.rs, or rustup update")
        elif [[ $tool == node ]]; then
            languages+=("Node.js $NODE_VERSION or later: https://nodejs.org")
        else
            # shellcheck disable=SC2207 # names without spaces
            packages+=($(packages_of "$tool"))
        fi
    done
    if ((${#packages[@]} > 0)) && install_packages "${packages[@]}"; then packages=(); fi
    [[ -n ${packages[*]}${languages[*]} ]] || return 0
    {
        printf '%s: programs are missing. Install them, and start this again:\n' "${0##*/}"
        if ((${#packages[@]} > 0)); then printf '  %s\n' "$(install_command "${packages[@]}")"; fi
        if ((${#languages[@]} > 0)); then printf '  %s\n' "${languages[@]}"; fi
    } >&2
    exit 2
}

# Whether the system has a command, or can install it without a prompt.
get() {
    # shellcheck disable=SC2046 # names without spaces
    has "$1" || install_packages $(packages_of "$1") </dev/null
}

# Whether a program is installed. Its name is noted in NEEDS_FILE, so that check.sh knows the programs of each stage.
has() {
    echo "$1" >>"${NEEDS_FILE:-/dev/null}"
    case $1 in
    # A compiler needs the C library's files, too.
    cc) cc -fsyntax-only -include stdio.h -x c /dev/null 2>/dev/null ;;
    # cargo cannot download without them. Other systems always have them, at other paths.
    certificates) [[ -e ${SSL_CERT_FILE:-/etc/ssl/certs/ca-certificates.crt} || $MANAGER != apt-get ]] ;;
    rust) printf 'cargo %s\n%s\n' "$RUST_VERSION" "$(cargo --version 2>/dev/null)" | sort -c -V 2>/dev/null ;;
    node) printf 'v%s\n%s\n' "$NODE_VERSION" "$(node --version 2>/dev/null)" | sort -c -V 2>/dev/null ;;
    # The name server for containers: podman only recommends it.
    aardvark-dns) [[ -x /usr/lib/podman/aardvark-dns || -x /usr/libexec/podman/aardvark-dns ]] ;;
    # Look for a program, because bash has a builtin `kill`.
    *) type -P "$1" >/dev/null ;;
    esac
}

packages_of() {
    case $MANAGER:$1 in
    apt-get:cc) echo gcc libc6-dev ;;
    apk:cc) echo gcc musl-dev ;;
    *:cc) echo gcc ;;
    *:certificates) echo ca-certificates ;;
    apt-get:certutil) echo libnss3-tools ;;
    *:certutil) echo nss-tools ;;
    *:aardvark-dns) echo netavark aardvark-dns ;;
    # The package dnsmasq would start a server.
    apt-get:dnsmasq) echo dnsmasq-base ;;
    *:ansible-playbook) echo ansible-core ;;
    *:age-keygen) echo age ;;
    *:promtool) echo prometheus ;;
    apt-get:musl-gcc) echo musl-tools ;;
    *:ip) echo iproute2 ;;
    *:nft) echo nftables ;;
    *:systemd-analyze) echo systemd ;;
    apt-get:etcd) echo etcd-server ;;
    apt-get:redis-server) echo redis-server ;;
    *:redis-server) echo redis ;;
    *:kill | *:ps) echo procps ;;
    *:qemu-aarch64 | *:qemu-arm) echo qemu-user ;;
    apt-get:qemu-system-x86_64) echo qemu-system-x86 ;;
    apt-get:qemu-img) echo qemu-utils ;;
    *:e2fsck) echo e2fsprogs ;;
    *:addr2line | *:nm | *:objdump) echo binutils ;;
    pacman:python3) echo python ;;
    *) echo "$1" ;;
    esac
}

# Prints the command that installs packages here.
install_command() {
    local root=''
    if ((EUID != 0)); then root='sudo '; fi
    case $MANAGER in
    apt-get) echo "${root}apt-get update; ${root}apt-get install $*" ;;
    dnf) echo "${root}dnf install $*" ;;
    apk) echo "${root}apk add $*" ;;
    pacman) echo "${root}pacman -S $*" ;;
    *) echo "$*" ;;
    esac
}

# Installs packages on Debian and Ubuntu. Fails where the user does not want that, or cannot type a password.
install_packages() {
    local root=''
    may_install && [[ $MANAGER == apt-get ]] || return 1
    if ((EUID != 0)); then
        [[ -n $(type -P sudo) ]] && { [[ -t 0 ]] || sudo -n true 2>/dev/null; } || return 1
        root=sudo
    fi
    printf '%s: installing packages: %s\n' "${0##*/}" "$(install_command "$@")" >&2
    # The list of packages may be missing or old, and another apt-get may be running.
    # shellcheck disable=SC2016
    $root sh -c '
        export DEBIAN_FRONTEND=noninteractive
        apt-get -qq update
        exec apt-get -qq -y -o DPkg::Lock::Timeout=300 --no-install-recommends install "$@"' - "$@" >/dev/null
}

# check_options WORD...: for a script that passes its arguments on to a program, which checks their values. Prints the
# script's `usage` for --help, and refuses an option that `usage` does not list. Neither has to wait for a build.
check_options() {
    local word text
    text=$(usage)
    for word in "$@"; do
        if [[ $word == -h || $word == --help ]]; then
            printf '%s\n' "$text"
            exit
        elif [[ $word == -* && $text != *" $word"[\ ,]* ]]; then
            printf '%s: there is no option %s; see scripts/%s --help\n' "${0##*/}" "$word" "${0##*/}" >&2
            exit 2
        fi
    done
}

# install_python_tools REQUIREMENTS DIRECTORY: installs the listed versions from PyPI into a virtual environment, unless
# it has them already. If that fails, it says why.
install_python_tools() {
    local problem=''
    if [[ -x $2/bin/python ]] && cmp --silent -- "$1" "$2/installed.txt"; then return; fi

    rm -rf -- "$2"
    if ! has python3; then
        problem='python3 is missing; install it (apt-get install python3 python3-venv)'
    elif ! python3 -m venv -- "$2"; then
        problem='python3 cannot make a virtual environment (apt-get install python3-venv)'
    elif ! "$2/bin/pip" install --quiet --disable-pip-version-check --retries 1 --timeout 10 --requirement "$1"; then
        problem="cannot install the tools in $1; check that PyPI is reachable"
    fi
    if [[ -n $problem ]]; then
        printf '%s: %s\n' "${0##*/}" "$problem" >&2
        return 1
    fi
    cp -- "$1" "$2/installed.txt"
}

# install_javascript_tools PACKAGE_JSON DIRECTORY: installs the listed versions with npm, unless the directory has them already.
install_javascript_tools() {
    if cmp --silent -- "$1" "$2/installed.json"; then return; fi

    rm -rf -- "$2"
    mkdir -p -- "$2" &&
        cp -- "$1" "$2/package.json" &&
        npm install --prefix "$2" --loglevel error --no-audit --no-fund --ignore-scripts --fetch-retries 1 >/dev/null &&
        cp -- "$1" "$2/installed.json"
}
