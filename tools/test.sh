#!/bin/bash
# Everything that CI runs: the sources judged, unit tests, the broker against foreign clients, Apache's tools and Apache's broker, our tools, the operator on kind.
# All of it runs even if a part fails; the last line has the counts. TARGET: cargo's directory; VERSION: the images' tag.
set -uo pipefail
cd "$(dirname "$0")/.."
. tools/checks.sh
export CARGO_TARGET_DIR=${TARGET:-target} CARGO_INCREMENTAL=0
logs=$(mktemp -d)
cluster=ottla-e2e
on_kind=false
declare -A running=() # process groups, by the names that `begin` has given them
engine_was_there=false; docker info >/dev/null 2>&1 && engine_was_there=true

remove_cluster() { (. "$(kind/tools.sh -e)" && kind delete cluster --name "$cluster") >/dev/null 2>&1; }

finish() {
  local status=$?
  trap - EXIT INT TERM
  [ ${#running[@]} = 0 ] || kill -- "${running[@]/#/-}" 2>/dev/null
  if docker info >/dev/null 2>&1; then
    ! $on_kind || remove_cluster # which would first build kind
    $engine_was_there || kind/engine.sh stop
  fi
  rm -rf "$logs"
  exit "$status"
}
trap finish EXIT
trap 'exit 143' INT TERM

logged() { # FILE COMMAND...: shown and kept
  local file=$logs/$1; shift
  "$@" 2>&1 | tee "$file"
}

begin() { # NAME COMMAND...: in the background, as a process group, which ends as a whole
  set -m; "${@:2}" </dev/null >"$logs/$1.log" 2>&1 & running[$1]=$!; set +m
}
await() { # NAME: what it has said, and its status
  wait "${running[$1]}"; local status=$?
  unset "running[$1]"; cat "$logs/$1.log"; return $status
}

fetch_peers() { tests/setup.sh >"$logs/peers"; }
build_kind() { kind/tools.sh && tools/earlier.sh; }
lint() { COUNTS=$logs/lint nice -n 19 tools/lint.sh; }
cargo_test() { # TARGET...: what is tried at random the commit decides, so that a failure comes again
  local commit
  commit=$(git rev-parse HEAD 2>/dev/null) &&
    local -x OTTLA_FRESH_SEED=$((16#${commit::12})) PROPTEST_RNG_SEED=$((16#${commit::12}))
  OTTLA_KAFKA_LIBS=$(cat "$logs/peers")/kafka cargo test --release --locked --workspace --no-fail-fast --quiet "$@"
}
pytests() { # DIRECTORY [OPTION...]
  OTTLA_BROKER=$(realpath "$CARGO_TARGET_DIR/release/ottla-broker") OTTLA_PEERS=$(cat "$logs/peers") OTTLA_VERSION=$VERSION COLUMNS=250 \
    logged "$1" "$(cat "$logs/peers")/venv/bin/python" -m pytest -c tests/pytest.ini --basetemp "$logs/$1.d" "tests/$1" "${@:2}"
}
beside() { # those that mostly wait, while tests run on kind that do, too
  local suite
  for suite in differential cluster tools desk; do
    pytests "$suite" >/dev/null; echo $? >"$logs/$suite.status"
  done
}
ended() { cat "$logs/$1"; return "$(cat "$logs/$1.status")"; }
images() { BUILT=1 tools/images.sh "$CARGO_TARGET_DIR" "$VERSION"; }

tools/openssl.sh
# These download much, and use the CPU that cargo leaves while it waits for a single crate.
begin peers fetch_peers
begin kind build_kind
check "build" build || { summary; exit 1; }
check "foreign clients and tools are there" await peers
check "kind" await kind && check "images" images && on_kind=true
begin crates cargo_test --test '*' # They mostly wait, while the simulations among the unit tests compute.
check "unit tests" logged unit cargo_test --lib --bins; count "$logs/unit"
check "examples in documentation" logged examples cargo_test --doc; count "$logs/examples"
check "tests of whole crates" await crates; count "$logs/crates.log"
check "black box" pytests blackbox -n 4 --dist loadfile; count "$logs/blackbox"
if $on_kind; then
  remove_cluster
  export OTTLA_E2E_KEEP=1 # from one half to the other
  check "on kind" pytests e2e -m "not alone" -n 5 --dist loadgroup --no-loadscope-reorder; count "$logs/e2e"
fi
begin others beside
begin lint lint # with the CPU that the tests leave
if $on_kind; then
  check "on kind, one after the other" pytests e2e -m alone; count "$logs/e2e"
fi
await others
check "beside Apache Kafka" ended differential; count "$logs/differential"
check "clusters" ended cluster; count "$logs/cluster"
check "tools beside Apache Kafka's" ended tools; count "$logs/tools"
check "images on a desk" ended desk; count "$logs/desk"
await lint; read -r p f <"$logs/lint" || p=0 f=1
passed=$((passed + p)) failed=$((failed + f)) failures+=$(tail -n +2 "$logs/lint")
summary
