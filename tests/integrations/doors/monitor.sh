#!/usr/bin/env bash
# The monitor of src/help/monitoring.md mails when a state changes, and once a day while a problem lasts. The heartbeat of that
# page is sent only while all is well.
# shellcheck source=tests/integrations/doors/lib.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/lib.bash"

# The script gets a date from the file "today", and a keva that runs the file "meanwhile" after the first wait.
install_monitor() {
    excerpt monitor-crontab >crontab.txt
    # Cron would turn that character into a newline.
    fails grep % crontab.txt
    excerpt monitor-script | sed "s:/usr/bin/keva:keva:; s/in 10s 4m/in \$WAITS/" >monitor.sh
    printf '%s\n' '#!/bin/sh' 'cat today' | install -D /dev/stdin bin/date
    install /dev/stdin bin/keva <<END
#!/bin/sh
'$KEVA_BIN' "\$@"
code=\$?
if [ -e meanwhile ]; then mv meanwhile begun; sh begun; fi
exit \$code
END
    ln -s "$(command -v dash)" bin/sh
    echo 1 >today
}

next_day() { echo "$(($(<today) + 1))" >today; }

# run_as_cron LINE: runs the command of a crontab line, and writes the file "mail". WAITS replaces the script's two waits.
run_as_cron() {
    env -i HOME="$PWD" PATH="$PWD/bin:/usr/bin:/bin" WAITS="${WAITS:-1s 1s}" KEVA_ENDPOINT="$endpoints" \
        sh -c "$(cut -d ' ' -f 6- <<<"$1")" >mail 2>&1
}

# run_line COMMAND: runs the monitor's line for that command.
run_line() {
    local line
    line=$(grep " $1$" crontab.txt)
    run_as_cron "$line"
}

is_silent() {
    run_line "$1"
    diff /dev/null mail
}

# mails_once COMMAND PATTERN
mails_once() {
    run_line "$1"
    grep -Eq -- "$2" mail
    is_silent "$1"
}

# The waits end as soon as the command passes, so they can be long where it will.
patiently() { WAITS='4m 4m' "$@"; }

send_ping() { keva put "_services/$1/nightly" "$2"; }
shows() { [[ $(keva "$1" 2>&1) =~ $2 ]]; }

check_services() {
    mails_once services 'no service has reported'
    send_ping backup 26h
    patiently mails_once services 'backup +ok'
    send_ping cleanup 26h
    next_day
    patiently is_silent services

    # A problem that ends during the wait, as a reboot does.
    send_ping backup '26h 1'
    echo 'keva put _services/backup/nightly 26h --access-file root.access' >meanwhile
    WAITS='1s 4m' is_silent services

    # The age of this ping grows with each run.
    send_ping backup 1s
    wait_until shows services 'backup +late'
    mails_once services 'backup: no ping'
    next_day
    mails_once services 'backup: no ping'
    send_ping backup '26h 1'
    mails_once services 'backup +failed'

    # A second problem is mailed too, unless it ends during the wait.
    send_ping cleanup '26h 2'
    echo 'keva put _services/cleanup/nightly 26h --access-file root.access' >meanwhile
    is_silent services
    send_ping cleanup '26h 2'
    mails_once services 'cleanup: exit code 2'

    send_ping backup 26h
    send_ping cleanup 26h
    patiently mails_once services 'backup +ok'
}

# sends_heartbeat WAIT: runs the crontab line as cron would. Its receiver is a file.
sends_heartbeat() {
    local line
    line=$(excerpt heartbeat-crontab | sed "s/--wait 2m/--wait $1/g; s|URL|-o heartbeat file://$PWD/today|")
    rm -f heartbeat
    run_as_cron "$line" || true
    [[ -e heartbeat ]]
}

check_heartbeat() {
    sends_heartbeat 4m
    diff /dev/null mail
    send_ping backup '26h 1'
    fails sends_heartbeat 1s
    send_ping backup 26h
    sends_heartbeat 4m
}

# start_wrapper NUMBER: runs the service on the host of that number, and notes the process in the caller's "wrappers".
start_wrapper() {
    unshare --uts sh -c "hostname web$1; exec '$KEVA_BIN' lock web/lock --service web -- sleep 1d" 2>>commands.log &
    wrappers[$1]=$!
    wait_until shows services "web$1 +(active|ready)"
}

# Both standbys stop, one after the other. The service is degraded both times.
check_last_standby() {
    local number wrappers=()
    for number in 1 2 3; do start_wrapper "$number"; done
    # A standby counts only after its command has run there. The move ends the first wrapper.
    keva service move web web2 >>commands.log 2>&1
    wait "${wrappers[1]}" || true
    start_wrapper 1

    kill "${wrappers[3]}"
    wait_until shows services 'web +degraded +yes'
    mails_once services 'web3 is gone'
    kill "${wrappers[1]}"
    wait_until shows services 'web +degraded +no'
    mails_once services 'web1 is gone'

    kill "${wrappers[2]}"
    wait "${wrappers[@]}" || true
    keva rm --prefix _services/web/ >>commands.log 2>&1
    patiently mails_once services 'backup +ok'
}

check_refused_token() {
    keva access change monitor --read other/ --force >>commands.log 2>&1
    patiently mails_once services 'give the token --read _services/'
    keva access remove monitor >>commands.log 2>&1
    patiently mails_once status token
    rm monitor.access
    run_excerpt monitor-token >>commands.log 2>&1
    patiently mails_once status ^healthy
    patiently mails_once services 'backup +ok'
}

check_nodes() {
    crash_node 3
    wait_until shows status '^degraded.*host3 is down'
    mails_once status 'host3 is down'
    fails sends_heartbeat 1s

    crash_node 1
    crash_node 2
    mails_once status 'no node'
    mails_once services 'no node'
    # The message names the node that was tried last.
    endpoints=$NETWORK.2:8380 is_silent status
}

install_monitor
start_cluster
export KEVA_ACCESS_FILE=root.access
endpoints=$NETWORK.1:8380,$NETWORK.2:8380,$NETWORK.3:8380
run_excerpt monitor-token >>commands.log 2>&1
patiently is_silent status
check_services
check_heartbeat
# Only root can give a process another host name.
if $has_own_network; then check_last_standby; fi
check_refused_token
check_nodes
echo 'the monitor: it mails each change once, and a lasting problem once a day'
