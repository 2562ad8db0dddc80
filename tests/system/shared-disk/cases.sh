#!/usr/bin/env bash
# The decisions of keva-scsi, with a script in place of the disk. Needs root and mount namespaces, or exits with 3.
# shellcheck disable=SC2016 # the stubs expand their variables themselves
set -Eeuo pipefail

HERE=$(realpath -- "$(dirname -- "${BASH_SOURCE[0]}")")
readonly HERE GUARDS=/etc/systemd/system/keva-scsi@data.service.d ISCSI_SESSION=/sys/class/iscsi_session/session1
readonly RESCAN=/sys/block/sdb/device/rescan

# stub PROGRAM CODE
stub() {
    printf '#!/bin/bash\n%s\n' "$2" >"bin/$1"
    chmod +x "bin/$1"
}

# The files `disk-size` and `partition-size` have the real sizes. The kernel knows 100 and 90 sectors, until a rescan and a reread.
# The file `links` is missing from a reread until udev has finished.
stub_sizes() {
    stub partx 'cat partition-size'
    stub udevadm '[[ $1 == settle && ! -e slow-udev ]] && touch links'
    stub blockdev 'case $* in
        --flushbufs*) echo "$2" >flushed ;;
        "--getsz /dev/sdb") if [[ -f '$RESCAN' && -s '$RESCAN' ]]; then cat disk-size; else echo 100; fi ;;
        --getsz*) if [[ -e reread ]]; then cat reread; else echo 90; fi ;;
        "--rereadpt /dev/sdb") [[ ! -e busy ]] && cp partition-size reread && rm links ;;
        esac'
    echo 100 >disk-size
    echo 90 >partition-size
    touch links
}

# The mount /data of the service db is on a partition of /dev/sdb. The caller has a mount namespace of its own.
set_up() {
    local directory
    mkdir bin keys
    cp "$HERE/../../../scripts/package/keva-scsi" bin
    cp "$HERE/sg_persist.sh" bin/sg_persist
    PATH=./bin:$PATH
    stub systemctl 'if [[ $* == *data.mount ]]; then cat device; elif [[ $1 == is-active ]]; then test -e running; fi'
    stub lsblk 'case $* in *NAME*) printf "/dev/sdb1\n/dev/sdb\n" ;; *TYPE\ /dev/sdb) cat types ;; *\ /dev/sdb) cat mounts ;; esac'
    stub_sizes
    touch holder mounts persists
    echo /dev/null >device
    printf 'disk\npart\n' >types
    echo 1 >capable

    for directory in /var/lib /run /sys/class /sys/block /etc; do mount --no-mtab -t tmpfs tmpfs $directory; done
    mkdir -p $ISCSI_SESSION $GUARDS ${RESCAN%/*}
    touch $RESCAN
    use_service db
    become host1
}

use_service() {
    service=$1
    rm -f $GUARDS/*
    mkdir -p "/run/keva-$service"
    echo "ConditionPathExists=/run/keva-$service/held" >"$GUARDS/keva-$service.conf"
}

# become HOST [SESSION]: the following commands run on that host, which has its own records.
become() {
    export HOSTNAME=$1 SESSION=${2:-$1}
    echo "iqn.TEST:$SESSION" >$ISCSI_SESSION/initiatorname
    mkdir -p "/var/lib/$1"
    ln -sfn "$1" /var/lib/keva-scsi
}

# reserve REVISION
reserve() {
    printf %s "$1" >"/run/keva-$service/held"
    keva-scsi reserve /data >/dev/null
}

# refuses MESSAGE COMMAND...
refuses() {
    local code=0
    "${@:2}" 2>output || code=$?
    ((code == 1))
    grep -qF -- "$1" output
}

# both_refuse MESSAGE: neither a standby nor a holder accepts the disk, or changes it.
both_refuse() {
    rm -f changes
    refuses "$1" keva-scsi ready /data
    refuses "$1" reserve 99
    [[ ! -e changes ]]
}

# is_held SESSION REVISION
is_held() { [[ $(<holder) == "$1" && $(keva-scsi show /data) == *"revision $2" ]]; }

case_the_key_has_the_format_that_disks_keep() {
    reserve 1000000000011
    [[ $(<keys/host1) == 0x1a0500e8d4a5100b && $(<flushed) == /dev/null ]]
}

case_each_later_holder_takes_the_disk() {
    local revision=8 host
    for host in host1 host1 host10 host1; do
        become $host
        keva-scsi ready /data
        reserve $((++revision))
        is_held $host $revision
    done
}

case_a_standby_changes_nothing() {
    reserve 10
    rm changes
    become host2
    keva-scsi ready /data
    [[ ! -e changes ]]
}

case_an_earlier_holder_is_refused() {
    reserve 20
    become host2
    refuses 'a later holder' reserve 19
    is_held host1 20
}

case_a_host_that_is_overtaken_after_its_read_fails() {
    reserve 10
    become host2
    echo 'echo 0x1a0500000000001e >keys/host3; echo host3 >holder' >before-register-ignore
    refuses 'may have been faster' reserve 20
    is_held host3 30
    # Its own registration is left, and does not make it a clone.
    keva-scsi ready /data
}

case_a_host_that_is_overtaken_on_a_free_disk_fails() {
    echo 'echo 0x1a0500000000001e >keys/host3; echo host3 >holder' >before-register-ignore
    refuses 'may have been faster' reserve 20
}

case_the_unit_can_restart_under_its_mount() {
    reserve 10
    echo /data >mounts
    reserve 10
    is_held host1 10
}

case_a_second_mount_on_the_disk_shares_the_reservation() {
    reserve 10
    echo /data >mounts
    cp -r $GUARDS '/etc/systemd/system/keva-scsi@srv-my\x2ddata.service.d'
    keva-scsi reserve /srv/my-data >/dev/null
}

case_the_key_is_on_the_own_disk_before_it_is_registered() {
    stub dd 'if [[ $* == *fsync* ]]; then touch synced; fi; exec /bin/dd "$@"'
    echo 'test -e synced' >before-register-ignore
    reserve 10
}

case_an_unknown_holder_is_refused_unless_the_target_never_names_one() {
    reserve 10
    become host2
    echo 'exit 99' >before-read-full-status
    both_refuse 'has not answered'
    echo 'exit 5' >before-read-full-status
    reserve 20
}

case_a_running_standby_cannot_clear() {
    reserve 10
    become host2
    touch running
    refuses 'disable --now keva-db' keva-scsi clear /data
    is_held host1 10
}

case_a_failed_clear_leaves_the_reservation_persistent() {
    reserve 10
    become host2
    echo 'exit 99' >before-clear
    refuses 'cannot clear' keva-scsi clear /data
    [[ $(<persists) == 1 ]]
}

case_a_former_holder_cannot_take_the_disk_back_while_it_is_mounted() {
    reserve 10
    become host2
    reserve ''
    become host1
    echo /data >mounts
    refuses 'unmount that' reserve 10
    refuses 'unmount that' keva-scsi clear /data
    is_held host2 10
}

case_a_disk_that_the_host_itself_uses_is_refused() {
    printf '\n[SWAP]\n' >mounts
    both_refuse 'for [SWAP]'
}

case_a_start_needs_the_lock_and_its_revision() {
    local revision
    refuses 'does not hold the lock' keva-scsi reserve /data
    touch /run/keva-db/unfinished
    for revision in '' 1x 281474976710656 18446744073709551617; do
        refuses 'has no revision' reserve "$revision"
    done
}

case_another_service_needs_a_cleared_disk() {
    reserve 10
    use_service web
    both_refuse 'another service'
    keva-scsi clear /data >/dev/null
    refuses 'is not reserved' keva-scsi show /data
    reserve 5
}

case_the_keys_of_other_tools_are_refused() {
    local key
    echo other >holder
    for key in 0x0 0x1a05 0xffffffffffffffff; do
        echo $key >keys/other
        both_refuse 'another service'
    done
}

case_a_clone_is_refused_even_with_the_records_of_its_original() {
    reserve 10
    cp -a /var/lib/host1 /var/lib/host2
    become host2 host1
    both_refuse 'its own InitiatorName'
}

case_two_guests_behind_one_session_are_refused() {
    reserve 10
    become host2 host1
    rm -r $ISCSI_SESSION
    refuses 'cannot tell this host' reserve 20
    is_held host1 10
}

case_a_lost_answer_does_not_hide_a_guest_behind_the_same_session() {
    reserve 10
    become host2 host1
    rm -r $ISCSI_SESSION
    echo 'rm before-reserve; exit 99' >before-reserve
    refuses 'has not answered' reserve 20
    is_held host1 10
}

case_a_holder_with_a_new_session_preempts_itself() {
    reserve 10
    become host1 new-session
    echo 'rm before-reserve; exit 2' >before-reserve
    reserve 11
    is_held new-session 11
}

case_a_failed_takeover_does_not_record_the_key_of_another_host() {
    reserve 10
    become host2
    echo 'exit 3' >before-register-ignore
    refuses 'directory pr' reserve 11
    become host2 host1
    both_refuse 'its own InitiatorName'
}

case_a_lost_answer_is_not_blamed_on_the_target() {
    echo 'exit 99' >before-report-capabilities
    both_refuse 'check the connection'
}

case_a_holder_knows_its_key_after_failed_registrations() {
    reserve 10
    echo 'exit 3' >before-register-ignore
    refuses 'directory pr' reserve 11
    refuses 'directory pr' reserve 12
    rm before-register-ignore
    reserve 13
}

case_a_target_without_persistence_is_refused() {
    echo 0 >capable
    both_refuse APTPL
}

case_a_target_that_ignores_the_request_for_persistence_is_refused() {
    echo persists=0 >before-register-ignore
    refuses APTPL reserve 10
}

case_a_disk_without_reservations_is_refused() {
    echo 'exit 9' >before-read-reservation
    both_refuse 'a disk with SCSI reservations'
}

case_layers_are_refused() {
    local layer
    for layer in lvm mpath crypt raid1 disk; do
        printf 'disk\n%s\npart\n' $layer >types
        both_refuse "the type $layer"
    done
}

case_a_unit_attention_repeats_the_command() {
    echo 'rm before-read-reservation; echo Unit attention >&2; exit 6' >before-read-reservation
    reserve 10 2>output
    [[ ! -s output ]]
}

case_endless_unit_attentions_are_a_failure() {
    echo 'exit 6' >before-read-reservation
    both_refuse 'cannot read'
}

case_only_a_start_waits_for_its_device() {
    echo /dev/../run/late >device
    stub sleep 'touch /run/late'
    refuses 'log in' keva-scsi ready /data
    reserve 10
}

case_a_full_disk_stops_only_the_first_start_of_a_host() {
    reserve 10
    mount --no-mtab -o remount,nr_blocks=1 /var/lib
    reserve 11
    become host2
    refuses 'free some space' reserve 12
    is_held host1 11
}

case_a_new_holder_learns_the_size_of_a_grown_disk() {
    echo 200 >disk-size
    stub partx 'exit 1'
    reserve 10
    [[ $(blockdev --getsz /dev/sdb) == 200 ]]
}

case_the_partitions_of_a_grown_disk_are_reread_and_linked() {
    echo 200 >disk-size
    reserve 10
    [[ -e reread && -e links ]]
}

case_a_partition_that_has_grown_after_its_disk_is_reread() {
    echo 99 >partition-size
    reserve 10
    [[ $(blockdev --getsz /dev/sdb1) == 99 && -e links ]]
}

case_the_partitions_of_an_unchanged_disk_stay() {
    reserve 10 2>output
    [[ -s $RESCAN && ! -e reread && ! -s output ]]
}

case_only_a_new_holder_rescans() {
    reserve 10
    : >$RESCAN
    reserve 10
    become host2
    keva-scsi ready /data
    refuses 'a later holder' reserve 9
    [[ ! -s $RESCAN ]]
}

case_a_disk_without_a_rescan_starts_silently() {
    rm -r ${RESCAN%/*}
    reserve 10 2>output
    [[ ! -s output ]]
}

case_a_failed_rescan_only_warns() {
    mount --no-mtab -o remount,ro /sys/block
    reserve 10 2>output
    grep -q 'cannot rescan /dev/sdb' output
}

case_a_failed_reread_only_warns() {
    echo 200 >disk-size
    touch busy
    reserve 10 2>output
    grep -q 'cannot reread the partitions' output
}

case_late_links_only_warn() {
    echo 200 >disk-size
    touch slow-udev
    reserve 10 2>output
    grep -q 'udev has not finished' output
}

case_a_mistyped_mount_point_is_named() { refuses '/date: this is not the mount point' keva-scsi ready /date; }

case_a_forgotten_unit_is_named() {
    rm $GUARDS/*
    both_refuse "--unit 'keva-scsi@data'"
}

# Each case runs in a copy of this script that is process 1 of new namespaces.
if [[ $$ == 1 && $# == 1 ]]; then
    trap 'echo "${0##*/}: failed in line $LINENO (${FUNCNAME[*]:-main}): $BASH_COMMAND" | cat - output >&2' ERR
    touch output
    set_up
    "$1"
    exit
fi

unshare --mount --pid --fork true 2>/dev/null || exit 3
scratch=$(mktemp -d)
trap 'rm -rf -- "$scratch"' EXIT
for name in $(compgen -A function case_); do
    mkdir "$scratch/$name"
    env --chdir="$scratch/$name" unshare --mount --pid --fork "$HERE/cases.sh" "$name"
    name=${name#case_}
    echo "keva-scsi: ${name//_/ }"
done
