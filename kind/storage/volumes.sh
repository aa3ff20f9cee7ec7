#!/bin/bash
# Makes, grows and removes the volumes of the StorageClasses directory, loop and shared, on one node of a kind cluster.
#
# A volume is the directory `data` in a file system that is mounted here. A pod that starts before that is mounted, after a restart of the node, finds no
# directory and waits, rather than an empty one.
set -u
home=/var/lib/kind-volumes node=$(hostname) provisioner=kind.ottla.dev/volumes
access=/etc/kubernetes/volumes.conf
k() { kubectl --kubeconfig $access "$@"; }
# api PATH [OPTION...]: what is asked again and again, without kubectl, which takes a tenth of a second of CPU to begin.
api() { curl -sSfN --max-time 65 --cacert "$home/ca" --cert "$home/client" "$server/$1" "${@:2}"; }
field() { sed -n "s/^ *$1: //p" $access; }
is_mounted() { mountpoint -q "$1"; }
options=loop
if command -v mkfs.xfs >/dev/null; then
  # Else every file that grows takes twice its size for a while, of volumes as small as those of the tests.
  options=loop,allocsize=64k
  format() { mkfs.xfs -q "$1"; }
  extend() { xfs_growfs -d "$2" >/dev/null; }
else
  format() { mkfs.ext4 -q -m 0 "$1"; }
  extend() { resize2fs "$1" 2>/dev/null; }
fi

# The kernel makes loop devices as they are needed, and this container's /dev does not hear of it.
devices() {
  local number
  for number in $(seq 0 63); do [ -b "/dev/loop$number" ] || mknod "/dev/loop$number" b 7 "$number"; done
}

mount_all() {
  local image
  for image in "$home"/loop/*.img; do
    [ -e "$image" ] || continue
    is_mounted "${image%.img}" || mount -o "$options" "$image" "${image%.img}"
  done
}

# One file system in all nodes: it is the same kernel. Whoever comes first makes its device known on the class.
share() {
  local class device label mounted
  class=$(api apis/storage.k8s.io/v1/storageclasses/shared) || return
  label=$(jq -r '.metadata.uid[0:16]' <<<"$class")
  device=$(jq -r '.metadata.annotations["kind.ottla.dev/device"] // empty' <<<"$class")
  if is_mounted "$home/shared"; then
    mounted=$(findmnt -no SOURCE "$home/shared")
    [[ $node != *-control-plane || $mounted = "$device" ]] || known "$mounted"
  elif [ -n "$device" ] && [ "$(e2label "$device" 2>/dev/null)" = "$label" ]; then
    mount "$device" "$home/shared"
  elif [[ $node = *-control-plane ]]; then
    if [ ! -e "$home/$label.img" ]; then
      truncate -s 20G "$home/$label.img"
      mkfs.ext4 -q -m 0 -L "$label" "$home/$label.img"
    fi
    mount -o loop "$home/$label.img" "$home/shared" && known "$(findmnt -no SOURCE "$home/shared")"
  fi
}

known() { k annotate --overwrite storageclass shared "kind.ottla.dev/device=$1"; }

# volume CLASS ID BYTES: its directory, made if need be.
volume() {
  local at=$home/$1/$2
  if [ "$1" = loop ] && ! is_mounted "$at"; then
    mkdir -p "$at"
    truncate -s "$3" "$at.img"
    format "$at.img" && mount -o "$options" "$at.img" "$at" || return
  fi
  mkdir -p "$at/data" && chmod 777 "$at/data" && echo "$at/data"
}

# jq: is this claim this node's to serve?
ours='(.spec.storageClassName as $class | if $class == "shared" then $node | endswith("-control-plane")
  else ($class == "loop" or $class == "directory") and .metadata.annotations["volume.kubernetes.io/selected-node"] == $node end)'

# The claims that this node serves.
claims() {
  api 'api/v1/persistentvolumeclaims?labelSelector=kind.ottla.dev/ignore%21=true' | jq -r --arg node "$node" '
    def bytes: capture("^(?<n>[0-9.]+)(?<unit>[a-zA-Z]*)$") | (.n | tonumber) * ({"": 1, "k": 1e3, "M": 1e6, "G": 1e9, "T": 1e12,
      "Ki": 1024, "Mi": 1048576, "Gi": 1073741824, "Ti": 1099511627776}[.unit]) | floor;
    .items[] | select('"$ours"')
    | "\(.spec.storageClassName) \(.metadata.uid) \(.metadata.namespace) \(.metadata.name) \(.spec.volumeName // "-") \(.status.capacity.storage // "-") \(.spec.resources.requests.storage) \(.spec.resources.requests.storage | bytes)"'
}

serve() {
  local class uid namespace name bound has size bytes path affinity
  while read -r class uid namespace name bound has size bytes; do
    if [ "$bound" != - ]; then
      [ "$has" != "$size" ] && [ "$has" != - ] || continue
      [ "$class" != loop ] || grow "$uid" "$bytes" || continue
      grant "$namespace" "$name" "$bound" "$size"
      continue
    fi
    [ "$class" != shared ] || is_mounted "$home/shared" || continue
    path=$(volume "$class" "$uid" "$bytes") || continue
    affinity=
    [ "$class" = shared ] || affinity="nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [$node]}]}]}}"
    api api/v1/persistentvolumes -H 'Content-Type: application/yaml' --data-binary @- -o /dev/null <<EOF
apiVersion: v1
kind: PersistentVolume
metadata:
  name: $class-$uid
  labels: {kind.ottla.dev/node: $node}
  annotations: {pv.kubernetes.io/provisioned-by: $provisioner}
spec:
  capacity: {storage: "$size"}
  accessModes: [ReadWriteOnce]
  storageClassName: $class
  persistentVolumeReclaimPolicy: Delete
  claimRef: {apiVersion: v1, kind: PersistentVolumeClaim, namespace: $namespace, name: $name, uid: $uid}
  hostPath: {path: "$path", type: Directory}
  $affinity
EOF
  done < <(claims)
}

# grow ID BYTES: while it is in use; nothing where it has as much.
grow() {
  local image=$home/loop/$1.img device
  [ -e "$image" ] && [ "$(stat -c %s "$image")" -lt "$2" ] || return 0
  device=$(findmnt -no SOURCE "${image%.img}") && truncate -s "$2" "$image" && losetup -c "$device" && extend "$device" "${image%.img}"
}

grant() { # NAMESPACE CLAIM VOLUME SIZE
  k patch persistentvolume "$3" --type merge -p "{\"spec\":{\"capacity\":{\"storage\":\"$4\"}}}"
  k patch persistentvolumeclaim -n "$1" "$2" --subresource status --type merge -p "{\"status\":{\"capacity\":{\"storage\":\"$4\"}}}"
}

remove() {
  local name uid
  api "api/v1/persistentvolumes?labelSelector=kind.ottla.dev/node=$node" |
    jq -r '.items[] | select(.status.phase == "Released") | .metadata.name' | while read -r name; do
    uid=${name#*-}
    case $name in
      loop-*) ! is_mounted "$home/loop/$uid" || umount "$home/loop/$uid" || continue ;;
    esac
    rm -rf "${home:?}/${name%%-*}/$uid" "$home/loop/$uid.img"
    api "api/v1/persistentvolumes/$name" -X DELETE -o /dev/null
  done
}

# watched KIND LABELS FILTER: what jq's FILTER says of each with these LABELS that is there, and again whenever one changes.
watched() {
  api "api/v1/$1?watch=1&timeoutSeconds=60&labelSelector=$2" |
    jq --unbuffered -r --arg node "$node" "select(.type == \"ADDED\" or .type == \"MODIFIED\") | .object | $3"
}

# A line whenever a claim lacks something that this node has to give.
claims_wait() {
  watched persistentvolumeclaims '' '
    .spec as $spec | .status.capacity.storage as $has
    | select('"$ours"')
    | select(($spec.volumeName | not) or ($has and $has != $spec.resources.requests.storage)) | "serve"'
}

volumes_wait() { watched persistentvolumes "kind.ottla.dev/node=$node" 'select(.status.phase == "Released") | "remove"'; }

mkdir -p "$home/loop" "$home/shared"
server=$(field server)
field certificate-authority-data | base64 -d >"$home/ca"
(umask 077; for part in certificate key; do field client-$part-data | base64 -d; done >"$home/client")
devices
mount_all
# Whenever something is to be done, and every minute; what comes within a tenth of a second is done together.
while :; do
  share
  {
    claims_wait &
    volumes_wait &
    wait
  } | while read -r due; do
    while read -r -t 0.1 more; do due+=$more; done
    [[ $due != *serve* ]] || serve
    [[ $due != *remove* ]] || remove
  done
  sleep 1
done
