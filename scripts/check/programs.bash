# shellcheck shell=bash
# Fetches the other programs that stages run.

# For those that are not installed in the system.
readonly FETCHED=$TARGET/programs
# The programs that Debian does not have, and their packages at conda-forge.
declare -rA CONDA_PACKAGES=(
    [actionlint]=actionlint [coredns]=coredns [docker-compose]=docker-compose [etcd]=etcd [kubelet]=kubernetes
    [terraform]=terraform [tofu]=opentofu [traefik]=traefik
)

# can_check SUBJECT NEED...: fetches what is missing. If that fails, it reports the check as skipped, and fails.
can_check() {
    local need package lack=other
    PATH=$PATH:/usr/sbin:$FETCHED/usr/bin:$FETCHED/usr/sbin
    mkdir -p -- "$FETCHED"
    for need in "${@:2}"; do
        package=${CONDA_PACKAGES[$need]:-}
        if [[ -n $package ]]; then PATH=$PATH:$FETCHED/$package/bin; fi
        # Stages run side by side, and the package managers do not. Their daemons must not inherit the lock.
        if { flock 8 && { has "$need" || fetch "$need" 8>&-; }; } 8>"$FETCHED/lock"; then continue; fi

        if [[ -n $package ]] && ! has micromamba; then lack=micromamba; fi
        skip "$need is missing, so this was NOT checked: $1; $(advice_for "$need")" "$lack"
        return 1
    done
}

# Like can_check, but ends the stage.
require() { can_check "$@" || end_skipped_stage; }

fetch() {
    if [[ -n ${CONDA_PACKAGES[$1]:-} ]]; then
        may_install && has micromamba && micromamba create --yes --quiet --prefix "$FETCHED/${CONDA_PACKAGES[$1]}" \
            --override-channels -c conda-forge "${CONDA_PACKAGES[$1]}" >/dev/null
        return
    fi

    case $1 in
    network-namespace) get ip && has_namespaces ;;
    python-tools) install_python_tools tests/requirements.txt "$FETCHED/python" ;;
    # The distributions' versions are too old.
    node) return 1 ;;
    javascript-tools) has node && has npm && install_javascript_tools tests/javascript/package.json "$FETCHED/javascript" ;;
    web-frameworks)
        install_python_tools tests/integrations/packages/web/requirements.txt "$FETCHED/web/python" &&
            install_javascript_tools tests/integrations/packages/web/package.json "$FETCHED/web/javascript"
        ;;
    socket-libraries)
        install_python_tools tests/integrations/packages/libraries/requirements.txt "$FETCHED/libraries/python" &&
            install_javascript_tools tests/integrations/packages/libraries/package.json "$FETCHED/libraries/javascript"
        ;;
    age | age-keygen | caddy | nginx | pebble | prometheus | promtool | restic) unpack "$1" ;;
    container-engines) unpack_engines ;;
    haproxy) unpack haproxy && install_libraries_of haproxy ;;
    # That package has only the command, and a timer that renews this machine's certificates. The code is in another.
    certbot) install_packages python3-certbot && unpack certbot ;;
    *) get "$1" ;;
    esac
}

advice_for() {
    case $1:${CONDA_PACKAGES[$1]:-} in
    *:?*) echo 'install it, or micromamba' ;;
    network-namespace:) echo 'that needs root and iproute2' ;;
    python-tools:) echo 'that needs python3-venv and PyPI' ;;
    node:) echo "install Node.js $NODE_VERSION or later: https://nodejs.org" ;;
    javascript-tools:) echo "that needs Node.js $NODE_VERSION or later, npm and its registry" ;;
    web-frameworks: | socket-libraries:) echo 'that needs PyPI and the registry of npm' ;;
    container-engines:) echo "that needs Debian's packages" ;;
    *) echo "install it: $(install_command "$(packages_of "$1")")" ;;
    esac
}

# Takes a program out of Debian's package. Installing that would start a server.
unpack() (
    package=$(packages_of "$1")
    may_install && has apt-get && cd -- "$FETCHED" || return 1
    rm -f -- ./*.deb
    { apt-get download "$package" || { apt-get update && apt-get download "$package"; }; } >/dev/null 2>&1 &&
        dpkg-deb --fsys-tarfile "$package"_*.deb | tar -x --wildcards "./usr/*bin/$1"
)

# Takes Docker, containerd and their helpers out of Debian's packages, into $FETCHED/engines. Installing them would start
# daemons, and change the firewall.
unpack_engines() (
    packages=(docker.io containerd runc containernetworking-plugins)
    if [[ -d $FETCHED/engines ]]; then return 0; fi
    may_install && has apt-get && cd -- "$FETCHED" || return 1
    rm -rf -- ./*.deb engines.new
    apt-get update >/dev/null 2>&1
    # Since Debian 13, the client is in a package of its own.
    if apt-cache show docker-cli 2>/dev/null | grep -q '^Filename:'; then packages+=(docker-cli); fi
    apt-get download "${packages[@]}" >/dev/null 2>&1 || return 1
    for package in "${packages[@]}"; do dpkg-deb --extract "$package"_*.deb engines.new || return 1; done
    install_libraries_of docker.io && install_libraries_of runc && mv engines.new engines
)

# For a package that was just unpacked.
install_libraries_of() {
    local libraries
    mapfile -t libraries < <(dpkg-deb --field "$FETCHED/$1"_*.deb Depends | grep -oE '\blib[a-z0-9.+-]+')
    install_packages "${libraries[@]}"
}
