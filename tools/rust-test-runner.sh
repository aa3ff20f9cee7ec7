#!/bin/bash
# rust-test-runner.sh BINARY [ARGUMENT...]: Cargo runs each test binary of `make test` through this script.
# PACKAGES is a pattern that selects packages. Cargo's own selection would change the features, and compile everything again.
set -eu
[[ $CARGO_PKG_NAME == $PACKAGES ]] || exit 0

# A test with a prerequisite is marked #[ignore]. `make test` provides them all, except a real object store.
[ "$CARGO_PKG_NAME" = ottla-store ] || set -- "$@" --include-ignored

# Only libtest's unstable output has each test's time. This unlocks it for the test binary, not for the compiler.
RUSTC_BOOTSTRAP=1 exec "$@" -Z unstable-options --format json --report-time
