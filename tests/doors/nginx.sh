#!/usr/bin/env bash
# The upstreams of nginx follow three web servers, as src/help/integrations.md says.
# shellcheck source=tests/doors/lib.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/lib.bash"

start_web_server() {
    local command
    command=$(excerpt nginx-web-server | sed "s/host1/host$1/; s/192.0.2.11/$NETWORK.$1/g")
    mkdir "www$1"
    echo "$1" >"www$1/index.html"
    NUMBER=$1 ADDRESS=$NETWORK.$1 setsid sh -c "exec $command" >>web.log 2>&1 &
    holders[$1]=$!
}

start_nginx() {
    mkdir -p nginx/conf.d
    echo 'upstream web { server 127.0.0.1:1 down; }' >nginx/conf.d/web.conf
    cat >nginx/nginx.conf <<END
pid nginx.pid;
events {}
http {
    access_log off;
    $(printf '%s_temp_path temp; ' client_body proxy fastcgi uwsgi scgi)
    include conf.d/*.conf;
    server { listen $NETWORK.9:8080; location / { proxy_pass http://web; } }
}
END
    nginx -g 'daemon off;' >nginx.log 2>&1 &
    wait_until test -s nginx/nginx.pid
}

has_upstreams() { [[ $(grep -F "$NETWORK" nginx/conf.d/web.conf | sed -E 's/.*\.([0-9]):.*/\1/' | xargs) == "$1" ]]; }
answers() { [[ $(for _ in 1 2 3 4 5 6; do curl -sS --max-time 1 "http://$NETWORK.9:8080/"; done | sort -u | xargs) == "$1" ]]; }
expect_servers() { wait_until has_upstreams "$1" && wait_until answers "$1"; }

mkdir bin
ln -s "$KEVA_BIN" bin/keva
printf '#!/bin/sh\nexec %s -p %s/nginx -c nginx.conf -e error.log "$@"\n' "$(command -v nginx)" "$SCRATCH" >bin/nginx
cat >web-server <<'END'
#!/bin/sh
echo $$ >"web$NUMBER.pid"
exec python3 -m http.server --bind "$ADDRESS" --directory "www$NUMBER" 8080
END
chmod +x bin/nginx web-server
PATH=$SCRATCH/bin:$PATH
hash -r
export KEVA_ENDPOINT=$NETWORK.1:8380,$NETWORK.2:8380,$NETWORK.3:8380

start_cluster
export KEVA_ACCESS_FILE=$SCRATCH/root.access
start_nginx
excerpt nginx-proxy | sed -e "s|/etc/nginx|$SCRATCH/nginx|g" -e '$s/^/exec /' >proxy.sh
sh proxy.sh >proxy.log 2>&1 &
holders=()
for number in 1 2 3; do start_web_server "$number"; done
expect_servers '1 2 3'

keva put web/text $'192.0.2.1:80; }\nserver { listen 1'
keva put web/port 192.0.2.1:80800
keva put web/address 192.0.2.311:80
crash "${holders[1]}"
kill -KILL "$(<web1.pid)"
expect_servers '2 3'

kill -STOP "$(<web2.pid)"
expect_servers 3
kill -CONT "$(<web2.pid)"
expect_servers '2 3'
if grep 'the command failed' proxy.log; then exit 1; fi
echo 'nginx: follows the servers that are healthy'
