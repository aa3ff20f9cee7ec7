#!/bin/bash
# images.sh TARGET VERSION [NAME...]: builds binaries with cargo and, from them, the images ottla-NAME:VERSION. Fails where one
# is bigger than it may be. Names: broker, operator, tools, verify (the load that proves); all four where none is given.
# Where cargo cannot build for Linux, the images are built from source.
# BUILT=1: the binaries are there.
set -euo pipefail
cd "$(dirname "$0")/.."
target=$1 version=$2; shift 2
names=("$@"); [ $# != 0 ] || names=(broker operator tools verify)
limit_mb() { case $1 in broker) echo 30 ;; operator) echo 32 ;; tools) echo 22 ;; verify) echo 20 ;; esac; }

if [ "$(uname)" = Linux ] && command -v cargo >/dev/null; then
  [ -n "${BUILT:-}" ] || cargo build --release --locked --target-dir "$target" "${names[@]/#/--bin=ottla-}"
  context=$(mktemp -d); trap 'rm -rf "$context"' EXIT
  cp LICENSE "$context/"
  for name in "${names[@]}"; do tools/stage-image.sh "$context/ottla-$name" "$target/release/ottla-$name"; done
  suffix=-local
else
  context=. suffix=
fi

for name in "${names[@]}"; do
  docker build --quiet --file Dockerfile --target "$name$suffix" --tag "ottla-$name:$version" "$context" >/dev/null
  bytes=$(docker image inspect --format '{{.Size}}' "ottla-$name:$version")
  mb=$(( (bytes + 999999) / 1000000 ))
  echo "image ottla-$name:$version: $mb MB (at most $(limit_mb $name))"
  [ "$mb" -le "$(limit_mb $name)" ]
done
