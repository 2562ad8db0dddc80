#!/usr/bin/env bash
# dnsmasq answers with the addresses of the servers that are running, as src/help/integrations.md says.
# shellcheck source=tests/integrations/doors/lib.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/lib.bash"

start_server() {
    local command
    command=$(excerpt dnsmasq-server | sed "s/host1/host$1/; s/192.0.2.11/192.0.2.1$1/")
    KEVA_ACCESS_FILE=server.access sh -c "exec $command" >>servers.log 2>&1 &
    holders[$1]=$!
}

stop_server() {
    kill -TERM "${holders[$1]}"
    wait "${holders[$1]}" || true
}

# follow COMMAND: runs a pull.
follow() {
    KEVA_ACCESS_FILE=names.access sh -c "exec $1" >pull.log 2>&1 &
    puller=$!
}

look_up() { busybox nslookup -type=a web.home.arpa "$NETWORK.9:5300" || true; }
resolves_to() { [[ $(look_up | sed -n 's/^Address: 192\.0\.2\.//p' | sort | xargs) == "$1" ]]; }
is_unknown() { [[ $(look_up) == *NXDOMAIN* ]]; }

install_keva
# It runs until its holder stops it, or is gone.
cat >web-server <<'END'
#!/bin/sh
exec tail --pid "$PPID" -f /dev/null
END
chmod +x web-server
start_cluster
add_token server --write dns/
add_token names --read dns/
holders=()

commands=$(excerpt dnsmasq-names | sed "s|/var/lib/|$SCRATCH/|g")
# It asks no other name server, and reads no file of this machine.
options="--no-daemon --conf-file=/dev/null --no-resolv --no-hosts --bind-interfaces --listen-address=$NETWORK.9 --port=5300"
(umask 022 && eval "$(sed -n "s|&& dnsmasq|\\&\\& as_daemon dnsmasq $options|p" <<<"$commands")") >dnsmasq.log 2>&1 &
wait_until is_unknown
pull=$(grep '^keva pull' <<<"$commands")
follow "$pull"

start_server 1
start_server 2
wait_until resolves_to '11 12'
stop_server 1
wait_until resolves_to 12
stop_server 2
wait_until is_unknown

# The directory is empty, and the pull starts again, as after a reboot.
crash "$puller"
follow "$pull"
start_server 1
wait_until resolves_to 11
stop_server 1
wait_until is_unknown

# Without --allow-empty, the last address stays.
crash "$puller"
start_server 3
wait_until keva get dns/host3 --access-file names.access
follow "${pull/ --allow-empty/}"
wait_until resolves_to 13
stop_server 3
wait_until grep 'not current' pull.log
resolves_to 13
echo 'dnsmasq: follows the servers that are running, down to none'
