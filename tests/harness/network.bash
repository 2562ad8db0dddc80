# shellcheck shell=bash
# Bare hosts on a private network, made of namespaces. Load it with `source`. It needs root and iproute2.
# shellcheck source=tests/harness/commands.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/commands.bash"

HARNESS=$(realpath -- "$(dirname -- "${BASH_SOURCE[0]}")")
# Host N has the address $NETWORK.N. The name server of all hosts is host 53, if a test makes one.
readonly NETWORK=192.0.2
# By host: the process that holds its namespaces.
declare -A holders=()

# Makes the switch "lan", to which all hosts are connected.
make_network() {
    "$HARNESS/require_own_network.sh" || exit
    # Without an address of its own, a bridge can change it for each new port.
    ip link add lan address 02:00:00:00:00:fe up type bridge
}

# make_host HOST NUMBER [HOSTNAME]: its home is the directory HOST. Write to HOST/etc/hosts in place to change its /etc/hosts.
make_host() {
    local host=$1 holder
    mkdir -p -- "$host/etc"
    echo '127.0.0.1 localhost' >"$host/etc/hosts"
    echo "nameserver $NETWORK.53" >"$host/etc/resolv.conf"
    printf '%s\n' 'passwd: files' 'group: files' 'hosts: files dns' >"$host/etc/nsswitch.conf"
    # shellcheck disable=SC2016
    read -r holder < <(exec unshare --net --uts --mount sh -ec '
        cd -- "$1"
        hostname "$2"
        for file in etc/*; do mount --bind "$file" "/$file"; done
        echo $$
        exec sleep infinity' - "$host" "${3:-$host}")
    holders[$host]=$holder
    ip link add "$host" up master lan type veth peer name eth0 netns "$holder"
    on "$host" sh -ec "ip link set lo up; ip address add $NETWORK.$2/24 dev eth0; ip link set eth0 up"
}

# remove_host HOST: removes its address and its mounts. Its home stays, and make_host may use it again.
remove_host() {
    ip link delete "$1"
    kill "${holders[$1]}"
}

# on HOST COMMAND...: runs the command in the host's home, without the caller's variables.
on() {
    nsenter --target "${holders[$1]}" --net --uts --mount --wd env -i PATH="$PATH" HOME="$PWD/$1" "${@:2}"
}

# start_on HOST COMMAND...: runs the command in the background, with its output in HOST/log.
start_on() {
    rm -f -- "$1/pid"
    # Its exit code is no failure of the test.
    # shellcheck disable=SC2016
    { on "$1" sh -c 'echo $$ >pid; exec "$@" >>log 2>&1' - "${@:2}" || true; } 2>/dev/null &
    # Otherwise it could overwrite the ID of a later program.
    wait_until test -s "$1/pid"
}

# stop_on HOST [SIGNAL]: ends what start_on has started last.
stop_on() {
    local pid
    pid=$(<"$1/pid")
    kill -s "${2:-TERM}" "$pid"
    wait_until test ! -e "/proc/$pid"
}

# Connects or disconnects the cable of a host.
plug() { ip link set "$1" master lan; }
unplug() { ip link set "$1" nomaster; }
