#!/bin/bash
# minio.sh NAME NAMESPACE: runs MinIO on the kind cluster NAME, with a bucket, a Secret and the KafkaObjectStore `minio`.
# The image is built here from conda-forge's static binary. MinIO is under the AGPL, so never publish that image.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
name=$1 namespace=$2
MINIO=2025.01.20
. "$("$here/tools.sh" -e)"
k() { kubectl --context "kind-$name" --namespace "$namespace" "$@"; }

case $(uname -m) in arm64 | aarch64) platform=linux-aarch64 ;; *) platform=linux-64 ;; esac
cache=${XDG_CACHE_HOME:-$HOME/.cache}/ottla/minio-$MINIO
if [ ! -e "$cache/.done" ]; then
  command -v micromamba >/dev/null || { echo "minio: install micromamba, which downloads MinIO from conda-forge" >&2; exit 1; }
  rm -rf "$cache"
  "$here/retry.sh" micromamba create --quiet --yes --prefix "$cache" --platform "$platform" --override-channels --channel conda-forge "minio-server=$MINIO"
  touch "$cache/.done"
fi

context=$(mktemp -d); trap 'rm -rf "$context"' EXIT
install -m 755 "$cache/bin/minio" "$context/"
printf '%s\n' 'FROM scratch' 'COPY minio /minio' 'ENTRYPOINT ["/minio"]' >"$context/Dockerfile"
docker build --quiet --tag ottla-minio:local "$context" >/dev/null
kind load docker-image --name "$name" ottla-minio:local
k apply -f "$here/minio.yaml"
k rollout status deployment/minio --timeout 10m
