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

write_names() {
    printf '%s\n' '127.0.0.1 localhost' '198.51.100.11 host1' '198.51.100.12 host2' '198.51.100.13 host3' \
        '192.0.2.14 monitor' >/etc/hosts
    : >/etc/resolv.conf
}

# Users and floating addresses are on eth0. The nodes talk over eth1.
write_network() {
    write_names
    # An "inet6" stanza would write kernel settings, which are read-only here.
    cat >/etc/network/interfaces <<TEXT
auto eth0 eth1
iface eth0 inet static
    address 192.0.2.1$1/24
    gateway 192.0.2.14
    up ip address replace 2001:db8::1$1/64 dev eth0 nodad
    up ip route replace default via 2001:db8::14
iface eth1 inet static
    address 198.51.100.1$1/24
TEXT
}

# write_unit PROGRAM UNIT
write_unit() {
    printf '[Service]\nExecStart=/usr/local/bin/%s\n[Install]\nWantedBy=multi-user.target\n' "$1" >"$UNITS/$2.service"
}

# What the host has before Keva. This step runs before the first boot.
step_image() {
    local program
    mkdir "/srv/$1"
    echo "$1" >/etc/hostname
    write_network "${1#host}"
    systemd-id128 new >/etc/machine-id
    # No updates and no disk maintenance.
    rm -f "$UNITS"/timers.target.wants/* "$UNITS"/*.wants/e2scrub* /etc/cron.{d,daily}/*

    for program in blog container packaged report responder worker; do
        install /srv/tests/drill/programs.py "/usr/local/bin/$program"
    done
    install /srv/tests/drill/starter.sh /usr/local/bin/starter
    printf '#!/bin/sh\ncat >>/srv/mail\n' >/usr/sbin/sendmail
    chmod +x /usr/sbin/sendmail
    write_unit packaged app
    write_unit responder responder
    systemctl enable responder
    # Only one scenario needs it.
    systemctl disable postgresql
    # Only the fourth host runs it.
    systemctl disable prometheus
    # The root is an overlay already, and Docker's networks would write kernel settings.
    mkdir -p /etc/docker
    echo '{"storage-driver": "vfs", "bridge": "none", "iptables": false, "ip-forward": false}' >/etc/docker/daemon.json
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

# The fourth host answers the firewall's check, and watches the services.
step_monitor() {
    write_names
    echo "127.0.0.1 $HOSTNAME" >>/etc/hosts
    dpkg-deb --fsys-tarfile /srv/keva_*.deb | tar -x -C / ./usr/bin/keva
    excerpt monitor-crontab >crontab.txt
    excerpt monitor-script >monitor.sh
    excerpt reboot-check >reboot-check.sh
    # See step_plant.
    if [[ -e no-patience ]]; then sed -i 's/ --wait [^ ]*//' monitor.sh; fi
    if [[ -e lax-reboot ]]; then sed -i 's/services --strict/services/' reboot-check.sh; fi
    mkdir -p /run/sshd
    run_excerpt firewall-monitor
    /usr/sbin/sshd
}

step_package() { dpkg --install /srv/keva_*.deb; }
step_secret() { run_excerpt production-secret; }
step_node() { run_excerpt production-service; }

step_tokens() {
    run_excerpt production-tokens
    # The copies of units report under names of their own.
    run_excerpt service-tokens 's:_services/address/:& --write _services/preferred/ --write _services/script/:
        s:_services/packaged/:& --write _services/database/:
        s:_services/report/:& --write _services/report-10s/:'
    run_excerpt monitor-token
    keva ca --secret-file keva.secret >keva.pem
    scp -p {monitor,root}.access keva.pem monitor:
    run_excerpt address-probe
    # The drill has written the first files.
    run_excerpt files-publish
    run_excerpt firewall-publish
    run_excerpt blog-publish
}

# What a user changes in the units, and two more addresses with keys of their own. README.md in this directory has the reasons.
step_units() {
    cd "$EXAMPLES"
    sed '/^ExecStart=/ { s:address/lock:address/preferred:; s/192.0.2.100/192.0.2.101 --prefer host1 --prefer-after 8s/ }' \
        floating-address.service >preferred-address.service
    sed -i "/^ExecStart=/ s|\$| --address 2001:db8::100 --check /srv/tests/drill/address-check.sh|" floating-address.service
    sed -i 's:address/lock:address/script:; s/192.0.2.100/192.0.2.102/' floating-address-script.service
    sed "s:packaged/lock:packaged/database:; s/NAME=app/NAME=postgresql@$(ls /etc/postgresql)-main/" packaged.service >database.service
    sed -i 's/--service address/--service preferred/' preferred-address.service
    sed -i 's/--service address/--service script/' floating-address-script.service
    sed -i 's/--service packaged/--service database/' database.service
    sed -i 's/ --access-file/ --ttl 12s&/; s/ -- / -- starter /' container.service packaged.service
    sed -i 's|IMAGE|--network none --uts host -v /usr:/usr:ro -v /srv:/srv drill /usr/local/bin/container|' container.service
    sed -i 's/fsS localhost/&:8080/' nginx-files.service
    sed -i 's/--check /--check-start 10s --check-for 1s &/' nginx-files.service firewall-files.service blog.service
    mkdir "$UNITS/nginx.service.d"
    printf '[Service]\nExecStartPre=-cp /etc/nginx/conf.d/site.conf /run/site-at-start\n' >"$UNITS/nginx.service.d/drill.conf"
}

step_services() {
    # The image has only links into /usr, which the container gets from its host.
    tar -C / -c bin lib lib64 --ignore-failed-read | docker import - drill
    run_excerpt address-install
    cp "$EXAMPLES/floating-address" /usr/local/sbin
    cp "$EXAMPLES"/{floating-address-script,preferred-address}.service "$UNITS"
    systemctl enable --now floating-address-script preferred-address
    run_excerpt worker-install
    run_excerpt container-install
    run_excerpt packaged-install
    run_excerpt report-install
    run_excerpt files-install
    run_excerpt firewall-install
    run_excerpt blog-install

    # A day is too long. Cron runs the line every minute, and a timer runs a copy every 10 seconds.
    local command
    command=$(sed -n 's/^0 3 \* \* \* root //p' /etc/cron.d/report | sed 's/ --every 1d/-10s --every 10s/; s/--service report/&-10s/')
    sed -i 's/^0 3 /* * /; s/--every 1d/--every 1m/' /etc/cron.d/report
    printf '[Service]\nUser=root\nEnvironment=PERIOD=10\nExecStart=%s\n' "$command" >"$UNITS/report.service"
    printf '[Timer]\nOnCalendar=*:*:0/10\nAccuracySec=1ms\n[Install]\nWantedBy=timers.target\n' >"$UNITS/report.timer"
    systemctl enable --now report.timer
}

# The help's steps for a packaged service again, under another name.
step_database() {
    local name
    name=$(sed -n 's/^Environment=NAME=//p' "$EXAMPLES/database.service")
    # As after the installation of its package.
    systemctl start postgresql
    run_excerpt packaged-install "s/\\bapp\\b/$name/; /packaged.access/!s/packaged/database/"
}

step_start_by_hand() { run_excerpt packaged-by-hand; }

# step_break_stop UNIT fails|hangs: the stop command does that until the step mend_stop.
step_break_stop() {
    local setting=/run/systemd/system/app.service.d/z-broken.conf
    mkdir -p "${setting%/*}"
    case $1-$2 in
    container-fails) mv /run/docker.sock /run/docker.sock.away ;;
    container-hangs) systemctl kill --kill-who=main --signal=STOP docker ;;
    packaged-fails) printf '[Unit]\nRefuseManualStop=yes\n' >"$setting" ;;
    packaged-hangs)
        printf '[Service]\nTimeoutStopSec=infinity\nExecStop=sh -c "while test -e %s; do sleep 0.1; done"\n' "$setting" >"$setting"
        ;;
    esac
    systemctl daemon-reload
}

step_mend_stop() {
    case $1-$2 in
    container-fails) mv /run/docker.sock.away /run/docker.sock ;;
    container-hangs) systemctl kill --kill-who=main --signal=CONT docker ;;
    packaged-*) rm /run/systemd/system/app.service.d/z-broken.conf ;;
    esac
    systemctl daemon-reload
}

# Mistakes that show that each check can fail. README.md in this directory has the command for each.
step_plant() {
    cd "$EXAMPLES"
    case $1 in
    address-per-host) sed -i "s:address/lock:&-$HOSTNAME:" floating-address.service ;;
    no-ipv6) sed -i 's/ --address 2001:db8::100//' floating-address.service ;;
    flush-own) sed -i '/^KillMode/i ExecStopPost=ip address flush dev eth0 to 2001:db8::100/32' floating-address.service ;;
    long-ttl) sed -i 's/ --access-file/ --ttl 6s&/' floating-address.service ;;
    no-release) sed -i '/^KillMode/a KillSignal=SIGKILL' floating-address.service ;;
    needs-own-node) sed -i '/^After=/a PartOf=keva.service' floating-address.service ;;
    no-check) sed -i 's/ --check .*//' floating-address.service ;;
    few-rights) sed -i '/^User=/a CapabilityBoundingSet=CAP_NET_ADMIN CAP_NET_RAW' floating-address.service ;;
    no-prefer) sed -i 's/ --prefer .*//' preferred-address.service ;;
    no-delay) sed -i 's/--prefer-after 8s/--prefer-after 1ms/' preferred-address.service ;;
    no-stop) sed -i "s/--stop '[^']*'//" container.service packaged.service ;;
    no-stop-post) sed -i /^ExecStopPost/d container.service packaged.service floating-address-script.service ;;
    no-condition) printf '[Unit]\nConditionPathExists=\n' | install -D -m 644 /dev/stdin "$UNITS/app.service.d/z.conf" ;;
    group-unit) sed -i 's/postgresql@.*/postgresql/' database.service ;;
    no-outer-shell) sed -i 's:-- sh -c .*:-- /usr/local/sbin/floating-address:' floating-address-script.service ;;
    two-workers) sed -i 's/--ttl/--slots 2 &/' worker.service ;;
    no-restart) sed -i /^Restart=/d worker.service ;;
    key-per-host) sed -i "s:report/runs:&-$HOSTNAME:" report.cron ;;
    wrong-token) sed -i s/report.access/blog.access/ report.cron ;;
    no-delete) sed -i 's/ --delete//' nginx-files.service ;;
    no-cache) sed -i 's/ --stale --cache [^ ]*//; s/--rollout//' blog.service ;;
    no-rollout) sed -i 's/--rollout//' nginx-files.service firewall-files.service blog.service ;;
    no-validate) sed -i "s/--validate '[^']*'//" nginx-files.service ;;
    no-health-check) sed -i "s/--check-start .* --check '[^']*'//" nginx-files.service blog.service ;;
    plain-reload) sed -i "s/-- reload-nginx/-- sh -c 'nginx -s reload || true'/" nginx-files.service ;;
    local-probe) sed -i "s/--check '[^']*'/--check 'nc -z localhost 22'/" firewall-files.service ;;
    after-nginx) sed -i 's/^Before=/After=/' nginx-files.service ;;
    no-files-restart) sed -i /^Restart=/d nginx-files.service ;;
    waits-for-network) sed -i '/^ExecStart=/i ExecStartPre=ssh -nT -i /etc/probe.key probe@monitor' firewall-files.service ;;
    hidden-failure) sed -i 's:/usr/local/bin/report:sh -c "& || true":' report.cron ;;
    noisy-job) sed -i 's:/usr/local/bin/report:env --debug &:' report.cron ;;
    no-patience | lax-reboot) touch "/srv/monitor/$1" ;;
    early-alert) sed -i '/ for: /d' /srv/scripts/package/alerts.yml ;;
    *)
        echo "there is no mistake called $1; see tests/drill/setup.sh" >&2
        exit 2
        ;;
    esac
}

if [[ ! -S /srv/observer ]]; then
    echo 'setup.sh changes the network and the firewall, so it runs only on a host of the drill; see scripts/drill.sh' >&2
    exit 2
fi
cd
"step_$1" "${@:2}"
