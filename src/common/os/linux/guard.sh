# shellcheck shell=sh disable=SC2154 # its caller sets parent, mark and rounds
# Kills all that ran under a lock when its input ends: see src/tools/process/guard.rs.
trap '' HUP INT QUIT TERM USR1 USR2

# Each line lists the parent's children.
while read -r line; do
    [ "$line" = off ] && exit
    # shellcheck disable=SC2086 # one argument for each process ID
    set -- $line
done

# The /proc of another namespace would name the wrong processes.
# shellcheck disable=SC3013 # dash, bash and BusyBox have -ef
cd /proc && [ self -ef $$ ] || exit

# The input ends a moment before the parent's children become orphans. If one is suspended by then, Linux sends SIGHUP
# to its group, and the descendants lose their parent. So this shell first waits to be an orphan itself.
tries=$rounds
while grep -q "^PPid:.$parent\$" $$/status && [ $((tries -= 1)) -ge 0 ]; do sleep 0.01; done

# A suspended process cannot fork. So the search is complete when a round finds nothing new.
kill -STOP "$@"
while [ $# != "$count" ] && [ $((rounds -= 1)) -ge 0 ]; do
    count=$#
    for file in $(IFS='|'; grep -lsE "^Max file locks +$mark |^PPid:.($*)\$" [0-9]*/limits [0-9]*/status); do
        pid=${file%/*}
        case " $* " in *" $pid "*) continue ;; esac
        kill -STOP "$pid"
        set -- "$@" "$pid"
    done
done
kill -KILL "$@"
