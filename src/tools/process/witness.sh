# shellcheck shell=sh
# Prints one byte for each event: 0 for a line of input, or the number of a signal. SIGCHLD wakes the parent: see witness.rs.
# Only the subshell counts, because `pkill -P` signals the parent's children, but not theirs.
# SIGUSR1 is 10 on Linux, and 30 on macOS.
trap : HUP INT QUIT TERM USR1 USR2
while :; do
    (trap 'exit 131' QUIT; read -r _)
    case $? in
    0) printf '\000'; continue ;;
    129) printf '\001' ;;
    130) printf '\002' ;;
    131) printf '\003' ;;
    138 | 158) printf '\012' ;;
    143) printf '\017' ;;
    1??) ;;
    *) exit ;;
    esac
    kill -CHLD "$PPID"
done
