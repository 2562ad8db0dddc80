#!/usr/bin/env bash
# Follows the manual with the operator's own certificates, on bare hosts. `scripts/check.sh hosts` runs this.
# Usage: KEVA_BIN=PROGRAM tests/system/hosts/own_certificate.sh [CASE...]
set -eEuo pipefail
# shellcheck source=tests/system/hosts/production.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/production.bash"

readonly NEW_KEY=(-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes)
readonly PACKAGES=$EXCERPTS_ROOT/src/packages
readonly SYSTEM_AUTHORITIES=/etc/ssl/certs/ca-certificates.crt

# Makes the hosts, and a CA that their systems trust. On a host with keva.toml, each keva command reads that file.
hosts_with_authority() {
    local host line
    hosts host1
    openssl req -x509 "${NEW_KEY[@]}" -keyout ca.key -out ca.pem -subj /CN=Office -days 900 -addext keyUsage=keyCertSign
    for host in host1 host2 host3 app monitor; do
        type_on "$host" "mount -t tmpfs none /etc/ssl; install -D ../ca.pem $SYSTEM_AUTHORITIES"
    done

    line=$(excerpt certificate-variable)
    printf '%s\n' '#!/bin/sh' "if [ -f keva.toml ]; then $line; fi" "exec '$KEVA_BIN' \"\$@\"" | install -D /dev/stdin bin/keva
    PATH=$PWD/bin:$PATH
}

# issue HOST NAMES [DAYS]: gives the host a certificate, and the keva.toml that names it. With 0 days, it lasts a second.
issue() {
    openssl req "${NEW_KEY[@]}" -keyout "$1/key.pem" -subj /CN=Node |
        openssl x509 -req -CA ca.pem -CAkey ca.key -days "${3:-90}" -extfile <(echo "subjectAltName=$2") -out "$1/fullchain.pem"
    excerpt certificate-settings >"$1/keva.toml"
}

start_node() {
    local line
    line=$(excerpt more-nodes)
    start_on "$1" sh -c "exec $line"
}

restart_node() {
    stop_on "$1"
    start_node "$1"
}

# Writes all packets between the hosts to the file "packets".
record_packets() {
    python3 -c '
import socket
ALL_PROTOCOLS, SO_RCVBUFFORCE = 3, 33
tap = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(ALL_PROTOCOLS))
tap.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, 64 << 20)
with open("packets", "wb", buffering=0) as packets:
    while True:
        packets.write(tap.recv(1 << 17))' &
    wait_until test -e packets
}

# A last token is sent unencrypted on purpose. It shows that the record is complete, and that the search finds a token.
no_token_was_readable() {
    local found
    on app curl -s --oauth2-bearer on-purpose http://host2:8380/v1/whoami
    wait_until grep -q on-purpose packets
    found=$(LC_ALL=C grep -aoiE '(Bearer|Basic) [[:graph:]]+' packets | sort -u)
    echo "readable: $found"
    [[ $found == 'Bearer on-purpose' ]]
}

# all_clients_work HOST: the application has only its access file. curl asks this host, and names no scheme.
all_clients_work() {
    local run=(on app env KEVA_ACCESS_FILE=web.access)
    cp host1/web.access app
    mkdir -p app/node_modules
    cp -rT "$PACKAGES/python/keva" app/keva
    cp -rT "$PACKAGES/node" app/node_modules/keva-client
    excerpt python-hello >app/hello.py
    excerpt javascript-hello >app/hello.mjs

    "${run[@]}" keva put app/colour green
    [[ $(on app curl -sS -K web.access "$1:8380/v1/storage/key/app/colour") == green ]]
    [[ $("${run[@]}" SSL_CERT_FILE=../ca.pem python3 hello.py) == 'app/flags/checkout new' ]]
    [[ $("${run[@]}" NODE_EXTRA_CA_CERTS=../ca.pem node hello.mjs) == 'app/flags/checkout new' ]]
}

# update_files NAME...
update_files() {
    local line name
    line=$(excerpt certificate-update)
    for name; do type_on host1 "${line/NAME/$name}"; done
}

spread_secret() {
    local host
    for host in host2 host3; do cp host1/keva.secret "$host"; done
    for host in host1 host2 host3; do
        restart_node "$host"
        on app keva status --strict --wait 2m --access-file web.access
    done
    update_files root web address monitor backup
    cp host1/{monitor,backup}.access monitor
}

rotate_secret() {
    local line
    line=$(excerpt add-secret)
    type_on host1 "${line#$ }"
    spread_secret
    line=$(excerpt drop-secret)
    type_on host1 "${line#$ }"
    spread_secret
}

# leader_is_asked_after HOST
leader_is_asked_after() {
    local status
    status=$(on app keva status --access-file web.access --endpoint "$1")
    [[ $status =~ leader:\ (host.) && $status == *"seen by: ${BASH_REMATCH[1]}"* ]]
}

monitor_mails() { [[ $(run_crontab monitor) == *"$1"* ]]; }

case_production_with_only_names() {
    local host
    hosts_with_authority
    for host in host1 host2 host3; do issue "$host" "DNS:$host"; done
    record_packets
    start_three_nodes
    all_clients_work host1
    monitor_and_back_up
    for host in host1 host2 host3; do wait_until leader_is_asked_after "$host"; done
    [[ $(on app curl -sS -K ../host1/root.access 'host2:8380/v1/access?file' | grep keva-nodes) == *host3:8380* ]]
    ask bench --seconds 1 >rates
    [[ $(grep -c " 0 errors" rates) == 2 ]]

    rotate_secret
    all_clients_work host1
    [[ -z $(run_crontab monitor) ]]

    issue host1 DNS:host1 0
    restart_node host1
    wait_until monitor_mails 'the certificate at host1:8380 has expired'
    all_clients_work host2
    stop_on host1
    all_clients_work host2
    issue host1 DNS:host1
    start_node host1
    wait_until has_three_voters
    monitor_mails healthy:
    [[ -z $(run_crontab monitor) ]]

    float_address
    no_token_was_readable
}

# issue_expiring HOST DAYS: like issue, but the certificate is years old. Only `openssl ca` can set the start.
issue_expiring() {
    printf '%s\n' '[old]' database=issued serial=serial new_certs_dir=. default_md=sha256 policy=names '[names]' CN=supplied >ca.conf
    : >issued
    openssl req "${NEW_KEY[@]}" -keyout "$1/key.pem" -subj /CN=Node -out request.pem
    openssl ca -batch -notext -config ca.conf -name old -rand_serial -cert ca.pem -keyfile ca.key -in request.pem \
        -startdate 20200101000000Z -days "$2" -extfile <(echo "subjectAltName=DNS:$1") -out "$1/fullchain.pem"
}

case_a_certificate_expires_soon() {
    local host
    hosts_with_authority
    for host in host1 host2 host3; do issue "$host" "DNS:$host"; done
    start_three_nodes
    monitor_and_back_up

    issue_expiring host1 5
    restart_node host1
    wait_until has_three_voters
    monitor_mails 'the certificate at host1:8380 expires in'

    # Less time is left, but the state is the same.
    issue_expiring host1 1
    restart_node host1
    wait_until has_three_voters
    [[ -z $(run_crontab monitor) ]]

    # The last mail was sent on another day.
    sed -i s/today/yesterday/ monitor/monitor.sh.status
    monitor_mails 'the certificate at host1:8380 expires in'
}

# The nodes know each other by short names, which no public CA certifies.
case_a_cluster_gets_a_wildcard() {
    local number listed
    hosts_with_authority
    start_three_nodes
    for number in 1 2 3; do
        echo "$NETWORK.$number host$number.keva.example" | tee -a {host1,app}/etc/hosts
        issue "host$number" 'DNS:*.keva.example'
        restart_node "host$number"
    done
    [[ $(update_files web 2>&1) == *'again with --endpoint'* ]]

    on host1 keva access add root --secret-file keva.secret --endpoint "$(echo {host1,host2,host3,typo}.keva.example | tr ' ' ,)" 2>warnings
    [[ $(grep 'does not get' warnings) == *typo.keva.example* ]]
    listed=$(ask access show --nodes)
    [[ $listed == host1.keva.example:8380,host2.keva.example:8380,host3.keva.example:8380,* && $listed != *typo* ]]
    update_files root
    [[ $(ask access show --nodes) == "$listed" ]]
    ask access add web
    [[ $(ask status --strict --wait 2m) != *certificate* ]]
    stop_on host1
    all_clients_work host2.keva.example

    # The same CA has certified another server, which must get no token.
    issue host1 DNS:other.example
    start_node host1
    wait_until has_three_voters
    [[ $(ask status --strict --wait 2m) == *'host1.keva.example:8380 is for another name'* ]]
    [[ $(ask status --endpoint "$NETWORK.1" 2>&1 || true) == *'not valid for name'* ]]
}

case_only_addresses() {
    local number
    hosts_with_authority
    on host1 keva secret keva.secret
    cp host1/keva.secret host2
    cp host1/keva.secret host3
    for number in 1 2 3; do
        issue "host$number" "IP:$NETWORK.$number"
        start_node "host$number"
    done
    on host1 keva access add web --write app/ --secret-file keva.secret --endpoint "$NETWORK.1"
    all_clients_work "$NETWORK.1"
    [[ $(on app keva status --strict --wait 2m --access-file web.access) != *certificate* ]]
}

case_authorities_outside_debian() {
    local file
    hosts_with_authority
    issue host1 DNS:host1
    type_on host1 'keva secret keva.secret; keva init'
    start_on host1 keva --join host1 --secret-file keva.secret
    for file in "$SYSTEM_AUTHORITIES" /etc/ssl/ca-bundle.pem /etc/ssl/cert.pem; do
        type_on host1 "mount -t tmpfs none /etc/ssl; install -D ../ca.pem $file"
        on host1 keva access list --secret-file keva.secret --endpoint host1
    done
}

run_cases "$@"
