# shellcheck shell=bash disable=SC2154
# Builds the Go programs of e2e/collector. Source it after env.sh.

# Unoptimised, because it compiles faster.
build_go() { # NAME PACKAGE
    (cd e2e/collector && CGO_ENABLED=0 nice -n 19 go build -buildvcs=false -gcflags='all=-N -l' \
        -o "$out/$1" "$2") || die "$1 in e2e/collector failed to build; it needs Go"
}

# Loads the Collector into the local Kubernetes, in place of the image of its contrib distribution.
load_collector_image() {
    local store container buildah
    build_go collector .
    store=$(mktemp -d)
    buildah=(buildah --root "$store/root" --runroot "$store/run" --storage-driver vfs)
    export CRETO_COLLECTOR_IMAGE=localhost/collector:test
    container=$("${buildah[@]}" from scratch)
    "${buildah[@]}" copy -q "$container" "$out/collector" /collector
    "${buildah[@]}" config --entrypoint '["/collector"]' --cmd '' "$container"
    "${buildah[@]}" commit -q "$container" "oci-archive:$store/image.tar:$CRETO_COLLECTOR_IMAGE" >/dev/null
    e2e/kubernetes/cluster load "$store/image.tar" >/dev/null
    rm -rf "$store"
}
