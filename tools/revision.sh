#!/bin/bash
# revision.sh: prints the name under which the full tier records results.
# That is the commit, plus a digest of any uncommitted changes and of variables that change what the tests do.
set -euo pipefail
cd "$(dirname "$0")/.."

commit=$(git rev-parse --short=12 HEAD) ||
  { echo "make test-full records its results by commit. Run it in a git clone." >&2; exit 1; }

differences=$(
  git diff --binary --no-ext-diff HEAD
  # Not a log of this run at the top level, nor what a failed test leaves.
  git ls-files -z --others --exclude-standard '*/*' ':!*.snap.new' ':!*.pending-snap' ':!*proptest-regressions*' | xargs -0 -r sha256sum
  # test.sh sets the first three itself.
  env | sed -E '/^OTTLA_(PEERS|BROKER|VERSION|INSTALL)=/d; /^(OTTLA_|PROPTEST_|PYTEST_ADDOPTS=)/!d' | sort
)

if [ -z "$differences" ]; then
  echo "$commit"
else
  echo "$commit+$(sha256sum <<<"$differences" | cut -c1-8)"
fi
