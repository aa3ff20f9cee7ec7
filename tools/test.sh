#!/bin/bash
# test.sh fast|full [NAME...]: runs one tier of the named suites or shards, or of all. A failed shard does not stop the others.
# Shards run one at a time. The full tier skips those that have passed with the same inputs.
# VERSION: the images' tag. checks.sh has the other variables.
set -uo pipefail
cd "$(dirname "$0")/.."
tier=$1; shift
[ "$tier" = fast ] || default_profile=release
. tools/checks.sh
. tools/suites.sh
export CARGO_INCREMENTAL=0
read -ra names <<<"${*//,/ }"
[ ${#names[@]} != 0 ] || names=("${all_suites[@]}")

workers=$(($(nproc) < 4 ? $(nproc) : 4)) # each has 2,000 ports, and a fifth would get Kubernetes' node ports
declare -A running=()                    # process groups, by the names given to `begin`
has_cluster=false can_run_kind=true
shards_with_binaries='!(rust*|readme*|web_ui)' # readme builds in its own clone

select_shards() { # sets $shards, in the order of suites.sh
  local name shard known
  known=($(all_shards))

  for name in "${names[@]}"; do
    [[ " ${all_suites[*]} ${known[*]} " != *" $name "* ]] || continue
    echo "there is no suite '$name'. Omit SUITE to run all, or choose from: ${all_suites[*]}" >&2
    [ "$tier" = fast ] || echo "SUITE can also name shards: ${known[*]}" >&2
    exit 2
  done

  shards=()
  for shard in "${known[@]}"; do
    [[ " ${names[*]} " != *" "@("$shard"|"${shard%%-*}")" "* ]] || shards+=("$shard")
  done
  [ ${#shards[@]} != 0 ] || { echo "the suite ${names[*]} has no fast tier. Run: make test-full SUITE=${names[*]}" >&2; exit 2; }
}

is_pending() { # PATTERN...: whether such a shard is still to run
  local pattern shard
  for pattern; do
    for shard in "${pending[@]}"; do [[ $shard != $pattern ]] || return 0; done
  done
  return 1
}

finish() {
  local status=$?
  trap - EXIT INT TERM HUP
  [ ${#running[@]} = 0 ] || kill -- "${running[@]/#/-}" 2>/dev/null
  ! $has_cluster || remove_cluster
  $had_engine || kind/engine.sh stop 2>/dev/null
  restore_binaries
  rm -rf "$scratch"
  exit "$status"
}

begin() { # NAME COMMAND...: in the background, as a process group
  set -m; "${@:2}" </dev/null >"$scratch/$1.log" 2>&1 & running[$1]=$!; set +m
}
await() { # NAME: prints its output and returns its status
  wait "${running[$1]}"; local status=$?
  unset "running[$1]"; cat "$scratch/$1.log"; return $status
}

fetch_peers() { tests/setup.sh >"$scratch/peers"; }
images() { BUILT=1 OTTLA_PROFILE=$profile tools/images.sh "$CARGO_TARGET_DIR" "$VERSION"; }
previous_release() { tools/previous-release.sh >/dev/null; }

check_prerequisites() {
  if is_pending 'e2e-alone-*' && ! git show --no-patch "$(cat tests/releases.txt)" -- >/dev/null 2>&1; then
    echo "the upgrade tests need a clone with the commit in tests/releases.txt. Use git clone, or git fetch --unshallow in a shallow clone." >&2
    return 1
  fi
  tools/prerequisites.sh "$(is_pending '!(lint|docs|rust*)' && echo test || echo lint)"
}

build_pending_binaries() {
  local needed=()
  ! is_pending "$shards_with_binaries" || needed+=(broker operator tools)
  ! is_pending '!(rust*|readme*|web_ui|lint|docs)' || needed+=(verify)
  ! is_pending 'install*' || needed+=(bench)
  ! is_pending lint || needed+=(wire-generator)
  [ ${#needed[@]} = 0 ] || build_binaries "${needed[@]}"
}

# Building or running the Rust tests overwrites the binaries with those that have the `testing` features.
save_binaries() { mkdir "$scratch/binaries" && cp -p "$CARGO_TARGET_DIR/$profile"/ottla-* "$scratch/binaries"; }
restore_binaries() { [ ! -d "$scratch/binaries" ] || cp -p --remove-destination "$scratch"/binaries/* "$CARGO_TARGET_DIR/$profile"; }

build() {
  if ! is_pending 'rust*'; then
    build_pending_binaries
  elif [ "$tier" = full ] && { [ -n "${BUILT:-}" ] || is_pending "$shards_with_binaries"; }; then
    build_pending_binaries && save_binaries && build_tests && restore_binaries
  else
    build_tests # the fast tier uses the binaries that come with the tests
  fi
}

build_all() { # everything is compiled before the first test starts
  ! is_pending docker 'e2e*' 'install*' || check "docker engine" kind/engine.sh || return

  # These download a lot, and use the CPU that cargo leaves idle while it waits for a single crate.
  begin peers fetch_peers
  ! is_pending 'e2e*' || begin kind kind/tools.sh
  check "build" build || return
  ! is_pending 'rust*' || check "nextest" install_nextest || return
  check "clients and Apache Kafka" await peers || return

  # After a failure here the other suites can still run.
  ! is_pending 'e2e*' || check "kind" await kind || can_run_kind=false
  ! is_pending 'e2e-alone-*' || check "previous release" previous_release || can_run_kind=false

  ! is_pending docker 'e2e*' || check "images" images
}

prepare() {
  echo "running the $tier tier of: ${pending[*]}"
  check_prerequisites || exit

  had_engine=false; docker info >/dev/null 2>&1 && had_engine=true
  scratch=$(mktemp -d)
  trap finish EXIT
  trap 'exit 143' INT TERM HUP

  new_results test-results
  build_all || { summary; exit 1; }
  OTTLA_PEERS=$(cat "$scratch/peers") OTTLA_BROKER=$(realpath -m "$CARGO_TARGET_DIR/$profile/ottla-broker")
  export OTTLA_PEERS OTTLA_BROKER OTTLA_VERSION=$VERSION
}

run_fast_tier() {
  local shard
  pending=("${shards[@]}")
  prepare

  for shard in "${pending[@]}"; do run_shard "$shard"; done
  summary
}

shard_history() { python3 tools/shard_history.py "$CARGO_TARGET_DIR/test-full" "$@"; }

run_and_record() { # SHARD DIGEST: of its inputs before the build
  RESULTS=$(shard_history start "$1" --digest "$2") || return
  run_shard "$1"
  shard_history finish "$1" --digest "$2"
}

run_full_tier() {
  local digests=() listed shard digest index
  git rev-parse HEAD >/dev/null || { echo "make test-full needs git's list of files. Run it in a git clone." >&2; exit 1; }
  [ -d "$CARGO_TARGET_DIR/test-full" ] || tools/prerequisites.sh lint || exit # Python may be missing before the first run
  identify_prebuilt_binaries || exit

  listed=$(shard_history pending "${shards[@]}") || exit
  pending=()
  while read -r shard digest && [ -n "$shard" ]; do pending+=("$shard") digests+=("$digest"); done <<<"$listed"
  [ ${#pending[@]} = 0 ] || prepare

  for index in "${!pending[@]}"; do
    run_and_record "${pending[index]}" "${digests[index]}"
    [[ ${pending[index]} != rust* ]] || restore_binaries || exit
  done
  shard_history summary "${shards[@]}"
}

select_shards
"run_${tier}_tier"
