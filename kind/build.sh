#!/bin/bash
# kind where no image registry is reached: kind, helm, kubectl and a node image, put together from package registries
# alone (conda-forge, Go modules, Debian's packages). Linux, root, Go, a docker engine.
# Prints the settings to load: PATH and KIND_NODE_IMAGE.
#
# Cached in ${XDG_CACHE_HOME:-~/.cache}/ottla/kind. Programs and node image are built again when something changes that they are made from.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
cd "$here/.." && . tools/toolchains.sh
. "$here/versions.env"
. "$here/progress.sh"
. "$here/programs.sh"
. "$here/node-image.sh"
cache=${XDG_CACHE_HOME:-$HOME/.cache}/ottla/kind
bin=$cache/bin
[ "${OTTLA_KIND:-}" != build ] || bin=$cache/compiled # beside the prebuilt programs, because the tests use both
images=$cache/images
mkdir -p "$bin" "$images"
export CGO_ENABLED=0 GOFLAGS="${GOFLAGS:-} -trimpath"

retry() { "$here/retry.sh" "$@"; }
quiet() { retry "$@" >>"$cache/build.log" 2>&1 || { tail -20 "$cache/build.log" >&2; return 1; }; }

need_packages() { # also where the machine has kind, but no registry has its node image
  has_go && command -v debootstrap >/dev/null && command -v jq >/dev/null && command -v gcc >/dev/null && return
  command -v apt-get >/dev/null || { log "building kind needs Go $GO_MINIMUM or newer, debootstrap, jq and gcc"; exit 1; }
  "$here/packages.sh" debootstrap jq gcc libc6-dev
  has_go || install_go >&2
}

rootfs() { # the nodes' root filesystem, without kind's own files
  [ "$(cat "$cache/node.done" 2>/dev/null)" = "$DEBIAN $node_packages" ] && return
  log "installing Debian $DEBIAN for the nodes"
  local attempt
  for attempt in 1 2 3; do
    rm -rf "${cache:?}/node"
    debootstrap --variant=minbase --include="$node_packages" "$DEBIAN" "$cache/node" >"$cache/node.log" 2>&1 && break
    [ $attempt = 3 ] && { tail -20 "$cache/node.log" >&2; return 1; }
    log "debootstrap failed, retrying"; sleep 5
  done
  rm -rf "$cache"/node/var/cache/apt/archives/*.deb "$cache"/node/var/lib/apt/lists/*
  echo "$DEBIAN $node_packages" >"$cache/node.done"
}

main() {
  docker info >/dev/null 2>&1 || { log "Docker is not running"; exit 1; }
  need_packages

  # An interrupted run may have left its debootstrap running, which holds this lock.
  exec 9>"$cache/.lock" && flock 9
  rootfs & local filesystem=$!
  (get_programs)
  wait $filesystem

  KUBERNETES=$(kubernetes_version)
  build_node_image
  printf 'export PATH=%q:$PATH\nexport KIND_NODE_IMAGE=%s\n' "$bin" "$(node_image)"
}
main "$@"
