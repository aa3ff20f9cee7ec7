# Shared by the scripts that build, lint and test. Sourced.
# TARGET: cargo's directory. OTTLA_PROFILE: cargo's profile. BUILT=1: the binaries exist already.

export CARGO_TARGET_DIR=${TARGET:-${CARGO_TARGET_DIR:-target}}
profile=${OTTLA_PROFILE:-${default_profile:-quick}}
tool_cache=${XDG_CACHE_HOME:-~/.cache}/ottla

new_results() { # NAME: an empty directory for this run
  RESULTS=$(realpath -m "$CARGO_TARGET_DIR/$1")
  export RESULTS
  rm -rf "$RESULTS" && mkdir -p "$RESULTS"
}

check() { # NAME COMMAND...: records the status and time in $RESULTS. A command that runs tests also leaves the JUnit report NAME.xml there.
  local name=$1 start=$SECONDS status verdict=ok; shift
  echo "=== $name"
  "$@" </dev/null && status=0 || status=$? verdict=FAILED
  echo "=== $name: $verdict, $((SECONDS - start)) s"
  printf '%s\t%d\t%d\n' "$name" "$status" $((SECONDS - start)) >>"$RESULTS/checks.tsv"
  return $status
}

summary() { python3 tools/summary.py "$RESULTS"; }

cargo_deny() {
  tools/install-tool.sh cargo-deny 0.19.0 "$tool_cache/tools" || return
  PATH=$tool_cache/tools/bin:$PATH cargo deny "$@"
}

install_nextest() { tools/install-tool.sh cargo-nextest 0.9.132 "$tool_cache/nextest"; }

run_nextest() { # OPTION...: two tests per CPU, because those that talk to a broker mostly wait
  install_nextest || return
  NEXTEST_TEST_THREADS=${NEXTEST_TEST_THREADS:-$((2 * $(nproc 2>/dev/null || getconf _NPROCESSORS_ONLN)))} \
    "$tool_cache/nextest/bin/cargo-nextest" nextest run --cargo-profile "$profile" --locked "$@"
}

# Without the tests, as for a release, Cargo leaves the `testing` features off.
build_binaries() { # NAME...: such as broker, for ottla-broker
  [ -n "${BUILT:-}" ] || cargo build --profile "$profile" --locked "${@/#/--bin=ottla-}"
}

# Also writes the binaries, with the `testing` features, so that the fast tier compiles each library once.
build_tests() { cargo build --profile "$profile" --locked --workspace --bins --tests; }

# Binaries from elsewhere need not match the source, so the full tier's results must depend on their contents.
identify_prebuilt_binaries() {
  [ -n "${BUILT:-}" ] || return 0
  BUILT=$(cat "$CARGO_TARGET_DIR/$profile"/ottla-{broker,operator,tools,verify} | sha256sum) ||
    { echo "BUILT=1 needs the binaries in $CARGO_TARGET_DIR/$profile. Omit it, or run: make binaries" >&2; return 1; }
}

draw_seeds_from_commit() { # so that each commit tries new seeds, and a failure repeats
  local commit
  commit=$(git rev-parse HEAD 2>/dev/null) || return 0
  export OTTLA_FRESH_SEED=$((16#${commit::12})) PROPTEST_RNG_SEED=$((16#${commit::12}))
}
