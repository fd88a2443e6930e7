# shellcheck shell=bash
# The stage that runs the manifests on Kubernetes. Sourced by scripts/test.sh.

KUBERNETES_VERSION=1.34.3

kubernetes_works() {
    PATH=$TARGET/tools/kubernetes/bin:$PATH
    command -v kubectl && [[ -n ${POGO_KUBECONFIG:-} || -x $TARGET/tools/kubernetes/bin/kubelet ]]
}

install_kubernetes() {
    install_from_conda "$TARGET/tools/kubernetes" kubernetes-{client,node,server}="$KUBERNETES_VERSION"
}

kubernetes_node_works() {
    if [[ -n ${POGO_KUBECONFIG:-} ]]; then return 0; fi
    hash containerd runc dnsmasq etcd ip iptables pgrep && [[ -x ${CNI_DIR:-/usr/lib/cni}/bridge ]]
}

install_kubernetes_node() {
    # Docker's own packages bring a containerd that conflicts with Debian's.
    if ! command -v containerd >/dev/null; then install_package containerd runc; fi
    install_package containernetworking-plugins dnsmasq-base etcd-server iproute2 iptables procps
}

stop_private_cluster() {
    if [[ ! -d $KUBE_DIR/logs ]]; then
        rmdir "$KUBE_DIR"
        return
    fi
    cp -rT "$KUBE_DIR/logs" "$LOGS/kubernetes-node"
    scripts/test/kubernetes/cluster.sh down
}

stage_kubernetes() {
    local scenarios=(python3 scripts/test/kubernetes/main.py "$TARGET/debug")
    PATH=$TARGET/tools/kubernetes/bin:$PATH
    if [[ -n ${POGO_KUBECONFIG:-} ]]; then
        "${scenarios[@]}"
        return
    fi

    KUBE_DIR=$(mktemp -d)
    export KUBE_DIR POGO_KUBECONFIG=$KUBE_DIR/kubeconfig POGO_LOAD_IMAGE='ctr --namespace k8s.io images import'
    trap stop_private_cluster EXIT
    scripts/test/kubernetes/cluster.sh up
    scripts/test/kubernetes/cluster.sh run "${scenarios[@]}"
}
