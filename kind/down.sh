#!/bin/bash
# down.sh NAME: removes the kind cluster NAME, and stops the docker engine if engine.sh started it and nothing else runs on it.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
docker info >/dev/null 2>&1 || { echo "down: Docker is not running, so there is no cluster to delete" >&2; exit 0; }
"$here/delete.sh" "$1"
[ -n "$(docker ps -q)" ] || "$here/engine.sh" stop
