#!/usr/bin/env bash
# setup.sh STEP [ARGUMENT]: one step of the set-up, inside a guest of scripts/shared-disk.sh.
set -euo pipefail
# shellcheck source=tests/excerpts.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/../../excerpts.bash"

DATABASE=postgresql@$(ls /etc/postgresql)-main
readonly DATABASE UNITS=/etc/systemd/system
# The packages are installed already.
readonly WITHOUT_APT='/apt install/d'

# This script is root already, and the real sudo is slow under emulation.
sudo() { "$@"; }

write_network() {
    local number
    for number in 1 2 3; do
        printf '[Match]\nHost=host%s\nName=eth0\n[Network]\nAddress=192.0.2.1%s/24\nLinkLocalAddressing=no\n' \
            $number $number >/etc/systemd/network/host$number-0.network
        sed 's/eth0/eth1/; s/192.0.2/198.51.100/' /etc/systemd/network/host$number-0.network >/etc/systemd/network/host$number-1.network
    done
    printf '%s\n' '127.0.0.1 localhost' '192.0.2.11 host1' '192.0.2.12 host2' '192.0.2.13 host3' >/etc/hosts
    : >/etc/resolv.conf
    # The kernel's command line has the name.
    rm -f /etc/hostname
    printf '%s\n' '[Service]' Environment=HOME=/root 'ExecStart=busybox nc -ll -p 23 -e /bin/sh' \
        '[Install]' WantedBy=multi-user.target >"$UNITS/test-shell.service"
    systemctl enable systemd-networkd test-shell
}

# Both services have their data in /data, on the root disk at first.
write_services() {
    local version settings
    version=$(ls /usr/lib/postgresql)
    settings=/etc/postgresql/$version/main
    mkdir -p /data/spool
    mv "/var/lib/postgresql/$version/main" /data/postgresql
    printf '%s\n' "data_directory = '/data/postgresql'" "listen_addresses = '*'" 'shared_buffers = 16MB' 'ssl = off' \
        'jit = off' >>"$settings/postgresql.conf"
    echo 'host all all 192.0.2.0/24 trust' >>"$settings/pg_hba.conf"
    ln -s "/usr/lib/postgresql/$version/bin/psql" /usr/local/bin
    setpriv --reuid postgres --regid postgres --clear-groups env -C / "/usr/lib/postgresql/$version/bin/postgres" --single \
        -D "$settings" -c dynamic_shared_memory_type=mmap <<<'create table writes (name text primary key)'

    # shellcheck disable=SC2016 # systemd expands it
    printf '%s\n' '[Service]' ExecStart=/srv/tests/system/shared-disk/spool.py \
        'ExecStop=sh -c "if test -e /run/save-slowly; then kill $MAINPID; sleep 10; touch /data/saved; fi"' >"$UNITS/spool.service"
}

# Debian's own initramfs takes much longer to unpack and to run.
write_initramfs() {
    mktirfs -o /small-initrd -m no -M no --include-modules=virtio_pci,virtio_blk,crc32c_generic,ext4 "$(ls /lib/modules)"
}

# What all guests have. This step runs in a chroot, before the first boot.
step_image() {
    dpkg --install /srv/keva_*.deb
    write_network
    write_services
    write_initramfs
    : >/etc/fstab
    # No updates, no disk maintenance, and no servers that only one guest needs.
    rm -f "$UNITS"/timers.target.wants/* "$UNITS"/*.wants/e2scrub* /var/cache/apt/archives/*.deb
    systemctl disable postgresql nfs-server nfs-client.target rpcbind rtslib-fb-targetctl lvm2-monitor blk-availability
    systemctl mask getty.target
}

step_target() {
    # As after the installation of its package.
    systemctl enable --now rtslib-fb-targetctl
    run_excerpt iscsi-target "$WITHOUT_APT; s|/dev/disk/by-id/DISK|/dev/vdb|"
}

step_existing_target() { run_excerpt iscsi-existing; }

# step_second_target DEVICE
step_second_target() { run_excerpt iscsi-target "$WITHOUT_APT; s|/dev/disk/by-id/DISK|$1|; s/data/web/g"; }

step_connect() {
    run_excerpt iscsi-retry "$WITHOUT_APT"
    run_excerpt iscsi-name
    step_login data
}

# step_login NAME: of the target and of its mount point.
step_login() {
    run_excerpt iscsi-login "s/data/$1/g"
    udevadm wait --timeout=120 "$(findmnt --fstab --noheadings --output SOURCE "/$1")"
}

step_format() { run_excerpt iscsi-format 's/ app$/ spool/'; }

# step_group SED_SCRIPT
step_group() {
    run_excerpt iscsi-install "s/--unit app/--unit spool --unit $DATABASE/; $1"
}

# Replaces the package's files with copies, as a user without the package installs them.
step_without_package() {
    mv /usr/bin/keva-scsi /usr/lib/systemd/system/keva-scsi@.service .
    run_excerpt iscsi-by-hand
}

step_enlarge_disk() { run_excerpt iscsi-enlarge; }

step_enlarge_partition() {
    local disk
    disk=$(lsblk --noheadings --paths --output PKNAME "$(findmnt --noheadings --output SOURCE /data)")
    run_excerpt iscsi-enlarge /resize2fs/d
    run_excerpt iscsi-growpart "s|/dev/DISK|$disk|"
    run_excerpt iscsi-enlarge /--rescan/d
}

step_show() { run_excerpt iscsi-show; }
step_clear() { run_excerpt iscsi-clear; }

# The page "groups" has these steps for Mosquitto.
readonly FOR_THIS_GROUP="s/mqtt/db/g; s/var.lib.mosquitto/data/g; s/mosquitto/spool $DATABASE/"
step_turn_off() { run_excerpt group-off "$FOR_THIS_GROUP"; }
step_start_by_hand() { run_excerpt group-by-hand "$FOR_THIS_GROUP"; }
step_stop_by_hand() { run_excerpt group-stop-by-hand "$FOR_THIS_GROUP"; }
step_turn_on() { run_excerpt group-on "$FOR_THIS_GROUP"; }

step_nfs_server() {
    echo '/data 192.0.2.0/24(rw,sync,no_root_squash,no_subtree_check)' >/etc/exports
    systemctl enable --now nfs-server
}

step_nfs_client() { echo '192.0.2.13:/data /data nfs4 noauto 0 0' >>/etc/fstab; }

if [[ ! -e /etc/keva-test-guest ]]; then
    echo 'setup.sh formats disks, so it runs only on an emulated host; see scripts/shared-disk.sh' >&2
    exit 2
fi
cd
"step_$1" "${@:2}"
