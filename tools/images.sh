#!/bin/bash
# images.sh TARGET VERSION [NAME...]: builds binaries with cargo and, from them, the images ottla-NAME:VERSION.
# Names: broker, dev (the broker with a shell), operator, tools, verify (the tests' load generator). Default: all.
# Where cargo cannot build for Linux, or the programs of dev cannot be had, an image is built from source.
# BUILT=1: the binaries exist already. OTTLA_PROFILE=quick: compiles sooner, but the images are larger and slower.
# OTTLA_PROFILE=pgo: the binaries of a release, from tools/pgo/build.sh.
set -euo pipefail
cd "$(dirname "$0")/.."
target=$1 version=$2 profile=${OTTLA_PROFILE:-release}; shift 2
names=("$@"); [ $# != 0 ] || names=(broker dev operator tools verify)

build() {
  if [ "$profile" = pgo ]; then
    tools/pgo/build.sh "$target" "$@"
  else
    cargo build --profile "$profile" --locked --target-dir "$target" "${@/#/--bin=ottla-}"
  fi
}

has_dev_programs() {
  { command -v busybox && command -v nc.openbsd; } >/dev/null ||
    { [ "$(id -u)" = 0 ] && command -v apt-get >/dev/null && kind/packages.sh busybox netcat-openbsd; }
}

staged=$(mktemp -d); trap 'rm -rf "$staged"' EXIT
if [ "$(uname)" = Linux ] && command -v cargo >/dev/null; then
  binaries=("${names[@]/dev/broker}")
  [ -n "${BUILT:-}" ] || build "${binaries[@]}"
  for name in "${names[@]}"; do
    if [ "$name" != dev ]; then
      tools/stage-image.sh "$staged/$name/ottla-$name" "$target/$profile/ottla-$name"
    elif has_dev_programs; then
      tools/stage-dev.sh "$staged/dev/ottla-dev" "$target/$profile/ottla-broker"
    fi
  done
fi

for name in "${names[@]}"; do
  context=. suffix=
  if [ -d "$staged/$name" ]; then
    context=$staged/$name suffix=-local
    install -m 644 LICENSE "$context/"
  fi
  docker build --quiet --build-arg "PROFILE=$profile" --build-arg OTTLA_COMMIT \
    --file Dockerfile --target "$name$suffix" --tag "ottla-$name:$version" "$context" >/dev/null
  echo "built the image ottla-$name:$version"
done
