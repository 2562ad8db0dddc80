# shellcheck shell=sh
# The functions that the rows of the tables use.

umask 022
PATH=$PATH:/usr/sbin

# Creates files with the content "mine".
files() {
    for file; do
        mkdir -p "$(dirname "$file")"
        printf mine > "$file"
    done
}

# Whether a file still has that content.
intact() { test "$(cat "$1")" = mine; }

has() { test "$(keva get "$1")" = "$2"; }
absent() { test "$(keva get "$1" --default absent)" = absent; }

# Takes a lock with the value that the recipe for curl gives it.
curl_lock() { keva put "$1" "host1:$$:$(tr -d - < /proc/sys/kernel/random/uuid)" --if-absent --ttl 1h; }

# Creates the directory of a stopped node.
node() {
    keva backup saved
    keva restore saved --working-directory "$1" --node-identity host1
}

# Runs keva with ./jail as its root directory. Nothing of the host is mounted there, so a broken guard can
# delete only copies. Every row that aims at a directory of the system must use this.
jailed() {
    mkdir -p jail
    test -e jail/keva || ln "$KEVA" jail/keva 2> /dev/null || cp "$KEVA" jail/keva
    ldd "$KEVA" 2> /dev/null | grep -o '/[^ ]*' | xargs -r cp -L --parents -t jail
    KEVA_ACCESS_FILE='' unshare -Ur chroot jail /keva "$@"
}

# Runs keva while $1 is mounted on $2.
mounted() {
    # shellcheck disable=SC2016
    unshare -Urm sh -ec 'mount --bind "$1" "$2"; shift 2; exec "$KEVA" "$@"' - "$@"
}

# Runs keva without the privileges of root.
unprivileged() { unshare -U "$KEVA" "$@"; }

# Runs keva in an empty network, where a broken guard can add no address. Every row with --address must use this.
offline() { unshare -Urn "$KEVA" "$@"; }

# Prints how many requests of this keva command succeed.
requests() {
    before=$(successes)
    keva "$@" > /dev/null
    # The first request for the metrics counts too.
    echo $(($(successes) - before - 1))
}

successes() {
    curl -sSK "$KEVA_ACCESS_FILE" "$KEVA_ENDPOINT/metrics" | sed -n 's/^keva_http_requests_total{.*"2xx"} //p'
}

# Waits until the node has counted $1 successful requests, without those of this wait.
await_successes() {
    for own in $(seq 0 9999); do
        if [ $(($(successes) - own)) -ge "$1" ]; then
            return
        fi
    done
    echo 'the requests have not come' >&2
}

# Runs keva while another client waits in line for the key $1.
awaited() {
    "$KEVA" put "$1" next --if-absent --wait 4m 2> /dev/null &
    until curl -sSK "$KEVA_ACCESS_FILE" "$KEVA_ENDPOINT/v1/storage/key/$1?waiters" | grep -q next; do
        kill -0 $!
    done
    shift
    status=0
    keva "$@" || status=$?
    kill $!
    wait $! 2> /dev/null || true
    return $status
}
