# shellcheck shell=sh disable=SC2154 # its caller sets parent and rounds
# When its input ends, kills the processes of the last line, with their process groups and their descendants.
trap '' HUP INT QUIT TERM USR1 USR2

while read -r line; do
    [ "$line" = off ] && exit
    # shellcheck disable=SC2086 # one argument for each process ID
    set -- $line
done
[ $# != 0 ] || exit

# The input ends a moment before the parent's children become orphans. If one is suspended by then, the system sends
# SIGHUP to its group, and the descendants lose their parent. So this shell first waits to be an orphan itself.
tries=$rounds
while [ "$(ps -o ppid= -p $$ | tr -d ' ')" = "$parent" ] && [ $((tries -= 1)) -ge 0 ]; do sleep 0.01; done

# A suspended process cannot fork. So the search is complete when a round finds nothing new.
kill -s STOP "$@"
while [ $# != "$count" ] && [ $((rounds -= 1)) -ge 0 ]; do
    count=$#
    for pid in $(ps -A -o pid= -o ppid= -o pgid= | awk -v found=" $* " '
        !index(found, " " $1 " ") && (index(found, " " $2 " ") || index(found, " " $3 " ")) { print $1 }'); do
        kill -s STOP "$pid"
        set -- "$@" "$pid"
    done
done

# The groups are named too, because a sandbox may have no ps.
for pid in "$@"; do kill -s KILL -- "$pid" "-$pid"; done
