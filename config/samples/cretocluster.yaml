# Four validators: the minimum that tolerates one crashed or Byzantine node.
apiVersion: cretoai.io/v1alpha1
kind: CretoCluster
metadata:
  name: prod
  annotations:
    # Lets Helm, Flux and Argo CD take a hibernated cluster for finished.
    cretoai.io/ready-when-hibernated: omit
spec:
  replicas: 4
  storage:
    size: 2Gi
  resources:
    requests:
      cpu: 100m
      memory: 192Mi
    limits:
      memory: 1Gi
  tuning:
    cacheSizeMb: 64
    writeBufferMb: 16
    logLevel: info
