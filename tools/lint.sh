#!/bin/bash
# lint.sh [--tier fast|full]: runs the linters. With --tier it only adds their results to test.sh's. checks.sh has the variables.
set -uo pipefail
cd "$(dirname "$0")/.."
. tools/checks.sh
. tools/suites.sh
. tools/toolchains.sh
tier=${2:-}
[ -n "$tier" ] || new_results lint-results

warnings=$(rust_warnings)

file_lengths() { # no file written by hand is longer than 800 lines
  local long
  long=$(git ls-files '*.rs' '*.py' '*.sh' '*.md' '*.yaml' | grep -vE '/generated/|^crds/|/crds/|^docs/reference/(commands|kafkacluster|kafka-tools)' | while read -r file; do
    lines=$(wc -l <"$file"); [ "$lines" -le 800 ] || echo "$lines $file"
  done)
  [ -z "$long" ] || { echo "longer than 800 lines:"; echo "$long"; return 1; }
}

comments() { # as wide as rustfmt makes code
  local wide
  wide=$(git ls-files '*.rs' | grep -v /generated/ | LC_ALL=C.UTF-8 xargs grep -nP '^(?=.{111}) *//[^─│]*$') # diagrams may be wider
  [ -z "$wide" ] || { echo "wider than 110 characters:"; echo "$wide"; return 1; }
}

unit_test_files() { # the convention is in CONTRIBUTING.md
  local wrong
  wrong=$(
    git ls-files '*/src/*_tests.rs' | sed 's|$|: move it to tests.rs or tests/<subject>.rs|'
    git grep -lE '^ *#\[path *=' -- '*/src/*.rs' | sed 's|$|: move the module instead of using #[path]|'
    git grep -lE '^(#\[test\]|proptest!)' -- '*/src/properties.rs' '*/src/*/properties.rs' | sed 's|$|: rename it to proptests.rs|'
    git ls-files '*/src/tests.rs' '*/src/*/tests.rs' | while read -r file; do
      [ ! -d "${file%.rs}" ] || echo "$file: move it to tests/mod.rs"
    done
  )
  [ -z "$wrong" ] || { echo "$wrong"; return 1; }
}

dependencies() { cargo_deny --log-level error check bans licenses sources; } # `make advisories` needs more than a package registry

workflows() { # without the optional linters, so that the result is the same on every machine
  local version=1.7.12 directory
  directory=${XDG_CACHE_HOME:-$HOME/.cache}/ottla/actionlint-$version
  [ -x "$directory/bin/actionlint" ] || from_conda_forge "actionlint=$version" "$directory" ||
    GOBIN=$directory/bin kind/retry.sh go install "github.com/rhysd/actionlint/cmd/actionlint@v$version" || return
  "$directory/bin/actionlint" -shellcheck= -pyflakes=
}

pinned_actions() { # a tag can be moved to other code, and the release job has the signing key
  local unpinned
  unpinned=$(git grep -nP 'uses: (?!\./|\S+@[0-9a-f]{40} # v)' -- .github)
  [ -z "$unpinned" ] || { echo "name these actions as OWNER/NAME@COMMIT # vVERSION:"; echo "$unpinned"; return 1; }
}

shell_scripts() {
  git ls-files --cached --others --exclude-standard '*.sh' | grep -vxFf tools/shellcheck-exempt.txt |
    xargs shellcheck --external-sources
}

doc() { RUSTDOCFLAGS=$warnings cargo doc --profile "$profile" --locked --workspace --features testing --no-deps --quiet; }
crds() { "$CARGO_TARGET_DIR/$profile/ottla-operator" crds --check crds charts/ottla/files/crds; }
crd_compatibility() { "$(tests/setup.sh)/venv/bin/python" tools/crd_compatibility.py; }
generated() { "$CARGO_TARGET_DIR/$profile/ottla-wire-generator" generate --check; }
docs_tool() { "$(tests/setup.sh)/venv/bin/python" "tools/docs/$1.py" "$CARGO_TARGET_DIR/$profile" "${@:2}"; }

python() { # also that pytest can load the tests, and that each has a tier
  local bin; bin=$(tests/setup.sh)/venv/bin || return
  "$bin/ruff" check --quiet --config tests/ruff.toml tests fuzz tools && "$bin/ruff" format --quiet --check --config tests/ruff.toml tests fuzz tools || return
  printf 'tests/%s\n' "${all_suites[@]}" | grep -vxE 'tests/(lint|rust)' |
    xargs -P "$(nproc)" -n 1 "$bin/python" -m pytest -c tests/pytest.ini --collect-only -qq >/dev/null
}

python_types() { # all source, except two scripts that are older than this check
  git ls-files -z --cached --others --exclude-standard '*.py' ':!tests' ':!fuzz/seeds.py' ':!tools/release.py' |
    xargs -0 "$(tests/setup.sh)/venv/bin/mypy" --strict --cache-dir "$CARGO_TARGET_DIR/mypy"
}

parity_client() {
  javac -J-XX:TieredStopAtLevel=1 --release "$JAVA_MINIMUM" -proc:none -Xlint:all,-path,-classfile -Werror -d "$CARGO_TARGET_DIR/parity-client" \
    -cp "$(tests/setup.sh)/kafka/*" bench/src/compare/parity/client/ParityClient.java
}

license_files() { cmp LICENSE charts/ottla/LICENSE && cmp NOTICE charts/ottla/NOTICE; } # `helm package` takes the copies

alerts() { "$(tests/setup.sh)/promtool" test rules tests/alerts.yaml; }

check "format" cargo fmt --all --check
check "length of files" file_lengths
check "width of comments" comments
check "unit test files" unit_test_files
check "dependencies" dependencies
check "Python" python
check "Python types" python_types
check "Java" tests/conformance/run.sh --check
check "Java client of make parity" parity_client
check "license files" license_files
check "version" tools/version.py
check "shell scripts" shell_scripts
check "workflows" workflows
check "pinned actions" pinned_actions
check "alerts" alerts
check "clippy" cargo clippy --profile "$profile" --locked --workspace --all-targets --quiet -- "$warnings"
[ "$tier" != full ] || check "documentation" doc
[ -n "${BUILT:-}" ] || check "build" build_binaries broker operator tools wire-generator
check "generated code" generated
check "CRDs" crds
check "CRD compatibility" crd_compatibility
check "manual" docs_tool check
check "reference pages" docs_tool reference --check
[ -n "$tier" ] || summary
