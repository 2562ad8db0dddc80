# shellcheck shell=bash
# Starts a Kubernetes with one host: the control plane, containerd, a kubelet, kube-proxy and CoreDNS.
# The commands of a case resolve names and reach services as a pod in the namespace $NAMESPACE does.

readonly NAMESPACE=shop
readonly POD_NETWORK=198.51.100.0/24 SERVICE_NETWORK=203.0.113.0/24
# A volume is used only once. A restore needs the most: one for the backups, and two for each node.
readonly VOLUME_COUNT=7

start_kubernetes() {
    make_machine
    start_containerd
    start_api_server
    # A busy machine must not look like a lost host.
    start_daemon kube-controller-manager --kubeconfig .kube/config --leader-elect=false --secure-port 0 \
        --node-monitor-grace-period 10m
    start_daemon kube-scheduler --kubeconfig .kube/config --leader-elect=false --secure-port 0
    start_kubelet
    wait_until kubectl wait --for=condition=ready --timeout=0 node/host
    # With a limit, kube-proxy would resize the table of connections for the whole machine.
    start_daemon kube-proxy --kubeconfig .kube/config --hostname-override host --cluster-cidr "$POD_NETWORK" \
        --conntrack-max-per-core 0 --oom-score-adj 0
    start_coredns

    make_volumes
    kubectl create namespace "$NAMESPACE"
    kubectl label namespace "$NAMESPACE" pod-security.kubernetes.io/{enforce,warn}=restricted
    wait_until kubectl get serviceaccount/default configmap/kube-root-ca.crt
}

start_containerd() {
    mkdir cni
    cat >cni/pods.conflist <<TEXT
{"cniVersion": "0.4.0", "name": "pods", "plugins": [{"type": "bridge", "bridge": "pods", "isDefaultGateway": true,
 "ipam": {"type": "host-local", "subnet": "$POD_NETWORK", "dataDir": "/run/addresses"}}]}
TEXT
    cat >containerd.toml <<TEXT
version = 2
root = "/run/containerd-data"

[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:1"
restrict_oom_score_adj = true
disable_apparmor = true
cni.conf_dir = "$PWD/cni"
cni.bin_dir = "$(dirname -- "$(type -P containerd)")/../lib/cni"
TEXT
    start_daemon containerd --config containerd.toml
    wait_until ctr version
    pause_image | import_image -
    import_image "$IMAGES"/keva_*.tar
}

import_image() { ctr --namespace k8s.io images import "$1"; }

start_api_server() {
    local token
    token=$(openssl rand -hex 16)
    echo "$token,admin,1,system:masters" >tokens.csv
    openssl genrsa -out accounts.key 2048
    start_daemon etcd --data-dir /run/etcd
    start_daemon kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address "$NETWORK.1" \
        --cert-dir certificates --token-auth-file tokens.csv --service-cluster-ip-range "$SERVICE_NETWORK" \
        --service-account-issuer https://localhost --service-account-key-file accounts.key \
        --service-account-signing-key-file accounts.key --kubelet-preferred-address-types InternalIP

    wait_until test -s certificates/apiserver.crt
    kubectl config set-cluster test --server "https://$NETWORK.1:6443" --certificate-authority certificates/apiserver.crt
    kubectl config set-credentials admin --token "$token"
    kubectl config set-context test --cluster test --user admin --namespace "$NAMESPACE"
    kubectl config use-context test
    wait_until kubectl get --raw /readyz
}

start_kubelet() {
    cat >kubelet.yml <<TEXT
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
clusterDNS: [$NETWORK.1]
clusterDomain: cluster.local
resolvConf: ""
# Only the processes of the case can reach it.
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
# The machine is not its own: it must accept what it finds, and evict nothing.
featureGates: {KubeletInUserNamespace: true}
volumePluginDir: /run/volume-plugins
cgroupsPerQOS: false
enforceNodeAllocatable: []
failCgroupV1: false
failSwapOn: false
oomScoreAdj: 0
evictionHard: {memory.available: 1Mi}
imageGCHighThresholdPercent: 100
TEXT
    start_daemon kubelet --config kubelet.yml --kubeconfig .kube/config --root-dir "$PWD/kubelet" \
        --cert-dir "$PWD/kubelet/certificates" --hostname-override host --node-ip "$NETWORK.1"
}

# It caches for 30 seconds, as in a cluster of kubeadm. The rolling updates depend on that.
start_coredns() {
    cat >Corefile <<TEXT
. {
    bind $NETWORK.1
    kubernetes cluster.local {
        kubeconfig $PWD/.kube/config test
        ttl 30
    }
    cache 30
}
TEXT
    start_daemon coredns -conf Corefile
    printf '%s\n' "search $NAMESPACE.svc.cluster.local svc.cluster.local cluster.local" 'options ndots:5' >>/etc/resolv.conf
    wait_until getent hosts kubernetes.default
}

# Each looks like a new ext4.
make_volumes() {
    local number
    for number in $(seq "$VOLUME_COUNT"); do
        mkdir -p "volumes/$number"
        mkdir -m 700 "volumes/$number/lost+found"
        cat <<TEXT
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: volume-$number}
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: 2Gi}
  local: {path: $PWD/volumes/$number}
  nodeAffinity:
    required:
      nodeSelectorTerms: [matchExpressions: [{key: kubernetes.io/hostname, operator: Exists}]]
TEXT
    done | kubectl create -f -
}
