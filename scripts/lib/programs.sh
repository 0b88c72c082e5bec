# shellcheck shell=bash
# Finds or installs the programs of scripts/requirements/programs.txt, and links each into
# $CRETO_LOCAL/bin. Nothing here needs root. Source it after env.sh.

packages_directory=$CRETO_LOCAL/packages

# Runs COMMAND to fill DIRECTORY, unless an earlier call completed it. A complete directory never
# changes, so clones that ask for different versions do not disturb each other.
install_once() { # DIRECTORY DESCRIPTION COMMAND...
    local directory=$1 description=$2
    shift 2
    [ ! -e "$directory/.complete" ] || return 0
    say "tools: $description"
    rm -rf "$directory" && mkdir -p "$(dirname "$directory")"
    if ! "$@" >"$directory.log" 2>&1; then
        say "tools: failed; last lines of $directory.log:" && tail -5 "$directory.log" >&2
        return 1
    fi
    sync -f "$directory" && touch "$directory/.complete"
}

version_of() { # PATH
    local arguments=(--version)
    case ${1##*/} in
        helm | weed) arguments=(version) ;;
        kubectl) arguments=(version --client) ;;
    esac
    timeout 20 "$1" "${arguments[@]}" 2>&1 | grep -oE '[0-9]+(\.[0-9]+)+' | sed -n 1p
}

has_version() { # PATH FROM BELOW
    local version
    [ "$2" != - ] || return 0
    version=$(version_of "$1") || return 1
    printf '%s\n' "$2" "$version" | sort -VC || return 1
    [ "$3" = - ] || ! printf '%s\n' "$3" "$version" | sort -VC
}

# Each from_* function prints the path of the program, or fails.

from_path() { # PROGRAM FROM BELOW
    local candidate
    while read -r candidate; do
        [ "$candidate" != "$CRETO_LOCAL/bin/$1" ] || continue
        if has_version "$candidate" "$2" "$3"; then echo "$candidate" && return; fi
    done < <(type -aP "$1")
    return 1
}

# Packages are unpacked with the libraries that this machine lacks: installing them would start
# their services.
unpack_debian() ( # DIRECTORY PACKAGE
    mkdir "$1" && cd "$1" || exit
    apt-get download --print-uris "$2" || apt-get update -qq || true
    local libraries archive
    mapfile -t libraries < <(apt-get install --simulate --no-install-recommends "$2" |
        sed -n '/^Inst libjs-/d; s/^Inst \(lib[^ ]*\) .*/\1/p')
    apt-get download -qq "$2" "${libraries[@]}" ||
        { apt-get update -qq && apt-get download -qq "$2" "${libraries[@]}"; } || exit
    for archive in *.deb; do dpkg-deb -x "$archive" . && rm "$archive" || exit; done
)

from_debian() { # PROGRAM PACKAGE
    local directory=$packages_directory/debian/$2 libraries
    [ "$2" != - ] && command -v apt-get >/dev/null || return 1
    install_once "$directory" "unpacking Debian's $2" unpack_debian "$directory" "$2" || return 1
    [ -x "$directory/usr/bin/$1" ] || return 1
    libraries=$(compgen -G "$directory/usr/lib/*-linux-gnu*") ||
        { echo "$directory/usr/bin/$1" && return; }
    printf '#!/bin/sh\nLD_LIBRARY_PATH="%s" exec "%s" "$@"\n' "$libraries" "$directory/usr/bin/$1" \
        >"$directory/$1"
    chmod +x "$directory/$1" && echo "$directory/$1"
}

# Prints the prefix of a conda-forge package.
conda_prefix() { # SPECIFICATION
    local directory=$packages_directory/conda-forge/${1//[^a-z0-9.]/-}
    [ -e "$directory/.complete" ] || command -v micromamba >/dev/null || return 1
    install_once "$directory" "installing conda-forge's $1" micromamba create --quiet --yes \
        --root-prefix "$packages_directory/micromamba" --prefix "$directory" \
        --override-channels --channel conda-forge "$1" && echo "$directory"
}

from_conda() { # PROGRAM SPECIFICATION
    local prefix
    [ "$2" != - ] && prefix=$(conda_prefix "$2") && [ -x "$prefix/bin/$1" ] && echo "$prefix/bin/$1"
}

# `go install` refuses modules with replace directives, so the package is built inside its module.
build_go() ( # OUTPUT MODULE@VERSION PACKAGE
    local sources
    cd / && sources=$(go mod download -json "$2" | sed -n 's/^\t"Dir": "\(.*\)",$/\1/p') &&
        cd "$sources" && CGO_ENABLED=0 GOWORK=off go build -buildvcs=false -o "$1" "$3"
)

install_npm() { # DIRECTORY PACKAGE@VERSION
    npm install --global --prefix "$1" --ignore-scripts --no-audit --no-fund "$2"
}

from_source() { # PROGRAM SOURCE
    local kind name package directory command
    IFS=: read -r kind name package <<<"$2"
    directory=$packages_directory/source/$1-${name##*@}
    case $kind in
        cargo) command=("$CARGO" install --locked --root "$directory" "$name") ;;
        go) command=(build_go "$directory/bin/$1" "$name" "$package") ;;
        npm) command=(install_npm "$directory" "$name") ;;
        *) return 1 ;;
    esac
    install_once "$directory" "installing $name with $kind" "${command[@]}" &&
        echo "$directory/bin/$1"
}

# With --prebuilt it fails instead of compiling.
provide() { # [--prebuilt] PROGRAM
    local compile=yes name from below debian conda source path
    if [ "$1" = --prebuilt ]; then compile=no && shift; fi
    read -r name from below debian conda source < <(grep "^$1 " scripts/requirements/programs.txt) ||
        die "scripts/requirements/programs.txt does not list $1"
    if [ -x "$CRETO_LOCAL/bin/$name" ] && has_version "$CRETO_LOCAL/bin/$name" "$from" "$below"; then
        return
    fi
    path=$(from_path "$name" "$from" "$below" || from_debian "$name" "$debian" ||
        from_conda "$name" "$conda" || { [ $compile = yes ] && from_source "$name" "$source"; }) ||
        return 1
    mkdir -p "$CRETO_LOCAL/bin" && ln -sfn "$path" "$CRETO_LOCAL/bin/$name"
}
