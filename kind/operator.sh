#!/bin/bash
# operator.sh NAME VERSION: loads the images with the tag VERSION into the kind cluster NAME, and installs or upgrades the chart.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
name=$1 version=$2
. "$("$here/tools.sh" -e)"

images=("ottla-broker:$version" "ottla-operator:$version")
for image in "ottla-"{tools,verify}":$version"; do # for tests
  [ -z "$(docker images --quiet "$image")" ] || images+=("$image")
done
kind load docker-image --name "$name" "${images[@]}" 2>&1 | sed '/not yet present/d' >&2

package=$(mktemp -d); trap 'rm -rf "$package"' EXIT
helm package "$here/../charts/ottla" --destination "$package" >/dev/null # as a chart repository would serve it
image=$(docker image inspect --format '{{.Id}}' "ottla-operator:$version") # another one under the same tag restarts the operator, too
force=(--server-side=true --force-conflicts) # Helm 3 overwrites manual edits by default, and lacks these flags
[[ $(helm version --short) != v3* ]] || force=()
# Helm's output is dropped, because the chart's notes describe another cluster named demo.
helm --kube-context "kind-$name" upgrade --install ottla "$package"/ottla-*.tgz --namespace ottla-system --create-namespace \
  --set "image.tag=$version" --set "brokerImage.tag=$version" \
  --set "podAnnotations.image=$image" ${force[@]+"${force[@]}"} --wait --timeout 10m >/dev/null
