#!/bin/bash
# check-image-size.sh IMAGE...: fails if an unpacked release image exceeds its size limit.
# Only the tests and `make release` call this: a budget must not fail a user's command.
set -euo pipefail
status=0

for image; do
  limit_mb=60
  [[ $image != ottla-dev:* ]] || limit_mb=66 # the broker plus a shell

  bytes=$(docker image inspect --format '{{.Size}}' "$image")
  mb=$(((bytes + 999999) / 1000000))
  if [ "$mb" -le "$limit_mb" ]; then
    echo "image $image: $mb MB (at most $limit_mb)"
  else
    echo "image $image is $mb MB, above its limit of $limit_mb MB. Check that it has the release profile, and look for a new dependency." >&2
    status=1
  fi
done
exit $status
