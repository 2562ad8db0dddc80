#!/usr/bin/env bash
# Stands in for sg_persist and its disk, with the output of sg3-utils 1.46. SESSION names the host as the disk sees it.
# Its files are in the working directory:
#   holder          the session that has the reservation
#   keys/SESSION    the key that a session has registered
#   capable         1 if the target has APTPL, or 0
#   persists        1 if the last registration has asked for APTPL
#   before-COMMAND  shell code that runs before that command
#   changes         a line for each command that could change something
set -euo pipefail

readonly CONFLICT=24
persists=0
for word in "$@"; do
    case $word in
    --param-rk=*) printf -v own_key %#x "0x${word#*=}" ;;
    --param-sark=*) printf -v other_key %#x "0x${word#*=}" ;;
    --param-aptpl) persists=1 ;;
    --out) echo "$*" >>changes ;;
    --no-inquiry | --readonly | --device=/dev/sdb | --prout-type=1) ;;
    --read-* | --report-capabilities | --register-ignore | --reserve | --preempt-abort | --clear) command=${word#--} ;;
    *) exit 1 ;;
    esac
done
[[ $* == *--readonly* ]]
# shellcheck source=/dev/null
if [[ -e before-$command ]]; then source "./before-$command"; fi
if [[ -v own_key ]] && ! grep -qsx "$own_key" "keys/$SESSION"; then exit $CONFLICT; fi
holder=$(<holder)

case $command in
read-reservation)
    if [[ -z $holder ]]; then
        echo '  PR generation=0x1, there is NO reservation held'
    else
        printf '  PR generation=0x1, Reservation follows:\n    Key=%s\n' "$(<"keys/$holder")"
    fi
    ;;
read-full-status)
    for file in keys/*; do
        printf '    Key=%s\n        iSCSI world wide unique port id: iqn.test:%s,i,0x00023d000001\n' "$(<"$file")" "${file#*/}"
    done
    ;;
report-capabilities)
    echo "  Persist Through Power Loss Capable(PTPL_C): $(<capable)"
    echo "  Persist Through Power Loss Active(PTPL_A): $(<persists)"
    ;;
register-ignore)
    echo "$other_key" >"keys/$SESSION"
    echo $persists >persists
    ;;
reserve)
    [[ -z $holder || $holder == "$SESSION" ]] || exit $CONFLICT
    echo "$SESSION" >holder
    ;;
preempt-abort)
    [[ $(<"keys/$holder") == "$other_key" ]] || exit $CONFLICT
    rm "keys/$holder"
    echo "$SESSION" >holder
    ;;
clear)
    rm keys/*
    : >holder
    ;;
esac
