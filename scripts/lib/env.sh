# shellcheck shell=bash
# What every script shares: where things are kept, which RocksDB is used, and how a step is shown.
#
#   CRETO_LOCAL             tools, compiled dependencies, local Kubernetes (~/.cache/creto); outside of the clone, so that clones share it
#   CRETO_KUBECONFIG        a kubeconfig of a cluster to use instead of the local Kubernetes
#   CRETO_IMAGE_REPOSITORY  where that cluster takes images from, and where they are pushed, such as ghcr.io/me
#   CRETO_ARCHITECTURE      amd64 or arm64, where binaries and images are not for this machine's own architecture
#   CRETO_PROFILE           the cargo profile of binaries and images: release, or dev (default of make demo and make test)
#   CRETO_ROCKSDB           tuned: compile RocksDB; prebuilt: use conda-forge's if it can be had (default of demo and tests)
#   CARGO                   the cargo to use

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
cd "$root" || exit 1
# Scripts read what programs say in English, images hold files that their users have to read, and binaries are looked for in target/.
export HOME=${HOME:-~} LC_ALL=C.UTF-8
unset LANGUAGE CARGO_TARGET_DIR CARGO_BUILD_TARGET_DIR
umask 022
export CRETO_LOCAL=${CRETO_LOCAL:-${XDG_CACHE_HOME:-$HOME/.cache}/creto}
export PATH=$CRETO_LOCAL/bin:$PATH
CARGO=${CARGO:-cargo}
out=$root/target
# make tells its own children about its jobs in these; cargo and cmake would take them for theirs.
unset MAKEFLAGS MFLAGS MAKELEVEL
mkdir -p "$CRETO_LOCAL" "$out"

say() { printf '%s\n' "$*" >&2; }
die() { say "error: $*" && exit 1; }
heading() { printf '\n== %s\n' "$*" >&2; }
as_duration() { if [ "$1" -lt 60 ]; then echo "$1 s"; else echo "$(($1 / 60)) min $(($1 % 60)) s"; fi; }

# What binaries and images are made for, and the folder below target that has the binaries. `cross` is the compilers' name for an
# architecture that is not this machine's own.
architecture=$(uname -m) cross='' profile=${CRETO_PROFILE:-release}
case $profile in
    dev) built=debug && export RUST_MIN_STACK=16777216 ;; # for test programs, as in .cargo/config.toml
    release) built=release ;;
    *) die "CRETO_PROFILE is '$profile'; set it to dev or release" ;;
esac
architecture=${architecture/x86_64/amd64} architecture=${architecture/aarch64/arm64}
case ${CRETO_ARCHITECTURE:-$architecture} in
    "$architecture") ;;
    amd64) cross=x86_64 ;;
    arm64) cross=aarch64 ;;
    *) die "CRETO_ARCHITECTURE is '$CRETO_ARCHITECTURE'; set it to amd64 or arm64" ;;
esac
[ -z "$cross" ] || architecture=$CRETO_ARCHITECTURE built=$cross-unknown-linux-gnu/$built

workspace_version() { sed -n '/^\[workspace.package\]/,/^\[/s/^version = "\(.*\)"/\1/p' Cargo.toml; }

# Prints a Python that is new enough for the tests and can create virtual environments, or fails.
venv_python() {
    local python
    for python in python3 python3.15; do
        if "$python" -c 'import ensurepip, sys; sys.exit(sys.version_info < (3, 15))' 2>/dev/null; then
            command -v "$python" && return
        fi
    done
    return 1
}

# Without a package, SeaweedFS would need Go, so moto takes its place.
install_s3_server() (
    ! scripts/build/tools --prebuilt weed || exit 0
    use_python_packages s3
    mkdir -p "$CRETO_LOCAL/bin" && ln -sfn "$(command -v moto_server)" "$CRETO_LOCAL/bin/"
)

# Cargo, and the compilers that it starts, build for $architecture.
use_cross_compiler() {
    [ -n "$cross" ] || return 0
    export CARGO_BUILD_TARGET=$cross-unknown-linux-gnu TARGET_CC=$cross-linux-gnu-gcc TARGET_CXX=$cross-linux-gnu-g++
    export "CARGO_TARGET_${cross^^}_UNKNOWN_LINUX_GNU_LINKER=$TARGET_CC"
}

# Chooses the RocksDB that the node is linked with. Either is ready sooner than the crate's own build.
use_rocksdb() {
    local wanted=${CRETO_ROCKSDB:-tuned}
    [[ $wanted =~ ^(tuned|prebuilt)$ ]] || die "CRETO_ROCKSDB is '$wanted'; set it to tuned or prebuilt"
    [ -z "$cross" ] || wanted=tuned
    if [ "$wanted" = prebuilt ] && ROCKSDB_LIB_DIR=$(scripts/build/prebuilt-rocksdb); then
        unset ROCKSDB_STATIC
    else
        ROCKSDB_LIB_DIR=$(scripts/build/rocksdb) || die "RocksDB could not be compiled"
        export ROCKSDB_STATIC=1
    fi
    export ROCKSDB_LIB_DIR
    [ "$wanted" = tuned ] || share_rocksdb_with_cargo
}

# Plain cargo shares target/debug with the demo and the tests. With another RocksDB, each would undo
# the other's build, so .cargo/config.toml includes this file.
share_rocksdb_with_cargo() {
    local new=$out/rocksdb.toml.$BASHPID
    printf '%s\n' '[env]' "ROCKSDB_LIB_DIR = '''$ROCKSDB_LIB_DIR'''" ${ROCKSDB_STATIC:+"ROCKSDB_STATIC = '1'"} >"$new"
    mv "$new" "$out/rocksdb.toml"
}
prefer_prebuilt_rocksdb() { export CRETO_ROCKSDB=${CRETO_ROCKSDB:-prebuilt}; }

# Installs those of the Debian packages that are missing, or says how to.
require_packages() { # PACKAGE...
    local missing=() package
    for package; do
        dpkg-query -W -f '${Status}' "$package" 2>/dev/null | grep -q '^install ok installed' || missing+=("$package")
    done
    [ ${#missing[@]} -gt 0 ] || return 0
    command -v apt-get >/dev/null || die "install this system's equivalents of Debian's ${missing[*]}"
    [ "$(id -u)" = 0 ] || die "packages are missing; install them with: sudo apt-get install ${missing[*]}"
    say "tools: installing Debian's ${missing[*]}"
    scripts/build/packages "${missing[@]}" >"$CRETO_LOCAL/apt.log" 2>&1 ||
        die "apt-get failed; last lines of $CRETO_LOCAL/apt.log: $(tail -3 "$CRETO_LOCAL/apt.log")"
}

# Puts Node.js, and the npm that is beside it, on PATH.
use_node() {
    export npm_config_update_notifier=false npm_config_fund=false npm_config_audit=false
    scripts/build/tools node
    PATH=$PATH:$(dirname "$(readlink "$CRETO_LOCAL/bin/node")")
}

# Puts a virtual environment with the packages of scripts/requirements/NAME.txt first on PATH.
use_python_packages() { # NAME
    local list=scripts/requirements/$1.txt directory python
    directory=$CRETO_LOCAL/$1/$(sha256sum <"$list" | cut -c1-16)
    export PIP_DISABLE_PIP_VERSION_CHECK=1
    # Suites that run at the same time share the environment.
    mkdir -p "$CRETO_LOCAL/$1" && exec 7>"$directory.lock" && flock 7
    if [ ! -e "$directory/complete" ]; then
        say "tools: installing the Python packages of $list"
        python=$(venv_python) || die "the tests need Python 3.15 or later, with its venv module"
        rm -rf "$directory"
        "$python" -m venv "$directory"
        "$directory/bin/pip" install -q --no-deps --require-hashes --only-binary :all: -r "$list" ||
            die "pip could not install the packages of $list"
        sync -f "$directory"
        touch "$directory/complete"
    fi
    exec 7>&-
    PATH=$directory/bin:$PATH
}

# Lets Python import e2e/harness, and the client and the signers that its witness uses.
use_harness() { export PYTHONPATH=$root/e2e:$root/clients/python/src:$root/clients/python/tests; }

# Unpacks packages of another Debian than this machine's. They are not installed, and have lists of packages of their own, so that this
# machine's apt sees nothing of them.
unpack_packages() { # SUITE FOLDER PACKAGE...
    local list=$2/apt folder=$2 package
    mkdir -p "$list/lists/partial" "$list/archives/partial" "$list/none"
    echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org/debian $1 main" >"$list/sources.list"
    printf '%s "%s";\n' Dir::Etc::sourcelist "$list/sources.list" Dir::Etc::sourceparts "$list/none" Dir::State::lists "$list/lists" \
        Dir::State::status /dev/null Dir::Cache "$list" APT::Sandbox::User root >"$list/apt.conf"
    shift 2
    (
        export APT_CONFIG=$list/apt.conf
        cd "$list/archives" && apt-get update -qq && apt-get download -qq "$@" &&
            for package in *.deb; do dpkg-deb -x "$package" "$folder" || exit; done
    ) && rm -rf "$list"
}

# Chromium comes from Debian. CRETO_BROWSER is empty where there is none.
install_browser() {
    local name
    for name in chromium chromium-browser google-chrome; do
        if CRETO_BROWSER=$(command -v "$name"); then export CRETO_BROWSER && return; fi
    done
    [ "$(id -u)" = 0 ] && command -v apt-get >/dev/null || { say "no browser; install chromium" && return; }
    require_packages chromium
    CRETO_BROWSER=$(command -v chromium) && export CRETO_BROWSER
}
