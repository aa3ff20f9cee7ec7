#!/bin/bash
# run.sh TARGET VERSION [OPTION...]: the steps of `make soak`. The options are those of soak.py.
# BUILT=1: the binaries exist already. OTTLA_E2E_KEEP=1: reuses the e2e tests' kind cluster, and keeps it.
set -euo pipefail
cd "$(dirname "$0")/../.."
target=$(realpath -m "$1") version=$2; shift 2

tools/prerequisites.sh test
command -v micromamba >/dev/null || { echo "make soak: install micromamba, which downloads MinIO from conda-forge" >&2; exit 2; }
[ -n "${BUILT:-}" ] || cargo build --release --locked --target-dir "$target" --bin=ottla-{broker,operator,tools,verify}
kind/engine.sh

OTTLA_PEERS=$(tests/setup.sh)
export OTTLA_PEERS OTTLA_BROKER=$target/release/ottla-broker OTTLA_VERSION=$version OTTLA_E2E_NAMESPACE=soak
export CARGO_TARGET_DIR=$target PYTHONPATH=$PWD/tests/e2e:$PWD/tests/common
exec "$OTTLA_PEERS/venv/bin/python" tests/soak/soak.py --output "$target/soak" "$@"
