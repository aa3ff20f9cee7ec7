# Shared by lint.sh and test.sh: named, timed checks whose results go to the directory $RESULTS. Sourced.

export CARGO_TARGET_DIR=${TARGET:-target}

new_results() { # NAME: an empty directory for this run
  RESULTS=$(realpath -m "$CARGO_TARGET_DIR/$1")
  export RESULTS
  rm -rf "$RESULTS" && mkdir -p "$RESULTS"
}

check() { # NAME COMMAND...: a command that runs tests also leaves NAME.xml (pytest) or NAME.json (cargo test) in $RESULTS
  local name=$1 start=$SECONDS status verdict=ok; shift
  echo "=== $name"
  "$@" </dev/null && status=0 || status=$? verdict=FAILED
  echo "=== $name: $verdict, $((SECONDS - start)) s"
  printf '%s\t%d\t%d\n' "$name" "$status" $((SECONDS - start)) >>"$RESULTS/checks.tsv"
  return $status
}

summary() { python3 tools/summary.py "$RESULTS"; }

cargo_deny() {
  local tools=${XDG_CACHE_HOME:-$HOME/.cache}/ottla/tools
  tools/install-tool.sh cargo-deny 0.19.0 "$tools" || return
  PATH=$tools/bin:$PATH cargo deny "$@"
}

# Binaries and tests in one invocation, so that each dependency is compiled once.
build() { cargo build --release --locked --workspace --bins --tests "$@"; }
