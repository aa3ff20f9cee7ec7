#!/bin/bash
# cluster.sh NAME PORT [PATCHES]: creates the kind cluster NAME unless it exists, and makes it kubectl's current context.
# It maps the node port PORT and the next three to this machine. PATCHES is a file with more top-level fields for cluster.yaml.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
name=$1 port=$2 patches=${3:-/dev/null}
. "$here/progress.sh"

users_kubectl=$(command -v kubectl || true)
settings=$("$here/tools.sh" -e)
. "$settings"

config() {
  "$here/ports.sh" "$port" "$here/cluster.yaml"
  cat "$patches"
  # Without the first feature, racks work as on Kubernetes 1.31 (tests/e2e/test_racks.py). tests/e2e/test_pods.py needs the second.
  [ -z "${KIND_NODE_IMAGE:-}" ] || echo 'featureGates: {PodTopologyLabelsAdmission: false, HostnameOverride: true}'
}

create() {
  log "creating the kind cluster $name"
  # The next run would mistake an interrupted cluster for a complete one.
  trap 'kind delete cluster --name "$name"; exit 130' INT TERM HUP
  # The pipe turns off kind's spinner, which would overwrite Cargo's output.
  config | kind create cluster --name "$name" ${KIND_NODE_IMAGE:+--image "$KIND_NODE_IMAGE"} --config - --wait 10m 2>&1 | cat >&2
  trap - INT TERM HUP
}

reuse() {
  log "using the existing kind cluster $name"
  docker start $(kind get nodes --name "$name") >/dev/null # they are stopped after a reboot
  docker port "$name-control-plane" "$port" >/dev/null 2>&1 && docker port "$name-control-plane" $((port + 3)) >/dev/null 2>&1 || {
    log "the kind cluster $name was created with another PORT than $port. Pass that one, or delete the cluster: make down CLUSTER=$name"
    exit 1
  }

  kind export kubeconfig --name "$name" && eventually kubectl --context "kind-$name" get --raw /readyz || {
    log "the kind cluster $name does not start. To delete it with its data, run: make down CLUSTER=$name"
    exit 1
  }
}

if grep -qxF "$name" <<<"$(kind get clusters 2>/dev/null)"; then reuse; else create; fi

kubectl --context "kind-$name" apply -f "$here/machines.yaml" >/dev/null
"$here/policies.sh" "$name"
"$here/storage.sh" "$name"

if [ -z "$users_kubectl" ]; then # the README's commands need it in any shell
  log "linking kubectl into /usr/local/bin"
  ln -sfn "$(command -v kubectl)" /usr/local/bin/kubectl
fi
