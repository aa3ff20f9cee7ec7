# For the tests: as cluster.yaml, with node ports mapped to other ports of this machine.
kind: Cluster
apiVersion: kind.x-k8s.io/v1alpha4
kubeadmConfigPatches:
  - | # left out by a kind that words its configuration in a later version
    apiVersion: kubeadm.k8s.io/v1beta3
    kind: ClusterConfiguration
    # Nobody misses what a power cut takes.
    etcd: {local: {extraArgs: {unsafe-no-fsync: "true"}}}
    # There is one of each. Tests make and delete more than 20 objects a second.
    controllerManager: {extraArgs: {leader-elect: "false", kube-api-qps: "200", kube-api-burst: "400"}}
    scheduler: {extraArgs: {leader-elect: "false"}}
nodes:
  - role: control-plane
    kubeadmConfigPatches:
      - |
        kind: InitConfiguration
        nodeRegistration:
          taints: []
    extraPortMappings:
      - {containerPort: 32192, hostPort: 32192, listenAddress: 127.0.0.1}
      - {containerPort: 32193, hostPort: 32193, listenAddress: 127.0.0.1}
  - role: worker
  - role: worker
