#!/usr/bin/env bash
# boot.sh ROOT GROUP: boots the Debian in the directory ROOT with its own systemd, in the new control group GROUP (version 2).
# The caller provides a network namespace, and removes the group. Init is the only child of this process, and ends with the caller.
set -euo pipefail

mkdir -- "$2"
echo $$ >"$2/cgroup.procs"
# shellcheck disable=SC2016
exec setpriv --pdeathsig KILL unshare --kill-child --mount --uts --ipc --pid --fork --cgroup --propagation private sh -ec '
    mount --rbind "$1" "$1"
    cd -- "$1"
    # The system must leave the kernel settings and the devices of this machine alone.
    mount -t proc proc proc
    mount --bind -o ro proc/sys proc/sys
    mount -t sysfs -o ro sysfs sys
    mount -t cgroup2 cgroup2 sys/fs/cgroup
    mount -t tmpfs -o mode=755 tmpfs run
    mount -t tmpfs -o mode=755 tmpfs dev
    cp -a /dev/full /dev/null /dev/ptmx /dev/random /dev/tty /dev/urandom /dev/zero dev
    # In a mere chroot, the system could make no namespaces for users.
    pivot_root . mnt
    exec chroot . sh -ec "umount --lazy /mnt; exec env -i container=other PATH=$PATH /sbin/init"
' - "$1"
