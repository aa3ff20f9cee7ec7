#!/bin/bash
# earlier.sh: makes the image of an earlier release's broker, and prints its name: what the tests on kind upgrade from. It is built from the history, once on
# each machine. Prints nothing where the clone has no such history.
set -euo pipefail
cd "$(dirname "$0")/.."
release=7d9062347cf15e83d649acb297499e79e37f1f0b
broker=${XDG_CACHE_HOME:-$HOME/.cache}/ottla/releases/$release/ottla-broker
work=$(mktemp -d); trap 'rm -rf "$work"' EXIT

if [ ! -x "$broker" ]; then
  git cat-file -e "$release^{commit}" 2>/dev/null || exit 0
  mkdir "$work/source"
  git archive "$release" | tar -x -C "$work/source"
  # It has to run, not to be fast, and takes half the time like this.
  CARGO_PROFILE_RELEASE_OPT_LEVEL=1 cargo build --release --locked --quiet --manifest-path "$work/source/Cargo.toml" \
    --target-dir "$work/target" --bin ottla-broker >&2
  install -D "$work/target/release/ottla-broker" "$broker"
fi

tools/stage-image.sh "$work/image/ottla-broker" "$broker"
docker build --quiet --file Dockerfile --target broker-local --tag "ottla-broker:${release::12}" "$work/image" >/dev/null
echo "ottla-broker:${release::12}"
