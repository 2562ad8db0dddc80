#!/usr/bin/env bash
# nginx and HAProxy in front of the nodes, as src/help/api.md says, leave a node that is cut off. It needs root.
# shellcheck source=tests/integrations/doors/lib.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/lib.bash"
"$EXCERPTS_ROOT/tests/harness/require_own_network.sh"

readonly NGINX=https://$NETWORK.9:443 HAPROXY=http://$NETWORK.10:8380 KEY=v1/storage/key

# The group of a node marks its packets.
start_node() {
    setpriv --regid "6000$1" --clear-groups "$KEVA_BIN" --config-file keva.toml --node-identity "host$1" \
        --working-directory "host$1" --host-names keva.example.com >>"host$1.log" 2>&1 &
    pids[$1]=$!
}

start_nginx() {
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=proxy -keyout keva.example.com.key \
        -addext "subjectAltName=IP:$NETWORK.9" -out keva.example.com.pem 2>>commands.log
    excerpt nginx-in-front | sed -E "$OWN_ADDRESSES; s|/etc/nginx|$SCRATCH|" >site.conf
    cat >nginx.conf <<END
pid nginx.pid;
worker_processes 2;
events {}
http {
    access_log off;
    add_header Attempts \$upstream_status always;
    $(printf '%s_temp_path temp; ' client_body proxy fastcgi uwsgi scgi)
    include site.conf;
}
END
    nginx -p "$SCRATCH" -c nginx.conf -e error.log -g 'daemon off;' >nginx.log 2>&1 &
    wait_until has_attempts 200 readyz
}

start_haproxy() {
    printf '%s\n' 'frontend site' 'mode http' 'timeout client 6m' "bind $NETWORK.10:8380" 'default_backend keva' >haproxy.cfg
    excerpt haproxy-in-front | sed -E "$OWN_ADDRESSES; s|/etc/haproxy|$SCRATCH|" >>haproxy.cfg
    haproxy -db -f haproxy.cfg >haproxy.log 2>&1 &
    wait_until ask --fail "$HAPROXY/readyz"
}

ask() { curl -sS --max-time "$PATIENCE" --cacert keva.example.com.pem -H "Authorization: Bearer $token" "$@"; }
# header NAME URL [OPTION...]
header() { ask -o /dev/null -w "%header{$1}\n" "${@:2}"; }
# has_attempts STATUSES PATH [OPTION...]: the nodes that nginx has tried gave these statuses.
has_attempts() { [[ $(header attempts "$NGINX/$2" "${@:3}") == "$1" ]]; }
status_over_http10() { ask --http1.0 --no-alpn -o /dev/null -w '%{http_code}' "$1"; }
# thrice COMMAND...: the different lines that it prints.
thrice() { for _ in 1 2 3; do "$@"; done | sort -u; }
is_refusing() { [[ $(curl -s -o /dev/null -w '%{http_code}' "http://$NETWORK.$1:8380/readyz") == 503 ]]; }

cut_off() {
    nft -f - <<END
table ip cut {
    chain out {
        type filter hook output priority 0
        meta skgid 6000$1 tcp sport 8370 drop
        meta skgid 6000$1 tcp dport 8370 drop
        ip daddr $NETWORK.$1 tcp dport 8370 drop
    }
}
END
    wait_until is_refusing "$1"
}

start_cluster
token=$(keva access show root.access --token)
keva access show root.access --ca >keva-ca.pem
start_nginx
start_haproxy

has_attempts 200 "$KEY/a%2F%2Fb?if_absent&wait=1m" -X PUT -d value -H 'Keva-Waiter: a 1m'
[[ $(keva get a//b --access-file root.access) == value ]]
has_attempts 503 'v1/services?strict'
# Over HTTP/1.0, a stream that is cut would look complete. Health checks may still use that version.
for path in v1/storage/keys v1/snapshot; do
    has_attempts 200 "$path"
    [[ $(status_over_http10 "$NGINX/$path") == 505 ]]
done
[[ $(status_over_http10 "$NGINX/readyz") == 200 ]]
[[ $(status_over_http10 "$HAPROXY/v1/storage/keys?limit=all") == 400 ]]
node=$(thrice header keva-node "$NGINX/readyz" -H 'Keva-Waiter: a')
[[ $node == host? ]]

cut_off "${node#host}"
keva put ready yes --access-file root.access
# nginx repeats no POST, and the client's own retry reaches another node. No other request has shown the failure yet.
[[ $(thrice header attempts "$NGINX/$KEY/count?add=1" -X POST) == $'200\n503' ]]
[[ $(keva get count --access-file root.access) == 2 ]]
# An EventSource gets no 503, so only its own retry helps.
[[ $(thrice header keva-node "$NGINX/$KEY/count?watch" --head -H 'Accept: text/event-stream') != "$node" ]]
[[ $(thrice header attempts "$NGINX/$KEY/count") == $'200\n503, 200' ]]
# The write of a waiter can get 504 each time, so its heartbeat must show the failure.
has_attempts '503, 200' readyz -H 'Keva-Waiter: a'
nft delete table ip cut
wait_for_nodes

node=$(header keva-node "$HAPROXY/readyz")
cut_off "${node#host}"
wait_until ask --fail "$HAPROXY/$KEY/ready" -d again

# Stale reads work even after all nodes have failed.
for number in 1 2 3; do cut_off "$number"; done
[[ $(thrice header attempts "$NGINX/$KEY/count?timeout=100ms") == '503, 503, 503' ]]
has_attempts 200 "$KEY/a%2F%2Fb?consistency=stale"
echo 'nginx and HAProxy: leave a node that is cut off'
