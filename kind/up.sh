#!/bin/bash
# up.sh TARGET VERSION NAME PORT [PATCHES]: the steps of `make up`. Run again, it upgrades the operator on the existing cluster.
# TARGET and VERSION are as in tools/images.sh, the others as in cluster.sh. STORE=1 adds tiered storage, and CONNECT=1 Kafka Connect.
set -euo pipefail
cd "$(dirname "$0")/.."
. kind/progress.sh
target=$1 version=$2 name=$3 port=$4 patches=${5:-}

refuse() { echo "make up: $*" >&2; exit 2; }

check_arguments() {
  [[ $name =~ ^[a-z0-9]([a-z0-9.-]{0,47}[a-z0-9])?$ && ! $name =~ \.[.-]|-\. ]] ||
    refuse "CLUSTER=$name is not a name for a kind cluster. Use up to 49 lower-case letters, digits and hyphens."
  [[ $port =~ ^3[0-9]{4}$ ]] && [ "$port" -le 32764 ] ||
    refuse "PORT=$port and the next three ports must be Kubernetes node ports. Choose one from 30000 to 32764."
  [[ ${STORE:-0} == [01] ]] ||
    refuse "STORE=$STORE is neither 0 nor 1. Use STORE=1 to add tiered storage."
  [ "${STORE:-}" != 1 ] || command -v micromamba >/dev/null ||
    refuse "STORE=1 downloads MinIO from conda-forge with micromamba, which is missing. Install it, or omit STORE=1."
  [[ ${CONNECT:-0} == [01] ]] ||
    refuse "CONNECT=$CONNECT is neither 0 nor 1. Use CONNECT=1 to add Kafka Connect."
}

build_images() {
  CARGO_TERM_PROGRESS_WHEN=never OTTLA_PROFILE=${OTTLA_PROFILE:-quick} tools/images.sh "$target" "$version" broker operator ||
    { log "failed to build the images"; return 1; }
  log "the images are ready"
}

# The cluster gets the foreground, because its scripts may ask for sudo's password.
build_images_and_cluster() {
  set -m # a process group, so that the compilers stop with this script
  build_images </dev/null &
  build=$!
  set +m
  trap 'kill -- "-$build" 2>/dev/null' EXIT

  kind/cluster.sh "$name" "$port" "$patches"
  log "Kubernetes is ready"

  wait "$build" || { log "failed to build the images. The error is in the output above."; exit 1; }
  trap - EXIT
}

check_arguments

log "step 1 of 4: checking the prerequisites"
tools/prerequisites.sh up
kind/engine.sh

log "step 2 of 4: building the images and preparing Kubernetes"
build_images_and_cluster

log "step 3 of 4: installing the operator"
kind/operator.sh "$name" "$version"

log "step 4 of 4: starting Kafka"
kind/demo.sh "$name" "$port"
[ "${STORE:-}" != 1 ] || kind/demo-store.sh "$name" "$port"
[ "${CONNECT:-}" != 1 ] || kind/demo-connect.sh "$name" "$port"

log "done"
