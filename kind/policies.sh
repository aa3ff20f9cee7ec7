#!/bin/bash
# policies.sh NAME: has the nodes of the cluster NAME enforce NetworkPolicies, where they were built here; kind's own do it themselves.
# The agent (policies/main.go) is in the node image. Done again, this does nothing but see to it that it runs.
set -euo pipefail
[ -n "${KIND_NODE_IMAGE:-}" ] || exit 0

kubectl --context "kind-$1" apply -f - >/dev/null <<'YAML'
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: network-policies}
rules:
  - {apiGroups: [""], resources: [pods, namespaces], verbs: [get, list, watch]}
  - {apiGroups: [networking.k8s.io], resources: [networkpolicies], verbs: [get, list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: network-policies}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: network-policies}
subjects: [{kind: Group, name: "system:nodes", apiGroup: rbac.authorization.k8s.io}]
YAML

# In the table mangle, so that the rules of kube-proxy are still asked; without the agent everything passes.
# TCP alone: most new flows are questions to DNS, and judging each of them costs CPU.
rule='FORWARD -p tcp -m conntrack --ctstate NEW -j NFQUEUE --queue-num 100 --queue-bypass'
for node in $(kind get nodes --name "$1"); do
  docker exec -i "$node" tee /etc/systemd/system/network-policies.service >/dev/null <<UNIT
[Unit]
Description=Enforces NetworkPolicies on this kind node
After=kubelet.service

[Service]
ExecStartPre=/bin/sh -c 'iptables -w -t mangle -C $rule 2>/dev/null || iptables -w -t mangle -A $rule'
ExecStart=/usr/bin/policies
Restart=always
RestartSec=1

[Install]
WantedBy=multi-user.target
UNIT
  docker exec "$node" sh -c 'systemctl daemon-reload && systemctl enable --quiet --now network-policies'
done
