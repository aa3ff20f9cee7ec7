# The manifest of `kubectl ottla` for krew. `make release` fills it in.
apiVersion: krew.googlecontainertools.github.com/v1alpha2
kind: Plugin
metadata:
  name: ottla
spec:
  version: "v{version}"
  shortDescription: Inspect and run Ottla's Kafka clusters
  description: |
    Shows a cluster's nodes, topics and groups, and explains why it is not
    ready. Reads and writes records, resets offsets, and restarts nodes. Finds
    the cluster and its credentials by itself.
  caveats: |
    This build needs glibc 2.34 or newer. On Alpine or an older distribution,
    build the plugin from source.
  platforms:
    - selector:
        matchLabels:
          os: linux
          arch: "{architecture}"
      uri: "{uri}"
      sha256: "{sha256}"
      bin: kubectl-ottla
