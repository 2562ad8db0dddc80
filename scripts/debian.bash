# shellcheck shell=bash
# Clean Debians for checks; tests/boot.sh boots one. Load this with `source`, after tools.bash.

has_namespaces() {
    unshare --net --pid --fork ip link set lo up 2>/dev/null
}

# make_debian DIRECTORY [PACKAGE,...] [RELEASE]: by default of the release that this machine runs, whose libraries the program
# was linked with. An existing one stays if it has all the packages.
make_debian() {
    local release=${3:-} packages=iproute2,sudo,systemd-sysv${2:+,$2}
    # shellcheck disable=SC2086 # names without spaces
    if dpkg-query --admindir="$1/var/lib/dpkg" --status ${packages//,/ } &>/dev/null; then return 0; fi
    get debootstrap || return 1
    rm -rf -- "$1" "$1.new"
    # shellcheck source=/dev/null
    [[ -n $release ]] || release=$(. /etc/os-release && printf '%s' "$VERSION_CODENAME")
    debootstrap --variant=minbase --include="$packages" "$release" "$1.new" >/dev/null &&
        mv -- "$1.new" "$1"
}

# Prints an unused path for a control group of version 2, below the group of this process.
new_control_group() {
    local top
    top=$(findmnt --noheadings --first-only --types cgroup2 --output TARGET) && [[ -w $top ]] &&
        realpath -m -- "$top/$(sed -n 's/^0:://p' /proc/self/cgroup)/keva-$$"
}

# Kills its processes first.
remove_control_group() {
    [[ -d $1 ]] || return 0
    echo 1 >"$1/cgroup.kill"
    # shellcheck disable=SC2016
    timeout 30 sh -c 'until grep -qx "populated 0" "$1/cgroup.events"; do sleep 0.1; done' - "$1"
    find "$1" -depth -type d -delete
}
