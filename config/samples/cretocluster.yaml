# Four small validators, the minimum that tolerates one crashed or Byzantine node, behind the default
# gateway. This is for trials, because it has no backups.
apiVersion: cretoai.io/v1alpha1
kind: CretoCluster
metadata:
  name: prod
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
