#!/bin/bash
# Runs a release on a new kind cluster, and saves what its operator and its plugin stored in tests/released-objects.
# BINARIES is a directory with the release's ottla-broker, ottla-operator and ottla-tools.
set -euo pipefail
[ $# = 2 ] || { echo "usage: $0 BINARIES COMMIT" >&2; exit 2; }
binaries=$(cd "$1" && pwd)
cd "$(dirname "$0")/.."

commit=$(git rev-parse --verify "$2^{commit}")
for name in broker operator tools; do
  [[ $("$binaries/ottla-$name" --version) == *"${commit:0:7}"* ]] || { echo "$binaries/ottla-$name is not built from $2" >&2; exit 1; }
done

target=tests/released-objects/${commit:0:12}
[ ! -e "$target" ] || { echo "$target exists. A release's fixture must not change, so delete it only if it is not committed." >&2; exit 1; }

peers=${OTTLA_PEERS:-$(tests/setup.sh)}
# shellcheck source=/dev/null
. "$(kind/tools.sh -e)"

tag=fixture-${commit:0:12}
work=$(mktemp -d)
export OTTLA_E2E_CLUSTER=ottla-fixture KUBECONFIG=$work/kubeconfig OTTLA_BROKER=$binaries/ottla-broker
trap 'kind delete cluster --name "$OTTLA_E2E_CLUSTER"; docker rmi "ottla-"{broker,operator}":$tag" >/dev/null; rm -rf "$work"' EXIT

BUILT=1 OTTLA_PROFILE=${binaries##*/} tools/images.sh "${binaries%/*}" "$tag" broker operator
kind create cluster --name "$OTTLA_E2E_CLUSTER" ${KIND_NODE_IMAGE:+--image "$KIND_NODE_IMAGE"} --wait 10m
kind load docker-image --name "$OTTLA_E2E_CLUSTER" "ottla-"{broker,operator}":$tag"

git archive "$commit" charts/ottla | tar -x -C "$work"
helm install ottla "$work/charts/ottla" --namespace ottla-system --create-namespace --set-string "image.tag=$tag,brokerImage.tag=$tag" \
  --wait --timeout 10m >/dev/null

PYTHONPATH=tests/common "$peers/venv/bin/python" tests/e2e/write_release_objects.py "$work/objects"
mkdir -p "${target%/*}" && mv "$work/objects" "$target"
echo "wrote $target"
