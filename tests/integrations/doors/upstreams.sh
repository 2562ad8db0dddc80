#!/usr/bin/env bash
# nginx and HAProxy follow three web servers through their templates, as src/help/integrations.md says.
# shellcheck source=tests/integrations/doors/lib.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/lib.bash"

start_web_server() {
    local address=$NETWORK.$1:8080 hold
    mkdir "www$1"
    echo "$1" >"www$1/index.html"
    hold=$(excerpt checked-server | sed -E "s/host1/host$1/; s/192.0.2.7:80|localhost/$address/g; s/ -- .*//")
    NUMBER=$1 ADDRESS=$NETWORK.$1 setsid sh -c "exec $hold --ttl 5s -- ./web-server" >>web.log 2>&1 &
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

start_haproxy() {
    mkdir -p haproxy/conf.d
    echo 'backend web' >haproxy/conf.d/web.cfg
    cat >haproxy/haproxy.cfg <<END
defaults
  mode http
$(printf '  timeout %s 1s\n' connect client server)
frontend site
  bind $NETWORK.10:8080
  default_backend web
END
    haproxy -W -db -f haproxy/haproxy.cfg -f haproxy/conf.d >haproxy.log 2>&1 &
    # As its unit does.
    printf '#!/bin/sh\nkill -USR2 %s\n' "$!" >bin/systemctl
    chmod +x bin/systemctl
    wait_until has_status 10 503
}

# follow NAME COMMAND: runs the help's pull, with its paths in this directory.
follow() {
    sed -E -e "s|/etc/(keva/)?|$SCRATCH/|g" -e '1s/^/exec /' <<<"$2" >"follow-$1.sh"
    sh "follow-$1.sh" >"follow-$1.log" 2>&1 &
}

has_servers() { [[ $(grep -F "$NETWORK" "$1" | sed -E 's/.*\.([0-9]):.*/\1/' | xargs) == "$2" ]]; }
answers() { [[ $(for _ in 1 2 3 4 5 6; do curl -sS --max-time 1 "http://$NETWORK.$1:8080/"; done | sort -u | xargs) == "$2" ]]; }
has_status() { [[ $(curl -s --max-time 1 -o /dev/null -w '%{http_code}' "http://$NETWORK.$1:8080/") == "$2" ]]; }

expect_files() {
    wait_until has_servers nginx/conf.d/web.conf "$1"
    wait_until has_servers haproxy/conf.d/web.cfg "$1"
}

expect_servers() {
    expect_files "$1"
    wait_until answers 9 "$1"
    wait_until answers 10 "$1"
}

install_keva
printf '#!/bin/sh\nexec %s -p %s/nginx -c nginx.conf -e error.log "$@"\n' "$(command -v nginx)" "$SCRATCH" >bin/nginx
printf '#!/bin/sh\nexec sh %s/scripts/package/reload-nginx nginx/nginx.pid nginx/error.log\n' "$EXCERPTS_ROOT" >bin/reload-nginx
cat >web-server <<'END'
#!/bin/sh
echo $$ >"web$NUMBER.pid"
exec python3 -m http.server --bind "$ADDRESS" --directory "www$NUMBER" 8080
END
chmod +x bin/nginx bin/reload-nginx web-server
hash -r

start_cluster
export KEVA_ACCESS_FILE=$SCRATCH/root.access
start_nginx
start_haproxy
excerpt nginx-template >web.conf.j2
excerpt haproxy-template >web.cfg.j2
command=$(excerpt nginx-proxy)
follow nginx "$command"
command=$(excerpt haproxy-proxy)
follow haproxy "$command"
holders=()
for number in 1 2 3; do start_web_server "$number"; done
expect_servers '1 2 3'

keva put web/text $'192.0.2.1:80; }\nserver { listen 1'
keva put web/zone '[fe80::1%1]:80'
keva put web/port 192.0.2.1:80800
keva put web/address 192.0.2.311:80
crash "${holders[1]}"
kill -KILL "$(<web1.pid)"
expect_servers '2 3'

kill -STOP "$(<web2.pid)"
expect_servers 3
kill -CONT "$(<web2.pid)"
expect_servers '2 3'

for key in text zone port address; do keva rm "web/$key"; done
kill -TERM "${holders[2]}" "${holders[3]}"
expect_files ''
wait_until has_status 9 502
wait_until has_status 10 503
if grep -e failed -e 'not current' follow-*.log; then exit 1; fi
echo 'nginx and HAProxy: follow the servers that are healthy, down to none'
