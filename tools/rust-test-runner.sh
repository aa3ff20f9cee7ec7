#!/bin/bash
# rust-test-runner.sh BINARY [ARGUMENT...]: Cargo runs each test binary of `make test` through this script.
# PACKAGES is a pattern that selects packages. Cargo's own selection would change the features, and compile everything again.
set -eu
[[ $CARGO_PKG_NAME == $PACKAGES ]] || exit 0

# Only libtest's unstable output has each test's time. This unlocks it for the test binary, not for the compiler.
export RUSTC_BOOTSTRAP=1
set -- "$@" -Z unstable-options --format json --report-time

# A test with a prerequisite is marked #[ignore]. `make test` provides them all, except a real object store.
if [ "$CARGO_PKG_NAME" = ottla-store ]; then
  "$@" real_server # reports it as skipped, which --skip does not
  set -- "$@" --skip real_server
fi

exec "$@" --include-ignored
