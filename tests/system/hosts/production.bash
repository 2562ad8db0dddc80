# shellcheck shell=bash
# The steps of "keva help cluster" and of the pages that follow it, on bare hosts. Load it with `source`.
# shellcheck source=tests/system/hosts/lib.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/lib.bash"
# shellcheck source=tests/excerpts.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/../../excerpts.bash"
KEVA_BIN=$(realpath -- "${KEVA_BIN:?must name the program}")
PATH=${KEVA_BIN%/*}:$PATH

# hosts NAME_OF_HOST1: three hosts for nodes, and the hosts "app" and "monitor". Each resolves its own name as Debian does.
hosts() {
    local host other number=0
    for host in host1 host2 host3 app monitor; do
        number=$((number + 1))
        make_host "$host" "$number" "${host/host1/$1}"
        printf '%s\n' "127.0.1.1 ${host/host1/$1}" >>"$host/etc/hosts"
        for other in 1 2 3; do
            if [[ host$other != "${host/host1/$1}" ]]; then echo "$NETWORK.$other host$other" >>"$host/etc/hosts"; fi
        done
    done
}

# type_on HOST COMMANDS
type_on() { on "$1" bash -ec "$2"; }

# add_to_crontab HOST: takes the lines from standard input.
add_to_crontab() { sed "s:/usr/bin/keva:$KEVA_BIN:g" >>"$1/crontab"; }

# run_crontab HOST: runs each line once, and prints what cron would mail. Cron's PATH does not lead to the program.
run_crontab() {
    on "$1" env PATH=/usr/bin:/bin sh -c "$(sed -E 's/^([0-9*][^ ]* ){5}//; s/^[A-Z_]+=[^ ]*$/export &/' "$1/crontab")" 2>&1 || true
}

ask() { on host1 keva "$@" --access-file root.access; }
has_three_voters() { [[ $(ask status --strict | grep -c -E '(leader|follower) +voter') == 3 ]]; }

serve_application() {
    local commands
    commands=$(excerpt first-tokens)
    type_on host1 "$commands"
    ask access add web --write app/
    ask access add address --for lock
    cp host1/web.access app
    on app keva put app/colour blue --access-file web.access
    [[ $(on app curl -K web.access https://host1:8380/v1/storage/key/app/colour) == blue ]]
}

monitor_and_back_up() {
    local commands
    commands=$(excerpt monitor-token)
    type_on host1 "$commands"
    commands=$(excerpt backup-token)
    type_on host1 "$commands --access-file root.access"
    cp host1/{monitor,backup}.access monitor
    mkdir monitor/backups
    excerpt backup-crontab | add_to_crontab monitor
    # The waits are shorter, and the date is fixed, so that midnight causes no mail.
    excerpt monitor-script | sed "s:/usr/bin/keva:$KEVA_BIN:; s/in 10s 4m/in 1s 10s/; s/date +%F/echo today/" >monitor/monitor.sh
    excerpt monitor-crontab | add_to_crontab monitor
    excerpt backup-check-line | add_to_crontab host1
    [[ -z $(run_crontab monitor) ]]
}

# services_show PATTERN
services_show() {
    local line
    line=$(excerpt first-services)
    [[ $(type_on host1 "$line") =~ $1 ]]
}

three_nodes() {
    hosts host1
    start_three_nodes
}

# These hosts have neither SSH nor systemd. The drill has both.
start_three_nodes() {
    local host commands
    commands=$(excerpt first-secret | sed /package/d)
    type_on host1 "$commands"
    for host in host2 host3; do cp -p host1/keva.secret "$host"; done
    commands=$(excerpt more-nodes)
    for host in host1 host2 host3; do start_on "$host" sh -c "exec $commands"; done
    serve_application
    for host in host2 host3; do cp host1/{root,address}.access "$host"; done
}

# Prints the name of the host that answers at the floating address.
holder() { on app curl -sf --max-time 1 192.0.2.100/name; }
has_moved_from() { [[ $(holder) == @(host1|host2|host3) && $(holder) != "$1" ]]; }

float_address() {
    local line host
    line=$(excerpt address-install)
    # These hosts have no systemd, so they run the command of the unit.
    line=$(type_on host1 "${line#sudo } --check 'curl -sf localhost' --print" | sed -n 's:/etc/keva-::; s/^ExecStart=//p')
    for host in host1 host2 host3; do
        mkdir "$host/www"
        echo "$host" | tee "$host/www/name" >"$host/www/index.html"
        start_on "$host" busybox httpd -f -h www
        start_on "$host" sh -c "exec $line"
    done
    wait_until holder
    for host in host1 host2 host3; do wait_until services_show "$host +(active|ready)"; done
}
