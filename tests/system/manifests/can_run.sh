#!/usr/bin/env bash
# Fails, and prints the reason, if the engines could run only after a change to this machine.
set -euo pipefail
# shellcheck source=tests/system/manifests/machine.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/machine.bash"

cannot_run() {
    echo "$1"
    exit 1
}

if ((EUID != 0)); then cannot_run 'the engines need root'; fi
if ! grep -qw overlay /proc/filesystems; then cannot_run 'the engines need overlayfs; run modprobe overlay'; fi
if [[ ! -d /proc/sys/net/bridge ]]; then cannot_run 'kube-proxy needs to filter bridges; run modprobe br_netfilter'; fi

for controller in cpu cpuset memory pids; do
    if has_control_groups_v2; then
        if [[ ! -w /sys/fs/cgroup ]] || ! grep -qw "$controller" /sys/fs/cgroup/cgroup.subtree_control; then
            cannot_run "a kubelet needs a writable /sys/fs/cgroup, with $controller in cgroup.subtree_control"
        fi
    elif [[ ! -w /sys/fs/cgroup/$controller ]]; then
        cannot_run "a kubelet needs a writable /sys/fs/cgroup/$controller"
    fi
done
