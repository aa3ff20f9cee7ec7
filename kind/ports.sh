#!/bin/bash
# ports.sh PORT FILE: prints a manifest with the demo's node ports, 32092 to 32095, moved to PORT and the next three.
set -euo pipefail
port=$1

# In two passes, because the two ranges may overlap.
sed -e 's/3209\([2-5]\)/@\1@/g' \
  -e "s/@2@/$port/g" -e "s/@3@/$((port + 1))/g" -e "s/@4@/$((port + 2))/g" -e "s/@5@/$((port + 3))/g" "$2"
