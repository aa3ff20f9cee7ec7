#!/bin/bash
# stage-image.sh DIR BINARY...: lays out in DIR the root file system of an image that holds the binaries in /usr/bin and
# nothing else but what they load: their shared libraries, what glibc needs to resolve names, a user, LICENSE and NOTICE.
set -euo pipefail
umask 022
dir=$1; shift

rm -rf "$dir"
mkdir -p "$dir/usr/bin" "$dir/etc" "$dir/tmp" "$dir/data"
chmod 1777 "$dir/tmp" "$dir/data" # COPY gives all files to root, and a container may run as any user
install -m 755 "$@" "$dir/usr/bin/"
"$(dirname "$0")/stage-libraries.sh" "$dir" "$@"
install -m 644 "$(dirname "$0")"/../{LICENSE,NOTICE} "$dir/"
echo 'hosts: files dns' >"$dir/etc/nsswitch.conf"
echo 'ottla:x:65532:65532::/data:/sbin/nologin' >"$dir/etc/passwd"
echo 'ottla:x:65532:' >"$dir/etc/group"

# Kafka's tools are links to the program that has them.
program=${1##*/}
if [[ $program = ottla-broker || $program = ottla-tools ]]; then
  names=$(exec -a ottla-tools "$1" --list) && grep -qx kafka-topics <<<"$names" ||
    { echo "stage-image: $1 did not list Kafka's tools, so the image would lack them. Check that it runs on this machine." >&2; exit 1; }
  mkdir -p "$dir/opt/kafka/bin"
  for name in $names; do
    for link in "$dir"/{usr,opt/kafka}/bin/"$name"{,.sh}; do ln -s "/usr/bin/$program" "$link"; done
  done
  [ "$program" = ottla-tools ] || ln -s "$program" "$dir/usr/bin/ottla-tools"
fi
