#!/bin/bash
# demo-store.sh NAME PORT: adds MinIO, tiered storage and a tiered topic to the cluster of demo.sh.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
name=$1 port=$2
. "$("$here/tools.sh" -e)"
k() { kubectl --context "kind-$name" "$@"; }

"$here/minio.sh" "$name" default
# Short intervals and small segments, so that records move within seconds.
k patch kafkacluster demo --type merge --patch '{"spec": {"tieredStorage": {"store": "minio"},
  "config": {"remote.log.manager.task.interval.ms": 2000, "log.retention.check.interval.ms": 5000}}}'
k apply -f - <<X
apiVersion: ottla.dev/v1alpha1
kind: KafkaTopic
metadata: {name: archive}
spec:
  cluster: demo
  partitions: 1
  config: {remote.storage.enable: true, segment.bytes: 1048576, local.retention.bytes: 2097152}
X
k wait kafkacluster/demo --for condition=StoreReachable --timeout 10m
k wait kafkacluster/demo kafkatopic/archive --for condition=Ready --timeout 10m
cat <<X

The topic "archive" keeps about 2 MiB on the brokers and the rest in MinIO:

  seq 1000000 | kcat -b 127.0.0.1:$port -P -t archive
  kubectl --context kind-$name exec demo-main-0-0 -- bin/kafka-get-offsets.sh --bootstrap-server localhost:9092 --topic archive --time earliest-local
  kcat -b 127.0.0.1:$port -C -t archive -o beginning -c 3
X
