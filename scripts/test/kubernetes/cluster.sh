#!/usr/bin/env bash
# Runs a one-node Kubernetes cluster in namespaces of its own, without a registry, Docker or a route out. Needs root and cgroup v1.
#
#   cluster.sh up               starts the cluster, and waits until its node is ready
#   cluster.sh run COMMAND...   runs a command on the node, where kubectl works
#   cluster.sh down             ends every process, and removes the cgroups and KUBE_DIR
#
# KUBE_DIR   an empty directory for all state and logs; not below /run, /var/lib or /var/log
# CNI_DIR    the CNI plugins
set -euo pipefail
export KUBE_DIR=${KUBE_DIR:?name a directory for the cluster} CNI_DIR=${CNI_DIR:-/usr/lib/cni}
export KUBECONFIG=$KUBE_DIR/kubeconfig KUBECACHEDIR=$KUBE_DIR/cache
unset {http,https,all}_proxy {HTTP,HTTPS,ALL}_PROXY
SELF=$(realpath "$0") NODE=10.244.0.1 PODS=10.244.0.0/24 SERVICES=10.96.0.0/24

die() {
    echo "$*" >&2
    exit 1
}

# Repeats the command $2... until it succeeds, for at most $1 seconds.
await() {
    local end=$((SECONDS + $1))
    shift
    until "$@" &>/dev/null; do
        ((SECONDS < end)) || die "timed out: $*"
        sleep 2
    done
}

daemon() {
    "$@" &>"$KUBE_DIR/logs/$1.log" &
}

# Prints each cgroup hierarchy as: directory, mount option, the cgroup of this process.
hierarchies() { awk -F: '{ d = $2 ? $2 : "unified"; sub("name=", "", d); print d, $2 ? $2 : "-", $3 }' /proc/self/cgroup; }

# Prints the id of the node's first process, unless it has ended.
node_pid() {
    local pid
    pid=$(pgrep -P "$(cat "$KUBE_DIR/pid")") && grep -qzxF "KUBE_DIR=$KUBE_DIR" "/proc/$pid/environ" && echo "$pid"
}

run() {
    local pid
    pid=$(node_pid) || die "the cluster is not running"
    nsenter -t "$pid" --net --mount --uts --pid env -C "$PWD" "$@"
}

# The new cgroups are children of the caller's, so its limits still apply.
enter_cgroups() {
    local name path group
    while read -r name _ path; do
        group=/sys/fs/cgroup/$name${path%/}/pogo-kubernetes-$$
        mkdir "$group"
        echo "$group" >>"$KUBE_DIR/cgroups"
        case $name in
            cpuset) cat "$group/../cpuset.cpus" >"$group/cpuset.cpus"; cat "$group/../cpuset.mems" >"$group/cpuset.mems" ;;
            cpu) echo 4096 >"$group/cpu.shares" ;; # otherwise the whole cluster weighs as much as one process
        esac
        echo $BASHPID >"$group/cgroup.procs"
    done <<<"$(hierarchies)"
}

# Hides the machine's sockets, state and cgroups. Of the kernel's settings, only those of this network namespace stay writable.
isolate() {
    local name option dir
    umount --recursive --lazy /sys
    mount -t sysfs -o ro sysfs /sys
    mount -t tmpfs tmpfs /sys/fs/cgroup
    while read -r name option _; do
        mkdir "/sys/fs/cgroup/$name"
        if [ "$name" = unified ]; then mount -t cgroup2 cgroup2 /sys/fs/cgroup/unified
        else mount -t cgroup -o "$option" cgroup "/sys/fs/cgroup/$name"; fi
    done <<<"$(hierarchies)"
    mount --bind /proc/sys /proc/sys
    mount --bind /proc/sys/net /proc/sys/net
    mount -o remount,bind,ro /proc/sys
    # The kubelet sets these at its start, so it gets private copies.
    for name in vm/{overcommit_memory,panic_on_oom} kernel/{panic,panic_on_oops,keys/root_max{keys,bytes}}; do
        cat "/proc/sys/$name" >"sysctl/${name##*/}"
        mount --bind "sysctl/${name##*/}" "/proc/sys/$name"
    done
    mount --bind /dev/null /dev/kmsg
    mount --bind resolv.conf /etc/resolv.conf
    mount -t tmpfs tmpfs /run
    for dir in var/lib var/log; do mkdir -p $dir; mount --bind $dir /$dir; done
    mount --make-rshared / # new peer groups: unshare has already made every mount private
    hostname node
    ip link set lo up
    ip link add cni0 address 02:00:00:00:00:01 type bridge
    ip address add $NODE/24 dev cni0
    ip link set cni0 up
    ip route add $SERVICES dev cni0
    sysctl -qw net.ipv4.ip_forward=1 net.bridge.bridge-nf-call-iptables=1
}

configure() {
    local token; token=$(openssl rand -hex 16)
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=node -addext subjectAltName=IP:$NODE \
        -keyout tls.key -out tls.crt 2>/dev/null
    echo "$token,admin,admin,system:masters" >tokens.csv
    printf 'nameserver %s\nsearch default.svc.cluster.local\n' $NODE >resolv.conf
    cat >kubeconfig <<END
{apiVersion: v1, kind: Config, current-context: it, contexts: [{name: it, context: {cluster: it, user: it}}], users: [{name: it, user: {token: "$token"}}],
  clusters: [{name: it, cluster: {server: "https://$NODE:6443", certificate-authority: tls.crt}}]}
END
    cat >cni/pods.conflist <<END
{"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "bridge", "bridge": "cni0", "isDefaultGateway": true, "hairpinMode": true,
    "ipam": {"type": "host-local", "subnet": "$PODS"}}]}
END
    cat >containerd.toml <<END
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "docker.io/library/pause:local"
restrict_oom_score_adj = true
disable_apparmor = true
cni = { bin_dir = "$CNI_DIR", conf_dir = "$KUBE_DIR/cni" }
END
    cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
featureGates: {KubeletInUserNamespace: true}
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
clusterDNS: [$NODE]
clusterDomain: cluster.local
resolvConf: ""
failSwapOn: false
oomScoreAdj: 0
volumePluginDir: /var/lib/volume-plugins
evictionHard: {memory.available: 1Mi}
imageGCHighThresholdPercent: 100 # a collected image could not be pulled again
END
}

# The first process of the namespaces. When it ends, the kernel ends all others.
node() {
    [ $$ = 1 ] || die "use: up"
    local dns client=(--kubeconfig "$KUBECONFIG")
    isolate
    daemon dnsmasq --no-daemon --conf-file=/dev/null --no-resolv --no-hosts --local=/#/ --addn-hosts="$KUBE_DIR/hosts"; dns=$!
    daemon containerd --config containerd.toml
    daemon etcd --data-dir /run/etcd --listen-client-urls http://127.0.0.1:12379 --advertise-client-urls http://127.0.0.1:12379 \
        --listen-peer-urls http://127.0.0.1:12380
    daemon kube-apiserver --etcd-servers http://127.0.0.1:12379 --advertise-address $NODE --service-cluster-ip-range $SERVICES \
        --tls-cert-file tls.crt --tls-private-key-file tls.key --token-auth-file tokens.csv --kubelet-preferred-address-types InternalIP \
        --service-account-issuer https://$NODE --service-account-key-file tls.crt --service-account-signing-key-file tls.key \
        --enable-priority-and-fairness=false
    await 180 kubectl get --raw /readyz
    daemon kube-controller-manager "${client[@]}" --leader-elect=false --secure-port 0 --root-ca-file tls.crt \
        --flex-volume-plugin-dir /var/lib/volume-plugins --pvclaimbinder-sync-period 3s
    daemon kube-scheduler "${client[@]}" --leader-elect=false --secure-port 0
    daemon kubelet "${client[@]}" --config kubelet.yaml --node-ip $NODE
    daemon kube-proxy "${client[@]}" --cluster-cidr $PODS --oom-score-adj 0 --conntrack-max-per-core 0
    daemon python3 "${SELF%/*}/addons.py" $NODE $dns
    touch started
    wait
}

up() {
    if [[ $EUID != 0 || -e /sys/fs/cgroup/cgroup.controllers ]]; then
        die "the private cluster needs root and cgroup v1; to use another cluster, set POGO_KUBECONFIG and POGO_LOAD_IMAGE"
    fi
    mkdir "$KUBE_DIR"/{logs,cni,sysctl,volumes}
    cd "$KUBE_DIR"
    configure
    (enter_cgroups; exec setsid unshare --net --mount --cgroup --uts --ipc --pid --kill-child --mount-proc bash "$SELF" node) &>logs/node.log </dev/null &
    echo $! >pid
    echo 'int pause(void); int main(void) { for (;;) pause(); }' | cc -static -x c -o pause -
    await 200 test -e started
    python3 "${SELF%/*}/image.py" pause:local pause pause.tar
    run ctr --namespace k8s.io images import pause.tar
    await 120 run kubectl wait --for condition=Ready node/node
    await 60 run kubectl get serviceaccount default
}

down() {
    local pid group
    [ -e "$KUBE_DIR/cgroups" ] || die "no cluster in $KUBE_DIR"
    if pid=$(node_pid); then kill -KILL "$pid"; await 60 test ! -e "/proc/$pid"; fi
    while read -r group; do [ ! -d "$group" ] || await 30 find "$group" -depth -type d -delete; done <"$KUBE_DIR/cgroups"
    rm -rf --one-file-system "$KUBE_DIR"
}

case ${1:-} in
    up | down | node | run) "$@" ;;
    *) sed -n '2,/^set /s/^# \?//p' "$SELF"; exit 2 ;;
esac
