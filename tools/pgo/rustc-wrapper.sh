#!/bin/bash
# rustc-wrapper.sh RUSTC ARGUMENT...: adds FINAL_RUSTC_ARGS when Cargo compiles and links the broker's binary.
# RUSTFLAGS would recompile every crate, and `cargo rustc` would select other features than a build of the workspace.
extra=()
[ "${CARGO_BIN_NAME:-}" != ottla-broker ] || read -ra extra <<<"${FINAL_RUSTC_ARGS:-}"
exec "$@" "${extra[@]}"
