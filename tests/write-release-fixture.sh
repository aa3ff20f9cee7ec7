#!/bin/bash
# Runs a release's broker, and saves what it stored in tests/blackbox/releases for test_release_fixtures.py.
set -euo pipefail
[ $# = 2 ] || { echo "usage: $0 BROKER_BINARY COMMIT" >&2; exit 2; }
here=$(cd "$(dirname "$0")" && pwd)

commit=$(git -C "$here" rev-parse --verify "$2^{commit}")
peers=${OTTLA_PEERS:-$("$here/setup.sh")}

PYTHONPATH=$here/common exec "$peers/venv/bin/python" "$here/blackbox/write_release_fixture.py" "$1" "${commit:0:12}"
