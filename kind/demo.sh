#!/bin/bash
# demo.sh NAME PORT: a KafkaCluster and a KafkaTopic on the kind cluster NAME, and how to talk to them.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
name=$1 port=$2
. "$("$here/tools.sh" -e)"
. "$here/progress.sh"
k() { kubectl --context "kind-$name" "$@"; }

"$here/ports.sh" "$port" "$here/demo.yaml" | k apply -f - -f "$here/../examples/kafka-topic.yaml"
k wait kafkacluster/demo kafkatopic/orders --for condition=Ready --timeout 10m
# After a reboot, the status can still be the one from before.
eventually kcat -b "127.0.0.1:$port" -Q -t orders:0:-1

k get kafkaclusters,kafkatopics,pods
cat <<X

The cluster is up. From this machine it is 127.0.0.1:$port, inside Kubernetes $(k get kafkacluster demo -o jsonpath='{.status.listeners[?(@.name=="internal")].bootstrapServers}'):

  echo hello | kcat -b 127.0.0.1:$port -P -t orders
  kcat -b 127.0.0.1:$port -C -t orders -e
  kubectl --context kind-$name get kafkaclusters.ottla.dev,kafkatopics.ottla.dev
  kubectl --context kind-$name exec demo-main-0-0 -- bin/kafka-topics.sh --bootstrap-server localhost:9092 --describe

To open the web UI at http://127.0.0.1:8080, run: kubectl --context kind-$name --namespace ottla-system port-forward deployment/ottla 8080
If this shell lacks kind or helm, run: . "\$(kind/tools.sh -e)"
To remove the cluster, run: make down$([ "$name" = ottla ] || echo " CLUSTER=$name")
X
