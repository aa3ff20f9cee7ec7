#!/bin/bash
# Builds the commit in tests/releases.txt for the upgrade tests, once per machine.
# Tags the images ottla-broker:COMMIT and ottla-operator:COMMIT, and prints a directory with the release's binaries, chart and examples.
set -euo pipefail
cd "$(dirname "$0")/.."
release=$(<tests/releases.txt)
cache=${XDG_CACHE_HOME:-$HOME/.cache}/ottla/releases
directory=$cache/$release
mkdir -p "$cache"
exec 9>"$cache/.lock" && flock 9
work=$(mktemp -d); trap 'rm -rf "$work"' EXIT

build_binaries() {
  git cat-file -e "$release^{commit}" 2>/dev/null ||
    { echo "the upgrade tests need commit $release, which this clone lacks. Run: git fetch --unshallow" >&2; exit 1; }

  rm -rf "$directory" && mkdir "$directory"
  git archive "$release" | tar -x -C "$directory"

  # It only has to run, so it gets the profile that compiles fastest.
  cargo build --profile quick --locked --quiet --manifest-path "$directory/Cargo.toml" \
    --target-dir "$work/target" --bin ottla-broker --bin ottla-operator >&2
  install -D -t "$directory/bin" "$work"/target/quick/ottla-{broker,operator}
  touch "$directory/built"
}

[ -e "$directory/built" ] || build_binaries
for name in broker operator; do
  [ -n "$(docker images --quiet "ottla-$name:$release")" ] ||
    BUILT=1 OTTLA_PROFILE=bin "$directory/tools/images.sh" "$directory" "$release" "$name" >&2
done
echo "$directory"
