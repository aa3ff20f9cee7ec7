# The tests append this to cluster.yaml.
kubeadmConfigPatches:
  - |
    kind: ClusterConfiguration
    # Nobody misses what a power cut takes.
    etcd: {local: {extraArgs: {unsafe-no-fsync: "true"}}}
    # There is one of each. Tests make and delete more than 20 objects a second.
    controllerManager: {extraArgs: {leader-elect: "false", kube-api-qps: "200", kube-api-burst: "400"}}
    scheduler: {extraArgs: {leader-elect: "false"}}
