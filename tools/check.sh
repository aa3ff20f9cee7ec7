#!/bin/bash
# check.sh: rustfmt, clippy and the unit tests. Needs only Rust and a C compiler, and no root.
set -euo pipefail
cd "$(dirname "$0")/.."
. tools/toolchains.sh

# ottla-bench compiles librdkafka, which needs C++ and OpenSSL's headers.
packages=(--locked --workspace --exclude ottla-bench)

cargo fmt --all --check
cargo clippy "${packages[@]}" --all-targets -- "$(rust_warnings)"
# The simulations take too long without optimization. `make test` runs them.
cargo test "${packages[@]}" --lib --bins --no-fail-fast -- --quiet --skip simulation::
