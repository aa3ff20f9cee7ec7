# The suites, their shards, and how each shard runs. Sourced by test.sh, which sets $tier, $workers and $scratch.
# lint.sh uses only the list of suites.

# readme comes last: its `make up` replaces the release images, and its `make down` may stop Docker.
all_suites=(lint docs rust blackbox differential cluster tools web_ui soak docker e2e install readme)

parts() { seq --format "$1-%g-of-$2" "$2"; } # NAME COUNT

# A shard's name starts with its suite. The summary names any shard that takes over 40 minutes: split that one further.
shards_of() {
  case $tier-$1 in
    fast-readme) ;; # the fast tier runs the README's commands in e2e
    full-rust) echo rust-crates rust-broker rust-operator ;;
    full-blackbox) parts blackbox 2; echo blackbox-3-nodes ;;
    full-cluster) parts cluster 6; parts cluster-alone 4; echo cluster-elr ;;
    full-e2e) parts e2e 6; parts e2e-alone 8 ;;
    full-install) echo install-images install-arm64 install-other ;;
    full-readme) echo readme-up readme-run ;;
    *) echo "$1" ;;
  esac
}

run_shard() {
  local shard=$1 part=()
  [[ ! $shard =~ -([0-9]+)-of-([0-9]+)$ ]] || part=(--shard "${BASH_REMATCH[1]}/${BASH_REMATCH[2]}")

  case $shard in
    lint) tools/lint.sh --no-summary || check "lint" false ;;
    rust) check "$shard" rust_tests '*'; check "rust doc examples" cargo_test --doc ;;
    rust-crates) check "$shard" rust_tests '!(ottla-broker|ottla-operator)'; check "rust doc examples" cargo_test --doc ;;
    rust-broker) check "$shard" rust_tests ottla-broker ;;
    rust-operator) check "$shard" rust_tests ottla-operator ;;
    blackbox-3-nodes) OTTLA_BLACKBOX_NODES=3 pytests -n "$workers" --dist loadfile --tier fast ;;
    blackbox*) pytests -n "$workers" --dist loadfile ;;
    cluster-elr) OTTLA_CLUSTERS=ottla-separate,ottla-controllers OTTLA_CLUSTER_ELR=1 pytests -n "$workers" --dist worksteal --tier fast ;;
    cluster-alone-*) pytests -m alone ;;
    cluster*) pytests -m "not alone" -n "$workers" --dist worksteal ;;
    e2e-alone-*) on_kind -m alone ;;
    e2e*) on_kind -m "not alone" -n "$workers" --dist loadgroup --no-loadscope-reorder ;;
    install-images) pytests -k test_dockerfile ;;
    install-arm64) pytests -k "arm64 and not test_dockerfile" ;;
    install-other) pytests -k "not arm64 and not test_dockerfile" ;;
    readme-up) pytests -k test_make_up ;;
    readme-run) pytests -k "not test_make_up" ;;
    *) pytests ;;
  esac
}

cargo_test() { OTTLA_KAFKA_LIBS=$OTTLA_PEERS/kafka cargo test --release --locked --workspace --no-fail-fast --quiet "$@"; }

rust_tests() { # PACKAGES: a pattern
  local commit # decides the random seeds, so that a failure repeats
  commit=$(git rev-parse HEAD 2>/dev/null) &&
    local -x OTTLA_FRESH_SEED=$((16#${commit::12})) PROPTEST_RNG_SEED=$((16#${commit::12}))
  [ "$tier" = fast ] || local -x OTTLA_SIMULATION_SEEDS=${OTTLA_SIMULATION_SEEDS:-1000} OTTLA_REPLICATION_SEEDS=${OTTLA_REPLICATION_SEEDS:-500}
  [ "$tier" = fast ] || local -x OTTLA_OPERATOR_SEEDS=${OTTLA_OPERATOR_SEEDS:-500} OTTLA_TIERING_SEEDS=${OTTLA_TIERING_SEEDS:-2000}
  [ "$tier" = fast ] || local -x OTTLA_COMBINED_SEEDS=${OTTLA_COMBINED_SEEDS:-500}

  PACKAGES=$1 cargo_test --tests --config 'target."cfg(all())".runner = "tools/rust-test-runner.sh"' >"$RESULTS/$shard.json"
}

pytests() { # OPTION...: runs the tests of $shard
  COLUMNS=160 check "$shard" "$OTTLA_PEERS/venv/bin/python" -m pytest -c tests/pytest.ini -p failures --tier "$tier" "${part[@]}" \
    --basetemp "$scratch/${shard%%-*}" --junitxml "$RESULTS/$shard.xml" "tests/${shard%%-*}" "$@"
  rm -rf "${scratch:?}/${shard%%-*}"
}

on_kind() { # OPTION...: pytest creates a new cluster with `make up`
  $can_run_kind || { check "$shard: failed to build kind or a previous release" false; return; }

  has_cluster=true
  remove_cluster
  pytests "$@"
  remove_cluster
  has_cluster=false
}

remove_cluster() { kind/delete.sh "${OTTLA_E2E_CLUSTER:-ottla-e2e}" >/dev/null 2>&1; }
