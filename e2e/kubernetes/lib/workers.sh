# shellcheck shell=bash disable=SC2154 # The script cluster sets the other variables.
# Worker Nodes. Each has its own containerd, kubelet, kube-proxy and kube-router, in Linux namespaces
# inside those of the cluster. The first Node routes between them.

# It has known vulnerabilities, so it only ever runs in a worker's network, which has no way out.
kube_router=github.com/cloudnativelabs/kube-router/v2/cmd/kube-router@v2.1.0
worker_pods=10.89.0.0/16

select_worker() { # NUMBER
    [[ ${1-} =~ ^[1-9]$ ]] || die "name a worker by its number, from 1 to 9"
    number=$1 worker=worker-$1 worker_run=$run/worker-$1 worker_ip=10.77.$1.2 router_ip=10.77.$1.1
}

# Sets $worker_pid to a process in the worker's mount namespace. Its end ends all others.
is_worker_up() {
    [ -s "$worker_run/pid" ] && worker_pid=$(<"$worker_run/pid") && inside kill -0 "$worker_pid" 2>/dev/null
}

install_worker_programs() {
    install_packages ipset xfsprogs
    [ ! -x "$programs/kube-router" ] || return 0
    say "compiling kube-router, once: about 3 minutes on 2 cores"
    CGO_ENABLED=0 GOBIN=$programs go install -ldflags "-s -w" "$kube_router" >"$base/build-kube-router.log" 2>&1 ||
        die "kube-router did not build, and needs Go: $(tail -3 "$base/build-kube-router.log")"
}

configure_worker() {
    mkdir -p "$worker_run"/{cni,kubelet,pod-logs}
    credentials "$worker" "/O=system:nodes/CN=system:node:$worker"
    run=$worker_run render containerd.toml "$worker_run/containerd.toml"
    pods=10.89.$number.0/24 render 10-pods.conflist "$worker_run/cni/10-pods.conflist"
    # Policies select by the source address, so it has to stay.
    sed -i 's/"ipMasq": true/"ipMasq": false/' "$worker_run/cni/10-pods.conflist"
    cgroup=$cgroup-$worker render kubelet.yaml "$worker_run/kubelet.yaml"
    cgroup=$cgroup-$worker make_cgroups
}

# Process 1 of a worker. It starts with the worker's network.
worker_init() {
    select_worker "$1"
    mount --make-rshared /
    mount -t tmpfs -o mode=755 tmpfs /run
    mount -t tmpfs -o mode=755 tmpfs /var/log
    mount --bind "$worker_run/kubelet" /var/lib/kubelet
    # A kubelet deletes the logs of the pods that it does not know.
    mount --bind "$worker_run/pod-logs" "$run/pod-logs"
    local file
    for file in "$run"/sysctl/*; do mount --bind "$file" "/proc/sys/$(basename "$file" | tr . /)"; done
    hostname "$worker"
    sysctl -qw net.ipv4.ip_forward=1 net.bridge.bridge-nf-call-iptables=1
    printf '%s\n' "link set lo up" "link set eth0 up" "address add $worker_ip/24 dev eth0" "route add default via $router_ip" | ip -batch -
    containerd -c "$worker_run/containerd.toml" &>>"$run/log/$worker-containerd" &
    ctr -n k8s.io images import "$programs/busybox.tar"
    "$programs/kubelet" --config "$worker_run/kubelet.yaml" --kubeconfig "$run/$worker.kubeconfig" --cert-dir "$worker_run/pki" \
        --node-ip "$worker_ip" --node-labels "topology.kubernetes.io/zone=zone-$number" &>>"$run/log/$worker-kubelet" &
    "$programs/kube-proxy" --kubeconfig "$run/kube-proxy.kubeconfig" --proxy-mode iptables --cluster-cidr "$worker_pods" --oom-score-adj 0 \
        --conntrack-max-per-core 0 --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0 &>>"$run/log/$worker-kube-proxy" &
    # It exits until the Node is registered.
    until "$programs/kube-router" --kubeconfig "$run/admin.kubeconfig" --hostname-override "$worker" --service-cluster-ip-range "$services" \
        --run-firewall --run-router=false --run-service-proxy=false --enable-cni=false &>>"$run/log/$worker-kube-router"; do sleep 1; done
}

power_on() { # NUMBER
    select_worker "$1"
    lock programs && install_worker_programs
    lock "cluster-$name"
    ! is_worker_up || return 0
    [ -d "$worker_run" ] || configure_worker
    # Packets to a worker that is off vanish.
    inside ip -batch - <<END
route replace blackhole $worker_pods
route replace blackhole 10.77.0.0/16
netns add $worker
link add $worker type veth peer eth0 netns $worker
address add $router_ip/24 dev $worker
link set $worker up
route add 10.89.$number.0/24 via $worker_ip
END
    # From now on only workers run new pods, and volumes are file systems of their own.
    touch "$run/volumes/.enforce-sizes"
    kubectl taint --overwrite node "$node" node-role.kubernetes.io/control-plane=:NoSchedule >/dev/null
    # shellcheck disable=SC2016 # The inner shell expands them.
    service "$worker" sh -c 'echo $$ >"$0" && exec "$@"' "$worker_run/pid" nsenter "--net=/run/netns/$worker" \
        unshare --mount --pid --uts --ipc --fork --kill-child --propagation slave --mount-proc "$here/cluster" worker-init "$number"
    wait_for 120 "$worker" "$worker" kubectl wait --for=condition=Ready "node/$worker" --timeout=1s
}

power_off() { # NUMBER
    select_worker "$1"
    is_worker_up || return 0
    # The link goes first, so that no peer learns of a closed connection.
    inside ip link delete "$worker"
    inside kill -KILL "$worker_pid"
    inside ip netns delete "$worker"
    rm "$worker_run/pid"
}

load_into_workers() { # ARCHIVE
    local number
    for number in {1..9}; do
        select_worker "$number"
        ! is_worker_up || inside ctr -a "/proc/$worker_pid/root/run/containerd/containerd.sock" -n k8s.io images import "$1"
    done
}
