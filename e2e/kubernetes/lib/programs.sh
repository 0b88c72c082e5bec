# shellcheck shell=bash
# The programs of the cluster: Debian's packages for containers and networks; Kubernetes, etcd and CoreDNS from PATH or from packages, or
# else built from the Go modules in programs/go.mod. A build is kept under a name made of its inputs,
# so that a changed version builds again and nothing else does.

kubernetes=(etcd kube-apiserver kube-controller-manager kube-scheduler kube-proxy kubelet kubectl)
packages=(busybox-static conntrack containerd containernetworking-plugins ethtool iproute2 iptables openssl procps runc socat buildah)
busybox=localhost/creto-busybox:local

install_packages() { # PACKAGE...
    local missing=() package
    for package; do
        dpkg-query -W -f '${Status}' "$package" 2>/dev/null | grep -q '^install ok installed' || missing+=("$package")
    done
    [ ${#missing[@]} -gt 0 ] || return 0
    command -v apt-get >/dev/null || die "needs these programs of Debian: ${missing[*]}; install them by hand, or name another cluster in CRETO_KUBECONFIG"
    say "installing Debian's ${missing[*]} (about 10 s)"
    "$here/../../scripts/build/packages" "${missing[@]}" >"$base/apt.log" 2>&1 ||
        die "apt-get could not install them: $(tail -3 "$base/apt.log")"
}

build_programs() {
    if [ -e "$programs/complete" ]; then touch "$programs" && return; fi
    rm -rf "$programs" && mkdir -p "$programs"
    link_prebuilt "${kubernetes[@]}" || compile_kubernetes
    link_prebuilt coredns || compile coredns ./coredns ""
    build_busybox
    sync -f "$programs"
    touch "$programs/complete"
    # Another clone may be using another version.
    find "$base/programs" -mindepth 1 -maxdepth 1 -mtime +7 -exec rm -rf {} +
}

link_prebuilt() { # PROGRAM...
    local program
    "$here/../../scripts/build/tools" --prebuilt "$@" || return 1
    for program; do ln -s "$(readlink "$base/../bin/$program")" "$programs/$program"; done
}

compile_kubernetes() {
    local version minor program stamp=k8s.io/component-base/version
    version=$(cd "$here/programs" && go list -m -f '{{.Version}}' k8s.io/kubernetes) || die "cannot build Kubernetes; install micromamba, or Go 1.27 or later"
    say "compiling Kubernetes $version, once: about 5 minutes on 2 cores, which micromamba would avoid"
    minor=${version#v1.} minor=${minor%%.*}
    compile kubernetes ./kubernetes "-X $stamp.gitVersion=$version -X $stamp.gitMajor=1 -X $stamp.gitMinor=$minor"
    for program in "${kubernetes[@]}"; do
        printf '#!/bin/sh\nexec %s/kubernetes %s "$@"\n' "$programs" "$program" >"$programs/$program"
        chmod +x "$programs/$program"
    done
}

compile() { # NAME PACKAGE LINKER-FLAGS
    local started=$SECONDS building
    (cd "$here/programs" && CGO_ENABLED=0 GOFLAGS=-mod=readonly nice go build -trimpath -buildvcs=false -gcflags=all=-dwarf=false -ldflags "-s -w $3" -o "$programs/$1" "$2") \
        >"$base/build-$1.log" 2>&1 &
    building=$!
    while kill -0 "$building" 2>/dev/null; do
        sleep 1
        [ $(((SECONDS - started) % 30)) != 0 ] || say "  building $1: $((SECONDS - started)) s, $(grep -c downloading "$base/build-$1.log" || true) modules fetched"
    done
    wait "$building" || { cat "$base/build-$1.log" >&2; die "$1 did not build; the lines above say why"; }
    say "  $1 after $((SECONDS - started)) s"
}

# One small image serves as the pods' pause container and as a shell for tests.
build_busybox() {
    local folder=$base/busybox store=(--root "$base/images" --runroot "$base/images-run" --storage-driver vfs)
    rm -rf "$folder" && mkdir -p "$folder" && cp "$(command -v busybox)" "$folder/busybox"
    printf '%s\n' 'FROM scratch' 'COPY busybox /bin/busybox' 'COPY busybox /bin/sh' 'USER 65532:65532' 'ENTRYPOINT ["/bin/busybox", "sleep", "infinity"]' >"$folder/Containerfile"
    if ! { buildah "${store[@]}" bud --isolation chroot -q -t "$busybox" -f "$folder/Containerfile" "$folder" &&
        rm -f "$programs/busybox.tar" && buildah "${store[@]}" push -q "$busybox" "oci-archive:$programs/busybox.tar:$busybox"; } >"$base/busybox.log" 2>&1; then
        cat "$base/busybox.log" >&2 && die "the busybox image did not build; the lines above say why"
    fi
    buildah "${store[@]}" rmi "$busybox" >/dev/null 2>&1 || true
    rm -rf "$folder"
}
