# shellcheck shell=bash
# The stages that try the program as users get it: optimized, packaged, and on other hosts and systems.

stage hosts tier=night \
    help='bare hosts in network namespaces follow the manual, become a cluster, and move (tests/system/hosts);
          groups of units on a loop device; needs root' \
    inputs="$FOR_SYSTEMS $PACKAGING tests/boot.sh tests/system/hosts tests/process except src/README.md"
check_hosts() {
    require 'a cluster on bare hosts' network-namespace dnsmasq busybox openssl python3 node
    use_test_program
    tests/system/hosts/first_hour.sh
    tests/system/hosts/founding.sh
    tests/system/hosts/following.sh
    tests/system/hosts/own_certificate.sh
    cargo_test_waiting --test=process -- --ignored groups::
}

# Whether this user can boot a systemd in namespaces, and kill it again.
can_boot_systemd() {
    local group code=0
    ((EUID == 0)) && unshare --mount --net true 2>/dev/null && grep -q overlay /proc/filesystems || return 1
    group=$(new_control_group) && mkdir -- "$group" || return 1
    [[ -e $group/cgroup.kill ]] || code=1
    rmdir -- "$group"
    return "$code"
}

stage install tier=commit waiting=40 \
    help='keva service install under a real systemd; skipped without root, overlayfs or cgroup v2' \
    inputs="$FOR_SYSTEMS scripts/package tests/boot.sh tests/process except *.md"
check_install() {
    if ! can_boot_systemd; then
        skip_stage 'keva service install was NOT tried with a real systemd' systemd-boot
    fi
    require 'the installation of services' network-namespace systemd-analyze strace
    use_test_program
    cargo_test_waiting --test=process -- --ignored install::
}

stage demo tier=all \
    help='a cluster of three nodes with the optimized program' \
    inputs="$FOR_SYSTEMS scripts/cluster.sh except *.md"
check_demo() {
    # An address of its own, so that it does not collide with a running cluster or another check.
    local address=127.$((RANDOM % 254 + 1)).$((RANDOM % 256)).$((RANDOM % 254 + 1))
    build_optimized
    KEVA_BIN=$TARGET/release/keva scripts/cluster.sh --address "$address" demo
}

stage arm tier=all \
    help="an amd64 node and the static arm64 and armhf programs, under qemu-user, keep equal states through
          three minutes of kills, and run on each other's directories" \
    inputs="$FOR_SYSTEMS $PACKAGING tests/chaos except *.md"
check_arm() {
    local arm64 armhf
    if ! { [[ $(uname -m) == x86_64 ]] && unshare --mount true 2>/dev/null && get debootstrap && get qemu-aarch64 && get qemu-arm; }; then
        skip_stage "the programs for ARM were NOT tried: that needs root on amd64, mount namespaces, debootstrap and qemu-user"
    fi
    build_optimized
    arm64=$(scripts/package.sh --static --architecture arm64 --no-package)
    armhf=$(scripts/package.sh --static --architecture armhf --no-package)
    KEVA_BIN=$TARGET/release/keva KEVA_ARM64_BIN=$arm64 KEVA_ARMHF_BIN=$armhf \
        cargo_test --test chaos architectures -- --ignored
}

stage macos tier=all \
    help='the program links for macOS on arm64, and all tests compile for it; nothing runs (macos.sh)' \
    inputs="$FOR_SYSTEMS .clippy.toml scripts/macos.sh scripts/package/zig.txt tests/*.rs except *.md"
check_macos() {
    local program
    if ! has micromamba; then
        skip_stage "the program for macOS was NOT linked; install micromamba" micromamba
    fi
    scripts/macos.sh --lint
    program=$(scripts/macos.sh)
    # The header of a Mach-O executable with 64 bits, for arm64.
    [[ $(od -An -tx1 -N16 -- "$program" | tr -d ' ') == cffaedfe0c0000010000000002000000 ]]
    printf 'the program for macOS has %d bytes\n' "$(wc -c <"$program")"
}

stage memory tier=all settings='uname -r' \
    help='full nodes in control groups of 64 and 256 MiB, ten minutes each beside greedy clients' \
    inputs="$FOR_SYSTEMS tests/system/memory except *.md"
check_memory() {
    local mebibytes
    build_optimized
    for mebibytes in 64 256; do
        KEVA_BIN=$TARGET/release/keva skip_on_code_3 'no node ran under a memory limit: that needs root and control groups' \
            python3 -B tests/system/memory/full_nodes.py --mebibytes "$mebibytes"
    done
}

# Everything that tests/installed.sh does.
stage package tier=all \
    help='a clean Debian installs the package and follows the instructions' \
    inputs="$FOR_SYSTEMS $PACKAGING $COPIED_UNITS tests/installed.sh except src/README.md"
check_package() {
    local root group init result=0
    if ! has_namespaces || ! group=$(new_control_group) || ! make_debian "$TARGET/package/debian"; then
        skip_stage "the package was NOT installed in a clean Debian: that needs root, debootstrap, iproute2, Debian's packages, namespaces and control groups of version 2"
    fi
    build_optimized
    root=$TARGET/package/root
    rm -rf -- "$root"
    cp -a --reflink=auto -- "$TARGET/package/debian" "$root"
    printf '%s\n' '127.0.0.1 localhost' '192.0.2.11 host1' '192.0.2.12 host2' '192.0.2.13 host3' >"$root/etc/hosts"
    echo host1 >"$root/etc/hostname"
    scripts/package.sh --program "$TARGET/release/keva" --out "$root/root"
    cp -r --parents Cargo.toml src/help tests/{excerpts.bash,harness,installed.sh} "$COPIED_UNITS" "$root/srv"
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

stage drill tier=all \
    help='three Debians run the units of "keva help services" beside keepalived, under faults (drill.sh)' \
    inputs="$FOR_SYSTEMS $PACKAGING $COPIED_UNITS scripts/drill.sh tests/system/drill except src/README.md"
check_drill() {
    skip_on_code_3 'the units for services were NOT tried under faults; see above' scripts/drill.sh
    DEBIAN_RELEASE=trixie skip_on_code_3 'Compose 2 was NOT tried under faults; see above' \
        scripts/drill.sh --faults compose,compose-group,compose-crash,compose-early,compose-moves --minutes 0
    # Debian 12's client passes no signal on to a plugin.
    require 'the newest Compose under faults' docker-compose
    COMPOSE_PLUGIN=$(type -P docker-compose) scripts/drill.sh --faults compose,compose-crash,compose-early,compose-moves --minutes 0
}

stage shared-disk tier=all \
    help='a group on iSCSI loses no write while its emulated hosts are cut off and paused (shared-disk.sh)' \
    inputs="$FOR_SYSTEMS $PACKAGING scripts/shared-disk.sh tests/system/shared-disk except *README.md"
check_shared-disk() {
    local storage
    for storage in reserved unreserved; do
        skip_on_code_3 'a shared disk was NOT tried under faults; see above' scripts/shared-disk.sh --storage "$storage"
    done
}

# Runs the commands for containers in src/help/containers.md.
stage container tier=all settings='package_versions podman-compose netavark aardvark-dns' \
    help='the container image, with the documented commands' \
    inputs="$FOR_SYSTEMS $PACKAGING except *README.md"
check_container() {
    local directory=$TARGET/package/container lines health_check
    require 'the image for containers' network-namespace podman runc podman-compose aardvark-dns iptables
    build_optimized
    rm -rf -- "$directory"
    scripts/package.sh --program "$TARGET/release/keva" --out "$directory"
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
            '$TARGET/release/keva' put greeting 'hello, three'
            [[ \$('$TARGET/release/keva' get greeting --endpoint localhost:8382) == 'hello, three' ]]
            podman exec \$(podman ps --quiet --last 1) $health_check"
    rm -rf -- "$directory"
}

# Everything that tests/fresh.sh does, in a new Debian for each user.
stage fresh tier=all settings=describe_clone \
    help='a Debian with only Rust runs the first commands of README.md on what is committed, as root and
          as a user with sudo, and prints their times; with --all, only as that user and without the tests' \
    inputs='. except .github'
check_fresh() {
    local root=$TARGET/package/fresh user rust settings
    rust=$(rustc --print sysroot)
    if [[ $rust == /usr ]] || ! has_namespaces || ! make_debian "$TARGET/package/debian"; then
        skip_stage "README.md's first commands were NOT tried in a clean Debian: that needs root, debootstrap, iproute2, Debian's packages and Rust from rustup"
    fi
    mapfile -d '' -t settings < <(env -0 | grep -z -i -E '^(CARGO_(HTTP|NET|REGISTR|SOURCE)[^=]*|[a-z]+_proxy)=')
    local users=(newcomer) commands
    commands=("$(excerpt demo)")
    if [[ -z $IS_ALL ]]; then
        users+=(root)
        commands+=("$(excerpt all-tests)")
    fi
    commands+=("$(excerpt cargo-install)")
    for user in "${users[@]}"; do
        rm -rf -- "$root"
        cp -a --reflink=auto -- "$TARGET/package/debian" "$root"
        # A local clone would keep the paths of borrowed objects, which the new root lacks.
        git clone --quiet --no-local . "$root/srv/keva"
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

# The stage "fresh" tests a clone, and not the files here.
describe_clone() { echo "$IS_ALL $(git rev-parse HEAD)"; }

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
