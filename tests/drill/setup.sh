#!/usr/bin/env bash
# setup.sh STEP [ARGUMENT]: one step of the set-up, inside a host of the drill. All hosts share /srv.
set -euo pipefail
# shellcheck source=tests/excerpts.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/../excerpts.bash"

readonly EXAMPLES=/usr/share/doc/keva/examples UNITS=/etc/systemd/system

# scp -p FILE... HOST:
scp() {
    local host=${*: -1}
    [[ $host == "$HOSTNAME:" ]] || cp "${@:1:$#-1}" "/srv/${host%:}"
}

# What the host has before Keva. This step runs before the first boot.
step_image() {
    local program
    mkdir "/srv/$1"
    echo "$1" >/etc/hostname
    printf '%s\n' '127.0.0.1 localhost' '192.0.2.11 host1' '192.0.2.12 host2' '192.0.2.13 host3' >/etc/hosts
    : >/etc/resolv.conf
    systemd-id128 new >/etc/machine-id
    printf 'auto eth0\niface eth0 inet static\naddress 192.0.2.1%s/24\n' "${1#host}" >/etc/network/interfaces
    # No updates and no disk maintenance.
    rm -f "$UNITS"/timers.target.wants/* "$UNITS"/*.wants/e2scrub* /etc/cron.{d,daily}/*

    for program in blog report responder worker; do
        install /srv/tests/drill/programs.py "/usr/local/bin/$program"
    done
    printf '[Service]\nExecStart=/usr/local/bin/responder\n[Install]\nWantedBy=multi-user.target\n' >"$UNITS/responder.service"
    systemctl enable responder
    # With equal priorities, both backups take over at once, which can cost seconds. host2 has the default.
    cat >/etc/keepalived/keepalived.conf <<TEXT
vrrp_instance drill {
    interface eth0
    virtual_router_id 1
    priority $((200 - 50 * ${1#host}))
    virtual_ipaddress {
        192.0.2.200
    }
}
TEXT
}

step_package() { dpkg --install /srv/keva_*.deb; }
step_secret() { run_excerpt production-secret; }
step_node() { run_excerpt production-service; }

step_tokens() {
    run_excerpt production-tokens
    run_excerpt service-tokens
    mkdir conf.d
    echo '# Empty' >conf.d/site.conf
    run_excerpt files-publish
    run_excerpt blog-publish
}

step_services() {
    run_excerpt address-install
    run_excerpt worker-install
    run_excerpt report-install
    run_excerpt files-install
    run_excerpt blog-install

    # The only change: a day is too long. Cron runs the line every minute, and a timer runs a copy every 10 seconds.
    local command
    command=$(sed -n 's/^0 3 \* \* \* root //p' /etc/cron.d/report | sed 's/ --every 1d/-10s --every 10s/')
    sed -i 's/^0 3 /* * /; s/--every 1d/--every 1m/' /etc/cron.d/report
    printf '[Service]\nUser=root\nEnvironment=PERIOD=10\nExecStart=%s\n' "$command" >"$UNITS/report.service"
    printf '[Timer]\nOnCalendar=*:*:0/10\nAccuracySec=1ms\n[Install]\nWantedBy=timers.target\n' >"$UNITS/report.timer"
    systemctl enable --now report.timer
}

# Mistakes that show that each check can fail. README.md in this directory has the command for each.
step_plant() {
    cd "$EXAMPLES"
    case $1 in
    no-stop-post) sed -i /^ExecStopPost/d floating-address.service ;;
    no-outer-shell) sed -i 's:-- sh -c .*:-- /usr/local/sbin/floating-address:' floating-address.service ;;
    long-ttl) sed -i 's/--ttl 3s/--ttl 6s/' floating-address.service ;;
    no-release) sed -i '/^KillMode/a KillSignal=SIGKILL' floating-address.service ;;
    two-workers) sed -i 's/--ttl/--slots 2 &/' worker.service ;;
    no-restart) sed -i /^Restart=/d worker.service ;;
    key-per-host) sed -i "s:report/runs:&-$HOSTNAME:" report.cron ;;
    wrong-token) sed -i s/report.access/blog.access/ report.cron ;;
    no-delete) sed -i 's/ --delete//' nginx-files.service ;;
    no-cache) sed -i 's/ --stale --cache [^ ]*//' blog.service ;;
    *)
        echo "there is no mistake called $1; see tests/drill/setup.sh" >&2
        exit 2
        ;;
    esac
}

cd
"step_$1" "${@:2}"
