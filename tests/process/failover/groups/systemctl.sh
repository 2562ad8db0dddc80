#!/usr/bin/env bash
# Stands in for systemctl, for the units data.mount and app.service. Its files are in the working directory:
#   UNIT.state   the unit's ActiveState
#   UNIT.slow    while it exists, a start or a stop does not end
#   busy         while it exists, the first answer after each stop still shows its job
#   source       the arguments of mount, with the source last
#   silent       while it exists, no request gets an answer, and each adds a line to the file "unanswered"
#   looks        a line for each time that a standby asks whether a unit is active
#   events       a line for each start, stop and kill that has had an effect
set -euo pipefail

if [[ -e silent ]]; then
    echo "$1" >>unanswered
    exit 1
fi
unit=${*: -1}
state=$(<"$unit.state")

set_state() {
    echo "$1" >"$unit.$$"
    mv "$unit.$$" "$unit.state"
}

show() {
    printf '%s\n' "Id=$unit" "ActiveState=$state" LoadState=loaded FragmentPath=/etc/unit "DropInPaths=$PWD/guard"
    printf '%s\n' "ControlGroup=/$unit" TimeoutStopUSec=100ms
    if rm "$unit.queued" 2>/dev/null; then echo Job=7; fi
    if [[ $unit == *.mount ]]; then printf '%s\n' "Where=$PWD/data" "What=$(sed 's/.* //' source)"; fi
}

start() {
    [[ -e /run/keva-web/held ]] || return 0
    if [[ $unit == *.mount ]]; then xargs mount --target data <source; fi
    if [[ -e $unit.slow ]]; then set_state activating; else set_state active; fi
    echo "start $unit" >>events
}

stop() {
    if [[ -e busy ]]; then touch "$unit.queued"; fi
    [[ $state == active || $state == activating ]] || return 0
    if [[ -e /run/keva-web/held ]]; then echo 'the guards are open' >>events; fi
    if [[ $unit == *.mount ]]; then umount data || return 0; fi
    if [[ -e $unit.slow ]]; then set_state deactivating; else set_state inactive; fi
    echo "stop $unit" >>events
}

case $* in
show*) show ;;
'is-active --quiet'*)
    echo look >>looks
    grep -qx active ./*.state
    ;;
is-active*) cat ./*.state ;;
start*) start ;;
# As in a shutdown, a stop without this option waits for ever.
stop*ignore-dependencies*) stop ;;
kill*)
    set_state failed
    echo "kill $unit" >>events
    ;;
esac
