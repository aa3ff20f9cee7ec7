#!/bin/bash
# stage-libraries.sh DIR BINARY...: copies the shared libraries that the binaries load into the root file system DIR.
# An image has no ld.so.cache, so they all go into glibc's directory, wherever this machine keeps them.
set -euo pipefail
dir=$1; shift
system=$(dirname "$(ldd /bin/sh | awk '$1 ~ /^libc\./ {print $3}')")

copy() { mkdir -p "$dir$(dirname "$2")" && cp -L "$1" "$dir$2"; } # FILE PATH_IN_IMAGE

# A separately installed GCC brings its own libgcc. The distribution's comes first, because an SBOM can name its package.
if ! listing=$(LD_LIBRARY_PATH=$system ldd "$@" 2>&1) || [[ $listing = *"not found"* ]]; then
  listing=$(ldd "$@")
fi

while read -r name second path _; do
  if [[ $second = "=>" && $path = /* ]]; then
    copy "$path" "$system/${name##*/}"
  elif [[ $name = /* && $second = "(0x"* ]]; then
    copy "$name" "$name" # the loader
  fi
done <<<"$listing"

# Resolvers that glibc loads by name at run time. Recent versions have `files` and `dns` built in.
for library in "$system"/lib{nss_files,nss_dns,resolv}.so.2; do
  [ ! -e "$library" ] || copy "$library" "$library"
done
