#!/bin/bash
# The pod network of a kind node: a bridge for its own pods, and a route to every other node's pods.
# Stands in for kind's own CNI daemon, whose image is in a registry.
set -u
conf=/etc/cni/net.d/10-bridge.conflist
access=/etc/kubernetes/kubelet.conf
# What is there, and whatever changes; network.yaml lets nodes see that of each other. Without kubectl, as in cloud.sh.
nodes() {
  local server; server=$(sed -n 's/^ *server: //p' "$access")
  curl -sSfN --max-time 65 --cacert /etc/kubernetes/pki/ca.crt --cert /var/lib/kubelet/pki/kubelet-client-current.pem "$server/api/v1/nodes?watch=1&timeoutSeconds=60" |
    jq --unbuffered -r 'select(.type == "ADDED" or .type == "MODIFIED") | .object | "\(.metadata.name) \(.spec.podCIDR // "") \(.status.addresses[]? | select(.type == "InternalIP") | .address)"'
}
# Until kube-proxy has written a Service's rules, a pod's connection to its address would leave through the host's default route.
untranslated='FORWARD -d 10.96.0.0/16 -j REJECT'
iptables -w -C $untranslated 2>/dev/null || iptables -w -A $untranslated
# So would a connection to a pod, until its node's more specific route is set below. A restart clears those routes.
ip route replace unreachable 10.244.0.0/16
while sleep 1; do
  [ -s "$access" ] || continue
  nodes 2>/dev/null | while read -r name cidr address; do
    [ -n "${address:-}" ] || continue
    if [ "$name" != "$(hostname)" ]; then
      ip route replace "$cidr" via "$address"
    elif [ ! -s "$conf" ]; then
      mkdir -p "${conf%/*}"
      cat >"$conf.new" <<JSON
{"cniVersion": "0.4.0", "name": "pods", "plugins": [
  {"type": "bridge", "bridge": "pods0", "isGateway": true, "hairpinMode": true,
   "ipam": {"type": "host-local", "ranges": [[{"subnet": "$cidr"}]], "routes": [{"dst": "0.0.0.0/0"}]}},
  {"type": "portmap", "capabilities": {"portMappings": true}}]}
JSON
      iptables -t nat -A POSTROUTING -s "$cidr" ! -d 10.244.0.0/16 -j MASQUERADE
      mv "$conf.new" "$conf"
    fi
  done
done
