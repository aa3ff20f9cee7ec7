#!/bin/bash
# commit.sh: prints the commit of this source, with "-dirty" if a tracked file has changed, or "unknown" without git.
# OTTLA_COMMIT overrides it. crates/version runs this script for `--version`.
set -euo pipefail
cd "$(dirname "$0")/.."

if [ -n "${OTTLA_COMMIT:-}" ]; then
  echo "$OTTLA_COMMIT"
elif [ -e .git ] && commit=$(git rev-parse --short=12 HEAD 2>/dev/null); then # not the commit of an enclosing repository
  changes=$(git --no-optional-locks status --porcelain --untracked-files=no)
  echo "$commit${changes:+-dirty}"
else
  echo unknown
fi
