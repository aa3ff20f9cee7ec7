#!/bin/bash
# previous-release.sh COMMIT...: builds released commits for the upgrade tests, once per machine.
# For each, tags the images ottla-broker:COMMIT and ottla-operator:COMMIT, and prints a directory with the release's binaries, chart and examples.
set -euo pipefail
cd "$(dirname "$0")/.."
[ $# != 0 ] || { echo "usage: previous-release.sh COMMIT..." >&2; exit 2; }
cache=${XDG_CACHE_HOME:-$HOME/.cache}/ottla/releases
mkdir -p "$cache"
exec 9>"$cache/.lock" && flock 9
work=$(mktemp -d); trap 'rm -rf "$work"' EXIT

build_binaries() { # COMMIT DIRECTORY
  local release=$1 directory=$2
  git cat-file -e "$release^{commit}" 2>/dev/null ||
    { echo "the upgrade tests need commit $release, which this clone lacks. Run: git fetch --unshallow" >&2; exit 1; }

  # The releases share a target directory, so that third-party crates compile once. Cargo compares mtimes: with the
  # commit's time instead of the current one (-m), it would take the previous release's crates for this one's.
  rm -rf "$directory" && mkdir "$directory"
  git archive "$release" | tar -x -m -C "$directory"

  # It only has to run, so it gets today's profile `quick`. Under that name, Cargo would add the release's own settings.
  awk '/^\[/ { wanted = /^\[profile\.quick/ } wanted' Cargo.toml | sed 's/^\[profile\.quick/[profile.previous/' >"$work/profile.toml"
  cargo build --config "$work/profile.toml" --profile previous --locked --quiet --manifest-path "$directory/Cargo.toml" \
    --target-dir "$work/target" --bin ottla-broker --bin ottla-operator >&2
  install -D -t "$directory/bin" "$work"/target/previous/ottla-{broker,operator}
  touch "$directory/built"
}

build_image() { # COMMIT DIRECTORY NAME: laid out by the release's own script
  local release=$1 directory=$2 name=$3 context=$work/images/$1/$3
  mkdir -p "$context"
  "$directory/tools/stage-image.sh" "$context/ottla-$name" "$directory/bin/ottla-$name"
  tools/stage-libraries.sh "$context/ottla-$name" "$directory/bin/ottla-$name" # the release's script may put them out of the loader's reach
  install -m 644 LICENSE "$context/"
  docker build --quiet --file Dockerfile --target "$name-local" --tag "ottla-$name:$release" "$context" >/dev/null
}

for release; do
  directory=$cache/$release
  [ -e "$directory/built" ] || build_binaries "$release" "$directory"
  for name in broker operator; do
    [ -n "$(docker images --quiet "ottla-$name:$release")" ] || build_image "$release" "$directory" "$name"
  done
  echo "$directory"
done
