# The default storage class: a folder of the node per claim.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: local-path
  annotations: {storageclass.kubernetes.io/is-default-class: "true"}
provisioner: creto.test/host-path
volumeBindingMode: WaitForFirstConsumer
reclaimPolicy: Delete
# A folder has no size: a claim that grows is recorded, and nothing else happens.
allowVolumeExpansion: true
