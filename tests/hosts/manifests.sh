#!/usr/bin/env bash
# The real kube-apiserver and the real Compose accept the files in scripts/package. No container runs. It needs kubectl,
# kube-apiserver, kube-controller-manager, etcd and docker-compose. `scripts/check.sh manifests` runs this.
# Usage: KEVA_BIN=PROGRAM tests/hosts/manifests.sh [CASE...]
set -eEuo pipefail
# shellcheck source=tests/hosts/lib.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/lib.bash"
# shellcheck source=tests/excerpts.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/../excerpts.bash"
KEVA_BIN=$(realpath -- "${KEVA_BIN:?must name the program}")
PATH=${KEVA_BIN%/*}:$PATH
PACKAGE=$(realpath -- "$(dirname -- "${BASH_SOURCE[0]}")/../../scripts/package")
readonly PACKAGE

# On the loopback address of the case's own network.
start_control_plane() {
    local token
    token=$(openssl rand -hex 16)
    echo "$token,admin,1,system:masters" >tokens.csv
    openssl genrsa -out accounts.key 2048
    ip link set lo up

    etcd --data-dir etcd >etcd.log 2>&1 &
    kube-apiserver --etcd-servers http://127.0.0.1:2379 --bind-address 127.0.0.1 --advertise-address "$NETWORK.1" \
        --endpoint-reconciler-type none --cert-dir certificates --token-auth-file tokens.csv \
        --service-cluster-ip-range 10.0.0.0/24 --service-account-issuer https://localhost \
        --service-account-key-file accounts.key --service-account-signing-key-file accounts.key >apiserver.log 2>&1 &

    export KUBECONFIG=$PWD/kubeconfig
    wait_until test -s certificates/apiserver.crt
    kubectl config set-cluster test --server https://127.0.0.1:6443 --certificate-authority certificates/apiserver.crt
    kubectl config set-credentials admin --token "$token"
    kubectl config set-context test --cluster test --user admin --namespace shop
    kubectl config use-context test
    wait_until kubectl get --raw /readyz

    kube-controller-manager --kubeconfig kubeconfig --leader-elect=false --secure-port 0 \
        --controllers statefulset,serviceaccount,disruption >controllers.log 2>&1 &
}

# shows OBJECT JSONPATH TEXT
shows() {
    local text
    text=$(kubectl get "$1" --output "jsonpath=$2")
    echo "$text"
    [[ $text == "$3" ]]
}

case_kubernetes() {
    start_control_plane
    kubectl create namespace shop
    kubectl label namespace shop pod-security.kubernetes.io/{enforce,warn}=restricted

    # Without a kubelet, no rollout ends.
    run_excerpt kubernetes-install "s|-f scripts/package|--validate=strict --warnings-as-errors -f '$PACKAGE'|; s/rollout status/& --watch=false/"

    # Pods are checked more strictly than their template. All three must exist although none is ready.
    wait_until shows pods '{range .items[*]}{.spec.hostname}.{.spec.subdomain} {end}' 'keva-0.keva keva-1.keva keva-2.keva '
    wait_until shows poddisruptionbudget/keva '{.status.expectedPods} {.status.desiredHealthy}' '3 2'
    shows persistentvolumeclaims '{.items[*].metadata.name}' 'data-keva-0 data-keva-1 data-keva-2'
    shows pod/keva-0 '{.spec.volumes[*].secret.secretName}' keva

    # What pods.sh assumes of the service.
    shows service/keva '{.spec.clusterIP} {.spec.publishNotReadyAddresses}' 'None true'
    shows service/keva '{.spec.selector}' "$(kubectl get statefulset/keva --output 'jsonpath={.spec.template.metadata.labels}')"
}

case_compose() {
    cp "$PACKAGE"/compose.* .
    keva secret keva.secret
    docker-compose -f compose.yml config --quiet
    docker-compose -f compose.secret.yml config >resolved.yml
    # Where pods.sh puts the secret.
    (($(grep -c 'target: /run/secrets/keva.secret' resolved.yml) >= 3))
}

run_cases "$@"
