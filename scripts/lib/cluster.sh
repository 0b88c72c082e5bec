# shellcheck shell=bash
# Which cluster is used, and how something runs on it. With CRETO_KUBECONFIG it is that one, reached from here; else it is the
# local Kubernetes named by CRETO_CLUSTER, and commands run inside of its network.

local_cluster() { [ -z "${CRETO_KUBECONFIG-}" ]; }

# Starts or checks the cluster, and says which it is. `started_cluster` is yes when this call started it,
# and `locked_cluster` once no other run can use it.
started_cluster=no locked_cluster=no
bring_up_cluster() {
    scripts/build/tools helm
    if local_cluster; then
        # All clones share it: another run would change what this one uses, and take it down at its end.
        exec 9>"$CRETO_LOCAL/cluster-${CRETO_CLUSTER:-demo}.lock"
        flock -n 9 || { say "cluster: waiting for another run on the local Kubernetes ${CRETO_CLUSTER:-demo}" && flock 9; }
        locked_cluster=yes
        e2e/kubernetes/cluster status >/dev/null 2>&1 || started_cluster=yes
        e2e/kubernetes/cluster up
        return
    fi
    [ -r "$CRETO_KUBECONFIG" ] || die "CRETO_KUBECONFIG is '$CRETO_KUBECONFIG', which cannot be read; unset it to use the local Kubernetes"
    scripts/build/tools kubectl
    export KUBECONFIG=$CRETO_KUBECONFIG
    local context
    context=$(kubectl config current-context) || die "CRETO_KUBECONFIG ($CRETO_KUBECONFIG) has no current context; choose one with: kubectl config use-context NAME"
    kubectl get --raw /readyz --request-timeout=10s >/dev/null ||
        die "the cluster of CRETO_KUBECONFIG ($CRETO_KUBECONFIG, context $context) is not responding; unset it to use the local Kubernetes"
    say "cluster: using context $context of CRETO_KUBECONFIG ($CRETO_KUBECONFIG) instead of the local Kubernetes"
}

take_down_cluster() { if local_cluster; then e2e/kubernetes/cluster down; fi; }

# The EXIT trap of a test. It keeps the exit status, and takes the cluster down if the argument is yes,
# unless CRETO_KEEP=1.
leave_cluster() { # yes|no
    local code=$?
    trap - EXIT
    if [ "$1" = yes ] && [ "${CRETO_KEEP-}" != 1 ]; then take_down_cluster || true; fi
    exit "$code"
}

# Runs a command with all that it needs to work on the cluster:
#   KUBECONFIG, CRETO_KUBECTL, CRETO_HELM, CRETO_CHARTS, CRETO_SAMPLES, CRETO_NODE_BINARY, CRETO_NODE_IMAGE, CRETO_OPERATOR_IMAGE,
#   CRETO_API_IMAGE, CRETO_OLD_NODE_IMAGE and CRETO_BYZANTINE_IMAGE (where they were made),
#   CRETO_REACH = direct: addresses of pods and Services, and names NAME.NAMESPACE.svc.cluster.local, are reached from the command;
#                 forward: only the API server is, so a port has to be forwarded.
on_cluster() { # COMMAND...
    local variables=(CRETO_HELM="$CRETO_LOCAL/bin/helm" CRETO_CHARTS="$root/charts" CRETO_SAMPLES="$root/config/samples" CRETO_NODE_BINARY="$out/$built/cretoai-node" CRETO_CLIENT_BINARY="$out/$built/cretoai" CRETO_PLUGIN="$out/$built/kubectl-creto" CRETO_PROMETHEUS="$CRETO_LOCAL/bin/prometheus" CRETO_ALERTMANAGER="$CRETO_LOCAL/bin/prometheus-alertmanager" CRETO_S3="$root/scripts/lib/s3-server" CRETO_HISTORY="$out/history") line
    while read -r line; do variables+=("$line"); done <"$out/images/names"
    if local_cluster; then
        e2e/kubernetes/cluster run env "${variables[@]}" CRETO_REACH=direct CRETO_KUBECTL="$(e2e/kubernetes/cluster programs)/kubectl" "$@" 9>&-
    else
        env "${variables[@]}" KUBECONFIG="$CRETO_KUBECONFIG" CRETO_REACH=forward CRETO_KUBECTL="$CRETO_LOCAL/bin/kubectl" "$@"
    fi
}

# The judge of what clients saw in the scenarios and in the soak.
build_history_checker() {
    command -v go >/dev/null || die "needs Go 1.27 or later to build e2e/history; install it"
    (cd e2e/history && CGO_ENABLED=0 GOFLAGS=-mod=readonly go build -trimpath -buildvcs=false -o "$out/history" .) || die "e2e/history failed to build; see the output above"
}

# Debian's Alertmanager reads its templates from /usr/share, wherever it was unpacked.
use_alertmanager() {
    local templates=/usr/share/prometheus/alertmanager program
    scripts/build/tools prometheus-alertmanager
    program=$(readlink "$CRETO_LOCAL/bin/prometheus-alertmanager")
    [ -e "$templates" ] || { mkdir -p "${templates%/*}" && ln -sfn "${program%/usr/bin/*}$templates" "$templates"; }
}

# Refuses a machine that cannot make images.
check_images() {
    [ "$(id -u)" = 0 ] || die "building images requires root: use sudo -E env \"PATH=\$PATH\" make, or build them with docker as described in images/Containerfile"
    # Only a Debian host can build the base image from its own packages.
    grep -qx 'ID=debian' /etc/os-release || export CRETO_IMAGE_BASE=${CRETO_IMAGE_BASE:-gcr.io/distroless/cc-debian13}
    command -v buildah >/dev/null || require_packages buildah
    [ -n "${CRETO_IMAGE_BASE-}" ] || require_packages mmdebstrap
}

# Refuses a cluster that images can neither be loaded into nor pulled by.
check_delivery() {
    local context
    if local_cluster || [ -n "${CRETO_IMAGE_REPOSITORY-}" ]; then return; fi
    context=$(kubectl --kubeconfig "$CRETO_KUBECONFIG" config current-context)
    case $context in
        kind-* | k3d-* | minikube) ;;
        *) die "context $context is not kind, k3d or minikube, so images cannot be loaded into it: set CRETO_IMAGE_REPOSITORY to a repository that the cluster pulls from, such as ghcr.io/me" ;;
    esac
}

# Brings images to where the cluster finds them.
deliver_images() { # [IMAGE ARCHIVE]...
    local context archives=() image
    if [ -n "${CRETO_IMAGE_REPOSITORY-}" ]; then
        while [ $# -gt 0 ]; do
            say "images: pushing $1"
            buildah "${store[@]}" pull -q "oci-archive:$2" >/dev/null
            buildah "${store[@]}" push -q "$1" "docker://$1" || die "$1 could not be pushed; log in to its registry with: buildah login"
            buildah "${store[@]}" rmi "$1" >/dev/null
            shift 2
        done
        return
    fi
    while [ $# -gt 0 ]; do archives+=("$2") && shift 2; done
    if local_cluster; then
        if e2e/kubernetes/cluster status >/dev/null 2>&1; then
            e2e/kubernetes/cluster load "${archives[@]}" >/dev/null
            say "images: loaded into the local Kubernetes"
        else
            say "images: built; the local Kubernetes is down, so they were not loaded (make demo does both)"
        fi
        return
    fi
    check_delivery
    context=$(kubectl --kubeconfig "$CRETO_KUBECONFIG" config current-context)
    for image in "${archives[@]}"; do
        case $context in
            kind-*) kind load image-archive "$image" --name "${context#kind-}" ;;
            k3d-*) k3d image import "$image" --cluster "${context#k3d-}" ;;
            minikube) minikube image load "$image" ;;
        esac
    done
    say "images: loaded into $context"
}
