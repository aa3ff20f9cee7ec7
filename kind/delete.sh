#!/bin/bash
# delete.sh NAME: deletes the kind cluster NAME, if there is one. Builds kind only if the cluster has outlived it.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
name=$1

if [ -z "$(docker ps --all --quiet --filter "label=io.x-k8s.kind.cluster=$name")" ]; then
  echo "there is no kind cluster $name to delete" >&2
  exit 0
fi

PATH=$PATH:${XDG_CACHE_HOME:-$HOME/.cache}/ottla/kind/bin
command -v kind >/dev/null || . "$("$here/tools.sh" -e)"
kind delete cluster --name "$name"
