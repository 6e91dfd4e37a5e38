#!/usr/bin/env bash
# What the tests use beside Python: real etcd, etcdctl, Chromium and FUSE (Debian packages), Go programs
# (etcd 3.7, etcd's client, h2spec, toxiproxy), Kubernetes (conda-forge), Wine with Windows' Python.
# Where something cannot be had the tests that need it are skipped and say so; in CI that fails.
# Runs again at no cost; never fails; never starts a service.
set -uo pipefail
cd "$(dirname "$0")/.."
OUT="$PWD/.setup/bin"
mkdir -p "$OUT"
GO_MIN=1.27

say() { printf 'setup: %-18s %s\n' "$1" "$2"; }

# --- Room: the members of the tests' clusters reserve their logs' segments on disk --------------------

ROOM_GB=12
free_gb="$(df --output=avail -B1G "${TMPDIR:-/tmp}" | tail -n 1 | tr -d ' ')"
if [ "$free_gb" -lt "$ROOM_GB" ]; then
    say disk "${TMPDIR:-/tmp} has $free_gb GB free, the tests need $ROOM_GB: set TMPDIR or make room"
fi

# --- Azurite: Microsoft's emulator of Azure Blob Storage. npm runs while the other steps do -------

install_azurite() {
    local prefix="$OUT/azurite" log="$PWD/.setup/azurite.log"
    if [ -x "$prefix/node_modules/.bin/azurite-blob" ] || timeout 600 npm install --prefix "$prefix" \
        --ignore-scripts --no-audit --no-fund azurite@3.35.0 >"$log" 2>&1 </dev/null; then
        say azurite "in $prefix"
    else
        say azurite "could not be installed by npm, see $log"
    fi
}
install_azurite &

# --- etcd and etcdctl: Debian's packages ---------------------------------------------------------

install_etcd() {
    if command -v etcd >/dev/null && command -v etcdctl >/dev/null; then
        say etcd "$(etcd --version | head -n 1), at $(command -v etcd)"
        return
    fi
    if ! command -v apt-get >/dev/null; then
        say etcd "not installed, and this is no Debian: put etcd and etcdctl 3.4 on PATH"
        return
    fi
    if [ "$(id -u)" != 0 ]; then
        say etcd "not installed: run 'sudo apt-get install etcd-server etcd-client'"
        return
    fi
    # While this file says 101 (policy-rc.d of Debian's invoke-rc.d) no package starts a service.
    local policy=/usr/sbin/policy-rc.d log="$PWD/.setup/apt.log" mine=no
    if [ ! -e "$policy" ]; then
        printf '#!/bin/sh\nexit 101\n' >"$policy" && chmod 755 "$policy" && mine=yes
    fi
    {
        apt-get update -q
        DEBIAN_FRONTEND=noninteractive apt-get install -q -y --no-install-recommends \
            etcd-server etcd-client
    } >"$log" 2>&1 </dev/null
    [ "$mine" = yes ] && rm -f "$policy"
    if command -v etcd >/dev/null && command -v etcdctl >/dev/null; then
        say etcd "installed $(etcd --version | head -n 1)"
    else
        say etcd "could not be installed by apt-get, see $log"
    fi
}

# --- Go programs: etcd's own client --------------------------------------------------------------

find_go() {
    local candidate
    for candidate in "$(command -v go)" /usr/local/go/bin/go /usr/lib/go/bin/go; do
        [ -n "$candidate" ] && [ -x "$candidate" ] && { echo "$candidate"; return; }
    done
}

go_is_recent() {
    local version
    version="$("$1" env GOVERSION | sed 's/^go//')"
    [ "$(printf '%s\n%s\n' "$GO_MIN" "$version" | sort -V | head -n 1)" = "$GO_MIN" ]
}

build_go() { # NAME DIRECTORY [PACKAGE]
    local name="$1" directory="$2" package="${3:-.}" log="$PWD/.setup/go-${1##*/}.log" binary="$OUT/$1"
    if [ -x "$binary" ] && [ -z "$(find "$directory" -type f -newer "$binary")" ]; then
        say "go $name" "built already: $binary"
        return
    fi
    if [ -z "$GO" ]; then
        say "go $name" "not built: Go $GO_MIN or later is not installed (https://go.dev/dl)"
        return
    fi
    if ! go_is_recent "$GO"; then
        say "go $name" "not built: $("$GO" version) is older than $GO_MIN"
        return
    fi
    if (cd "$directory" && CGO_ENABLED=0 "$GO" build -trimpath -o "$binary" "$package") >"$log" 2>&1; then
        say "go $name" "built $binary"
    else
        say "go $name" "could not be built, see $log"
    fi
}

# --- Chromium opens the reports of chaos; FUSE serves disks that forget what was not synced ------

install_package() { # NAME COMMAND PACKAGE...
    local name="$1" command="$2" package="${*:3}" log="$PWD/.setup/apt-$1.log"
    if command -v "$command" >/dev/null; then
        say "$name" "at $(command -v "$command")"
        return
    fi
    if [ "$(id -u)" != 0 ] || ! command -v apt-get >/dev/null; then
        say "$name" "not installed: install it (Debian: apt-get install $package)"
        return
    fi
    {
        apt-get update -q
        DEBIAN_FRONTEND=noninteractive apt-get install -q -y --no-install-recommends "${@:3}"
    } >"$log" 2>&1 </dev/null
    say "$name" "$(command -v "$command" || echo "could not be installed by apt-get, see $log")"
}

install_etcd
install_package chromium chromium chromium
install_package fuse fusermount3 fuse3

install_package iproute2 ip iproute2
install_package nftables nft nftables
install_package haproxy haproxy haproxy

install_package zsh zsh zsh
install_package fish fish fish
install_package mandoc mandoc mandoc
install_package systemd systemd-analyze systemd

# Prometheus checks the alerts and the dashboard. It is only unpacked: its package starts a service.
unpack_prometheus() {
    local directory="$PWD/.setup/prometheus" log="$PWD/.setup/apt-prometheus.log"
    if ! PATH="$PATH:$OUT" command -v promtool >/dev/null; then
        mkdir -p "$directory"
        (
            cd "$directory" || exit
            apt-get download prometheus || { apt-get update -q && apt-get download prometheus; }
            apt-get download promtool # a separate package since Debian 13
            for package in *.deb; do dpkg -x "$package" .; done
            mv usr/bin/prometheus usr/bin/promtool "$OUT"
        ) >"$log" 2>&1 </dev/null
        rm -rf "$directory"
    fi
    say prometheus "$(PATH="$PATH:$OUT" command -v promtool || echo "not installed, see $log")"
}
unpack_prometheus

GO="$(find_go)"
build_go interop tests/interop_go
build_go load benchmarks/kvstore/go
build_go hashicorp benchmarks/library/go ./hashicorp
build_go h2spec tests/h2spec_go github.com/summerwind/h2spec/cmd/h2spec
build_go etcd-3.7/etcd tests/etcd_go go.etcd.io/etcd/server/v3
build_go etcd-3.7/etcdctl tests/etcd_go go.etcd.io/etcd/etcdctl/v3
build_go etcd-3.7/etcdutl tests/etcd_go go.etcd.io/etcd/etcdutl/v3

# --- On request, further releases of etcd: ETCD_RELEASES="3.5.37 3.6.1" tests/setup.sh ----------------

for release in ${ETCD_RELEASES:-}; do
    module=".setup/etcd-$release"
    if [ ! -e "$module/go.sum" ]; then
        mkdir -p "$module"
        echo "module raftyard.test/etcd" >"$module/go.mod"
        "${GO:-go}" -C "$module" get go.etcd.io/etcd/{server,etcdctl,etcdutl}/v3@"v$release" \
            >"$module.log" 2>&1 || say "etcd $release" "could not be downloaded, see $module.log"
    fi
    build_go "etcd-$release/etcd" "$module" go.etcd.io/etcd/server/v3
    build_go "etcd-$release/etcdctl" "$module" go.etcd.io/etcd/etcdctl/v3
    build_go "etcd-$release/etcdutl" "$module" go.etcd.io/etcd/etcdutl/v3
done

# --- Kubernetes: API server, scheduler, controller manager and kubectl ---------------------------

KUBERNETES_VERSION=1.34.3

install_from_conda() { # NAME COMMAND PACKAGE...
    local name="$1" prefix="$OUT/$1" log="$PWD/.setup/$1.log" installer
    if [ -x "$prefix/bin/$2" ]; then
        say "$name" "in $prefix"
    elif ! installer="$(command -v micromamba || command -v mamba || command -v conda)"; then
        say "$name" "not installed: install micromamba, or put $2 on PATH"
    elif timeout 600 "$installer" create -q -y -p "$prefix" --override-channels -c conda-forge \
        "${@:3}" >"$log" 2>&1 </dev/null; then
        say "$name" "installed in $prefix"
    else
        say "$name" "could not be installed, see $log"
    fi
}

command -v kube-apiserver >/dev/null ||
    install_from_conda kubernetes kube-apiserver kubernetes-{server,client}="$KUBERNETES_VERSION"
install_package openssl openssl openssl
command -v actionlint >/dev/null || install_from_conda actionlint actionlint actionlint

# --- Windows' Python under Wine ------------------------------------------------------------------

install_package wine wine wine wine64
if command -v wine >/dev/null && timeout 900 tests/systems/install_windows.sh >.setup/windows.log 2>&1 </dev/null; then
    say windows "in $PWD/.setup/windows"
else
    say windows "could not be installed, see $PWD/.setup/windows.log"
fi

# --- Valkey: the example of another system under chaos, and a peer in benchmarks -----------------

install_from_conda valkey valkey-server valkey-server=9

# --- A Python with a shared library, for PyInstaller. conda-forge has one only up to 3.14 --------

install_from_conda shared-python python python=3.14 libpython

# --- SeaweedFS: the S3 server to which backups are uploaded -------------------------------------

install_from_conda seaweedfs weed seaweedfs

# --- MinIO: an S3 server with Amazon's policies, for the rights that a key needs -----------------

install_from_conda minio minio minio-server minio-client

# --- Toxiproxy: the real proxy server that chaos's own is compared with -------------------------
TOXIPROXY_VERSION=v2.12.0
if ! command -v toxiproxy-server >/dev/null && [ ! -x .setup/bin/toxiproxy-server ]; then
  if command -v go >/dev/null; then
    echo "setup: building toxiproxy-server $TOXIPROXY_VERSION"
    mkdir -p .setup/bin .setup/toxiproxy
    if GOBIN="$PWD/.setup/toxiproxy" timeout 600 \
      go install "github.com/Shopify/toxiproxy/v2/cmd/server@$TOXIPROXY_VERSION"; then
      mv .setup/toxiproxy/server .setup/bin/toxiproxy-server
    else
      echo "setup: toxiproxy-server could not be built; the tests that compare with it will be skipped"
    fi
    rmdir .setup/toxiproxy 2>/dev/null || true
  else
    echo "setup: no Go, so no toxiproxy-server; the tests that compare with it will be skipped"
  fi
fi

# --- On request, the peers that only benchmarks use: tests/setup.sh benchmarks -------------------

if [ "${1:-}" = benchmarks ]; then
    build_go dragonboat benchmarks/library/go ./dragonboat
    install_from_conda postgresql postgres postgresql=18
fi

wait
exit 0
