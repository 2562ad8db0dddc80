# shellcheck shell=bash
# Keeps the engines from changing this machine. `run_cases` gives each case its own network, mounts and processes. This file
# adds control groups, and makes the files and the settings of the kernel read-only.

# A kubelet writes these settings unless they have these values.
readonly KUBELET_SETTINGS=(kernel/panic=10 kernel/panic_on_oops=1 kernel/keys/root_maxkeys=1000000
    kernel/keys/root_maxbytes=25000000 vm/overcommit_memory=1 vm/panic_on_oom=0)

has_control_groups_v2() { [[ -e /sys/fs/cgroup/cgroup.controllers ]]; }

# ---- control groups --------------------------------------------------------------------------------------

# Prints the controllers of each hierarchy of version 1, and the path of this process in it.
list_hierarchies() { awk -F : '$2 != "" && $2 !~ /^name=/ { print $2, $3 }' /proc/self/cgroup; }

# Prints a directory for a new control group in each hierarchy.
name_control_groups() {
    local controllers path
    if has_control_groups_v2; then
        # In version 2, a group that has processes cannot pass its controllers on. So the new group is not below ours.
        echo "/sys/fs/cgroup/keva-engines-$$"
    else
        list_hierarchies | while read -r controllers path; do
            echo "/sys/fs/cgroup/$controllers${path%/}/keva-engines-$$"
        done
    fi
}

# in_own_control_groups COMMAND...: the command sees new control groups as the root. They are removed when it ends.
in_own_control_groups() {
    local group
    mapfile -t control_groups < <(name_control_groups)
    mkdir -- "${control_groups[@]}"
    trap 'wait_until find "${control_groups[@]}" -depth -type d -delete' EXIT
    (
        for group in "${control_groups[@]}"; do join_control_group "$group"; done
        # In version 2, the engines can use the controllers only if the root has no processes. So the command leaves it.
        if has_control_groups_v2; then
            mkdir -- "$group/tests"
            exec 7>"$group/tests/cgroup.procs"
            exec unshare --cgroup sh -ec 'echo 0 >&7; exec "$@" 7>&-' - "$@"
        fi
        exec unshare --cgroup "$@"
    )
}

join_control_group() {
    # In version 1, a new group has neither processors nor memory.
    if ! has_control_groups_v2 && [[ -e $1/cpuset.cpus ]]; then
        cat -- "$1/../cpuset.cpus" >"$1/cpuset.cpus"
        cat -- "$1/../cpuset.mems" >"$1/cpuset.mems"
    fi
    echo "$BASHPID" >"$1/cgroup.procs"
}

# Mounts a read-only /sys that shows only the network of the case and the control groups of this run.
replace_sys() {
    local controllers type=tmpfs
    if has_control_groups_v2; then type=cgroup2; fi
    umount --lazy /sys
    mount -t sysfs -o ro sysfs /sys
    mount -t "$type" "$type" /sys/fs/cgroup
    list_hierarchies | while read -r controllers _; do
        mount --mkdir -t cgroup -o "$controllers" cgroup "/sys/fs/cgroup/$controllers"
    done
}

# ---- files and settings ----------------------------------------------------------------------------------

# Afterwards, only the directory of the case is written to the disk. Changes in /etc, /opt and /var stay in memory.
protect_files() {
    local directory layer
    mount --bind "$PWD" "$PWD"
    cd -- "$PWD" || return
    mount -t tmpfs -o mode=755 tmpfs /run
    for directory in /etc /opt /var/lib /var/log; do
        layer=/run/layers$directory
        mkdir -p "$layer"/{upper,work}
        mount -t overlay -o "lowerdir=$directory,upperdir=$layer/upper,workdir=$layer/work" overlay "$directory"
    done
    mount -o remount,bind,ro /
}

# Only the settings of the case's own network stay writable.
protect_kernel() {
    local directory setting copy
    for directory in /proc/sys/*; do
        if [[ $directory != /proc/sys/net ]]; then mount --bind -o ro "$directory" "$directory"; fi
    done
    for setting in "${KUBELET_SETTINGS[@]}"; do
        copy=$(mktemp --tmpdir=/run)
        echo "${setting#*=}" >"$copy"
        mount --bind "$copy" "/proc/sys/${setting%=*}"
    done
    # The engines run modprobe.
    if [[ -d /lib/modules ]]; then mount -t tmpfs tmpfs /lib/modules; fi
}

# Prepares the namespaces of a case for an engine. The directory of the case then looks like a clone after scripts/package.sh.
make_machine() {
    replace_sys
    protect_files
    protect_kernel
    # The engines mount volumes in one process, and use them in another.
    mount --make-rshared /

    ip link set lo up
    ip address add "$NETWORK.1/24" dev lan
    ip route add default dev lan
    rm -f /etc/hosts /etc/resolv.conf
    echo "127.0.0.1 localhost $HOSTNAME" >/etc/hosts
    echo "nameserver $NETWORK.1" >/etc/resolv.conf

    mkdir -p bin logs scripts/package target
    cp -- "$PACKAGE"/{compose.*,kubernetes.yml} scripts/package
    ln -s -- "$IMAGES" target/package
    ln -s -- "$KEVA_BIN" bin/keva
    PATH=$PWD/bin:$PATH
    # These could lead to the user's own engines.
    unset "${!DOCKER_@}" "${!CONTAINERD_@}" "${!COMPOSE_@}" KUBECONFIG
}

# start_daemon PROGRAM ARGUMENT...: it runs until the case ends, with its output in logs/PROGRAM.
start_daemon() { "$@" >>"logs/$1" 2>&1 </dev/null & }

# fails COMMAND...: `set -e` ignores a command that starts with "!".
fails() {
    if "$@"; then
        echo "this should have failed: $*" >&2
        return 1
    fi
}

# prints TEXT COMMAND...: the command succeeds, and prints exactly that text.
prints() {
    local output
    output=$("${@:2}") || return
    if [[ $output != "$1" ]]; then
        echo "${*:2} printed '$output' instead of '$1'" >&2
        return 1
    fi
}
