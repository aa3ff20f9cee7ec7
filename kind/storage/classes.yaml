apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: directory}
provisioner: kind.ottla.dev/volumes
volumeBindingMode: WaitForFirstConsumer
reclaimPolicy: Delete
allowVolumeExpansion: true
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: loop}
provisioner: kind.ottla.dev/volumes
volumeBindingMode: WaitForFirstConsumer
reclaimPolicy: Delete
allowVolumeExpansion: true
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: shared}
provisioner: kind.ottla.dev/volumes
volumeBindingMode: Immediate
reclaimPolicy: Delete
allowVolumeExpansion: true
