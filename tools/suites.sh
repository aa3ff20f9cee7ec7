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
    full-cluster) parts cluster 6; parts cluster-alone 4; echo cluster-no-elr ;;
    full-e2e) parts e2e 6; parts e2e-alone 8; echo e2e-newest ;;
    full-install) echo install-images install-arm64 install-other ;;
    full-readme) echo readme-up readme-run ;;
    *) echo "$1" ;;
  esac
}

all_shards() { local suite; for suite in "${all_suites[@]}"; do shards_of "$suite"; done; }

run_shard() {
  local shard=$1 part=()
  [[ ! $shard =~ -([0-9]+)-of-([0-9]+)$ ]] || part=(--shard "${BASH_REMATCH[1]}/${BASH_REMATCH[2]}")

  case $shard in
    lint) BUILT=1 OTTLA_PROFILE=$profile tools/lint.sh --tier "$tier" || check "lint" false ;;
    rust) check "$shard" rust_tests 'all()' ;;
    rust-crates) check "$shard" rust_tests 'not package(ottla-broker) and not package(ottla-operator)'; check "rust doc examples" doc_tests ;;
    rust-broker) check "$shard" rust_tests 'package(ottla-broker)' ;;
    rust-operator) check "$shard" rust_tests 'package(ottla-operator)' ;;
    blackbox-3-nodes) OTTLA_BLACKBOX_NODES=3 pytests -n "$workers" --dist loadfile --tier fast ;;
    blackbox*) pytests -n "$workers" --dist loadfile ;;
    # In the full tier, a test needs the differences that all the others have seen.
    differential) if [ "$tier" = fast ]; then pytests -n 2 --dist loadgroup --no-loadscope-reorder; else pytests; fi ;;
    cluster-no-elr) OTTLA_CLUSTERS=ottla-separate,ottla-controllers OTTLA_CLUSTER_ELR=0 pytests -n "$workers" --dist worksteal --tier fast ;;
    cluster-alone-*) pytests -m alone ;;
    cluster*) pytests -m "not alone" -n "$workers" --dist worksteal ;;
    e2e-alone-*) on_kind -m alone ;;
    e2e-newest) OTTLA_KIND=build on_kind -m "not alone" -n "$workers" --dist loadgroup --no-loadscope-reorder --tier fast ;;
    e2e*) on_kind -m "not alone" -n "$workers" --dist loadgroup --no-loadscope-reorder ;;
    install-images) pytests -k test_dockerfile ;;
    install-arm64) pytests -k "arm64 and not test_dockerfile" ;;
    install-other) pytests -k "not arm64 and not test_dockerfile" ;;
    readme-up) pytests -k test_make_up ;;
    readme-run) pytests -k "not test_make_up" ;;
    *) pytests ;;
  esac
}

doc_tests() { cargo test --profile "$profile" --locked --workspace --doc --no-fail-fast --quiet; }

use_full_seed_counts() { # unless the environment sets them
  local setting variable
  for setting in SIMULATION=1000 LARGE_SIMULATION=10 REPLICATION=500 TIERING=2000 QUORUM=150 CONTROLLER=300 OPERATOR=500 OPERATOR_LISTENERS=200 COMBINED=500 IMPORT=2000 CONNECT=500; do
    variable=OTTLA_${setting%=*}_SEEDS
    export "$variable=${!variable:-${setting#*=}}"
  done
}

# A filter selects the packages. Cargo's own selection would change the features, and compile everything again.
rust_tests() ( # FILTER
  export OTTLA_KAFKA_LIBS=$OTTLA_PEERS/kafka
  draw_seeds_from_commit
  [ "$tier" = fast ] || { export NEXTEST_PROFILE=full; use_full_seed_counts; }

  report=target/nextest/${NEXTEST_PROFILE:-default}/junit.xml
  rm -f "$report"
  trap '[ ! -e "$report" ] || mv "$report" "$RESULTS/$shard.xml"' EXIT

  # A test with a prerequisite is marked #[ignore], and test.sh provides the prerequisites.
  run_nextest --workspace --tests --cargo-quiet --run-ignored all --filterset "$1"
)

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
