# shellcheck shell=bash
# The cases under Kubernetes. All pods must meet the "restricted" Pod Security Standard.

# A write that takes longer has failed. Both clients would retry through a whole outage otherwise.
readonly WRITE_SECONDS_MAX=5

# ---- the operator ----------------------------------------------------------------------------------------

# The forwarding ends with the pod keva-0.
forward_port() {
    run_excerpt kubernetes-forward >>logs/port-forward 2>&1 &
    wait_until curl -fsS localhost:8380/livez
}

# Installs Keva, creates the tokens, and writes the key app/color.
install_keva() {
    run_excerpt kubernetes-install
    forward_port
    run_excerpt kubernetes-tokens
    ask put app/color green --timeout 60s
}

# ask ARGUMENT...: runs keva as root, with the three names of the page.
ask() {
    local endpoint
    endpoint=$(excerpt kubernetes-endpoint)
    env "$endpoint" keva "$@" --access-file root.access
}

# has_voters COUNT: the cluster is healthy, and has no other nodes.
has_voters() {
    local status
    status=$(ask status --strict) || return
    echo "$status"
    (($(grep -c '^ *keva-[0-9]' <<<"$status") == $1 && $(grep -cE '(leader|follower) +voter' <<<"$status") == $1))
}

# all_serve COUNT: that many pods become the voters of one cluster. Each has the first key, and accepts a write.
all_serve() {
    local ordinal
    wait_until kubectl wait --for="jsonpath={.status.readyReplicas}=$1" --timeout=0 statefulset/keva
    wait_until has_voters "$1"
    for ((ordinal = 0; ordinal < $1; ordinal++)); do
        wait_until has_current_address "keva-$ordinal"
        prints green ask get app/color --endpoint "keva-$ordinal.keva"
        ask put last "$ordinal" --endpoint "keva-$ordinal.keva"
    done
}

address_of() { kubectl get "pod/$1" --output 'jsonpath={.status.podIP}'; }

has_current_address() { [[ $(getent hosts "$1.keva") == "$(address_of "$1") "* ]]; }

# Prints the pods to which the service keva-ready leads.
list_ready_pods() {
    kubectl get endpointslices --selector kubernetes.io/service-name=keva-ready \
        --output 'jsonpath={range .items[*].endpoints[?(@.conditions.ready==true)]}{.targetRef.name}{"\n"}{end}' | sort | xargs
}

# ---- clients ---------------------------------------------------------------------------------------------

write_with_keva() { ask put app/keva "$1" --timeout "${WRITE_SECONDS_MAX}s"; }

# The options are those of the page, and the token is one that may write.
write_with_curl() {
    run_excerpt kubernetes-curl "s|web.access|root.access -fsS -o /dev/null -d $1|; s|color|curl|; s|^|timeout $WRITE_SECONDS_MAX |"
}

# keep_writing CLIENT: writes until the file `stop` exists. Each line of CLIENT.writes has a result and its milliseconds.
keep_writing() {
    local number=0 started result
    until [[ -e stop ]]; do
        started=${EPOCHREALTIME/[.,]/}
        if "write_with_$1" "$((++number))" 2>>"logs/$1"; then result=ok; else result=failed; fi
        echo "$result $(((${EPOCHREALTIME/[.,]/} - started) / 1000))" >>"$1.writes"
        sleep 0.2
    done
}

writers=()
start_writer() {
    keep_writing "$1" &
    writers+=("$!")
}

# stop_writers TITLE: prints what the clients saw, and fails if a write has failed.
stop_writers() {
    local client
    touch stop
    wait "${writers[@]}"
    writers=()
    for client in keva curl; do
        awk -v title="$1, $client" '
            $1 == "failed" { failed++ }
            $2 > slowest { slowest = $2 }
            END { printf "%s: %d of %d writes failed; the slowest took %d ms\n", title, failed, NR, slowest }' "$client.writes"
    done
    fails grep -q failed keva.writes curl.writes
    rm stop keva.writes curl.writes
}

# ---- cases -----------------------------------------------------------------------------------------------

case_install() {
    local name
    start_kubernetes
    install_keva
    all_serve 3
    prints green run_excerpt kubernetes-curl
    wait_until prints '3 2' kubectl get pdb/keva --output 'jsonpath={.status.currentHealthy} {.status.desiredHealthy}'

    # With the authority's certificate, curl also checks the name.
    keva ca --secret-file keva.secret >ca.pem
    grep '^header' web.access >web.token
    for name in {keva-1.keva,keva,keva-ready}{,".$NAMESPACE",".$NAMESPACE.svc",".$NAMESPACE.svc.cluster.local"}; do
        prints green curl -fsS -K web.token --cacert ca.pem "https://$name:8380/v1/storage/key/app/color"
    done
}

# An update would stop keva-2, whatever state the others have.
case_a_pod_is_cut_off() {
    local address
    start_kubernetes
    install_keva
    all_serve 3
    address=$(address_of keva-1)
    iptables --insert FORWARD --source "$address" --jump DROP
    iptables --insert FORWARD --destination "$address" --jump DROP

    wait_until prints 'keva-0 keva-2' list_ready_pods
    sed -i 's/cpu: 50m/cpu: 60m/' scripts/package/kubernetes.yml
    fails run_excerpt kubernetes-upgrade
    prints 1 kubectl get statefulset/keva --output 'jsonpath={.metadata.generation}'

    iptables --delete FORWARD 1
    iptables --delete FORWARD 1
    all_serve 3
    wait_until prints 'keva-0 keva-1 keva-2' list_ready_pods
    prints 0 kubectl get pod/keva-1 --output 'jsonpath={.status.containerStatuses[0].restartCount}'
}

# The clients write until DNS has the new addresses.
finish_update() {
    kubectl rollout status statefulset/keva
    all_serve 3
    stop_writers "$1"
}

case_rolling_updates() {
    local round
    start_kubernetes
    import_image "$IMAGES"/older/keva_*.tar
    cp -- "$IMAGES/older/kubernetes.yml" scripts/package
    install_keva
    all_serve 3

    cp -- "$PACKAGE/kubernetes.yml" scripts/package
    start_writer keva
    start_writer curl
    run_excerpt kubernetes-upgrade 's/rollout status/& --watch=false/'
    finish_update 'from the last release'

    for round in 1 2; do
        start_writer keva
        start_writer curl
        kubectl rollout restart statefulset/keva
        finish_update "restart $round"
    done
}

case_all_pods_are_deleted() {
    local address started client
    start_kubernetes
    install_keva
    all_serve 3
    address=$(address_of keva-0)

    kubectl delete pods --all
    started=$SECONDS
    for client in keva curl; do
        wait_until "write_with_$client" 1
        echo "$client wrote again after $((SECONDS - started)) s"
    done
    all_serve 3
    [[ $(address_of keva-0) != "$address" ]]
}

volume_of() { kubectl get "pvc/data-$1" --output 'jsonpath={.spec.volumeName}'; }

case_a_volume_is_lost() {
    local volume
    start_kubernetes
    install_keva
    all_serve 3
    volume=$(volume_of keva-1)

    run_excerpt kubernetes-volume
    wait_until kubectl wait --for=condition=ready --timeout=0 pod/keva-1
    all_serve 3
    [[ $(volume_of keva-1) != "$volume" ]]
}

set_replicas() { sed -i "s/replicas: [0-9]*/$1/" scripts/package/kubernetes.yml; }

case_five_nodes_and_back() {
    local setting count
    setting=$(excerpt kubernetes-grow)
    start_kubernetes
    install_keva
    set_replicas "$setting"
    kubectl apply -f scripts/package/kubernetes.yml
    all_serve 5

    for count in 4 3; do
        set_replicas "replicas: $count"
        run_excerpt kubernetes-shrink "s/keva-4/keva-$count/"
    done
    all_serve 3
}

case_restore() {
    start_kubernetes
    install_keva
    excerpt backup-cronjob >backup.yml
    excerpt restore-job >restore.yml
    run_excerpt kubernetes-backup
    # Without a backup, the volumes must stay.
    fails run_excerpt kubernetes-restore 's/--timeout=5m/--timeout=20s/'
    all_serve 3
    run_excerpt kubernetes-backup-now
    ask put after-the-backup lost

    run_excerpt kubernetes-restore
    all_serve 3
    prints $'app/color\nlast' ask keys
    # The tokens are restored too, and the backups continue.
    wait_until prints green run_excerpt kubernetes-curl
    prints false kubectl get cronjob/keva-backup --output 'jsonpath={.spec.suspend}'
    run_excerpt kubernetes-backup-now
}
