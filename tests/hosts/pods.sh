#!/usr/bin/env bash
# The command lines of kubernetes.yml and compose.secret.yml, on hosts that are set up as a kubelet or a container engine
# would do it. `scripts/check.sh manifests` runs this.
# Usage: KEVA_BIN=PROGRAM tests/hosts/pods.sh [CASE...]
set -eEuo pipefail
# shellcheck source=tests/hosts/lib.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/lib.bash"
# shellcheck source=tests/excerpts.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/../excerpts.bash"
KEVA_BIN=$(realpath -- "${KEVA_BIN:?must name the program}")
PATH=${KEVA_BIN%/*}:$PATH
PACKAGE=$(realpath -- "$(dirname -- "${BASH_SOURCE[0]}")/../../scripts/package")

readonly PACKAGE NAMESPACE=shop IMAGE_USER=65532
readonly SERVICE=keva.$NAMESPACE.svc.cluster.local
# By pod: the last part of its address.
declare -A numbers=()

# ---- containers ------------------------------------------------------------------------------------------

# mount_image HOST SECRET_PATH: the program, the secret and the volume, all below /run. The volume is HOST/data.
mount_image() {
    if [[ ! -e $1/data ]]; then
        install -d -g "$IMAGE_USER" -m 2775 "$1/data"
        install -d -m 700 "$1/data/lost+found"
    fi
    on "$1" mount -t tmpfs -o mode=755 run /run
    on "$1" install -D -g "$IMAGE_USER" -m 440 "$PWD/keva.secret" "$2"
    on "$1" sh -ec 'mkdir /run/data; touch /run/keva'
    on "$1" mount --bind "$PWD/$1/data" /run/data
    on "$1" mount --bind "$KEVA_BIN" /run/keva
    on "$1" mount -o remount,ro /run
}

# Comes before a command, and runs it as the image would.
readonly IN_IMAGE=(setpriv --reuid "$IMAGE_USER" --regid "$IMAGE_USER" --clear-groups --no-new-privs
    env --chdir / KEVA_WORKING_DIRECTORY=/run/data)

# ---- Kubernetes ------------------------------------------------------------------------------------------

# A name server, and the pod of an application.
make_namespace() {
    keva secret keva.secret
    make_host dns 53
    publish_names
    start_on dns dnsmasq --no-daemon --conf-file=/dev/null --no-resolv --no-hosts --local=/#/ --addn-hosts="$PWD/dns/names"
    wait_until grep 'read .*names' dns/log

    make_host app 100
    search_in_namespace app
    keva token --secret-file keva.secret root app/root.access
    keva ca --secret-file keva.secret >app/ca.pem
}

search_in_namespace() {
    printf '%s\n' "search $NAMESPACE.svc.cluster.local svc.cluster.local cluster.local" 'options ndots:5' >>"$1/etc/resolv.conf"
}

# A headless service has a name for each pod that exists, and one name for all of them.
publish_names() {
    local pod
    for pod in "${!numbers[@]}"; do echo "$NETWORK.${numbers[$pod]} $pod.$SERVICE $SERVICE"; done >dns/names
    if [[ -e dns/pid ]]; then kill -s HUP "$(<dns/pid)"; fi
}

# create_pod POD NUMBER: the name server does not know of it before publish_names.
create_pod() {
    local arguments
    make_host "$1" "$2"
    numbers[$1]=$2
    search_in_namespace "$1"
    echo "$NETWORK.$2 $1.$SERVICE $1" >>"$1/etc/hosts"

    mount_image "$1" "$(sed -n 's/.*name: secret, mountPath: \([^,]*\),.*/\1/p' "$PACKAGE/kubernetes.yml")/keva.secret"
    mapfile -t arguments < <(sed -n "s/\$(POD)/$1/g; s/\$(NAMESPACE)/$NAMESPACE/g; s/^ *- --/--/p" "$PACKAGE/kubernetes.yml")
    start_on "$1" "${IN_IMAGE[@]}" /run/keva "${arguments[@]}"
    wait_until probe liveness "$1"
}

# delete_pod POD [SIGNAL]: only its volume remains. Without SIGTERM, its connections are not closed, as after a power cut.
delete_pod() {
    if [[ ${2:-TERM} != TERM ]]; then unplug "$1"; fi
    stop_on "$1" "${2:-TERM}"
    remove_host "$1"
    unset "numbers[$1]"
}

# probe KIND POD: a kubelet asks from another host, by the address, and without a token.
probe() {
    local path
    path=$(sed -n "/$1Probe:/,/httpGet/s/.*path: \([^,]*\),.*/\1/p" "$PACKAGE/kubernetes.yml")
    [[ $(on app curl -sS --max-time 10 "http://$NETWORK.${numbers[$2]}:8380$path") == ok ]]
}

ask() { on app keva "$@" --access-file root.access; }
has_voters() { [[ $(ask status --strict --endpoint "$1.keva" | grep -c -E '(leader|follower) +voter') == "${#numbers[@]}" ]]; }

# All pods become ready, as the voters of one healthy cluster, and each has the first write.
all_are_ready() {
    local pod
    for pod in "${!numbers[@]}"; do wait_until probe readiness "$pod"; done
    for pod in "${!numbers[@]}"; do
        wait_until has_voters "$pod"
        [[ $(ask get first --endpoint "$pod.keva") == kept ]]
        ask put last "$pod" --endpoint "$pod.keva"
    done
}

# The names appear only after the pods have started.
found() {
    local ordinal
    make_namespace
    for ordinal in 0 1 2; do create_pod "keva-$ordinal" "1$ordinal"; done
    probe startup keva-0
    if probe readiness keva-0; then return 1; fi

    publish_names
    wait_until probe readiness keva-0
    ask put first kept --endpoint keva-0.keva
    all_are_ready
}

case_every_name_is_in_the_certificate() {
    local name token
    found
    token=$(grep '^header' app/root.access)
    for name in {keva-1.,}keva{,".$NAMESPACE",".$NAMESPACE.svc",".$NAMESPACE.svc.cluster.local"}; do
        [[ $(on app curl -fsS -K - --cacert ca.pem "https://$name:8380/v1/storage/key/first" <<<"$token") == kept ]]
    done
}

case_rolling_update() {
    local ordinal
    found
    for ordinal in 2 1 0; do
        delete_pod "keva-$ordinal"
        publish_names
        ask put during "$ordinal" --endpoint keva-0.keva,keva-1.keva,keva-2.keva
        create_pod "keva-$ordinal" "2$ordinal"
        publish_names
        wait_until probe readiness "keva-$ordinal"
    done
    all_are_ready
}

# Runs the commands of the help where port forwarding leads. Their kubectl only records its arguments.
upgrade() {
    local commands
    commands=$(excerpt kubernetes-upgrade)
    cp app/root.access keva-0
    on keva-0 sh -c "kubectl() { echo \"\$*\" >>kubectl.log; }; $commands"
}

is_degraded() { [[ $(ask status --endpoint keva-2.keva) == *degraded* ]]; }

# Kubernetes would stop the last pod, whatever state the others have.
case_no_upgrade_while_a_pod_is_down() {
    found
    upgrade
    grep '^apply ' keva-0/kubectl.log
    rm keva-0/kubectl.log

    delete_pod keva-1 KILL
    wait_until is_degraded
    if upgrade; then return 1; fi
    [[ ! -e keva-0/kubectl.log ]]
}

# The name server still has the old address, as a cache would.
case_a_pod_returns_before_its_name() {
    found
    delete_pod keva-1 KILL
    create_pod keva-1 21
    wait_until probe readiness keva-1
    publish_names
    all_are_ready
}

# all_return NUMBER...: all pods are lost at once, and return with these addresses. The name server is late.
all_return() {
    local ordinal new=("$@")
    found
    for ordinal in 0 1 2; do delete_pod "keva-$ordinal" KILL; done
    for ordinal in 0 1 2; do create_pod "keva-$ordinal" "${new[ordinal]}"; done
    publish_names
    all_are_ready
}
case_all_return_with_new_addresses() { all_return 20 21 22; }
case_all_return_with_swapped_addresses() { all_return 11 12 10; }

case_a_majority_returns_with_new_addresses() {
    found
    delete_pod keva-0 KILL
    delete_pod keva-1 KILL
    delete_pod keva-2 KILL
    publish_names
    create_pod keva-0 20
    create_pod keva-2 10
    publish_names
    wait_until probe readiness keva-0
    wait_until probe readiness keva-2
    [[ $(ask get first --endpoint keva-2.keva) == kept ]]
}

case_a_pod_loses_its_volume() {
    found
    delete_pod keva-0 KILL
    rm -r keva-0/data
    create_pod keva-0 20
    publish_names
    all_are_ready
}

case_five_pods_and_three_again() {
    local pod
    found
    create_pod keva-3 13
    create_pod keva-4 14
    publish_names
    all_are_ready

    for pod in keva-4 keva-3; do
        ask remove "$pod" --endpoint keva-0.keva
        wait_until test ! -e "/proc/$(<"$pod/pid")"
        unset "numbers[$pod]"
    done
    all_are_ready
}

# ---- Compose ---------------------------------------------------------------------------------------------

case_compose() {
    local number variables health_check file=$PACKAGE/compose.secret.yml
    mapfile -t variables < <(sed -n 's/^ *\(KEVA_[A-Z_]*\): /\1=/p' "$file")
    read -ra health_check < <(sed -n 's/^ *test: \[CMD, \/\(.*\)\]$/\/run\/\1/p' "$file" | tr -d ,)
    keva secret keva.secret
    for number in 1 2 3; do
        make_host "host$number" "$number"
        printf "$NETWORK.%d host%d\n" 1 1 2 2 3 3 >>"host$number/etc/hosts"
        mount_image "host$number" /run/secrets/keva.secret
        start_on "host$number" "${IN_IMAGE[@]}" "${variables[@]}" /run/keva
    done

    for number in 1 2 3; do wait_until on "host$number" "${IN_IMAGE[@]}" "${variables[@]}" "${health_check[@]}"; done
    on host1 keva access add root --secret-file ../keva.secret
    on host1 keva put greeting hello --access-file root.access --endpoint host2
    [[ $(on host1 curl -ks -o /dev/null -w '%{http_code}' https://host3:8380/v1/storage/key/greeting) == 401 ]]

    stop_on host2
    stop_on host3
    if on host1 "${IN_IMAGE[@]}" "${variables[@]}" "${health_check[@]}"; then return 1; fi
}

run_cases "$@"
