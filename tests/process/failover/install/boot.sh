#!/usr/bin/env bash
# boot.sh DIRECTORY GROUP: boots a system that has the programs of this machine and $KEVA, but none of its units or settings.
# Its files are in memory, below DIRECTORY. The caller provides namespaces for mounts and for the network.
set -euo pipefail
tests=$(realpath -- "$(dirname -- "${BASH_SOURCE[0]}")/../../..")

umask 022
mount -t tmpfs tmpfs "$1"
cd -- "$1"
mkdir -p changes work root/{usr,proc,sys,run,dev,mnt,tmp,root,var/tmp,etc/systemd/system}
cd root
mount -t overlay -o "lowerdir=/usr,upperdir=$1/changes,workdir=$1/work" overlay usr
for directory in bin sbin lib lib64; do ln -s "usr/$directory" "$directory"; done
for directory in system system-generators; do mount -t tmpfs tmpfs "usr/lib/systemd/$directory"; done
ln -sf ../lib/systemd/systemd usr/sbin/init
install "$KEVA" usr/bin/keva
chmod 1777 tmp

printf 'root:x:0:0::/root:/bin/sh\nworker:x:99:99::/:/bin/false\n' >etc/passwd
printf 'root:x:0:\nworker:x:99:\n' >etc/group
printf '%032d\n' 1 >etc/machine-id
echo host1 >etc/hostname
# A planted bug must also be on in the units.
printf '[Manager]\nDefaultEnvironment=KEVA_MUTANT=%s\n' "${KEVA_MUTANT:-}" >etc/systemd/system.conf
(
    cd usr/lib/systemd/system
    for target in default multi-user sysinit timers; do echo '[Unit]' >"$target.target"; done
    printf '[Service]\nExecStart=sleep infinity\n[Install]\nWantedBy=multi-user.target\nAlias=alias.service\n' >app.service
    printf '[Mount]\nWhat=tmpfs\nWhere=/my-data\nType=tmpfs\n' >'my\x2ddata.mount'
)
exec "$tests/boot.sh" "$PWD" "$2"
